//! Application routes and probes on the transport's listener, over real sockets.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::mpsc::{Sender, channel};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use crate::common::{Application, Member, NEVER, core_stats};
use raftring::proto::handshake::Refusal;
use raftring::routes::{Answer, Reply, Request};
use raftring::{Config, Cores, CoresConfig, Event};
use raftring_testkit::{PATIENCE, wait_until};

/// An application that answers some paths immediately and passes all other requests to the test.
struct Site {
    cores: Cores,
    member: Member,
    asked: std::sync::mpsc::Receiver<(Request, Reply)>,
}

fn serve(later: &Sender<(Request, Reply)>, request: Request, reply: Reply) {
    match request.path.as_str() {
        "/version" => reply.answer(Answer::version(&request, "3.4.23", "3.4.0")),
        "/echo" => {
            let reported = format!(
                "{} {} {:?} {}",
                request.method,
                request.query,
                request.header("x-question"),
                String::from_utf8_lossy(&request.body)
            );
            let answer =
                Answer::new(201, "text/plain", reported).and_then(|answer| answer.header("X-More", "yes"));
            reply.answer(answer.expect("a valid answer"));
        }
        "/empty" => reply.answer(Answer::new(204, "text/plain", "no body").expect("a valid answer")),
        "/panic" => panic!("planted"),
        "/large" => reply.answer(Answer::text(vec![b'x'; 4 << 20])),
        "/forgotten" => drop(reply),
        _ => drop(later.send((request, reply))),
    }
}

impl Site {
    fn start(adjust: impl FnOnce(&mut Config)) -> Self {
        let cores = Cores::start(&CoresConfig::default()).expect("cores start");
        let (later, asked) = channel();
        let later = Mutex::new(later);
        let address = "127.0.0.1:0".parse().expect("an address");
        let member = Member::start(1, &cores, address, |config| {
            config.routes = Some(Arc::new(move |request: Request, reply: Reply| {
                let later = later.lock().expect("no panic").clone();
                serve(&later, request, reply);
            }));
            adjust(config);
        });
        Self { cores, member, asked }
    }

    fn connect(&self) -> Client {
        self.connect_from(1)
    }

    /// From 127.0.0.`number`.
    fn connect_from(&self, number: u8) -> Client {
        let address = self.member.transport().local_addr().expect("it listens");
        let socket = socket2::Socket::new(socket2::Domain::IPV4, socket2::Type::STREAM, None);
        let socket = socket.expect("a socket");
        socket.bind(&SocketAddr::from(([127, 0, 0, number], 0)).into()).expect("an address of this machine");
        socket.connect(&address.into()).expect("it accepts");
        let stream = TcpStream::from(socket);
        stream.set_read_timeout(Some(PATIENCE)).expect("a timeout");
        Client { stream, read: Vec::new() }
    }

    fn application(&self) -> &Application {
        &self.member.application
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        assert!(self.member.transport().stop().wait(PATIENCE), "it stops");
    }
}

/// A connection of HTTP/1.1.
struct Client {
    stream: TcpStream,
    read: Vec<u8>,
}

impl Client {
    fn send(&mut self, request: &str) {
        self.stream.write_all(request.as_bytes()).expect("it takes a request");
    }

    fn ask(&mut self, request: &str) -> (String, String) {
        self.send(request);
        self.answer()
    }

    /// Reads the head and the body of the next response, which has a `Content-Length` or no body.
    fn answer(&mut self) -> (String, String) {
        let end = loop {
            if let Some(at) = self.read.windows(4).position(|four| four == b"\r\n\r\n") {
                break at + 4;
            }
            assert!(self.fill(), "the connection ended: {}", self.read.escape_ascii());
        };
        let head = String::from_utf8(self.read.drain(..end).collect()).expect("ASCII");
        let length = head.lines().find_map(|line| line.strip_prefix("Content-Length: "));
        let length = length.map_or(0, |length| length.parse().expect("a number"));
        while self.read.len() < length {
            assert!(self.fill(), "the connection ended within a body");
        }
        let body = String::from_utf8(self.read.drain(..length).collect()).expect("text");
        (head, body)
    }

    fn fill(&mut self) -> bool {
        let mut buffer = [0; 16 << 10];
        let count = self.stream.read(&mut buffer).unwrap_or(0);
        self.read.extend_from_slice(&buffer[..count]);
        count > 0
    }

    fn is_closed(&mut self) -> bool {
        !self.fill()
    }
}

fn get(path: &str) -> String {
    format!("GET {path} HTTP/1.1\r\nHost: a\r\n\r\n")
}

#[test]
fn application_routes_are_served_and_the_connection_is_kept() {
    let site = Site::start(|_| ());
    let mut client = site.connect();
    let (head, body) = client.ask(&get("/version"));
    assert!(head.starts_with("HTTP/1.1 200 OK\r\nContent-Type: application/json\r\nDate: "), "{head}");
    assert_eq!(body, r#"{"etcdserver":"3.4.23","etcdcluster":"3.4.0"}"#);

    let question = "POST /echo?a=b HTTP/1.1\r\nHost: a\r\nX-Question: why\r\nContent-Length: 4\r\n\r\nbody";
    let (head, body) = client.ask(question);
    assert!(head.starts_with("HTTP/1.1 201 ") && head.contains("\r\nX-More: yes\r\n"), "{head}");
    assert_eq!(body, r#"POST a=b Some("why") body"#);
    let chunked =
        "POST /echo HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nbo\r\n2\r\ndy\r\n0\r\n\r\n";
    assert_eq!(client.ask(chunked).1, "POST  None body");

    let (head, body) = client.ask(&get("/empty"));
    assert!(head.starts_with("HTTP/1.1 204 ") && !head.contains("Content-Length"), "{head}");
    assert_eq!(body, "");
    // Pipelined requests are answered in order.
    client.send(&format!("{}{}", get("/version"), get("/echo?2")));
    assert!(client.answer().1.contains("etcdserver"));
    assert_eq!(client.answer().1, "GET 2 None ");
}

#[test]
fn a_head_is_answered_without_a_body_and_http_1_0_with_the_end() {
    let site = Site::start(|_| ());
    let mut client = site.connect();
    client.send("HEAD /version HTTP/1.1\r\nHost: a\r\n\r\n");
    client.send(&get("/empty"));
    let mut both = String::new();
    while !both.contains(" 204 ") {
        assert!(client.fill(), "two answers");
        both = String::from_utf8(client.read.clone()).expect("text");
    }
    assert!(both.starts_with("HTTP/1.1 405 ") && both.contains("Content-Length: 19\r\n"), "{both}");
    assert!(!both.contains("Not Allowed\n"), "{both}");

    let mut client = site.connect();
    let (head, _) = client.ask("GET /version HTTP/1.0\r\n\r\n");
    assert!(head.starts_with("HTTP/1.0 200 OK\r\n") && head.contains("Connection: close\r\n"), "{head}");
    assert!(client.is_closed());
}

/// Requests of other clients and proxies that Go's server accepts.
#[test]
fn requests_of_every_form_that_http_allows_are_served() {
    let site = Site::start(|_| ());
    let mut client = site.connect();
    let upgrade = "GET /echo HTTP/1.1\r\nHost: a\r\nConnection: Upgrade, HTTP2-Settings\r\nUpgrade: h2c\r\n\
                   HTTP2-Settings: AAMAAABkAARAAAAAAAIAAAAA\r\n\r\n";
    assert_eq!(client.ask(upgrade).1, "GET  None ");
    let absolute = "GET http://elsewhere:1/echo?a=b HTTP/1.1\r\nHost: a\r\n\r\n";
    assert_eq!(client.ask(absolute).1, "GET a=b None ");

    // The client sends the body after `100 Continue`.
    for (framing, body) in
        [("Content-Length: 4", "body"), ("Transfer-Encoding: chunked", "4\r\nbody\r\n0\r\n\r\n")]
    {
        let head = format!("POST /echo HTTP/1.1\r\nhost: a\r\n{framing}\r\neXpect: \t100-Continue \r\n\r\n");
        assert_eq!(client.ask(&head), ("HTTP/1.1 100 Continue\r\n\r\n".to_owned(), String::new()));
        assert_eq!(client.ask(body).1, "POST  None body");
    }
    let nothing_to_send =
        "POST /echo HTTP/1.1\r\nHost: a\r\nContent-Length: 0\r\nExpect: 100-continue\r\n\r\n";
    assert_eq!(client.ask(nothing_to_send).1, "POST  None ");

    let of_http_1_0 = "POST /echo HTTP/1.0\r\nContent-Length: 4\r\nConnection: Keep-Alive\r\n\r\nbody";
    let (head, body) = client.ask(of_http_1_0);
    assert!(head.starts_with("HTTP/1.0 201 ") && head.contains("\r\nConnection: keep-alive\r\n"), "{head}");
    assert_eq!(body, "POST  None body");
    let (head, body) = client.ask("POST /echo HTTP/1.0\r\nContent-Length: 4\r\n\r\nbody");
    assert!(head.starts_with("HTTP/1.0 201 ") && head.contains("\r\nConnection: close\r\n"), "{head}");
    assert_eq!(body, "POST  None body");
    assert!(client.is_closed());
}

#[test]
fn a_body_that_is_not_read_is_not_asked_for() {
    let site = Site::start(|config| config.route_body_bytes_max = 100);
    for (path, length, expects, status) in [
        ("/echo", 101, "100-continue", "413 Request Entity Too Large"),
        ("/raft/x", 4, "100-continue", "404 Not Found"),
        ("/echo", 4, "200-ok", "417 Expectation Failed"),
    ] {
        let mut client = site.connect();
        let head = format!(
            "POST {path} HTTP/1.1\r\nHost: a\r\nContent-Length: {length}\r\nExpect: {expects}\r\n\r\n"
        );
        let (head, _) = client.ask(&head);
        assert!(head.starts_with(&format!("HTTP/1.1 {status}\r\n")), "{head}");
        assert!(head.contains("\r\nConnection: close\r\n"), "{head}");
        assert!(client.is_closed());
    }
}

#[test]
fn the_application_may_answer_later_from_any_thread() {
    let site = Site::start(|_| ());
    let mut waits = site.connect();
    waits.send(&get("/later"));
    let (request, reply) = site.asked.recv_timeout(PATIENCE).expect("it is asked");
    assert_eq!(request.path, "/later");
    assert_eq!(site.connect().ask(&get("/echo")).1, "GET  None ");
    let thread = std::thread::spawn(move || reply.answer(Answer::text("at last")));
    assert_eq!(waits.answer().1, "at last");
    thread.join().expect("no panic");
    assert_eq!(waits.ask(&get("/echo")).1, "GET  None ", "the connection stays open");
}

#[test]
fn a_request_without_an_answer_gets_503_and_a_panic_gets_500() {
    let site = Site::start(|config| config.route_timeout = Duration::from_millis(300));
    let began = Instant::now();
    let mut waits = site.connect();
    let (head, _) = waits.ask(&get("/later"));
    assert!(head.starts_with("HTTP/1.1 503 "), "{head}");
    assert!(began.elapsed() >= Duration::from_millis(300));
    let (_, reply) = site.asked.recv_timeout(PATIENCE).expect("it was asked");
    reply.answer(Answer::text("too late"));
    assert!(waits.is_closed());

    let (head, _) = site.connect().ask(&get("/forgotten"));
    assert!(head.starts_with("HTTP/1.1 500 "), "{head}");
    let silent = |event: &Event| matches!(event, Event::RequestRefused { refusal: Refusal::HostSilent, .. });
    wait_until("it is reported", || site.application().saw(silent));

    assert!(site.connect().stream.write_all(get("/panic").as_bytes()).is_ok());
    wait_until("a panic is reported", || {
        site.application().saw(|event| matches!(event, Event::Panicked { .. }))
    });
    assert_eq!(site.connect().ask(&get("/echo")).1, "GET  None ", "other requests are still answered");
}

#[test]
fn stop_does_not_wait_for_an_answer_of_the_application() {
    let site = Site::start(|config| config.route_timeout = NEVER);
    let mut client = site.connect();
    client.send(&get("/later"));
    let (_, reply) = site.asked.recv_timeout(PATIENCE).expect("it is asked");
    let cores = site.cores.clone();
    drop(site);
    reply.answer(Answer::text("unused"));
    assert!((0..cores.count()).all(|core| core_stats(&cores, core).tasks == 0));
}

#[test]
fn bodies_and_requests_are_bounded() {
    let site = Site::start(|config| config.route_body_bytes_max = 100);
    let post = |length: usize| {
        format!("POST /echo HTTP/1.1\r\nHost: a\r\nContent-Length: {length}\r\n\r\n{}", "x".repeat(length))
    };
    assert!(site.connect().ask(&post(100)).0.starts_with("HTTP/1.1 201 "));
    assert!(site.connect().ask(&post(101)).0.starts_with("HTTP/1.1 413 "));
    let mut chunks = site.connect();
    chunks.send("POST /echo HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n");
    chunks.send(&format!("60\r\n{}\r\n", "x".repeat(96)).repeat(2));
    assert!(chunks.answer().0.starts_with("HTTP/1.1 413 "));

    // Requests over the limits, per address and in total, are answered with 503.
    let (mut clients, mut asked) = (Vec::new(), Vec::new());
    for address in 1..=4 {
        for _ in 0..16 {
            let mut client = site.connect_from(address);
            client.send(&get("/later"));
            asked.push(site.asked.recv_timeout(PATIENCE).expect("it is asked"));
            clients.push(client);
        }
        let (head, _) = site.connect_from(address).ask(&get("/later"));
        assert!(head.starts_with("HTTP/1.1 503 "), "{head}");
    }
    let (head, _) = site.connect_from(5).ask(&get("/later"));
    assert!(head.starts_with("HTTP/1.1 503 "), "{head}");
    asked.drain(..).for_each(|(_, reply)| reply.answer(Answer::text("")));
    assert!(clients.iter_mut().all(|client| client.answer().0.starts_with("HTTP/1.1 200 ")));
    assert!(site.connect().ask(&get("/echo")).0.starts_with("HTTP/1.1 201 "));
}

#[test]
fn a_large_answer_arrives_whole() {
    let site = Site::start(|_| ());
    let mut client = site.connect();
    assert_eq!(client.ask(&get("/large")).1.len(), 4 << 20);
    assert_eq!(client.ask(&get("/echo")).1, "GET  None ");
}

#[test]
fn paths_below_raft_never_reach_the_application() {
    let site = Site::start(|_| ());
    for path in ["/raft/", "/raft/x", "/raft/stream"] {
        let (head, body) = site.connect().ask(&get(path));
        assert!(head.starts_with("HTTP/1.1 404 "), "{path}: {head}");
        assert_eq!(body, "404 page not found\n");
    }
    assert!(site.connect().ask(&get("/raft")).0.starts_with("HTTP/1.1 405 "));
    assert!(site.asked.try_recv().is_err());
    drop(site);
    let site = Site::start(|config| config.routes = None);
    let (head, body) = site.connect().ask(&get("/version"));
    assert!(head.starts_with("HTTP/1.1 404 "), "{head}");
    assert_eq!(body, "404 page not found\n");
}

/// Protocol section 12.1.
#[test]
fn a_probe_is_answered_whatever_its_method() {
    let site = Site::start(|_| ());
    let mut client = site.connect();
    for method in ["GET", "POST", "PUT", "BREW"] {
        let (head, body) = client.ask(&format!("{method} /raft/probing HTTP/1.1\r\nHost: a\r\n\r\n"));
        assert!(head.starts_with("HTTP/1.1 200 OK\r\n"), "{head}");
        assert!(head.contains("\r\nContent-Type: text/plain; charset=utf-8\r\n"), "{head}");
        assert!(body.starts_with("{\"OK\":true,\"Now\":\"2") && body.ends_with("Z\"}\n"), "{body}");
    }
    let with_body = "POST /raft/probing HTTP/1.1\r\nHost: a\r\nContent-Length: 5\r\n\r\nhello";
    assert!(client.ask(with_body).0.starts_with("HTTP/1.1 200 "));
    client.send("HEAD /raft/probing HTTP/1.1\r\nHost: a\r\n\r\n");
    client.send(&get("/echo"));
    let mut read = String::new();
    while !read.contains(" 201 ") {
        assert!(client.fill(), "two answers");
        read = String::from_utf8_lossy(&client.read).into_owned();
    }
    assert!(read.starts_with("HTTP/1.1 200 OK\r\n") && !read.contains("\"OK\""), "{read}");

    let mut client = site.connect();
    let large = "POST /raft/probing HTTP/1.1\r\nHost: a\r\nContent-Length: 65537\r\n\r\n";
    assert!(client.ask(large).0.starts_with("HTTP/1.1 413 "));
}

#[test]
fn kept_probe_connections_of_unknown_clients_are_limited() {
    let site = Site::start(|_| ());
    // More connections than are kept per address: the oldest are closed, but every request is answered.
    let mut clients: Vec<_> = (0..300)
        .map(|_| {
            let mut client = site.connect();
            assert!(client.ask(&get("/raft/probing")).0.starts_with("HTTP/1.1 200 "));
            client
        })
        .collect();
    let kept = || core_stats(&site.cores, 0).tasks;
    assert!(kept() <= 256 + 8, "{} are kept", kept());
    assert!(clients[0].is_closed());
    assert!(clients[299].ask(&get("/raft/probing")).0.starts_with("HTTP/1.1 200 "));
}

/// The connection was served before and has a request in progress now.
#[test]
fn a_connection_with_a_request_in_progress_is_not_closed_at_the_limit() {
    let site = Site::start(|_| ());
    let mut waiting = site.connect();
    assert!(waiting.ask(&get("/version")).0.starts_with("HTTP/1.1 200 "));
    waiting.send(&get("/later"));
    let (_, reply) = site.asked.recv_timeout(PATIENCE).expect("the application gets the request");
    let _kept: Vec<_> = (0..300)
        .map(|_| {
            let mut client = site.connect();
            assert!(client.ask(&get("/version")).0.starts_with("HTTP/1.1 200 "));
            client
        })
        .collect();
    reply.answer(Answer::text("late"));
    assert_eq!(waiting.answer().1, "late");
}

#[test]
fn a_client_that_probes_continuously_is_rate_limited() {
    let site = Site::start(|_| ());
    // On many connections, so that a core that seldom runs answers many probes each time and exceeds the rate.
    let probes = get("/raft/probing").repeat(300) + "GET /raft/probing HTTP/1.0\r\n\r\n";
    let busy = |event: &Event| matches!(event, Event::RequestRefused { refusal: Refusal::Busy, .. });
    wait_until("a request is rate limited", || {
        let mut clients: Vec<_> = (0..30).map(|_| site.connect()).collect();
        for client in &mut clients {
            let _ = client.stream.write_all(probes.as_bytes());
        }
        for mut client in clients {
            let _ = client.stream.read_to_end(&mut Vec::new());
        }
        site.application().saw(busy)
    });
}
