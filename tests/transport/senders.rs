//! Sending threads: messages they encode themselves, callbacks that run in them, and how long a send takes.
#![allow(missing_docs, reason = "a test")]

use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::mpsc::channel;
use std::time::{Duration, Instant};

use crate::common::{CLUSTER, Member, Pair, app, core_stats, peer_stats};
use bytes::Bytes;
use raftring::raftpb::{Entry, Message, MessageType};
use raftring::{Config, Cores, CoresConfig, Direction, DropReason, Event, Placement, ReadError, Sent};
use raftring_testkit::{Need, PATIENCE, skip, wait_until};

fn message(kind: MessageType, data: impl Into<Bytes>) -> Message {
    let entries = vec![Entry { data: Some(data.into()), ..Entry::default() }];
    Message { r#type: Some(kind as i32), from: Some(1), to: Some(2), entries, ..Message::default() }
}

/// Opens the message stream of member 2.
fn dial_message_stream(one: &Member) -> TcpStream {
    let up = |event: &Event| matches!(event, Event::StreamUp { direction: Direction::Writer, .. });
    let before = one.application.count(up);
    let address = one.transport().local_addr().expect("it listens");
    let mut stream = TcpStream::connect(address).expect("it listens");
    let request = format!(
        "GET /raft/stream/message/2 HTTP/1.1\r\nHost: x\r\nX-Server-From: 2\r\nX-Raft-To: 1\r\n\
         X-Server-Version: 3.4.0\r\nX-Min-Cluster-Version: 3.0.0\r\nX-Etcd-Cluster-ID: {CLUSTER:x}\r\n\r\n"
    );
    stream.write_all(request.as_bytes()).expect("sent");
    wait_until("the stream is up", || one.application.count(up) > before);
    stream
}

/// A member whose peer opens the message stream and reads only when the test does.
struct Unread {
    cores: Cores,
    one: Member,
    stream: TcpStream,
}

impl Unread {
    fn start() -> Self {
        Self::start_with(|_| {})
    }

    fn start_with(configure: impl FnOnce(&mut Config)) -> Self {
        let cores = Cores::start(&CoresConfig::default()).expect("cores start");
        let one = Member::start(1, &cores, "127.0.0.1:0".parse().expect("an address"), |config| {
            config.placement = Placement::Core(0);
            configure(config);
        });
        one.transport().add_peer(2, ["http://127.0.0.1:1"]).expect("a valid peer");
        let stream = dial_message_stream(&one);
        Self { cores, one, stream }
    }

    fn is_down(&self) -> bool {
        self.down_count() > 0
    }

    fn down_count(&self) -> usize {
        self.one.application.count(|event| matches!(event, Event::WriterDown { .. }))
    }
}

impl Drop for Unread {
    fn drop(&mut self) {
        // A stop would wait some seconds for unread data.
        let _ = self.stream.shutdown(Shutdown::Both);
        let ended = self.one.transport().stop().wait(PATIENCE);
        assert!(ended || std::thread::panicking(), "it stops");
    }
}

/// A payload that runs a function when it is dropped.
struct Payload<F: FnMut()>(F);

impl<F: FnMut()> AsRef<[u8]> for Payload<F> {
    fn as_ref(&self) -> &[u8] {
        b"payload"
    }
}

impl<F: FnMut()> Drop for Payload<F> {
    fn drop(&mut self) {
        (self.0)();
    }
}

#[test]
fn a_batch_is_flushed_on_both_streams() {
    let pair = Pair::start();
    let one = pair.one.transport();
    for round in 0..8 {
        // As many messages as are batched per stream, and one for the other stream.
        let appends = (1..=64).map(|index| app(64 * round + index, 1));
        let sent = one.send(appends.chain([message(MessageType::MsgHeartbeat, "")]));
        assert_eq!(sent.accepted, 65);
        // On a busy machine the thread may leave its writes to the core.
        wait_until("no message stays behind", || {
            let stats = peer_stats(one, 2).msgapp;
            (stats.unflushed_bytes, stats.queued_messages) == (0, 0)
        });
    }
    for _ in 0..8 * 65 {
        pair.two.application.next(PATIENCE).expect("it arrives");
    }
}

#[test]
fn all_send_methods_treat_a_batch_the_same() {
    let pair = Pair::start();
    let one = pair.one.transport();
    let to = |id: u64| Message { to: Some(id), ..app(1, 1) };
    let others = [to(0), to(9), to(9), message(MessageType::MsgHeartbeat, "")];
    // More than one batch, mixed with other messages.
    let appends: Vec<_> = (1..=200).map(|index| app(index, 1)).collect();
    let batch: Vec<_> = appends.chunks(90).flat_map(|run| [run, &others].concat()).collect();
    let ways: [&dyn Fn() -> Sent; 3] =
        [&|| one.send(batch.clone()), &|| one.send_ref(&batch), &|| one.send_slice(&batch)];
    for send in ways {
        assert_eq!(send(), Sent { accepted: appends.len() + 3, dropped: 6 });
        let arrived = (0..appends.len() + 3).map(|_| pair.two.application.next(PATIENCE));
        let arrived: Vec<_> = arrived.map(|got| got.expect("it arrives").message).collect();
        let indexes = arrived.iter().filter(|message| message.is(MessageType::MsgApp)).map(Message::index);
        assert!(indexes.eq(appends.iter().map(Message::index)), "all of them, in order");
    }
}

/// Runs `f` on another thread and asserts that it does not deadlock.
fn without_a_deadlock(f: impl FnOnce() + Send + 'static) {
    let (done, is_done) = channel();
    std::thread::spawn(move || {
        f();
        let _ = done.send(());
    });
    is_done.recv_timeout(PATIENCE).expect("no deadlock");
}

#[test]
fn a_payload_may_send_messages_in_its_drop() {
    let pair = Pair::start_with(|config| config.lane_messages_max = 1);
    let one = pair.one.transport().clone();
    without_a_deadlock(move || {
        let inner = one.clone();
        let payload = Payload(move || {
            let sent = inner.send([1, 2, 3].map(|_| message(MessageType::MsgHeartbeat, "")));
            assert_eq!(sent.accepted, 3, "the stream is unlocked again");
        });
        one.send([message(MessageType::MsgHeartbeat, Bytes::from_owner(payload))]);
    });
    for _ in 0..4 {
        pair.two.application.next(PATIENCE).expect("it arrives");
    }
}

#[test]
fn a_payload_may_send_messages_when_it_is_rejected() {
    let unread = Unread::start_with(|config| config.lane_messages_max = 1);
    let one = unread.one.transport().clone();
    // In flight; encoded behind it; and one that fills the queue.
    for bytes in [16 << 20, 2 << 20] {
        assert_eq!(one.send([message(MessageType::MsgProp, vec![0; bytes])]).accepted, 1);
        wait_until("it is encoded", || one.queued(2).0 == 0);
    }
    assert_eq!(one.send([message(MessageType::MsgHeartbeat, vec![0])]).accepted, 1);
    without_a_deadlock(move || {
        let inner = one.clone();
        let refused = Payload(move || {
            assert_eq!(inner.send([message(MessageType::MsgHeartbeat, "")]).dropped, 1);
        });
        assert_eq!(one.send([message(MessageType::MsgHeartbeat, Bytes::from_owner(refused))]).dropped, 1);
    });
    wait_until("what was refused is reported", || {
        let full = |event: &Event| matches!(event, Event::Dropped { reason: DropReason::LaneFull(_), .. });
        unread.one.application.saw(full)
    });
}

#[test]
fn a_slow_batch_iterator_does_not_count_towards_the_write_timeout() {
    let unread = Unread::start_with(|config| config.write_timeout = Duration::from_secs(1));
    let mut since = Instant::now();
    let slow = std::iter::once_with(|| {
        std::thread::sleep(Duration::from_millis(1_500));
        since = Instant::now();
        message(MessageType::MsgProp, vec![0; 16 << 20])
    });
    unread.one.transport().send(slow);
    wait_until("the write times out", || unread.is_down());
    assert!(since.elapsed() >= Duration::from_millis(800), "down after {:?}", since.elapsed());
}

/// A member that was restarted dials a new stream while the one to its predecessor is still silent.
#[test]
fn the_end_of_a_silent_stream_does_not_end_a_newer_one_of_the_other_direction() {
    let silent = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let url = format!("http://{}", silent.local_addr().expect("bound"));
    std::thread::spawn(move || {
        let head = format!(
            "HTTP/1.1 200 OK\r\nX-Server-Version: 3.5.0\r\nX-Etcd-Cluster-ID: {CLUSTER:x}\r\nTransfer-Encoding: chunked\r\n\r\n"
        );
        let accept = |stream: std::io::Result<TcpStream>| {
            let mut stream = stream.expect("it listens");
            let _ = stream.write_all(head.as_bytes());
            stream
        };
        let _open: Vec<_> = silent.incoming().map(accept).collect();
    });
    let mut unread = Unread::start_with(|config| {
        (config.read_timeout, config.heartbeat_interval) =
            (Duration::from_secs(3), Duration::from_millis(500));
    });
    unread.one.transport().update_peer(2, [url]).expect("a valid URL");
    let reads = |event: &Event| matches!(event, Event::StreamUp { direction: Direction::Reader, .. });
    wait_until("it reads silent streams", || unread.one.application.count(reads) == 2);
    // Half of the timeout: the silence is clearly older than the new stream.
    std::thread::sleep(Duration::from_millis(1_500));
    unread.stream = dial_message_stream(&unread.one);
    assert_eq!(unread.down_count(), 1, "it was replaced");
    let ended = |event: &Event| matches!(event, Event::ReaderDown { reason: ReadError::Silent, .. });
    wait_until("the silent ones have ended", || unread.one.application.count(ended) == 2);
    let timeouts = |peer: u64| unread.one.transport().read_timeouts(peer, raftring::StreamKind::Msgapp);
    assert!(timeouts(2) > 0 && timeouts(9) == 0);
    assert_eq!(unread.down_count(), 1);
}

#[test]
fn a_panic_in_a_writer_closes_its_connection() {
    let mut unread = Unread::start();
    let one = unread.one.transport();
    // In flight; encoded behind it; and what has no room there is encoded by the writer's task.
    for bytes in [16 << 20, 2 << 20] {
        one.send([message(MessageType::MsgProp, vec![0; bytes])]);
    }
    let armed = Payload(|| panic!("planted: a payload panics"));
    one.send([message(MessageType::MsgProp, Bytes::from_owner(armed))]);
    wait_until("the others are encoded", || one.queued(2).0 == 1);
    unread.stream.set_read_timeout(Some(PATIENCE)).expect("a timeout");
    unread.stream.read_to_end(&mut Vec::new()).expect("the end comes");
    wait_until("it is reported", || unread.is_down());
    assert_eq!(one.queued(2), (0, 0));
    assert!((0..unread.cores.count()).any(|core| core_stats(&unread.cores, core).panics > 0));
}

#[test]
fn payloads_that_panic_in_drop_leak_nothing() {
    struct Armed(Vec<u8>);
    impl AsRef<[u8]> for Armed {
        fn as_ref(&self) -> &[u8] {
            &self.0
        }
    }
    impl Drop for Armed {
        fn drop(&mut self) {
            panic!("planted: a payload panics");
        }
    }
    let unread = Unread::start();
    let one = unread.one.transport();
    let armed = |bytes| message(MessageType::MsgProp, Bytes::from_owner(Armed(vec![0; bytes])));
    // In flight; encoded behind it; and what waits in the queue.
    one.send([message(MessageType::MsgProp, vec![0; 16 << 20])]);
    one.send([armed(2 << 20)]);
    one.send([armed(1), armed(1), message(MessageType::MsgProp, "behind them")]);
    wait_until("the others are encoded", || one.queued(2).0 == 3);
    unread.stream.shutdown(Shutdown::Both).expect("it is open");
    wait_until("it is reported", || unread.is_down());
    let lost = |event: &Event| matches!(event, Event::Dropped { messages: 5, .. });
    wait_until("all of them are reported", || unread.one.application.saw(lost));
    assert_eq!(one.queued(2), (0, 0));
}

#[test]
#[ignore = "long"]
fn messages_lost_when_a_peer_moves_are_reported_to_raft() {
    let unread = Unread::start();
    let one = unread.one.transport();
    if unread.cores.count() == 1 {
        return skip(Need::TwoCpus, "this process has one CPU");
    }
    for _ in 0..3 {
        one.send([message(MessageType::MsgProp, vec![0; 16 << 20])]);
    }
    assert!(unread.one.application.unreachable.lock().expect("no panic").is_empty());
    assert!(one.move_peer(2, 1).expect("a core").wait(PATIENCE));
    wait_until("raft is notified", || {
        !unread.one.application.unreachable.lock().expect("no panic").is_empty()
    });
}
