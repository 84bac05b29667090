//! Questions to a seed, and addresses as people type them.

use std::io::{Read as _, Write as _};
use std::net::TcpListener;
use std::path::Path;
use std::process::Command;
use std::task::{Context, Waker};
use std::time::Duration;
use std::{fs, iter, thread};

use raftring::{AskError, Bytes, GetOptions, Inputs, ask, blocking_ask};
use raftring_testkit::{Need, PATIENCE, skip};

use super::config;
use crate::common::client::read_head;
use raftring_testkit::own_process;

const HOSTS: &str = "127.0.0.2 seeds.test\n127.0.0.3 seeds.test\n";

fn serve(listener: &TcpListener, response: &str) {
    for mut client in listener.incoming().flatten() {
        read_head(&mut client);
        client.write_all(response.as_bytes()).expect("the client waits");
    }
}

/// Asks a server that sends this status, these fields and this body.
fn ask_server(status: u16, fields: &str, body: &str) -> Result<Bytes, AskError> {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let seed = listener.local_addr().expect("it is bound").to_string();
    let response = format!("HTTP/1.1 {status} Any\r\n{fields}Content-Length: {}\r\n\r\n{body}", body.len());
    thread::spawn(move || serve(&listener, &response));
    blocking_ask(&seed, "", &GetOptions::within(PATIENCE))
}

#[test]
fn a_question_is_declined_if_it_is_dropped_and_refused_if_it_is_too_large() {
    let mut config = config(1);
    config.route_timeout = PATIENCE;
    let (peers, mut inputs) = Inputs::<()>::start(config).expect("it starts");
    let seed = format!(" {}/", peers.local_addrs()[0]);
    let engine = thread::spawn(move || iter::from_fn(|| inputs.recv()).count());
    let ask = |bytes| blocking_ask(&seed, vec![0; bytes], &GetOptions::within(PATIENCE));
    assert_eq!([16_384, 16_385].map(ask), [Err(AskError::Declined), Err(AskError::TooLarge)]);
    peers.stop();
    assert_eq!(engine.join().expect("no panic"), 1);
}

#[test]
fn only_the_answer_of_a_seed_is_an_answer() {
    const BYTES: &str = "Content-Type: application/octet-stream\r\n";
    assert_eq!(ask_server(200, "Content-Type: text/html\r\n", "<p>"), Err(AskError::NoSeed(200)));
    assert_eq!(ask_server(200, &format!("{BYTES}Server: nginx\r\n"), "ok"), Err(AskError::NoSeed(200)));
    for status in [500, 502, 503] {
        assert_eq!(ask_server(status, "", "no healthy upstream"), Err(AskError::NoSeed(status)));
    }
    let behind_proxy = format!("{BYTES}Server: nginx\r\nX-Etcd-Cluster-ID: 1000\r\n");
    assert_eq!(ask_server(200, &behind_proxy, "members"), Ok("members".into()));
    assert_eq!(ask_server(200, BYTES, "members"), Err(AskError::NoSeed(200)));
    assert_eq!(ask_server(500, "", "the application did not respond\n"), Err(AskError::Declined));
    assert_eq!(ask_server(503, "", "the application did not respond in time\n"), Err(AskError::Busy));
    assert_eq!(ask_server(503, "", "too many requests in flight\n"), Err(AskError::Busy));
}

#[test]
fn a_dropped_question_closes_its_connection() {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let seed = listener.local_addr().expect("it is bound").to_string();
    let options = GetOptions::within(Duration::from_secs(3_600));
    let mut question = Box::pin(ask(&seed, "", &options));
    assert!(question.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
    let (mut client, _) = listener.accept().expect("a client");
    read_head(&mut client);
    drop(question);
    client.set_read_timeout(Some(PATIENCE)).expect("a timeout");
    assert_eq!(client.read(&mut [0]).expect("it is closed"), 0);
}

#[test]
fn repeated_questions_reach_every_address_of_a_name() {
    if fs::read_to_string("/etc/hosts").is_ok_and(|hosts| hosts == HOSTS) {
        return ask_both_seeds();
    }
    let hosts = Path::new(env!("CARGO_TARGET_TMPDIR")).join("hosts-of-seeds");
    fs::write(&hosts, HOSTS).expect("a file");
    let with_hosts = || {
        let mut command = Command::new("unshare");
        command.args(["--mount", "sh", "-c", r#"mount --bind "$0" /etc/hosts && exec "$@""#]).arg(&hosts);
        command
    };
    if !with_hosts().arg("true").status().is_ok_and(|status| status.success()) {
        return skip(Need::Mounts, "a mount namespace needs root");
    }
    let test = own_process::again(own_process::current());
    assert!(
        with_hosts().arg(test.get_program()).args(test.get_args()).status().expect("it starts").success()
    );
}

fn ask_both_seeds() {
    let first = TcpListener::bind("127.0.0.2:0").expect("a free port");
    let port = first.local_addr().expect("it is bound").port();
    let second = TcpListener::bind(("127.0.0.3", port)).expect("a free port");
    for (listener, status) in [(first, 401), (second, 402)] {
        thread::spawn(move || {
            serve(&listener, &format!("HTTP/1.1 {status} Any\r\nContent-Length: 0\r\n\r\n"))
        });
    }
    let ask = || blocking_ask(&format!("seeds.test:{port}"), "", &GetOptions::within(PATIENCE));
    let first_answer = ask();
    assert!(matches!(first_answer, Err(AskError::NoSeed(_))), "{first_answer:?}");
    assert!((0..10).any(|_| ask() != first_answer));
}

#[test]
fn a_seed_and_a_peer_take_the_same_spellings_and_a_refusal_names_its_cause() {
    let (peers, _inputs) = Inputs::<()>::start(config(1)).expect("it starts");
    for typed in ["127.0.0.1:1", " HTTP://127.0.0.1:1/ ", "127.0.0.1:1/"] {
        assert_eq!(peers.add_peer(2, [typed]), Ok(()), "{typed:?}");
    }
    let cases = [
        ("http://::1:7001", "needs brackets"),
        ("http://[::1%lo]:7001", "needs %25"),
        ("user:secret@host:7001", "\"***@host:7001\" has a user"),
        ("http://a:1\nhttp://b:2", "is a list"),
        ("http://a:1/,http://b:2/", "is a list"),
        ("http://host:7001 # the seed", "has a comment"),
        ("http://http://host:7001", "has two schemes"),
        ("", "needs at least one"),
        ("http://", "\"http://\" must name host and port"),
        ("http:/host:1", "\"http:/host:1\" must begin with"),
    ];
    for (typed, cause) in cases {
        let of_seed = blocking_ask(typed, "", &GetOptions::default()).expect_err("it is invalid").to_string();
        let of_peer = peers.add_peer(3, [typed]).expect_err("it is invalid").to_string();
        assert!(of_seed.contains(cause) && of_peer.contains(cause), "{typed:?}: {of_seed}; {of_peer}");
    }
}
