//! Requests and responses of proxies and other HTTP clients, within what HTTP allows.

use std::io::Write;

use prost::Message as _;
use raftring::raftpb::{Message, MessageType};
use raftring::{DialError, Event};
use raftring_testkit::{PATIENCE, wait_until};

use super::dialled::{Fake, attack, head, hold, say};
use super::server::Attacked;
use crate::common::client::{Request, connect, exchange, read_head, read_to_end, without_date};
use crate::common::dead_endpoint::DeadEndpoint;

/// A vote request from member 2 to member 1.
fn vote(term: u64) -> Vec<u8> {
    let r#type = Some(MessageType::MsgVote as i32);
    Message { r#type, to: Some(1), from: Some(2), term: Some(term), ..Message::default() }.encode_to_vec()
}

fn assert_taken(attacked: &Attacked, term: u64) {
    let got = attacked.one.application.next(PATIENCE).expect("it arrives");
    assert_eq!(got.message.term(), term);
}

/// As nginx forwards it with `proxy_pass` and default settings.
#[test]
fn a_post_over_http_1_0_is_accepted() {
    let attacked = Attacked::start();
    let post = |term, connection| {
        let request = Request::post().header("Connection", connection).body(&vote(term));
        String::from_utf8_lossy(&request).replace(" HTTP/1.1\r\n", " HTTP/1.0\r\n")
    };
    let taken = |connection: &str| {
        format!("HTTP/1.0 204 No Content\r\nX-Etcd-Cluster-Id: 1a2b\r\nConnection: {connection}\r\n\r\n")
    };
    assert_eq!(without_date(&exchange(attacked.address(), post(1, "close").as_bytes())), taken("close"));
    assert_taken(&attacked, 1);
    let mut stream = connect(attacked.address());
    for term in 2..=3 {
        stream.write_all(post(term, "Keep-Alive").as_bytes()).expect("sent");
        assert_eq!(without_date(&read_head(&mut stream)), taken("keep-alive"));
        assert_taken(&attacked, term);
    }
    stream.write_all(post(4, "").as_bytes()).expect("sent");
    assert_eq!(without_date(&String::from_utf8_lossy(&read_to_end(&mut stream))), taken("close"));
    assert_taken(&attacked, 4);
    attacked.assert_recovers();
}

#[test]
#[ignore = "long"]
fn expect_100_continue_is_answered_only_if_the_body_will_be_read() {
    let attacked = Attacked::start_with(|config| config.frames.frame_bytes_max = 64 << 10);
    let expecting = |request: Request, length: usize| {
        request.header("Expect", "100-continue").header("Content-Length", &length.to_string()).text()
    };
    let body = vote(1);
    let mut stream = connect(attacked.address());
    stream.write_all(expecting(Request::post(), body.len()).as_bytes()).expect("sent");
    assert_eq!(read_head(&mut stream), "HTTP/1.1 100 Continue\r\n\r\n");
    stream.write_all(&body).expect("sent");
    assert!(read_head(&mut stream).starts_with("HTTP/1.1 204 "));
    assert_taken(&attacked, 1);
    for (refused, status) in [
        (expecting(Request::post(), 1 << 20), "413 "),
        (expecting(Request::post().header("X-Etcd-Cluster-Id", "1"), body.len()), "412 "),
        (expecting(Request::post(), body.len()).replace("100-continue", "100-continued"), "417 "),
    ] {
        let answer = exchange(attacked.address(), refused.as_bytes());
        assert!(answer.starts_with(&format!("HTTP/1.1 {status}")), "{answer}");
        assert_eq!(answer.matches("HTTP/1.1").count(), 1, "{answer}");
    }
    attacked.assert_recovers();
}

#[test]
fn a_stream_request_with_an_absolute_url_or_an_upgrade_header_is_accepted() {
    let attacked = Attacked::start();
    let dead_endpoint = DeadEndpoint::refusing();
    attacked.add_attacker(&dead_endpoint.url());
    let dial = Request::stream("http://proxy:80/raft/stream/message/2");
    let dial = dial.header("Connection", "Upgrade").header("Upgrade", "h2c");
    let mut stream = connect(attacked.address());
    stream.write_all(dial.text().as_bytes()).expect("sent");
    assert!(read_head(&mut stream).starts_with("HTTP/1.1 200 OK\r\n"));
    attacked.assert_recovers();
}

#[test]
fn interim_responses_before_a_stream_are_skipped() {
    let attacked = Attacked::start();
    let fake = Fake::start(|stream, _| {
        say(stream, "HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 103 Early Hints\r\nLink: </a>\r\n\r\n");
        say(stream, head("200 OK", "Transfer-Encoding: chunked\r\n"));
        hold(stream);
    });
    attacked.add_attacker(&format!("http://{}", fake.address));
    let up = |event: &Event| matches!(event, Event::StreamUp { peer, .. } if peer.0 == 2);
    wait_until("the stream is up", || attacked.one.application.saw(up));
    attacked.assert_recovers();
}

#[test]
fn endless_interim_responses_are_a_dial_error() {
    attack(
        |stream, _| while stream.write_all(b"HTTP/1.1 102 Processing\r\n\r\n").is_ok() {},
        |event| {
            let malformed = "an interim response instead of the final one";
            matches!(event, Event::DialFailed { error: DialError::Malformed(text), .. } if text == malformed)
        },
    );
}
