//! Compressed frames and snapshots.
//!
//! The transport reads recorded bytes. Another version of zstd may write other bytes, so the tests expand what the transport
//! writes, within the limits that its peers have.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};

use prost::Message as _;
use raftring::raftpb::{Message, MessageType, Snapshot, SnapshotMetadata};
use raftring::{Compression, MemberId, Priority, StreamKind};
use raftring_testkit::{PATIENCE, wait_for};
use zstd_safe::{DCtx, DParameter, InBuffer, OutBuffer};

use super::hello::{LINKS, Node, cores, dial, read_any_frame, read_frame};
use crate::common::client::{Request, exchange, read_head};
use crate::common::dead_endpoint::DeadEndpoint;
use crate::common::{Member, disable_timeouts};
use crate::snapshot::fixtures::{Bits, Saver, member};

/// The features are groups, an engine, credits and compression.
const HELLO_OF_ENGINE: &[u8] = b"\x18\0\0\0\0\0\0\0\x05\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\x0f\0\0\0\0\0\0\0";

/// The features are groups and compression.
const HELLO_OF_RAFT: &[u8] = b"\x18\0\0\0\0\0\0\0\x05\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\x09\0\0\0\0\0\0\0";

/// [`entry`] twice. The second frame refers to the history of the first one.
const FRAMES: [&[u8]; 2] = [
    b"\x2f\0\0\0\x09\0\0\0\x28\xb5\x2f\xfd\0\x40\x34\x01\0\xf8\xe6\0\0\0\x07\x01\0\0\
      an entry that repeats, \x01\0\x33\x95\x9a\x4e",
    b"\x0a\0\0\0\x09\0\0\0\x3c\0\0\0\x01\0\xeb\x38\x65\x80",
];

/// The marked length, the message of [`snapshot`], and [`database`] in a compressed frame and an opaque one.
const SNAPSHOT: &[u8] = b"\x80\0\0\0\0\0\0\x1a\
    \x08\x07\x10\x02\x18\x01\x20\x03\x28\0\x30\0\x40\0\x4a\x06\x12\x04\x10\x07\x18\x03\x50\0\x58\0\
    \x1c\0\0\0\x09\0\0\0\x28\xb5\x2f\xfd\0\x40\x9c\0\0\x58a row, and \x01\0\xf2\x7f\xeb\xc5\x0b\
    \x04\0\0\0\x07\0\0\0tail";

const OPAQUE: u8 = 7;
const COMPRESSED: u8 = 9;

fn entry() -> Vec<u8> {
    b"an entry that repeats, ".repeat(10)
}

fn database() -> Vec<u8> {
    [&b"a row, and ".repeat(6_000)[..64 << 10], b"tail"].concat()
}

fn snapshot() -> Message {
    let metadata = SnapshotMetadata { index: Some(7), term: Some(3), ..SnapshotMetadata::default() };
    Message {
        r#type: Some(MessageType::MsgSnap as i32),
        from: Some(1),
        to: Some(2),
        term: Some(3),
        snapshot: Some(Box::new(Snapshot { metadata: Some(metadata), ..Snapshot::default() })),
        ..Message::default()
    }
}

/// Expands the frames of one connection with the limits of 0.7.0.
struct Expander(DCtx<'static>);

impl Expander {
    fn new() -> Self {
        let mut context = DCtx::create();
        context.set_parameter(DParameter::WindowLogMax(18)).expect("a valid window");
        Self(context)
    }

    fn expand(&mut self, frame: &[u8]) -> Vec<u8> {
        assert_eq!(frame[4..8], [COMPRESSED, 0, 0, 0]);
        let mut input = InBuffer::around(&frame[8..]);
        let mut piece = Vec::with_capacity(1 << 20);
        self.0.decompress_stream(&mut OutBuffer::around(&mut piece), &mut input).expect("valid zstd");
        assert_eq!(input.pos(), frame.len() - 8);
        assert!(input.pos() <= 66_048 && piece.len() <= 64 << 10, "{} bytes", piece.len());
        piece
    }
}

#[test]
fn recorded_compressed_frames_are_read() {
    let cores = cores();
    let peer = DeadEndpoint::refusing();
    let node = Node::start(&cores, peer.url());
    let (mut link, hello) = dial(&node.transport, LINKS[1].1, HELLO_OF_ENGINE);
    assert_eq!(hello[24] & 0b1000, 0b1000, "a member that compresses nothing still accepts compression");
    for frame in FRAMES {
        link.write_all(frame).expect("the link is open");
        assert_eq!(node.received.recv_timeout(PATIENCE), Ok((MemberId(2), Priority::Bulk, entry().into())));
        // Uncompressed frames may come between two compressed ones.
        node.exchange_frames(&mut link, Priority::Bulk);
    }
}

#[test]
fn a_peer_can_expand_the_frames_of_a_link() {
    let cores = cores();
    let peer = DeadEndpoint::refusing();
    let node = Node::start_with(&cores, peer.url(), |config| {
        config.compression = Compression::All;
        config.heartbeat_interval = config.read_timeout / 2;
    });
    let (mut link, _) = dial(&node.transport, LINKS[1].1, HELLO_OF_ENGINE);
    assert_eq!(node.transport.until_linked(2, StreamKind::Msgapp).wait(PATIENCE), Ok(()));
    let mut expander = Expander::new();
    // The last message spans pieces, and is longer than the window.
    for message in [entry(), entry(), entry().repeat(2_000)] {
        assert_eq!(node.transport.send_bytes(2, Priority::Bulk, message.clone()), Ok(()));
        let frame = [&(message.len() as u32).to_le_bytes()[..], &[OPAQUE, 1, 0, 0], &message].concat();
        let mut expanded = Vec::new();
        while expanded.len() < frame.len() {
            expanded.extend(expander.expand(&read_frame(&mut link)));
        }
        assert!(expanded == frame, "{} bytes", message.len());
    }
}

#[test]
fn a_recorded_compressed_snapshot_is_stored() {
    let cores = cores();
    let saver = Saver::new();
    let two = member(2, &cores, &saver, disable_timeouts);

    let mut request = Request::post().header("X-Server-From", "1");
    request.path = "/raft/snapshot".to_owned();
    let response = exchange(two.transport().local_addrs()[0], &request.body(SNAPSHOT));
    assert!(response.starts_with("HTTP/1.1 204 "), "{response}");
    assert_eq!(saver.inner.next(PATIENCE).expect("the message").message.snapshot_index(), 7);
    assert!(saver.database(7) == Some(database()));
}

fn read_chunked_body(stream: TcpStream) -> Vec<u8> {
    let mut stream = BufReader::new(stream);
    let mut body = Vec::new();
    loop {
        let mut line = String::new();
        stream.read_line(&mut line).expect("the size of a chunk");
        let size = usize::from_str_radix(line.trim_end(), 16).expect("a number");
        if size == 0 {
            return body;
        }
        let mut chunk = vec![0; size + 2];
        stream.read_exact(&mut chunk).expect("a chunk and its line break");
        body.extend(&chunk[..size]);
    }
}

#[test]
fn a_peer_can_expand_a_snapshot() {
    let cores = cores();
    let peer = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let member = Member::start(1, &cores, ([127, 0, 0, 1], 0).into(), |config| {
        disable_timeouts(config);
        config.links = true;
        config.compression = Compression::All;
    });
    let transport = member.transport();
    // The listener answers no probe, for which the first link would wait.
    transport.add_peer(2, ["http://127.0.0.1:1"]).expect("a valid peer");
    let _link = dial(transport, LINKS[1].1, HELLO_OF_RAFT);
    assert_eq!(transport.until_linked(2, StreamKind::Msgapp).wait(PATIENCE), Ok(()));
    let url = format!("http://{}", peer.local_addr().expect("an address"));
    transport.update_peer(2, [url]).expect("a valid URL");
    let _sent =
        transport.send_snapshot(snapshot(), Bits { bytes: database().into(), ..Bits::new(database().len()) });

    // The member also dials and probes. Those connections stay open, so that it does not repeat them.
    let mut others = Vec::new();
    let body = wait_for("the snapshot is posted", || {
        let (mut stream, _) = peer.accept().expect("a connection");
        stream.set_read_timeout(Some(PATIENCE)).expect("a timeout");
        let mut method = [0];
        if matches!(stream.peek(&mut method), Ok(1)) && method == *b"P" {
            let head = read_head(&mut stream);
            assert!(head.starts_with("POST /raft/snapshot "), "{head}");
            return Some(read_chunked_body(stream));
        }
        others.push(stream);
        None
    });
    assert_eq!(body[..7], *b"\x80\0\0\0\0\0\0", "the mark in the length of the message");
    let (message, mut frames) = body[8..].split_at(body[7].into());
    assert_eq!(Message::decode(message).expect("a message").snapshot_index(), 7);
    let mut expander = Expander::new();
    let mut expanded = Vec::new();
    while !frames.is_empty() {
        let frame = read_any_frame(&mut frames);
        expanded.extend(if frame[4] == OPAQUE { frame[8..].to_vec() } else { expander.expand(&frame) });
    }
    assert!(expanded == database() && body.len() < 1_000, "{} bytes", body.len());
    assert!(transport.stop().wait(PATIENCE));
}
