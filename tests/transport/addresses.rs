//! Addresses of members: IPv6, unix sockets, several URLs of which some are dead, over real sockets.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use crate::common;
use crate::common::dead_endpoint::DeadEndpoint;
use crate::common::{Member, app};
use raftring::raftpb::{Message, MessageType};
use raftring::{Config, Cores, CoresConfig, DialError, Direction, Event, Listen, StartError, Transport};
use raftring_testkit::{Need, PATIENCE, skip, wait_until};
use socket2::SockRef;

const LOOPBACK: &str = "127.0.0.1:0";
const LOOPBACK_V6: &str = "[::1]:0";

fn cores() -> Cores {
    Cores::start(&CoresConfig::default()).expect("cores start")
}

fn start(id: u64, cores: &Cores, listen: Listen) -> Member {
    let anywhere = LOOPBACK.parse().expect("an address");
    Member::start(id, cores, anywhere, |config| config.listen = listen)
}

fn at(address: &str) -> Listen {
    Listen::Address(address.parse().expect("an address"))
}

/// An unused socket path, unique across tests and processes.
fn socket_name() -> PathBuf {
    static NEXT: AtomicUsize = AtomicUsize::new(0);
    let number = NEXT.fetch_add(1, Ordering::Relaxed);
    let path = std::env::temp_dir().join(format!("raftring-{}-{number}.sock", std::process::id()));
    let _ = std::fs::remove_file(&path);
    path
}

fn unix_url(path: &Path) -> String {
    format!("unix://{}", path.display())
}

/// Asserts that all four streams come up and carry a message in each direction.
fn talk(one: &Member, two: &Member) {
    for (from, to) in [(one, two), (two, one)] {
        let kinds = [MessageType::MsgApp, MessageType::MsgHeartbeat];
        for (queue, kind) in kinds.into_iter().enumerate() {
            let up = |event: &Event| match event {
                Event::StreamUp { kind, direction: Direction::Writer, .. } => *kind as usize == queue,
                _ => false,
            };
            wait_until("the stream is up", || from.application.saw(up));
            let (r#type, to_id, from_id) = (Some(kind as i32), Some(to.id), Some(from.id));
            let message = Message { r#type, to: to_id, from: from_id, term: Some(1), ..app(1, 1) };
            assert_eq!(from.transport().send([message]).accepted, 1);
            let got = to.application.next(PATIENCE).expect("it arrives");
            assert_eq!((got.origin.peer.0, got.message.kind()), (from.id, Some(kind)));
        }
    }
}

fn stop(member: &Member) {
    assert!(member.transport().stop().wait(PATIENCE), "it stops");
}

#[test]
fn members_talk_over_ipv6() {
    if TcpListener::bind(LOOPBACK_V6).is_err() {
        return skip(Need::Ipv6, "this machine has no IPv6");
    }
    let cores = cores();
    let (one, two) = (start(1, &cores, at(LOOPBACK_V6)), start(2, &cores, at(LOOPBACK_V6)));
    assert!(two.url().starts_with("http://[::1]:"), "{}", two.url());
    one.add(&two);
    two.add(&one);
    talk(&one, &two);
    // A member that listens on all addresses is reached by either address family.
    let three = Member::start(3, &cores, "[::]:0".parse().expect("an address"), |config| {
        config.allow_plaintext = true;
    });
    let port = three.transport().local_addr().expect("it listens").port();
    for (member, host) in [(&one, "[::1]"), (&two, "127.0.0.1")] {
        let url = format!("http://{host}:{port}");
        member.transport().add_peer(3, [url]).expect("a valid peer");
        three.add(member);
        let up = |event: &Event| matches!(event, Event::StreamUp { peer, direction: Direction::Reader, .. } if peer.0 == 3);
        wait_until("it is reached", || member.application.saw(up));
    }
    [&one, &two, &three].into_iter().for_each(stop);
}

/// Like the address of a killed process, which the kernel frees a little later.
#[test]
fn start_waits_briefly_for_an_address_in_use() {
    let cores = cores();
    let round = |_| {
        let left = TcpListener::bind(LOOPBACK).expect("a free port");
        let address = left.local_addr().expect("bound");
        let kernel = thread::spawn(move || {
            thread::sleep(Duration::from_millis(50));
            drop(left);
        });
        let started = try_to_start(&cores, Listen::Address(address));
        kernel.join().expect("no panic");
        Some((started.ok()?, address))
    };
    // The other thread may be delayed for longer than start waits, but not in each round.
    let (transport, address) = (0..5).find_map(round).expect("it is free in time");
    assert_eq!(transport.local_addr(), Some(address));
    assert!(transport.stop().wait(PATIENCE));
}

/// The application may keep a duplicate of the listener's descriptor, and a child process may inherit one.
#[test]
fn a_listener_that_was_shut_down_is_reported_once() {
    let cores = cores();
    let listener = TcpListener::bind(LOOPBACK).expect("a free port");
    let ours = listener.try_clone().expect("a descriptor");
    let member = start(1, &cores, Listen::Listener(listener));
    TcpStream::connect(member.transport().local_addr().expect("it listens")).expect("it accepts");
    SockRef::from(&ours).shutdown(Shutdown::Both).expect("it listens");
    let reported = || {
        let events = member.application.events.lock().expect("no panic");
        events.iter().filter(|event| matches!(event, Event::ListenerFailed { .. })).count()
    };
    wait_until("it is reported", || reported() > 0);
    stop(&member);
    assert_eq!(reported(), 1);
}

#[test]
fn members_talk_over_unix_sockets_and_remove_their_files() {
    let cores = cores();
    let names = [socket_name(), socket_name()];
    let [one, two] = [0, 1].map(|n| start(n as u64 + 1, &cores, Listen::Unix(names[n].clone())));
    assert_eq!(one.transport().local_addr(), None, "a socket's name is no address");
    one.transport().add_peer(2, [unix_url(&names[1])]).expect("a valid peer");
    two.transport().add_peer(1, [unix_url(&names[0])]).expect("a valid peer");
    talk(&one, &two);
    // Many messages as well, and through the polling reader.
    for first in (2..2_002).step_by(100) {
        let sent = one.transport().send((first..first + 100).map(|index| app(index, 1)));
        assert_eq!(sent.accepted, 100);
        for index in first..first + 100 {
            let got = two.application.next(PATIENCE).expect("it arrives");
            assert_eq!(got.message.index(), index - 1);
        }
    }
    [&one, &two].into_iter().for_each(stop);
    assert!(names.iter().all(|name| !name.exists()), "the sockets' files are removed");
}

/// As in etcd, `unix://host:port` names a file in the working directory.
#[test]
fn a_unix_url_with_a_port_names_a_file_in_the_working_directory() {
    let cores = cores();
    let name = format!("raftring-localhost-{}:2380", std::process::id());
    let url = format!("unix://{name}");
    let one = start(1, &cores, Listen::url(&url).expect("a place to listen"));
    let two = start(2, &cores, at(LOOPBACK));
    assert!(Path::new(&name).exists());
    two.transport().add_peer(1, [&url]).expect("a valid peer");
    one.add(&two);
    talk(&one, &two);
    [&one, &two].into_iter().for_each(stop);
    assert!(!Path::new(&name).exists());
}

fn try_to_start(cores: &Cores, listen: Listen) -> Result<Transport, StartError> {
    let mut config = Config::new(9, common::CLUSTER);
    config.listen = listen;
    Transport::start(config, cores, common::Application::new())
}

fn try_to_listen(cores: &Cores, path: &Path) -> Result<Transport, StartError> {
    try_to_start(cores, Listen::Unix(path.to_owned()))
}

#[test]
fn a_stale_unix_socket_is_replaced_and_one_in_use_is_not() {
    let (cores, name) = (cores(), socket_name());
    drop(UnixListener::bind(&name).expect("it binds"));
    assert!(name.exists(), "its file stays");
    let first = try_to_listen(&cores, &name).expect("the socket is stale");
    let error = try_to_listen(&cores, &name).expect_err("the socket is in use").to_string();
    assert!(error.contains(&name.display().to_string()) && error.contains("choose a path"), "{error}");
    assert!(UnixStream::connect(&name).is_ok(), "the first listener keeps working");
    assert!(first.stop().wait(PATIENCE));
    assert!(!name.exists());

    std::fs::write(&name, "data").expect("a file");
    assert!(try_to_listen(&cores, &name).is_err());
    assert_eq!(std::fs::read_to_string(&name).expect("it is there still"), "data");
    std::fs::remove_file(&name).expect("it is ours");
    assert!(try_to_listen(&cores, &PathBuf::from("x".repeat(200))).is_err());

    // A file created under this name meanwhile belongs to another process and is kept.
    let second = try_to_listen(&cores, &name).expect("a free name");
    std::fs::remove_file(&name).expect("it is there");
    std::fs::write(&name, "new").expect("a file");
    assert!(second.stop().wait(PATIENCE));
    assert!(name.exists());
    std::fs::remove_file(&name).expect("it is ours");
}

#[test]
fn clients_of_a_unix_socket_count_as_one_address() {
    let (cores, name) = (cores(), socket_name());
    let member = start(1, &cores, Listen::Unix(name.clone()));
    // Idle connections: 256 may wait, so the oldest is closed.
    let mut idle: Vec<_> = (0..260).map(|_| UnixStream::connect(&name).expect("it accepts")).collect();
    idle[0].set_read_timeout(Some(PATIENCE)).expect("a timeout");
    assert_eq!(idle[0].read(&mut [0]).expect("the end"), 0);
    let mut last = idle.pop().expect("the newest");
    last.write_all(b"GET /raft/probing HTTP/1.1\r\nHost: a\r\n\r\n").expect("it takes a request");
    let mut answer = [0; 15];
    last.read_exact(&mut answer).expect("an answer");
    assert_eq!(&answer, b"HTTP/1.1 200 OK");
    // Invalid requests are reported with their address, as far as it is known.
    let mut junk = UnixStream::connect(&name).expect("it accepts");
    junk.write_all(b"BREW / HTCPCP/1.0\r\n\r\n").expect("it is sent");
    let reported = |event: &Event| match event {
        Event::RequestRefused { from, .. } => from.ip().is_unspecified(),
        _ => false,
    };
    wait_until("it is reported", || member.application.saw(reported));
    stop(&member);
}

#[test]
fn errors_about_a_link_local_address_name_its_zone() {
    let cores = cores();
    let mut config = Config::new(1, common::CLUSTER);
    config.listen = at("[fe80::1]:0");
    config.allow_plaintext = true;
    let refused = Transport::start(config, &cores, common::Application::new()).expect_err("it has no zone");
    assert!(refused.to_string().contains("zone"), "{refused}");
    let address = LOOPBACK.parse().expect("an address");
    let member = Member::start(1, &cores, address, |config| config.allow_plaintext = true);
    member.transport().add_peer(2, ["http://[fe80::1]:2380"]).expect("a valid peer");
    let names_zone = |event: &Event| matches!(event, Event::DialFailed { error: DialError::Local(text), .. } if text.contains("zone"));
    wait_until("the dial fails", || member.application.saw(names_zone));
    stop(&member);
}

#[test]
fn a_member_that_dials_its_own_address_is_told_that_it_is_another_member() {
    let cores = cores();
    let member = start(1, &cores, at(LOOPBACK));
    member.transport().add_peer(2, [member.url()]).expect("a valid peer");
    let is_told = |event: &Event| event.to_string().contains("another member than 2 answers there");
    wait_until("the dial fails", || member.application.saw(is_told));
    stop(&member);
}

#[test]
fn a_peer_with_a_dead_first_url_is_reached_at_the_next() {
    let cores = cores();
    let (one, two) = (start(1, &cores, at(LOOPBACK)), start(2, &cores, at(LOOPBACK)));
    let dead = DeadEndpoint::refusing();
    let nowhere = unix_url(&socket_name());
    // URLs are sorted as text, so the dead ones come first (127.0.0.001 is 127.0.0.1).
    let urls = [format!("http://127.0.0.01:{}", dead.address.port()), nowhere, two.url()];
    one.transport().add_peer(2, &urls).expect("a valid peer");
    two.transport()
        .add_peer(1, [format!(" {}\t", dead.url()), one.url()])
        .expect("whitespace is no part of it");
    talk(&one, &two);
    // All URLs are dead, and then one of them works again.
    let address = two.transport().local_addr().expect("it listens");
    stop(&two);
    let down = |event: &Event| matches!(event, Event::ReaderDown { .. });
    wait_until("the streams are down", || one.application.saw(down));
    let mut two = two;
    two.restart(&cores, address, &[&one]);
    let up_again = |event: &Event| matches!(event, Event::StreamUp { direction: Direction::Reader, .. });
    wait_until("they are up again", || {
        let events = one.application.events.lock().expect("no panic");
        events.iter().filter(|event| up_again(event)).count() >= 4
    });
    [&one, &two].into_iter().for_each(stop);
}

/// At the full rate 15 dials of each stream take 1.3 s.
#[test]
#[ignore = "long"]
fn a_dead_peer_to_which_nothing_is_sent_is_dialled_once_a_second() {
    let cores = cores();
    let one = Member::start(1, &cores, LOOPBACK.parse().expect("an address"), |_| ());
    let dead = DeadEndpoint::refusing();
    let began = Instant::now();
    one.transport().add_peer(2, [dead.url()]).expect("a valid peer");
    let failed_dials = || one.application.count(|event| matches!(event, Event::DialFailed { .. }));
    wait_until("both streams have been dialled 15 times", || failed_dials() >= 30);
    assert!(began.elapsed() >= Duration::from_secs(3), "{:?}", began.elapsed());
    assert!(one.transport().stop().wait(PATIENCE));
}
