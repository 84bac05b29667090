//! Peers that answer stream requests with invalid data, floods or silence.

use std::io::Write;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use prost::Message as _;
use raftring::proto::handshake::DialRefusal;
use raftring::proto::stream::ReadError;
use raftring::raftpb::{Message, MessageType};
use raftring::{DialError, Event, StreamKind};
use raftring_testkit::{PATIENCE, wait_until};

use super::server::Attacked;
use crate::common::client::{Request, SOON, connect, read_head, time_to_close};
use crate::common::dead_endpoint::DeadEndpoint;

/// A scripted member 2: it runs the script for each connection.
pub(crate) struct Fake {
    pub(crate) address: SocketAddr,
    stopped: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Fake {
    /// Starts the member; the script gets each connection and the requested path.
    pub(crate) fn start(script: impl Fn(&mut TcpStream, &str) + Send + Sync + 'static) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let address = listener.local_addr().expect("bound");
        let (stopped, script) = (Arc::new(AtomicBool::new(false)), Arc::new(script));
        let stop = Arc::clone(&stopped);
        let thread = thread::spawn(move || {
            for stream in listener.incoming() {
                if stop.load(Ordering::SeqCst) {
                    return;
                }
                let (mut stream, script) = (stream.expect("a connection"), Arc::clone(&script));
                thread::spawn(move || {
                    let head = read_head(&mut stream);
                    script(&mut stream, head.split(' ').nth(1).expect("a path"));
                });
            }
        });
        Self { address, stopped, thread: Some(thread) }
    }
}

impl Drop for Fake {
    fn drop(&mut self) {
        self.stopped.store(true, Ordering::SeqCst);
        drop(TcpStream::connect(self.address));
        let _ = self.thread.take().map(JoinHandle::join);
    }
}

const MS: fn(u64) -> Duration = Duration::from_millis;

/// Memory in blocks that one malicious peer may cause to be held, including what the neighbour needs.
const HELD_MAX: usize = 2 << 20;

/// Lets member 1 dial the scripted peer until three `expected` events occurred, and checks that the neighbour
/// is not affected and memory stays bounded.
pub(crate) fn attack(
    script: impl Fn(&mut TcpStream, &str) + Send + Sync + 'static,
    expected: impl Fn(&Event) -> bool,
) {
    attack_on(&Attacked::start(), script, expected);
}

/// For attacks that end with a timeout. The timeouts tolerate a core that is blocked for a second; after a
/// longer pause they do not apply.
fn short_timeouts() -> Attacked {
    Attacked::start_with(|config| {
        config.heartbeat_interval = MS(200);
        config.read_timeout = MS(1_500);
        config.dial_timeout = MS(1_500);
    })
}

fn attack_on(
    attacked: &Attacked,
    script: impl Fn(&mut TcpStream, &str) + Send + Sync + 'static,
    expected: impl Fn(&Event) -> bool,
) {
    let before = attacked.blocks();
    let fake = Fake::start(script);
    attacked.add_attacker(&format!("http://{}", fake.address));
    let events = || attacked.one.application.events.lock().expect("no panic");
    let deadline = Instant::now() + PATIENCE;
    while events().iter().filter(|event| expected(event)).count() < 3 {
        let about_two: Vec<_> = events().iter().map(|event| format!("{event:?}")).collect();
        assert!(Instant::now() < deadline, "not as expected: {about_two:?}");
        assert!(attacked.blocks() < before + HELD_MAX, "{} bytes, {before} before", attacked.blocks());
        attacked.assert_undisturbed();
        thread::sleep(MS(5));
    }
    attacked.assert_recovers();
}

pub(crate) fn refused(event: &Event) -> Option<&DialRefusal> {
    match event {
        Event::DialFailed { peer, error: DialError::Refused(refusal), .. } if peer.0 == 2 => Some(refusal),
        _ => None,
    }
}

fn dial_error(event: &Event) -> Option<&DialError> {
    match event {
        Event::DialFailed { peer, error, .. } if peer.0 == 2 => Some(error),
        _ => None,
    }
}

fn read_error(event: &Event) -> Option<&ReadError> {
    match event {
        Event::ReaderDown { peer, reason, .. } if peer.0 == 2 => Some(reason),
        _ => None,
    }
}

/// A response head with additional headers.
pub(crate) fn head(status: &str, more: &str) -> String {
    format!("HTTP/1.1 {status}\r\nX-Etcd-Cluster-Id: 1a2b\r\nX-Server-Version: 3.5.0\r\n{more}\r\n")
}

/// Writes until the client closes the connection.
pub(crate) fn flood(stream: &mut TcpStream, piece: &[u8]) {
    while stream.write_all(piece).is_ok() {}
}

pub(crate) fn say(stream: &mut TcpStream, bytes: impl AsRef<[u8]>) {
    let _ = stream.write_all(bytes.as_ref());
}

/// Keeps the connection open until the client closes it.
pub(crate) fn hold(stream: &mut TcpStream) {
    let _ = std::io::copy(stream, &mut std::io::sink());
}

#[test]
fn an_endless_rejection_is_read_only_up_to_a_limit() {
    attack(
        |stream, _| {
            say(stream, head("404 Not Found", "Transfer-Encoding: chunked\r\n"));
            flood(stream, format!("8000\r\n{}\r\n", "x".repeat(0x8000)).as_bytes());
        },
        |event| refused(event) == Some(&DialRefusal::PeerDoesNotKnowUs),
    );
}

#[test]
fn a_long_rejection_text_is_truncated_in_the_report() {
    attack(
        |stream, _| {
            say(stream, head("412 Precondition Failed", "Transfer-Encoding: chunked\r\n"));
            flood(stream, format!("8000\r\n{}\r\n", "\n".repeat(0x8000)).as_bytes());
        },
        |event| match refused(event) {
            Some(DialRefusal::PreconditionFailed(text)) => text.len() <= 1_000 && !text.contains('\n'),
            _ => false,
        },
    );
}

#[test]
fn a_dial_does_not_wait_for_a_missing_rejection_text() {
    attack(
        |stream, _| {
            say(stream, head("412 Precondition Failed", "Content-Length: 20\r\n"));
            hold(stream);
        },
        |event| matches!(refused(event), Some(DialRefusal::PreconditionFailed(_))),
    );
}

#[test]
fn a_response_that_is_not_http_is_malformed() {
    attack(
        |stream, _| flood(stream, &[0x2e; 4096]),
        |event| matches!(dial_error(event), Some(DialError::Malformed(text)) if text == "not HTTP"),
    );
}

#[test]
fn an_endless_response_head_is_rejected_at_the_limit() {
    attack(
        |stream, _| {
            say(stream, "HTTP/1.1 200 OK\r\n");
            flood(stream, b"X-Header: and so on\r\n");
        },
        |event| matches!(dial_error(event), Some(DialError::Malformed(text)) if text.contains("8192")),
    );
}

#[test]
fn an_invalid_version_in_a_response_is_rejected() {
    attack(
        |stream, _| say(stream, "HTTP/1.1 200 OK\r\nX-Server-Version: 3.4\r\nContent-Length: 0\r\n\r\n"),
        |event| refused(event) == Some(&DialRefusal::BadVersionHeader),
    );
}

#[test]
fn a_410_reports_our_removal_to_the_application() {
    attack(
        |stream, _| say(stream, head("410 Gone", "Content-Length: 0\r\n")),
        |event| matches!(event, Event::MemberRemoved { by } if by.0 == 2),
    );
}

#[test]
fn a_410_from_another_cluster_does_not_report_our_removal() {
    let removed = Arc::new(AtomicBool::new(false));
    let seen = Arc::clone(&removed);
    let attacked = Attacked::start();
    let fake = Fake::start(|stream, _| {
        say(stream, "HTTP/1.1 410 Gone\r\nX-Etcd-Cluster-Id: bad\r\nX-Server-Version: 3.5.0\r\n");
        say(stream, "Content-Length: 0\r\n\r\n");
    });
    attacked.add_attacker(&format!("http://{}", fake.address));
    wait_until("it is reported", || {
        attacked.one.application.saw(|event| {
            seen.fetch_or(matches!(event, Event::MemberRemoved { .. }), Ordering::SeqCst);
            matches!(refused(event), Some(DialRefusal::ClusterIdMismatchInReply { theirs }) if theirs == "bad")
        })
    });
    assert!(!removed.load(Ordering::SeqCst));
    // The next dial follows only after some seconds; a removal does not wait for it.
    assert!(attacked.one.transport().remove_peer(2).wait(SOON));
    attacked.assert_recovers();
}

#[test]
fn a_dial_without_a_response_times_out() {
    let timed_out = |event: &Event| matches!(dial_error(event), Some(DialError::Timeout));
    attack_on(&short_timeouts(), |stream, _| hold(stream), timed_out);
}

#[test]
fn a_dial_with_a_response_sent_byte_by_byte_times_out() {
    attack_on(
        &short_timeouts(),
        |stream, _| {
            for byte in head("200 OK", "").bytes().cycle() {
                thread::sleep(MS(100));
                if stream.write_all(&[byte]).is_err() {
                    return;
                }
            }
        },
        |event| matches!(dial_error(event), Some(DialError::Timeout)),
    );
}

#[test]
fn a_connection_closed_without_a_response_is_a_dial_error() {
    attack(|_, _| (), |event| matches!(dial_error(event), Some(DialError::Connect(_))));
}

#[test]
fn a_stream_without_data_is_silent_after_the_read_timeout() {
    attack_on(
        &short_timeouts(),
        |stream, _| {
            say(stream, head("200 OK", "Transfer-Encoding: chunked\r\n"));
            hold(stream);
        },
        |event| read_error(event) == Some(&ReadError::Silent),
    );
}

/// etcd's readers have no timeout: in an outage they dial again only when their connection is closed.
#[test]
fn streams_to_a_silent_member_are_closed_so_that_it_dials_again() {
    let attacked = short_timeouts();
    let fake = Fake::start(|stream, _| {
        say(stream, head("200 OK", "Transfer-Encoding: chunked\r\n"));
        hold(stream);
    });
    attacked.add_attacker(&format!("http://{}", fake.address));
    let mut stream = connect(attacked.address());
    say(&mut stream, Request::stream("/raft/stream/message/2").text());
    assert!(read_head(&mut stream).starts_with("HTTP/1.1 200"));
    assert!(time_to_close(&mut stream) < PATIENCE);
    attacked.assert_recovers();
}

/// Accepts a stream and sends these bytes without chunks.
fn body(bytes: Vec<u8>) -> impl Fn(&mut TcpStream, &str) + Send + Sync + 'static {
    move |stream, _| {
        say(stream, head("200 OK", ""));
        say(stream, &bytes);
        hold(stream);
    }
}

pub(crate) fn broken_frame(event: &Event) -> bool {
    matches!(read_error(event), Some(ReadError::Frame(_)))
}

#[test]
fn a_huge_declared_frame_length_allocates_no_memory() {
    // On the message stream this is a length, on the msgapp stream an unknown frame type.
    attack(body(u64::MAX.to_be_bytes().to_vec()), broken_frame);
    attack(body((1_u64 << 40).to_be_bytes().to_vec()), broken_frame);
}

/// Accepts one kind of stream and rejects the other.
pub(crate) fn only(
    kind: StreamKind,
    bytes: Vec<u8>,
) -> impl Fn(&mut TcpStream, &str) + Send + Sync + 'static {
    let accepted = body(bytes);
    move |stream, path| {
        if path.contains(kind.path_element()) {
            accepted(stream, path);
        } else {
            say(stream, head("404 Not Found", "Content-Length: 0\r\n"));
        }
    }
}

/// Fields of a msgappv2 frame.
pub(crate) fn frame(fields: &[u64]) -> Vec<u8> {
    fields.iter().flat_map(|field| field.to_be_bytes()).collect()
}

#[test]
fn impossible_counts_are_rejected_before_memory_is_allocated() {
    // AppEntries of 2^60 entries; of one entry of 2^62 bytes; a MsgApp of 2^62 bytes.
    for fields in [&[1, 1 << 60][..], &[1, 1, 1 << 62], &[2, 1 << 62]] {
        attack(only(StreamKind::Msgapp, frame(fields)), broken_frame);
    }
}

#[test]
#[ignore = "long"]
fn an_incomplete_frame_uses_only_the_memory_of_the_bytes_received() {
    let mut bytes = frame(&[256 << 20]);
    bytes.resize(bytes.len() + 1_000, 0);
    let silent = |event: &Event| read_error(event) == Some(&ReadError::Silent);
    attack_on(&short_timeouts(), only(StreamKind::Message, bytes), silent);
}

#[test]
fn an_invalid_message_is_rejected() {
    attack(only(StreamKind::Message, [frame(&[4]), vec![0xff; 4]].concat()), broken_frame);
    attack(only(StreamKind::Msgapp, [frame(&[2, 4]), vec![0xff; 4]].concat()), broken_frame);
    attack(only(StreamKind::Msgapp, frame(&[97])), broken_frame);
}

fn heartbeat(to: u64, from: u64) -> Vec<u8> {
    let r#type = Some(MessageType::MsgHeartbeat as i32);
    let message = Message { r#type, to: Some(to), from: Some(from), term: Some(1), ..Message::default() };
    let bytes = message.encode_to_vec();
    [frame(&[bytes.len() as u64]), bytes].concat()
}

#[test]
fn messages_with_a_wrong_sender_or_receiver_are_dropped_and_the_stream_stays_up() {
    let rejected = |event: &Event| matches!(event, Event::Rejected { peer, .. } if peer.0 == 2);
    let lies = [heartbeat(9, 2), heartbeat(1, 3), heartbeat(0, 2)].concat();
    attack(only(StreamKind::Message, lies), rejected);
}

#[test]
fn messages_split_into_chunks_of_one_byte_arrive() {
    let attacked = Attacked::start();
    let fake = Fake::start(|stream, path| {
        say(stream, head("200 OK", "Transfer-Encoding: chunked\r\n"));
        if path.contains("/message/") {
            for byte in heartbeat(1, 2).repeat(10) {
                say(stream, [b'1', b'\r', b'\n', byte, b'\r', b'\n']);
            }
        }
        hold(stream);
    });
    attacked.add_attacker(&format!("http://{}", fake.address));
    for _ in 0..10 {
        let got = attacked.one.application.next(PATIENCE).expect("it arrives");
        assert_eq!((got.origin.peer.0, got.message.kind()), (2, Some(MessageType::MsgHeartbeat)));
    }
    attacked.assert_recovers();
}

fn broken_body(event: &Event) -> bool {
    matches!(read_error(event), Some(ReadError::Body(_)))
}

#[test]
fn chunks_with_too_much_framing_are_rejected() {
    attack(
        |stream, _| {
            say(stream, head("200 OK", "Transfer-Encoding: chunked\r\n"));
            // 22 bytes on the wire for each byte of data; the data are valid link heartbeats.
            flood(stream, &b"0000000000000001\r\n\0\r\n".repeat(100));
        },
        broken_body,
    );
}

#[test]
fn malformed_chunks_are_rejected() {
    for chunk in
        ["zz\r\n", "10000000000000000\r\n", "4;name=value\r\nabcd\r\n", "-1\r\n", "1\nx\n", "1\r\nxx\r\n"]
    {
        attack(
            move |stream, _| {
                say(stream, head("200 OK", "Transfer-Encoding: chunked\r\n"));
                say(stream, chunk);
                hold(stream);
            },
            broken_body,
        );
    }
}

#[test]
fn a_stream_cut_inside_a_frame_is_distinguished_from_a_clean_end() {
    attack(
        |stream, _| {
            say(stream, head("200 OK", "Transfer-Encoding: chunked\r\n"));
            say(stream, "4\r\n\0\0\0\0\r\n");
        },
        |event| read_error(event) == Some(&ReadError::UnexpectedEof),
    );
    attack(
        |stream, _| say(stream, head("200 OK", "Transfer-Encoding: chunked\r\n") + "0\r\n\r\n"),
        |event| read_error(event) == Some(&ReadError::Eof),
    );
}

#[test]
fn responses_with_ambiguous_framing_are_rejected() {
    for lines in [
        "Content-Length: 4\r\nTransfer-Encoding: chunked\r\n",
        "Transfer-Encoding: gzip, chunked\r\n",
        "Content-Encoding: gzip\r\nTransfer-Encoding: chunked\r\n",
    ] {
        attack(
            move |stream, _| say(stream, head("200 OK", lines)),
            |event| matches!(dial_error(event), Some(DialError::Malformed(_))),
        );
    }
}

#[test]
fn redirects_are_not_followed() {
    attack(
        |stream, _| {
            say(stream, head("302 Found", "Location: http://127.0.0.1:1/\r\nContent-Length: 0\r\n"));
        },
        |event| refused(event) == Some(&DialRefusal::UnexpectedStatus(302)),
    );
}

#[test]
fn a_connect_without_an_answer_times_out() {
    let black_hole = DeadEndpoint::silent();
    let attacked = short_timeouts();
    attacked.add_attacker(&black_hole.url());
    let timed_out = |event: &Event| matches!(dial_error(event), Some(DialError::Timeout));
    wait_until("the dial times out", || attacked.one.application.saw(timed_out));
    attacked.assert_recovers();
}

#[test]
fn a_name_that_does_not_resolve_is_reported() {
    let attacked = Attacked::start();
    // A label of 64 letters is invalid, so no DNS server is asked.
    attacked.add_attacker(&format!("http://{}:2380", "x".repeat(64)));
    let unresolved = |event: &Event| matches!(dial_error(event), Some(DialError::Resolve(_)));
    wait_until("it is reported", || attacked.one.application.saw(unresolved));
    attacked.assert_recovers();
}

#[test]
fn the_error_page_of_a_proxy_is_reported_with_its_status_and_text() {
    attack(
        |stream, _| {
            say(stream, "HTTP/1.1 503 Service Unavailable\r\nContent-Length: 12\r\n\r\nno upstream\n")
        },
        |event| {
            refused(event) == Some(&DialRefusal::NotAMember { status: 503, text: "no upstream".to_owned() })
        },
    );
}
