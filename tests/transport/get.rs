//! `raftring::get`: the HTTP paths of members, asked without a transport.

use std::io::{Read, Write};
use std::net::{Ipv6Addr, SocketAddrV6, TcpListener};
use std::os::unix::net::UnixListener;
use std::sync::Arc;
use std::sync::mpsc::channel;
use std::thread;
use std::time::{Duration, Instant};

use crate::common::dead_endpoint::DeadEndpoint;
use crate::common::{CLUSTER, Member, core_stats};
use raftring::{
    Answer, ClusterId, Config, Cores, CoresConfig, Event, GetError, GetOptions, GetReply, Listen, Refusal,
    Reply, Request, RouteServer, Transport, get, post,
};
use raftring_testkit::{Need, PATIENCE, skip, wait_until};

const LOOPBACK: &str = "127.0.0.1:0";

/// For what never comes.
const SHORT: Duration = Duration::from_millis(300);

/// What a test's listener does after its answer.
#[derive(Clone, Copy)]
enum Then {
    Close,
    /// Waits until the client closes the connection.
    Hold,
}

fn cores() -> Cores {
    Cores::start(&CoresConfig::here(1)).expect("cores start")
}

fn ask(cores: &Cores, url: &str) -> Result<GetReply, GetError> {
    get(cores, &GetOptions::within(PATIENCE), url, "/members")
}

/// Reads a request, sends the answer in pieces, and returns the request.
fn talk(mut stream: impl Read + Write, answer: &[u8], then: Then) -> String {
    let mut request = Vec::new();
    while !request.ends_with(b"\r\n\r\n") {
        let mut byte = [0];
        if stream.read(&mut byte).unwrap_or(0) == 0 {
            break;
        }
        request.extend(byte);
    }
    for piece in answer.chunks((answer.len() / 3).max(1)) {
        // The client may have closed the connection already.
        let _ = stream.write_all(piece);
        thread::sleep(Duration::from_millis(1));
    }
    if let Then::Hold = then {
        let _ = std::io::copy(&mut stream, &mut std::io::sink());
    }
    String::from_utf8(request).expect("ASCII")
}

/// The URL of a listener that answers one request.
fn answering(answer: impl Into<Vec<u8>>, then: Then) -> String {
    let listener = TcpListener::bind(LOOPBACK).expect("a free port");
    let url = format!("http://{}", listener.local_addr().expect("bound"));
    let answer = answer.into();
    thread::spawn(move || talk(listener.accept().expect("a client").0, &answer, then));
    url
}

/// The three forms in which servers send a body, and whether the connection must end after it.
fn framings(body: &str) -> [(String, Then); 3] {
    let (head, half) = ("HTTP/1.1 200 OK\r\nX-Etcd-Cluster-ID: 1a2b\r\n", body.len() / 2);
    let (one, two) = body.split_at(half);
    let chunk =
        |part: &str| if part.is_empty() { String::new() } else { format!("{:x}\r\n{part}\r\n", part.len()) };
    [
        (format!("{head}Content-Length: {}\r\n\r\n{body}", body.len()), Then::Hold),
        (
            format!("{head}Transfer-Encoding: chunked\r\n\r\n{}{}0\r\n\r\n", chunk(one), chunk(two)),
            Then::Hold,
        ),
        (format!("{head}Connection: close\r\n\r\n{body}"), Then::Close),
    ]
}

#[test]
fn a_body_is_complete_in_every_framing() {
    let cores = cores();
    for body in [String::new(), "[]".to_owned(), "0123456789abcdef".repeat(20_000)] {
        for (answer, then) in framings(&body) {
            let reply = ask(&cores, &answering(answer, then)).expect("an answer");
            assert_eq!((reply.status, reply.cluster_id), (200, Some(ClusterId(CLUSTER))));
            assert!(reply.body == body.as_bytes(), "{} of {} bytes", reply.body.len(), body.len());
        }
    }
}

#[test]
fn any_status_is_an_answer_and_redirects_are_not_followed() {
    let cores = cores();
    let nowhere = DeadEndpoint::refusing();
    for (line, body) in [
        ("HTTP/1.1 404 Not Found\r\nContent-Length: 4", "none"),
        ("HTTP/1.1 503 Service Unavailable\r\nContent-Length: 4", "busy"),
        (&format!("HTTP/1.1 302 Found\r\nLocation: {}/\r\nContent-Length: 0", nowhere.url()), ""),
        ("HTTP/1.1 204 No Content", ""),
        ("HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 200 OK\r\nContent-Length: 2", "ok"),
        ("HTTP/1.0 200 OK\r\nContent-Length: 2", "ok"),
    ] {
        let reply = ask(&cores, &answering(format!("{line}\r\n\r\n{body}"), Then::Hold)).expect("an answer");
        let status = line.rsplit("HTTP/1.").next().and_then(|line| line.split(' ').nth(1)).expect("a status");
        assert_eq!((reply.status.to_string().as_str(), reply.body.as_slice()), (status, body.as_bytes()));
        assert_eq!(reply.cluster_id, None);
    }
}

#[test]
fn a_body_above_the_limit_is_an_error_in_every_framing() {
    let cores = cores();
    let mut options = GetOptions::within(PATIENCE);
    options.body_bytes_max = 100_000;
    for (excess, is_accepted) in [(0, true), (1, false), (100_000, false)] {
        for (answer, then) in framings(&"x".repeat(options.body_bytes_max + excess)) {
            let result = get(&cores, &options, &answering(answer, then), "/members");
            match result {
                Ok(reply) => assert!(is_accepted && reply.body.len() == options.body_bytes_max),
                Err(error) => assert_eq!((error, is_accepted), (GetError::TooLarge(100_000), false)),
            }
        }
    }
    // A declared length is rejected before the body arrives.
    let url = answering("HTTP/1.1 200 OK\r\nContent-Length: 18446744073709551615\r\n\r\n", Then::Hold);
    assert_eq!(get(&cores, &options, &url, "/"), Err(GetError::TooLarge(100_000)));
}

#[test]
fn what_is_late_ends_at_the_timeout() {
    let cores = cores();
    let silent = DeadEndpoint::silent();
    let ok = "HTTP/1.1 200 OK\r\n";
    let mut urls: Vec<_> = [
        "",
        "HTTP/1.1 2",
        &format!("{ok}Content-Length: 4\r\n\r\nab"),
        &format!("{ok}Transfer-Encoding: chunked\r\n\r\n2\r\nab\r\n"),
        // The end of the connection is the end of this body, but not if the client ended it.
        &format!("{ok}\r\nab"),
    ]
    .iter()
    .map(|answer| answering(*answer, Then::Hold))
    .collect();
    urls.push(silent.url());
    // All at the same time, on one core.
    thread::scope(|scope| {
        for url in &urls {
            let cores = &cores;
            scope.spawn(move || {
                let began = Instant::now();
                let result = get(cores, &GetOptions::within(SHORT), url, "/members");
                assert_eq!(result, Err(GetError::Timeout(SHORT)), "{url}");
                assert!(began.elapsed() >= SHORT && began.elapsed() < PATIENCE, "{:?}", began.elapsed());
            });
        }
    });
    wait_until("all tasks have ended", || core_stats(&cores, 0).tasks == 0);
}

#[test]
fn a_connection_that_ends_early_is_an_error() {
    let cores = cores();
    let ok = "HTTP/1.1 200 OK\r\n";
    for answer in [
        "",
        "HTTP/1.1 2",
        &format!("{ok}Content-Length: 4\r\n\r\nab"),
        &format!("{ok}Transfer-Encoding: chunked\r\n\r\n2\r\nab\r\n"),
    ] {
        let result = ask(&cores, &answering(answer, Then::Close));
        assert!(matches!(result, Err(GetError::Closed(_))), "{answer:?}: {result:?}");
    }
}

#[test]
fn what_is_not_http_is_an_error() {
    let cores = cores();
    let long = format!("HTTP/1.1 200 OK\r\nX: {}\r\n\r\n", "x".repeat(9_000));
    for answer in [
        "SSH-2.0-x\r\n",
        "\x15\x03\x01\0\x02\x02\x16",
        &long,
        "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\nx\r\n",
        "HTTP/1.1 200 OK\r\nContent-Encoding: gzip\r\n\r\nx",
    ] {
        let result = ask(&cores, &answering(answer, Then::Hold));
        assert!(matches!(result, Err(GetError::Malformed(_))), "{answer:?}: {result:?}");
    }
}

#[test]
fn an_address_without_a_listener_is_an_error_that_names_it() {
    let dead = DeadEndpoint::refusing();
    let error = ask(&cores(), &dead.url()).expect_err("nothing listens");
    assert!(
        matches!(&error, GetError::Connect(text) if text.contains(&dead.address.to_string())),
        "{error:?}"
    );
    assert!(error.to_string().contains("check that the member runs"), "{error}");
}

#[test]
fn invalid_arguments_are_rejected_with_advice() {
    let cores = cores();
    for (url, advice) in [
        ("10.0.0.1:2380", "must begin with http://"),
        ("http://10.0.0.1", "must name host and port"),
        ("http://10.0.0.1:238000", "1 to 65535"),
        ("http://10.0.0.1:2380,http://10.0.0.2:2380", "is a list"),
        ("http://10.0.0.1:2380/", "remove the path"),
        ("https://10.0.0.1:2380", "TLS"),
    ] {
        let error = ask(&cores, url).expect_err(url);
        assert!(matches!(&error, GetError::Url(text) if text.contains(advice)), "{error:?}");
    }
    let of = |timeout, path| get(&cores, &GetOptions::within(timeout), "http://127.0.0.1:1", path);
    assert!(matches!(of(PATIENCE, "members"), Err(GetError::Path(_))));
    for timeout in [Duration::ZERO, Duration::MAX] {
        let Err(GetError::Options(error)) = of(timeout, "/") else { panic!("{timeout:?} is accepted") };
        assert_eq!(error.setting, "timeout");
    }
}

#[test]
fn the_request_is_that_of_a_go_client() {
    let (cores, listener) = (cores(), TcpListener::bind(LOOPBACK).expect("a free port"));
    let address = listener.local_addr().expect("bound");
    let answer = b"HTTP/1.1 204 No Content\r\n\r\n";
    let server = thread::spawn(move || talk(listener.accept().expect("a client").0, answer, Then::Close));
    let url = format!(" HTTP://{address}\t");
    get(&cores, &GetOptions::within(PATIENCE), &url, "/v2/members?x=%20").expect("an answer");
    let expected = format!(
        "GET /v2/members?x=%20 HTTP/1.1\r\nHost: {address}\r\nUser-Agent: Go-http-client/1.1\r\nConnection: close\r\n\r\n"
    );
    assert_eq!(server.join().expect("no panic"), expected);
}

#[test]
fn a_member_is_asked_at_a_unix_socket() {
    let path = std::env::temp_dir().join(format!("raftring-get-{}.sock", std::process::id()));
    let _ = std::fs::remove_file(&path);
    let listener = UnixListener::bind(&path).expect("it binds");
    let answer = b"HTTP/1.1 200 OK\r\n\r\nunix";
    let server = thread::spawn(move || talk(listener.accept().expect("a client").0, answer, Then::Close));
    let reply = ask(&cores(), &format!("unix://{}", path.display()));
    std::fs::remove_file(&path).expect("it is ours");
    assert_eq!(reply.expect("an answer").body, b"unix");
    assert!(server.join().expect("no panic").contains("\r\nHost: localhost\r\n"));
}

/// A link-local address of this machine, with the index and the name of its interface.
fn link_local() -> Option<(Ipv6Addr, u32, String)> {
    let interfaces = std::fs::read_to_string("/proc/net/if_inet6").ok()?;
    interfaces.lines().find_map(|line| {
        let fields: Vec<_> = line.split_whitespace().collect();
        let address = Ipv6Addr::from(u128::from_str_radix(fields.first()?, 16).ok()?);
        let index = u32::from_str_radix(fields.get(1)?, 16).ok()?;
        address.is_unicast_link_local().then(|| Some((address, index, (*fields.last()?).to_owned())))?
    })
}

/// The zone is the name of the interface, or its number where the address is not link-local.
#[test]
fn a_member_is_asked_at_an_address_with_a_zone() {
    let cores = cores();
    let loopback = (Ipv6Addr::LOCALHOST, 0, "1".to_owned());
    let mut asked = 0;
    for (address, index, zone) in [Some(loopback), link_local()].into_iter().flatten() {
        let Ok(listener) = TcpListener::bind(SocketAddrV6::new(address, 0, 0, index)) else { continue };
        let port = listener.local_addr().expect("bound").port();
        let answer = b"HTTP/1.1 200 OK\r\n\r\nzone";
        thread::spawn(move || talk(listener.accept().expect("a client").0, answer, Then::Close));
        let mut options = GetOptions::within(PATIENCE);
        options.allow_plaintext = true;
        let url = format!("http://[{address}%25{zone}]:{port}");
        let reply = get(&cores, &options, &url, "/members").expect("an answer");
        assert_eq!(reply.body, b"zone");
        asked += 1;
    }
    if asked == 0 {
        skip(Need::Ipv6, "this machine has no IPv6");
    }
}

/// Many threads ask a member whose transport runs on the same core.
#[test]
fn threads_ask_a_member_at_the_same_time() {
    const THREADS: usize = 16;
    let cores = cores();
    let member = Member::start(1, &cores, LOOPBACK.parse().expect("an address"), |config| {
        config.routes = Some(Arc::new(|request: Request, reply: Reply| {
            reply.answer(Answer::new(200, "text/plain", request.path.into_bytes()).expect("valid"));
        }));
    });
    // The plain port: a member with TLS has both.
    let url = format!("http://{}", member.transport().local_addr().expect("it listens"));
    thread::scope(|scope| {
        for number in 0..THREADS {
            let (cores, url) = (&cores, &url);
            scope.spawn(move || {
                let path = format!("/members/{number}");
                let reply = get(cores, &GetOptions::within(PATIENCE), url, &path).expect("an answer");
                assert_eq!((reply.status, reply.body), (200, path.into_bytes()));
            });
        }
    });
    assert!(member.transport().stop().wait(PATIENCE));
}

#[test]
fn a_core_does_not_wait_for_itself() {
    let cores = cores();
    let (sender, receiver) = channel();
    let of_task = cores.clone();
    let task = move || async move {
        let _ = sender.send(ask(&of_task, "http://127.0.0.1:1"));
    };
    cores.spawn(0, task).expect("core 0");
    assert_eq!(receiver.recv_timeout(PATIENCE), Ok(Err(GetError::OnCore)));
}

#[test]
fn stopping_the_cores_ends_a_request() {
    let cores = cores();
    let listener = TcpListener::bind(LOOPBACK).expect("a free port");
    let url = format!("http://{}", listener.local_addr().expect("bound"));
    let of_thread = cores.clone();
    let asking = thread::spawn(move || ask(&of_thread, &url));
    let _connection = listener.accept().expect("a client");
    let began = Instant::now();
    cores.stop();
    assert_eq!(asking.join().expect("no panic"), Err(GetError::CoresStopped));
    assert!(began.elapsed() < PATIENCE / 2, "{:?}", began.elapsed());
    assert_eq!(ask(&cores, "http://127.0.0.1:1"), Err(GetError::CoresStopped));
}

fn route_server(cores: &Cores, adjust: impl FnOnce(&mut Config)) -> (RouteServer, String) {
    let mut config = Config::new(0, 0);
    config.listen = Listen::Address(LOOPBACK.parse().expect("an address"));
    config.routes = Some(Arc::new(|request: Request, reply: Reply| {
        reply.answer(Answer::text([request.method.as_bytes(), &request.body].concat()));
    }));
    adjust(&mut config);
    let server = RouteServer::start(config, cores).expect("it starts");
    let url = format!("http://{}", server.local_addrs()[0]);
    (server, url)
}

#[test]
fn a_process_without_a_cluster_answers_gets_and_posts() {
    let (cores, options) = (cores(), GetOptions::within(PATIENCE));
    let (_server, url) = route_server(&cores, |config| config.route_body_bytes_max = 300_000);
    assert_eq!(ask(&cores, &url).expect("an answer").body, b"GET");
    for body in [Vec::new(), b"\0\r\n\r\n\xff".to_vec(), vec![7; 300_000]] {
        let reply = post(&cores, &options, &url, "/join", &body).expect("an answer");
        assert!(reply.status == 200 && reply.body == [b"POST", &body[..]].concat(), "{} bytes", body.len());
    }
    let (_server, url) = route_server(&cores, |config| config.route_body_bytes_max = 1);
    assert_eq!(post(&cores, &options, &url, "/join", b"12").map(|reply| reply.status), Ok(413));
    assert!(matches!(post(&cores, &options, &url, "/a b", b""), Err(GetError::Path(_))));
}

/// Passes on why requests were refused.
struct Refusals(std::sync::mpsc::Sender<Refusal>);

impl raftring::Observer for Refusals {
    fn event(&self, event: &Event) {
        if let Event::RequestRefused { refusal, .. } = event {
            let _ = self.0.send(refusal.clone());
        }
    }
}

#[test]
fn a_process_without_a_cluster_refuses_members() {
    let (cores, (refused, refusals)) = (cores(), channel());
    let (_server, url) = route_server(&cores, |config| config.observer = Arc::new(Refusals(refused)));
    let other = Member::start(1, &cores, LOOPBACK.parse().expect("an address"), |_| ());
    other.transport().add_peer(2, [&url]).expect("a peer");
    assert_eq!(refusals.recv_timeout(PATIENCE), Ok(Refusal::ClusterIdMismatch));
}

#[test]
fn a_transport_takes_the_address_of_a_route_server_that_was_dropped() {
    let cores = cores();
    // Not a port, which another test could take in between.
    let path = std::env::temp_dir().join(format!("raftring-routes-{}", std::process::id()));
    let config = |id: u64| {
        let mut config = Config::new(id, id);
        config.listen = Listen::Unix(path.clone());
        config
    };
    drop(RouteServer::start(config(0), &cores).expect("it starts"));
    let raft = Arc::new(std::sync::mpsc::sync_channel::<raftring::Message>(0).0);
    drop(Transport::start(config(2), &cores, raft).expect("the address is free").stop_on_drop());
}

#[test]
fn a_process_without_a_cluster_is_in_none_with_the_id_0() {
    let (server, _) = route_server(&cores(), |_| ());
    for line in ["POST /raft", "GET /raft/probing"] {
        let mut stream = std::net::TcpStream::connect(server.local_addrs()[0]).expect("it listens");
        let headers = "Host: a\r\nX-Etcd-Cluster-ID: 0\r\nX-Server-Version: 3.5.0\r\nContent-Length: 0";
        stream.write_all(format!("{line} HTTP/1.1\r\n{headers}\r\n\r\n").as_bytes()).expect("it reads");
        let mut status = [0; 12];
        stream.read_exact(&mut status).expect("an answer");
        assert_eq!(&status, b"HTTP/1.1 412", "{line}");
    }
}
