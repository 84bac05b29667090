//! Links after a valid hello: invalid frames, floods, silence. Frames are those of `docs/transport/link.md`.

use std::io::{ErrorKind, Read, Write};
use std::net::TcpStream;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

use bytes::Bytes;
use prost::Message as _;
use raftring::proto::stream::ReadError;
use raftring::raftpb::{Message, MessageType};
use raftring::{Config, Event, MemberId, Origin, Raft, Responder, SnapshotStatus, StreamKind};
use raftring_testkit::{PATIENCE, wait_until};

use super::dialled::{attack, broken_frame, head, hold, say};
use super::server::Attacked;
use crate::common::client::{Request, connect, is_open, read_head, time_to_close};
use crate::common::dead_endpoint::DeadEndpoint;
use crate::common::{app, peer_stats};

const APPEND: u8 = 1;
const RUN: u8 = 2;
const MESSAGE: u8 = 3;
const HEARTBEAT: u8 = 4;
const ECHO: u8 = 5;
const END: u8 = 6;

const HELLO_BYTES: usize = 32;

/// A frame that declares `size` bytes, whatever follows.
fn declared(size: u32, kind: u8, body: &[u8]) -> Vec<u8> {
    [&size.to_le_bytes()[..], &[kind, 0, 0, 0], body].concat()
}

fn frame(kind: u8, body: &[u8]) -> Vec<u8> {
    declared(body.len() as u32, kind, body)
}

fn numbers(numbers: &[u64]) -> Vec<u8> {
    numbers.iter().flat_map(|number| number.to_le_bytes()).collect()
}

/// A message frame of this raft group.
fn message(group: u64, message: &Message) -> Vec<u8> {
    frame(MESSAGE, &[&group.to_le_bytes()[..], &message.encode_to_vec()].concat())
}

fn heartbeat(from: u64, index: u64) -> Message {
    let r#type = Some(MessageType::MsgHeartbeat as i32);
    Message { r#type, to: Some(1), from: Some(from), index: Some(index), ..Message::default() }
}

/// Behind the number of this raft group.
const NO_PROTOBUF: &[u8] = &[0, 0, 0, 0, 0, 0, 0, 0, 0xff, 0xff, 0xff, 0xff];

/// Frames that end a link.
fn broken_frames() -> Vec<Vec<u8>> {
    let (append, run) = (numbers(&[0, 1, 1, 4, 4]), numbers(&[0, 1, 4]));
    let entry = |size: u64| numbers(&[size, 1]);
    vec![
        // A second hello, and unknown types.
        frame(0, &[0; 24]),
        frame(8, b""),
        frame(127, b"x"),
        // Sizes beyond the limit, also of frames that are skipped.
        declared(u32::MAX, APPEND, b""),
        declared(u32::MAX, MESSAGE, b""),
        declared(u32::MAX, HEARTBEAT, b""),
        declared(u32::MAX, 200, b""),
        declared(257, END, b""),
        // Bodies without their head.
        frame(APPEND, &append[1..]),
        frame(RUN, &run[1..]),
        frame(MESSAGE, &[0; 7]),
        // Parts that exceed their frame, and half a part.
        frame(APPEND, &[&append[..], &entry(1)].concat()),
        frame(APPEND, &[&append[..], &entry(u64::from(u32::MAX))].concat()),
        frame(APPEND, &[&append[..], &[0; 15]].concat()),
        frame(RUN, &[&run[..], &numbers(&[9])].concat()),
        frame(RUN, &[&run[..], &[0; 7]].concat()),
        // No protobuf, and more entries than allowed.
        frame(MESSAGE, NO_PROTOBUF),
        frame(APPEND, &[&append[..], &entry(0).repeat(101)].concat()),
    ]
}

/// Member 1, and the attacker's address, at which nothing listens.
fn attacked_with(adjust: impl Fn(&mut Config)) -> (Attacked, DeadEndpoint) {
    let attacked = Attacked::start_with(adjust);
    let dead_endpoint = DeadEndpoint::refusing();
    attacked.add_attacker(&dead_endpoint.url());
    (attacked, dead_endpoint)
}

/// Opens a link as member 2, up to both hellos. Every link is that of a restarted member.
fn link(attacked: &Attacked, kind: StreamKind) -> TcpStream {
    static START: AtomicU64 = AtomicU64::new(1);
    let path = format!("/raft/stream/{}/2", kind.path_element());
    let mut stream = connect(attacked.address());
    say(&mut stream, Request::stream(&path).header("Connection", "raftring-link").text());
    let head = read_head(&mut stream);
    assert!(head.contains("\r\nConnection: raftring-link\r\n"), "{head}");
    say(&mut stream, frame(0, &numbers(&[START.fetch_add(1, Ordering::Relaxed), 0, 0])));
    let mut hello = [0; HELLO_BYTES];
    stream.read_exact(&mut hello).expect("a hello");
    assert_eq!(hello[..8], frame(0, &[0; 24])[..8]);
    stream
}

/// Why the links of the attacker have ended.
fn ends(attacked: &Attacked) -> Vec<ReadError> {
    let events = attacked.one.application.events.lock().expect("no panic");
    let ends = events.iter().filter_map(|event| match event {
        Event::ReaderDown { peer, reason, .. } if peer.0 == 2 => Some(reason.clone()),
        _ => None,
    });
    ends.collect()
}

fn next_end(attacked: &Attacked, before: usize) -> ReadError {
    wait_until("the link has ended", || ends(attacked).len() > before);
    ends(attacked).swap_remove(before)
}

/// A message on a new link arrives.
fn assert_links_again(attacked: &Attacked) {
    let mut stream = link(attacked, StreamKind::Message);
    say(&mut stream, message(0, &heartbeat(2, 77)));
    let next = || attacked.one.application.next(PATIENCE).expect("it arrives").message;
    // Half a frame may have held complete appends.
    let first = std::iter::repeat_with(next).find(|message| !message.is(MessageType::MsgApp));
    assert_eq!(first.map(|message| message.index()), Some(77));
}

#[test]
fn an_invalid_frame_ends_a_link_that_the_attacker_dialled() {
    let (attacked, _dead) = attacked_with(|config| config.frames.entries_max = 100);
    for (n, bytes) in broken_frames().into_iter().enumerate() {
        let mut stream = link(&attacked, StreamKind::ALL[n % 2]);
        say(&mut stream, &bytes);
        let end = next_end(&attacked, n);
        assert!(matches!(end, ReadError::Frame(_)), "{n}: {end:?} after {bytes:?}");
        assert!(time_to_close(&mut stream) < PATIENCE, "{n}");
    }
    attacked.assert_undisturbed();
    assert_links_again(&attacked);
    attacked.assert_recovers();
}

/// Confirms a link, answers the hello, and sends these bytes.
fn answer(bytes: Vec<u8>) -> impl Fn(&mut TcpStream, &str) + Send + Sync + 'static {
    move |stream, _| {
        say(stream, head("200 OK", "Connection: raftring-link\r\n"));
        if stream.read_exact(&mut [0; HELLO_BYTES]).is_ok() {
            say(stream, frame(0, &numbers(&[5, 1, 0])));
            say(stream, &bytes);
            hold(stream);
        }
    }
}

#[test]
fn an_invalid_frame_ends_a_link_that_the_attacker_accepted() {
    for bytes in [frame(8, b""), declared(u32::MAX, APPEND, b""), frame(MESSAGE, NO_PROTOBUF)] {
        attack(answer(bytes), broken_frame);
    }
}

#[test]
fn echoes_without_heartbeats_end_the_link() {
    let (attacked, _dead) = attacked_with(|config| config.heartbeat_interval = Duration::from_secs(2));
    let mut stream = link(&attacked, StreamKind::Message);
    // Echoes that arrive together count once.
    let began = Instant::now();
    while stream.write_all(&frame(ECHO, b"")).is_ok() {
        assert!(began.elapsed() < PATIENCE, "it ends");
        thread::sleep(Duration::from_millis(5));
    }
    let invalid = |event: &Event| matches!(event, Event::WriterDown { reason, .. } if reason == "the peer sent an invalid echo");
    wait_until("it is reported", || attacked.one.application.saw(invalid));
    assert_links_again(&attacked);
    attacked.assert_recovers();
}

#[test]
fn a_flood_of_heartbeats_from_a_peer_that_does_not_read_is_bounded() {
    let (attacked, _dead) = attacked_with(|config| {
        config.write_timeout = Duration::from_millis(1_000);
        config.lane_bytes_max = 4 << 20;
    });
    let stream = link(&attacked, StreamKind::Msgapp);
    wait_until("it is up", || peer_stats(attacked.one.transport(), 2).msgapp.is_link);
    let before = attacked.blocks();
    // Fills the connection, so that echoes cannot leave.
    let payload: Bytes = vec![7; 64 << 10].into();
    for index in 1..=1_000 {
        let mut message = app(index, 1);
        message.entries[0].data = Some(payload.clone());
        attacked.one.transport().send([message]);
    }
    let mut flooding = stream.try_clone().expect("a descriptor");
    let flood = thread::spawn(move || {
        let (piece, began) = (frame(HEARTBEAT, b"").repeat(100), Instant::now());
        while flooding.write_all(&piece).is_ok() {
            assert!(began.elapsed() < PATIENCE, "the link ends");
        }
    });
    while !flood.is_finished() {
        assert!(attacked.blocks() < before + (8 << 20), "{} over {before}", attacked.blocks());
        attacked.assert_undisturbed();
    }
    flood.join().expect("it ends in time");
    let down = |event: &Event| matches!(event, Event::WriterDown { peer, .. } if peer.0 == 2);
    wait_until("it is reported", || attacked.one.application.saw(down));
    drop(stream);
    attacked.assert_recovers();
}

#[test]
#[ignore = "long"]
fn half_a_frame_and_then_silence_ends_the_link_and_uses_no_declared_memory() {
    let (attacked, _dead) = attacked_with(|config| {
        config.heartbeat_interval = Duration::from_millis(200);
        config.read_timeout = Duration::from_millis(1_500);
    });
    let before = attacked.blocks();
    for (n, kind) in [MESSAGE, APPEND, RUN, HEARTBEAT, 200].into_iter().enumerate() {
        let mut stream = link(&attacked, StreamKind::Msgapp);
        say(&mut stream, declared(256 << 20, kind, &[0; 1_000]));
        while ends(&attacked).len() == n {
            assert!(attacked.blocks() < before + (2 << 20), "{} over {before}", attacked.blocks());
            thread::sleep(Duration::from_millis(20));
        }
        assert_eq!(ends(&attacked)[n], ReadError::Silent, "{kind}");
        assert!(time_to_close(&mut stream) < PATIENCE);
    }
    assert_links_again(&attacked);
    attacked.assert_recovers();
}

#[test]
fn nothing_is_taken_behind_an_end() {
    let (attacked, _dead) = attacked_with(|_| ());
    for (n, (reason, expected)) in
        [("", ReadError::Eof), ("so\nlong", ReadError::Ended("so\\nlong".to_owned()))].into_iter().enumerate()
    {
        let mut stream = link(&attacked, StreamKind::Message);
        let frames = [frame(END, reason.as_bytes()), message(0, &heartbeat(2, 1)), vec![0xff; 100]];
        say(&mut stream, frames.concat());
        assert_eq!(next_end(&attacked, n), expected);
        time_to_close(&mut stream);
    }
    // Were the messages behind it taken, they would arrive before this one.
    assert_links_again(&attacked);
    attacked.assert_recovers();
}

#[test]
fn messages_of_other_groups_and_members_are_discarded() {
    let (attacked, _dead) = attacked_with(|_| ());
    let mut stream = link(&attacked, StreamKind::Message);
    let append = [numbers(&[1, 1, 1, 4, 4]), numbers(&[1, 1]), b"x".to_vec()].concat();
    let frames = [
        message(1, &heartbeat(2, 1)),
        frame(APPEND, &append),
        frame(RUN, &numbers(&[u64::MAX, 1, 4, 0])),
        frame(200, b"a later version"),
        message(0, &heartbeat(3, 2)),
        message(0, &Message { to: Some(9), ..heartbeat(2, 3) }),
        message(0, &heartbeat(2, 4)),
    ];
    // Byte by byte, so that every frame is split everywhere.
    for byte in frames.concat() {
        say(&mut stream, [byte]);
    }
    assert_eq!(attacked.one.application.next(PATIENCE).expect("it arrives").message.index(), 4);
    let rejected = |event: &Event| matches!(event, Event::Rejected { peer, .. } if peer.0 == 2);
    assert!(attacked.one.application.saw(rejected));
    assert_eq!(ends(&attacked), []);
    drop(stream);
    attacked.assert_recovers();
}

/// A raft that remembers the id of each replica to which messages were lost.
#[derive(Default)]
struct Lost(Mutex<Vec<u64>>);

impl Raft for Lost {
    fn process(&self, _: Origin, messages: &mut Vec<Message>) {
        messages.clear();
    }

    fn is_id_removed(&self, _: MemberId) -> bool {
        false
    }

    fn report_unreachable(&self, id: MemberId) {
        self.0.lock().expect("no panic").push(id.0);
    }

    fn report_snapshot(&self, _: MemberId, _: SnapshotStatus) {}
}

#[test]
fn a_member_of_a_release_without_groups_gets_none_of_their_messages() {
    let (attacked, _dead) = attacked_with(|_| ());
    let (transport, raft) = (attacked.one.transport(), Arc::<Lost>::default());
    let stream = link(&attacked, StreamKind::Message);
    wait_until("it is up", || transport.is_linked(2, StreamKind::Message));
    assert!(!transport.carries_groups(2));
    let group = transport.open_group(7, 71, Arc::<Lost>::clone(&raft)).expect("it is new");
    group.add_replica(72, 2);
    assert_eq!(group.send([Message { to: Some(72), ..heartbeat(71, 1) }]).dropped, 1);
    wait_until("its raft is told", || *raft.0.lock().expect("no panic") == [72]);
    drop(stream);
    attacked.assert_recovers();
}

#[test]
fn a_flood_for_groups_that_are_not_open_disturbs_nobody() {
    let (attacked, _dead) = attacked_with(|_| ());
    let mut stream = link(&attacked, StreamKind::Message);
    let before = attacked.blocks();
    let piece: Vec<_> = (1..=1_000).flat_map(|group| message(group, &heartbeat(2, group))).collect();
    for _ in 0..200 {
        say(&mut stream, &piece);
        assert!(attacked.blocks() < before + (8 << 20), "{} over {before}", attacked.blocks());
    }
    attacked.assert_undisturbed();
    say(&mut stream, message(0, &heartbeat(2, 4)));
    assert_eq!(attacked.one.application.next(PATIENCE).expect("it arrives").message.index(), 4);
    assert_eq!(ends(&attacked), []);
    drop(stream);
    attacked.assert_recovers();
}

#[test]
fn a_hello_that_arrives_too_slowly_is_not_awaited() {
    let (attacked, _dead) = attacked_with(|config| config.dial_timeout = Duration::from_secs(1));
    let mut stream = connect(attacked.address());
    let request = Request::stream("/raft/stream/message/2").header("Connection", "raftring-link");
    say(&mut stream, request.text());
    read_head(&mut stream);
    // Each pause is shorter than the timeout, and all together are ten times as long.
    let is_sent = |byte| {
        thread::sleep(Duration::from_millis(350));
        is_open(&stream) && (&stream).write_all(&[byte]).is_ok()
    };
    assert!(!frame(0, &[0; 24]).into_iter().all(is_sent), "it waited for the whole hello");
    assert_links_again(&attacked);
    attacked.assert_recovers();
}

/// The types of requests and refusals on the `message` link, see `docs/transport/link.md`.
const REQUEST: i32 = 65;
const REFUSAL: i32 = 69;

#[test]
#[ignore = "long"]
fn requests_beyond_the_limit_are_refused() {
    const REQUESTS_MAX: u64 = 4_096;
    const MORE: u64 = 500;
    let held: Arc<Mutex<Vec<Responder>>> = Arc::default();
    let (attacked, _dead) = attacked_with(|config| {
        let held = Arc::clone(&held);
        config.requests = Some(Arc::new(move |_: MemberId, _: Bytes, responder: Responder| {
            held.lock().expect("no panic").push(responder);
        }));
    });
    let mut stream = link(&attacked, StreamKind::Message);
    let request = |number| {
        let r#type = Some(REQUEST);
        message(0, &Message { r#type, context: Some("x".into()), ..heartbeat(2, number) })
    };
    say(&mut stream, (0..REQUESTS_MAX + MORE).flat_map(request).collect::<Vec<_>>());
    for number in REQUESTS_MAX..REQUESTS_MAX + MORE {
        let refused = next_message(&mut stream);
        assert_eq!((refused.type_number(), refused.index()), (REFUSAL, number));
    }
    assert_eq!(held.lock().expect("no panic").len() as u64, REQUESTS_MAX);
    attacked.assert_undisturbed();
    held.lock().expect("no panic").clear();

    // A peer that floods requests and does not read is ended, and its refusals take no memory.
    let before = attacked.blocks();
    let piece: Vec<u8> = (0..1_000).flat_map(request).collect();
    stream.set_nonblocking(true).expect("a socket");
    let until = Instant::now() + Duration::from_secs(2);
    while Instant::now() < until {
        match stream.write(&piece) {
            Err(error) if error.kind() != ErrorKind::WouldBlock => break,
            _ => {}
        }
        held.lock().expect("no panic").clear();
    }
    assert!(attacked.blocks() < before + (8 << 20), "{} over {before}", attacked.blocks());
    attacked.assert_undisturbed();
    drop(stream);
    attacked.assert_recovers();
}

/// The next message frame; heartbeats and echoes are skipped.
fn next_message(stream: &mut TcpStream) -> Message {
    loop {
        let mut head = [0; 8];
        stream.read_exact(&mut head).expect("a frame");
        let size = u32::from_le_bytes([head[0], head[1], head[2], head[3]]) as usize;
        let mut body = vec![0; size];
        stream.read_exact(&mut body).expect("its body");
        if head[4] == MESSAGE {
            return Message::decode(&body[8..]).expect("protobuf");
        }
    }
}
