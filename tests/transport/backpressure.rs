//! Applications that temporarily accept no messages: what is buffered, for how long, and how the rest is
//! reported.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use crate::common::{Application, Member, Pair, app, core_stats};
use bytes::Bytes;
use raftring::proto::stream::HOLD_MAX;
use raftring::raftpb::{Message, MessageType};
use raftring::{
    Config, Cores, CoresConfig, Event, MemberId, Origin, Raft, RejectReason, SnapshotStatus, Via,
};
use raftring_testkit::{PATIENCE, wait_until};

/// The documented capacity of the backlog.
const BACKLOG_MESSAGES: u64 = 4096;

/// An application that accepts at most `most` appends per call, and all other messages.
struct Slow {
    inner: Arc<Application>,
    /// The number of messages accepted per call.
    most: AtomicUsize,
}

impl Slow {
    fn take(&self, most: usize) {
        self.most.store(most, Ordering::Relaxed);
    }
}

impl Raft for Slow {
    fn process(&self, origin: Origin, messages: &mut Vec<Message>) {
        let most = if origin.via == Via::Msgapp { self.most.load(Ordering::Relaxed) } else { usize::MAX };
        let rest = messages.split_off(most.min(messages.len()));
        self.inner.process(origin, messages);
        *messages = rest;
    }

    fn is_id_removed(&self, _: MemberId) -> bool {
        false
    }

    fn report_unreachable(&self, id: MemberId) {
        self.inner.report_unreachable(id);
    }

    fn report_snapshot(&self, id: MemberId, status: SnapshotStatus) {
        self.inner.report_snapshot(id, status);
    }
}

/// Two members; the second one's application accepts nothing at first.
struct Stalled {
    pair: Pair,
    application: Arc<Slow>,
}

impl Stalled {
    fn start() -> Self {
        Self::start_with(|_| ())
    }

    fn start_with(adjust: fn(&mut Config)) -> Self {
        let cores = Cores::start(&CoresConfig::default()).expect("cores start");
        let address = "127.0.0.1:0".parse().expect("an address");
        let application = Arc::new(Slow { inner: Application::new(), most: AtomicUsize::new(0) });
        let (raft, inner) = (Arc::clone(&application) as Arc<dyn Raft>, Arc::clone(&application.inner));
        let two = Member::start_as(2, &cores, address, raft, inner, adjust);
        let one = Member::start(1, &cores, address, adjust);
        one.add(&two);
        two.add(&one);
        let pair = Pair { cores, one, two };
        pair.wait_for_streams();
        Self { pair, application }
    }

    /// Sends to the second member without dropping anything.
    fn send(&self, batch: impl IntoIterator<Item = Message>) {
        wait_until("the queue has room", || self.pair.one.transport().queued(2).0 < 2_000);
        assert_eq!(self.pair.one.transport().send(batch).dropped, 0);
    }

    /// The next message at the second member.
    fn next(&self) -> Message {
        self.pair.two.application.next(PATIENCE).expect("it arrives").message
    }

    /// Sends a heartbeat and asserts that it is the next message to arrive.
    fn beat(&self) {
        self.send([of_type(MessageType::MsgHeartbeat, 0)]);
        assert_eq!(self.next().r#type(), MessageType::MsgHeartbeat);
    }

    fn waits(&self) -> u64 {
        let of = |core| core_stats(&self.pair.cores, core).host_full_waits;
        (0..self.pair.cores.count()).map(of).sum()
    }

    /// Number of messages that the second member reported as rejected for this reason.
    fn reported(&self, why: RejectReason) -> u64 {
        let events = self.pair.two.application.events.lock().expect("no panic");
        let of = |event: &Event| match event {
            Event::Rejected { messages, reason, .. } if *reason == why => *messages as u64,
            _ => 0,
        };
        events.iter().map(of).sum()
    }

    /// Asserts that no stream was lost on either side.
    fn assert_up(&self) {
        for member in [&self.pair.one, &self.pair.two] {
            let down = |event: &&Event| matches!(event, Event::ReaderDown { .. } | Event::WriterDown { .. });
            let events = member.application.events.lock().expect("no panic");
            let lost = events.iter().find(down);
            assert!(lost.is_none(), "member {}: {lost:?}", member.id);
        }
    }
}

fn of_type(kind: MessageType, index: u64) -> Message {
    Message { r#type: Some(kind as i32), entries: Vec::new(), ..app(index + 1, 1) }
}

fn append(index: u64, data: &Bytes) -> Message {
    let mut message = app(index, 1);
    message.entries[0].data = Some(data.clone());
    message
}

#[test]
fn heartbeats_are_delivered_while_appends_wait_for_the_application() {
    let stalled = Stalled::start();
    let data: Bytes = vec![7; 64 << 10].into();
    // More than the socket buffers hold.
    let total = 800;
    let began = Instant::now();
    stalled.send((1..=total).map(|index| append(index, &data)));
    wait_until("the appends wait", || stalled.waits() > 0);
    for _ in 0..10 {
        stalled.beat();
        std::thread::sleep(Duration::from_millis(20));
    }
    let queued = stalled.pair.one.transport().queued(2).0;
    // After a pause of the machine the hold time may be over, and then the stream is read again.
    assert!(queued > 0 || began.elapsed() >= HOLD_MAX, "the messages wait in the sender's queue");
    stalled.application.take(usize::MAX);
    for index in 1..=total {
        assert_eq!(stalled.next().entries[0].index(), index);
    }
    assert_eq!(stalled.reported(RejectReason::HostFull), 0);
    stalled.assert_up();
}

#[test]
#[ignore = "long"]
fn messages_over_the_backlog_limit_are_reported_and_the_stream_stays_up() {
    let stalled = Stalled::start_with(|config| config.write_timeout = Duration::from_secs(5));
    let data: Bytes = vec![7; 1 << 10].into();
    let (began, mut sent) = (Instant::now(), 0);
    // Longer than the write timeout, and until the backlog overflows.
    while began.elapsed() < Duration::from_secs(8) || stalled.reported(RejectReason::HostFull) == 0 {
        assert!(began.elapsed() < PATIENCE, "none of {sent} messages is reported");
        if stalled.pair.one.transport().queued(2).0 < 2_000 {
            stalled.send((sent + 1..=sent + 50).map(|index| append(index, &data)));
            sent += 50;
        }
        stalled.beat();
        std::thread::sleep(Duration::from_millis(5));
    }
    stalled.application.take(usize::MAX);
    let (mut delivered, mut last) = (0, 0);
    wait_until("each message is delivered or reported", || {
        while let Some(got) = stalled.pair.two.application.next(Duration::from_millis(10)) {
            let index = got.message.entries[0].index();
            assert!(index > last, "{index} behind {last}");
            (delivered, last) = (delivered + 1, index);
        }
        delivered + stalled.reported(RejectReason::HostFull) == sent
    });
    assert!(delivered >= BACKLOG_MESSAGES, "{delivered}: at least the backlog");
    stalled.assert_up();
    stalled.send([append(sent + 1, &data)]);
    assert_eq!(stalled.next().entries[0].index(), sent + 1);
}

#[test]
fn unprocessed_messages_are_reported_when_the_peer_moves_or_the_transport_stops() {
    let stalled = Stalled::start();
    let (two, cores) = (stalled.pair.two.transport(), stalled.pair.cores.count());
    stalled.send((1..=100).map(|index| append(index, &Bytes::new())));
    wait_until("the backlog waits", || stalled.waits() == 1);
    let other = (two.core_of(1).expect("a peer") + 1) % cores;
    // On a machine with one CPU there is no other core to move to.
    assert!(two.move_peer(1, other).expect("a core").wait(PATIENCE));
    let moved = if cores > 1 { stalled.reported(RejectReason::Stopped) } else { 1 };
    assert!(moved > 0);
    wait_until("messages arrive again", || {
        stalled.pair.one.transport().send([append(1, &Bytes::new())]);
        stalled.waits() > 1 || cores == 1
    });
    assert!(two.stop().wait(PATIENCE), "stop does not wait for the application");
    assert!(stalled.reported(RejectReason::Stopped) > moved || cores == 1);
}
