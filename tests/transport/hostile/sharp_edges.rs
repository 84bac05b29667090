//! Input on which etcd panics or that it trusts without a check (protocol section 17). Here each is a
//! reported error that closes at most its connection.

use std::io::Write;
use std::net::TcpStream;
use std::thread;
use std::time::Duration;

use prost::Message as _;
use raftring::proto::codec::Implausible;
use raftring::proto::handshake::{DialRefusal, Refusal};
use raftring::raftpb::{Entry, Message, MessageType};
use raftring::{Event, RejectReason};
use raftring_testkit::wait_until;

use super::dialled::{attack, broken_frame, frame, only, refused};
use super::server::Attacked;
use crate::common::app;
use crate::common::client::{Request, connect, exchange, read_head};
use crate::common::dead_endpoint::DeadEndpoint;

use raftring::StreamKind::{Message as MessageStream, Msgapp};

/// A frame of the `message` stream.
fn message_frame(payload: &[u8]) -> Vec<u8> {
    [frame(&[payload.len() as u64]), payload.to_vec()].concat()
}

fn implausible(event: &Event, why: Implausible) -> bool {
    matches!(event, Event::Rejected { peer, reason: RejectReason::Implausible(reason), .. } if peer.0 == 2 && *reason == why)
}

/// Row 3.
#[test]
fn an_entry_that_is_not_protobuf_is_rejected() {
    // AppEntries with one entry of four invalid bytes.
    let entries =
        [vec![1], 1_u64.to_be_bytes().to_vec(), 4_u64.to_be_bytes().to_vec(), vec![0xff; 4]].concat();
    attack(only(Msgapp, [entries, 0_u64.to_be_bytes().to_vec()].concat()), broken_frame);
}

/// Row 7.
#[test]
fn an_invalid_version_is_rejected_with_any_status() {
    for status in ["200 OK", "404 Not Found", "410 Gone", "412 Precondition Failed", "500 Oops"] {
        for version in ["3.4", "v3.4.0", "x", "3.4.0.1", "18446744073709551616.0.0"] {
            attack(
                move |stream, _| {
                    let head = format!(
                        "HTTP/1.1 {status}\r\nX-Etcd-Cluster-Id: 1a2b\r\nX-Server-Version: {version}\r\n\
                         Content-Length: 0\r\n\r\n"
                    );
                    let _ = stream.write_all(head.as_bytes());
                },
                |event| refused(event) == Some(&DialRefusal::BadVersionHeader),
            );
        }
    }
}

/// Row 8.
#[test]
fn a_request_with_an_invalid_version_is_answered_with_400() {
    let attacked = Attacked::start();
    let dead_endpoint = DeadEndpoint::refusing();
    attacked.add_attacker(&dead_endpoint.url());
    for version in ["3.4", "v3.4.0", "x", "3.4.0.1", "18446744073709551616.0.0", "-1.0.0", "3..0"] {
        for header in ["X-Server-Version", "X-Min-Cluster-Version"] {
            let dial = Request::stream("/raft/stream/message/2").header(header, version).text();
            let post = Request::post().header(header, version).body(b"");
            for request in [dial.into_bytes(), post] {
                let answer = exchange(attacked.address(), &request);
                assert!(answer.starts_with("HTTP/1.1 400 "), "{header}: {version}: {answer}");
                assert!(answer.ends_with("bad version header\n"), "{header}: {version}: {answer}");
            }
        }
    }
    attacked.assert_recovers();
}

/// Row 9.
#[test]
fn a_field_longer_than_its_message_is_rejected() {
    // Field 12, bytes, with a length of 2^64 - 1, of 2^63, and of one byte more than there is.
    let lengths = [&[0xff; 9][..], &[0x80; 9], &[]];
    for (length, last) in lengths.into_iter().zip([1, 1, 2]) {
        let payload = [&[0x62], length, &[last, 0]].concat();
        attack(only(MessageStream, message_frame(&payload)), broken_frame);
        let in_msgapp = [vec![2], message_frame(&payload)].concat();
        attack(only(Msgapp, in_msgapp), broken_frame);
    }
}

/// Row 10.
#[test]
fn deeply_nested_groups_do_not_overflow_the_stack() {
    // Field 100, a group that is opened a million times and never closed.
    let payload = [0xa3, 0x06].repeat(1 << 20);
    attack(only(MessageStream, message_frame(&payload)), broken_frame);
}

/// Row 10, with known fields: responses nested in responses.
#[test]
fn deeply_nested_messages_do_not_overflow_the_stack() {
    let mut payload = Vec::new();
    for _ in 0..5_000 {
        let mut outer = vec![0x72];
        prost::encoding::encode_varint(payload.len() as u64, &mut outer);
        outer.append(&mut payload);
        payload = outer;
    }
    attack(only(MessageStream, message_frame(&payload)), broken_frame);
}

/// Row 21.
#[test]
fn entries_with_a_gap_are_dropped_and_the_stream_stays_up() {
    let append = Message { to: Some(1), from: Some(2), ..app(7, 1) };
    let gap = Entry { index: Some(9), ..append.entries[0].clone() };
    // First in a frame without a message head. No frame precedes it, so index 1 is expected.
    let headless = [&[1][..], &1u64.to_be_bytes(), &message_frame(&gap.encode_to_vec()), &[0; 8]].concat();
    attack(only(Msgapp, headless.repeat(3)), |event| implausible(event, Implausible::Entries));
    let broken = Message { entries: vec![append.entries[0].clone(), gap], ..append };
    let lies = [vec![2], message_frame(&broken.encode_to_vec())].concat().repeat(3);
    attack(only(Msgapp, lies), |event| implausible(event, Implausible::Entries));
}

/// Row 23.
#[test]
fn a_message_without_a_required_entry_is_dropped_and_the_stream_stays_up() {
    let bare = |kind: MessageType| Message {
        r#type: Some(kind as i32),
        to: Some(1),
        from: Some(2),
        ..Message::default()
    };
    let lies = message_frame(&bare(MessageType::MsgReadIndex).encode_to_vec()).repeat(3);
    attack(only(MessageStream, lies), |event| implausible(event, Implausible::Lacking));
    let attacked = Attacked::start();
    let post = Request::post().body(&bare(MessageType::MsgReadIndex).encode_to_vec());
    assert!(exchange(attacked.address(), &post).starts_with("HTTP/1.1 500 "));
    attacked.assert_recovers();
}

/// Limit on concurrently read bodies of `POST /raft`.
#[test]
fn a_body_over_the_limit_of_concurrent_bodies_is_rejected_and_the_others_complete() {
    const AT_ONCE: usize = 64;
    let attacked = Attacked::start();
    let message = Message { to: Some(1), from: Some(2), ..app(1, 1) }.encode_to_vec();
    let (whole, last) = (Request::post().body(&message), message.len() - 1);
    let begin = |_| {
        let mut stream = connect(attacked.address());
        stream.write_all(&whole[..whole.len() - last]).expect("sent");
        stream
    };
    let streams: Vec<TcpStream> = (0..AT_ONCE).map(begin).collect();
    // The transport reads them one after the other; once it has read all, one more is rejected.
    wait_until("one more is rejected", || {
        let answer = exchange(attacked.address(), &whole);
        assert!(answer.starts_with("HTTP/1.1 503 ") || answer.starts_with("HTTP/1.1 204 "), "{answer}");
        answer.starts_with("HTTP/1.1 503 ")
    });
    let busy = |event: &Event| matches!(event, Event::RequestRefused { refusal: Refusal::Busy, .. });
    assert!(attacked.one.application.saw(busy));
    attacked.assert_undisturbed();
    for mut stream in streams {
        stream.write_all(&whole[whole.len() - last..]).expect("sent");
        assert!(read_head(&mut stream).starts_with("HTTP/1.1 204 "));
    }
    attacked.assert_recovers();
}

/// Threats: slow reader.
#[test]
fn a_slow_reader_uses_no_more_memory_than_its_send_queue() {
    let attacked = Attacked::start_with(|config| config.lane_bytes_max = 4 << 20);
    let dead_endpoint = DeadEndpoint::refusing();
    attacked.add_attacker(&dead_endpoint.url());
    let mut stream = connect(attacked.address());
    let small = socket2::SockRef::from(&stream);
    small.set_recv_buffer_size(1).expect("as small as may be");
    stream.write_all(Request::stream("/raft/stream/msgapp/2").text().as_bytes()).expect("sent");
    assert!(read_head(&mut stream).starts_with("HTTP/1.1 200 "));
    let before = attacked.blocks();
    let payload: bytes::Bytes = vec![7; 64 << 10].into();
    let mut refused = 0;
    for index in 1..=600 {
        let mut message = Message { to: Some(2), ..app(index, 1) };
        message.entries[0].data = Some(payload.clone());
        refused += attacked.one.transport().send([message]).dropped;
        assert!(attacked.one.transport().queued(2).1 <= 4 << 20);
        assert!(attacked.blocks() < before + (4 << 20), "{} over {before}", attacked.blocks());
        if index % 100 == 0 {
            // Reads one kilobyte, whatever the size of the socket buffers.
            std::io::copy(&mut std::io::Read::take(&stream, 1 << 10), &mut std::io::sink())
                .expect("it comes");
            attacked.assert_undisturbed();
        }
        thread::sleep(Duration::from_millis(1));
    }
    assert!(refused > 0, "its queue is bounded");
    drop(stream);
    attacked.assert_recovers();
}
