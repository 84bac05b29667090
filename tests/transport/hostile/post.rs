//! `POST /raft`: every row of protocol section 10.2, and request smuggling.

use std::io::Write;
use std::net::{Ipv4Addr, Shutdown, TcpStream};
use std::time::{Duration, Instant};

use prost::Message as _;
use raftring::raftpb::{Message, MessageType};
use raftring::{MemberId, Via};
use raftring_testkit::{PATIENCE, wait_until};

use super::server::Attacked;
use crate::common::client::{
    Request, answer, connect, connect_from, exchange, is_open, read_head, read_to_end, without_date,
};
use crate::common::dead_endpoint::DeadEndpoint;

/// A vote request from member 2 to member 1.
fn vote(term: u64) -> Message {
    let r#type = Some(MessageType::MsgVote as i32);
    Message { r#type, to: Some(1), from: Some(2), term: Some(term), ..Message::default() }
}

const TAKEN: &str = "HTTP/1.1 204 No Content\r\nX-Etcd-Cluster-Id: 1a2b\r\n\r\n";

fn refusal(status: &str, text: &str) -> String {
    format!(
        "HTTP/1.1 {status}\r\nContent-Type: text/plain; charset=utf-8\r\nX-Content-Type-Options: nosniff\r\n\
         X-Etcd-Cluster-Id: 1a2b\r\nContent-Length: {}\r\nConnection: close\r\n\r\n{text}\n",
        text.len() + 1
    )
}

#[test]
fn several_posts_on_one_connection_are_accepted() {
    let attacked = Attacked::start();
    let mut stream = connect(attacked.address());
    for term in 1..=3 {
        stream.write_all(&Request::post().body(&vote(term).encode_to_vec())).expect("sent");
        assert_eq!(without_date(&read_head(&mut stream)), TAKEN);
        let got = attacked.one.application.next(PATIENCE).expect("it arrives");
        assert_eq!((got.message.term(), got.origin.via), (term, Via::Pipeline));
        assert_eq!(got.origin.peer, MemberId(2));
    }
    // Two requests in one write: the second one must not be read as part of the first.
    let two = [4, 5].map(|term| Request::post().body(&vote(term).encode_to_vec())).concat();
    stream.write_all(&two).expect("sent");
    for term in [4, 5] {
        assert_eq!(without_date(&read_head(&mut stream)), TAKEN);
        assert_eq!(attacked.one.application.next(PATIENCE).expect("it arrives").message.term(), term);
    }
    drop(stream);
    attacked.assert_recovers();
}

#[test]
fn a_chunked_post_is_accepted() {
    let attacked = Attacked::start();
    let body = vote(1).encode_to_vec();
    let mut request =
        Request::post().header("Transfer-Encoding", "chunked").and("Connection", "close").text().into_bytes();
    for byte in body {
        request.extend_from_slice(&[b'1', b'\r', b'\n', byte, b'\r', b'\n']);
    }
    request.extend_from_slice(b"0\r\n\r\n");
    let answer = without_date(&exchange(attacked.address(), &request));
    assert_eq!(answer, TAKEN.replace("\r\n\r\n", "\r\nConnection: close\r\n\r\n"));
    attacked.assert_recovers();
}

#[test]
fn a_rejected_post_gets_etcds_response() {
    let attacked = Attacked::start_with(|config| config.frames.frame_bytes_max = 64 << 10);
    let to = attacked.address();
    let post = |body: &[u8]| without_date(&exchange(to, &Request::post().body(body)));
    let wrong_cluster = Request::post().header("X-Etcd-Cluster-Id", "1");
    assert_eq!(
        without_date(&exchange(to, &wrong_cluster.body(b""))),
        refusal("412 Precondition Failed", "cluster ID mismatch")
    );
    let old = Request::post().header("X-Server-Version", "");
    assert_eq!(
        without_date(&exchange(to, &old.body(b""))),
        refusal("412 Precondition Failed", "incompatible version")
    );
    assert_eq!(post(b"\xff\xff"), refusal("400 Bad Request", "error unmarshalling raft message"));
    assert_eq!(
        post(&Message { to: Some(9), ..vote(1) }.encode_to_vec()),
        refusal("500 Internal Server Error", "error processing raft message")
    );
    attacked.one.application.removed.lock().expect("no panic").push(MemberId(2));
    assert_eq!(
        post(&vote(1).encode_to_vec()),
        refusal("500 Internal Server Error", "error processing raft message")
    );
    assert!(attacked.one.application.next(Duration::ZERO).is_none(), "raft gets nothing of a removed member");
    let large = vec![0; (64 << 10) + 1];
    assert!(post(&large).starts_with("HTTP/1.1 413 "));
    let broken = Request::post().header("Transfer-Encoding", "chunked").text() + "zz\r\n";
    assert_eq!(answer(to, &broken), refusal("400 Bad Request", "error reading raft message"));
    assert_eq!(
        answer(to, &Request::post().method("GET").text()),
        "HTTP/1.1 405 Method Not Allowed\r\nAllow: POST\r\nContent-Type: text/plain; charset=utf-8\r\n\
         X-Content-Type-Options: nosniff\r\nContent-Length: 19\r\nConnection: close\r\n\r\nMethod Not Allowed\n"
    );
    attacked.assert_recovers();
}

#[test]
fn a_body_that_ends_early_is_rejected() {
    let attacked = Attacked::start();
    let mut stream = connect(attacked.address());
    let request = Request::post().header("Content-Length", "100").text() + "short";
    stream.write_all(request.as_bytes()).expect("sent");
    stream.shutdown(Shutdown::Write).expect("half closed");
    let answer = String::from_utf8(read_to_end(&mut stream)).expect("text");
    assert_eq!(without_date(&answer), refusal("400 Bad Request", "error reading raft message"));
    attacked.assert_recovers();
}

#[test]
fn an_endless_chunked_body_is_rejected_at_the_limit() {
    let attacked = Attacked::start_with(|config| config.frames.frame_bytes_max = 64 << 10);
    let before = attacked.blocks();
    let mut stream = connect(attacked.address());
    stream.write_all(Request::post().header("Transfer-Encoding", "chunked").text().as_bytes()).expect("sent");
    let chunk = format!("10000\r\n{}\r\n", "x".repeat(1 << 16));
    for _ in 0..1_000 {
        if stream.write_all(chunk.as_bytes()).is_err() {
            break;
        }
        assert!(attacked.blocks() < before + (2 << 20), "memory is bounded");
    }
    // The response may be lost because data is still being sent, but the rejection is reported.
    read_to_end(&mut stream);
    let too_large = |event: &raftring::Event| matches!(event, raftring::Event::RequestRefused { refusal, .. } if refusal.status() == 413);
    assert!(attacked.one.application.saw(too_large));
    attacked.assert_recovers();
}

/// Each row hides a second request from one parser or another.
#[test]
fn requests_with_ambiguous_framing_are_rejected_and_the_data_after_them_is_never_read() {
    let attacked = Attacked::start();
    let hidden = String::from_utf8_lossy(&Request::post().body(&vote(666).encode_to_vec())).into_owned();
    let rows: [(&str, &[(&str, &str)]); 10] = [
        ("length and chunks", &[("Content-Length", "4"), ("Transfer-Encoding", "chunked")]),
        ("two lengths", &[("Content-Length", "0"), ("Content-Length", "4")]),
        ("two equal lengths", &[("Content-Length", "0"), ("Content-Length", "0")]),
        ("a list of lengths", &[("Content-Length", "0, 4")]),
        ("a signed length", &[("Content-Length", "+0")]),
        ("two codings", &[("Transfer-Encoding", "gzip, chunked")]),
        ("an unknown coding", &[("Transfer-Encoding", "xchunked")]),
        ("a hidden coding", &[("Transfer-Encoding", "\u{b}chunked")]),
        ("a space before the colon", &[("Transfer-Encoding ", "chunked")]),
        ("a folded line", &[("X-A", "b\r\n Content-Length: 4"), ("Content-Length", "0")]),
    ];
    for (what, headers) in rows {
        let mut request = Request::post();
        for (name, value) in headers {
            // Leaked, because `Request` takes static names.
            request = request.and(Box::leak((*name).to_owned().into_boxed_str()), value);
        }
        let answer = exchange(attacked.address(), (request.text() + "0\r\n\r\n" + &hidden).as_bytes());
        assert!(answer.starts_with("HTTP/1.1 400 Bad Request\r\n"), "{what}: {answer}");
        assert_eq!(answer.matches("HTTP/1.1").count(), 1, "{what}: {answer}");
        assert!(answer.contains("Connection: close\r\n"), "{what}: {answer}");
    }
    assert!(attacked.one.application.next(Duration::from_millis(200)).is_none(), "nothing came through");
    attacked.assert_recovers();
}

#[test]
fn nothing_is_read_after_a_rejected_request() {
    let attacked = Attacked::start();
    let hidden = Request::post().body(&vote(666).encode_to_vec());
    let refused = Request::post().header("X-Etcd-Cluster-Id", "1").body(b"");
    let answer = exchange(attacked.address(), &[refused, hidden].concat());
    assert_eq!(answer.matches("HTTP/1.1").count(), 1, "{answer}");
    assert!(attacked.one.application.next(Duration::from_millis(200)).is_none(), "nothing came through");
    attacked.assert_recovers();
}

#[test]
#[ignore = "long"]
fn eight_bodies_of_one_member_are_read_at_once_and_other_senders_are_not_affected() {
    const AT_ONCE: usize = 8;
    let attacked = Attacked::start();
    let dead_endpoint = DeadEndpoint::refusing();
    attacked.add_attacker(&dead_endpoint.url());
    let whole = Request::post().body(&vote(1).encode_to_vec());
    let (begun, last) = whole.split_at(whole.len() - 1);
    let begin = |_| {
        let mut stream = connect(attacked.address());
        stream.write_all(begun).expect("sent");
        stream
    };
    let streams: Vec<TcpStream> = (0..AT_ONCE).map(begin).collect();
    // The transport reads them one after the other; once it has read all, one more is rejected.
    wait_until("one more is rejected", || exchange(attacked.address(), &whole).starts_with("HTTP/1.1 503 "));
    let of_three = Message { from: Some(3), ..vote(2) };
    let mut stream = connect(attacked.address());
    let request = Request::post().header("X-Server-From", "3").body(&of_three.encode_to_vec());
    stream.write_all(&request).expect("sent");
    assert_eq!(without_date(&read_head(&mut stream)), TAKEN, "another member");
    let mut stream = connect(attacked.address());
    let from_unknown = Request::post().header("X-Server-From", "99").body(&of_three.encode_to_vec());
    stream.write_all(&from_unknown).expect("sent");
    assert_eq!(without_date(&read_head(&mut stream)), TAKEN, "an unknown sender from another address");
    for mut stream in streams {
        stream.write_all(last).expect("sent");
        assert_eq!(without_date(&read_head(&mut stream)), TAKEN);
    }
    while attacked.one.application.next(Duration::from_millis(200)).is_some() {}
    attacked.assert_recovers();
}

#[test]
#[ignore = "long"]
fn the_least_recently_used_idle_connection_is_closed_at_the_limit() {
    const KEPT: usize = 256;
    const IDLE_TIMEOUT: Duration = Duration::from_secs(5);
    let attacked = Attacked::start();
    let request = Request::post().body(&vote(1).encode_to_vec());
    let post = |stream: &mut TcpStream| {
        stream.write_all(&request).expect("sent");
        assert_eq!(without_date(&read_head(stream)), TAKEN);
    };
    let mut first = connect_from(Ipv4Addr::new(127, 1, 255, 1), attacked.address());
    let mut second = connect_from(Ipv4Addr::new(127, 1, 255, 1), attacked.address());
    post(&mut first);
    post(&mut second);
    let mut others = Vec::new();
    for _ in 0..KEPT - 1 {
        post(&mut first);
        let mut stream = connect_from(Ipv4Addr::new(127, 1, 255, 1), attacked.address());
        let used = Instant::now();
        post(&mut stream);
        others.push((stream, used));
    }
    wait_until("the least recently used connection is closed", || !is_open(&second));
    post(&mut first);
    // On a slow machine the first ones may have reached the idle timeout.
    assert!(others.iter().all(|(stream, used)| is_open(stream) || used.elapsed() >= IDLE_TIMEOUT));
    while attacked.one.application.next(Duration::from_millis(200)).is_some() {}
    attacked.assert_recovers();
}

/// `TestServeRaftPrefix`, its rows about other methods.
#[test]
fn other_methods_than_post_are_rejected() {
    let attacked = Attacked::start();
    for method in ["GET", "PUT", "DELETE", "HEAD", "PATCH"] {
        let answer = answer(attacked.address(), &Request::post().method(method).text());
        assert!(
            answer.starts_with("HTTP/1.1 405 Method Not Allowed\r\nAllow: POST\r\n"),
            "{method}: {answer}"
        );
    }
    attacked.assert_recovers();
}
