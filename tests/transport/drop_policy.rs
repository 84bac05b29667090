//! Drop policy, by message class, for peers that do not read. Each drop is reported once.

#[allow(dead_code, reason = "shared by several tests")]
use std::io::Read;

use crate::common::follower::{Follower, entry, message, start_leader};
use crate::common::{Application, Member, app, peer_stats};
use prost::Message as _;
use raftring::internals::Rank;
use raftring::raftpb::{ClassCounts, Message, MessageClass, MessageType};
use raftring::{Cores, CoresConfig, DropReason, Event, ExceededLimit};
use raftring_testkit::{PATIENCE, wait_until};

/// The capacity of a send queue.
const ROOM: usize = 4096;

const FULL: DropReason = DropReason::LaneFull(ExceededLimit::Messages);

fn of_type(kind: MessageType, to: u64, number: u64) -> Message {
    let numbered = Message { index: Some(number), commit: Some(number), ..app(1, 1) };
    Message { r#type: Some(kind as i32), to: Some(to), entries: Vec::new(), ..numbered }
}

fn heartbeat(to: u64, commit: u64) -> Message {
    Message { index: None, log_term: None, ..of_type(MessageType::MsgHeartbeat, to, commit) }
}

/// Counts what a leader has sent to one follower.
struct Sender<'a> {
    leader: &'a Member,
    to: u64,
    sent: ClassCounts,
    refused: ClassCounts,
}

impl Sender<'_> {
    /// Returns true if the message was accepted.
    fn send(&mut self, message: Message) -> bool {
        let class = message.class();
        self.sent.add(class, 1);
        let sent = self.leader.transport().send([message]);
        self.refused.add(class, sent.dropped);
        sent.accepted == 1
    }

    fn queued(&self) -> usize {
        self.leader.transport().queued(self.to).0
    }

    /// Sends messages of one type until one is dropped; returns how many were accepted.
    fn fill(&mut self, kind: MessageType) -> usize {
        (1..).take_while(|&number| self.send(of_type(kind, self.to, number))).count()
    }

    /// Fills the socket buffer and the encode buffer, so that later messages stay in the queue.
    fn block(&mut self) {
        let entry = entry(64 << 10);
        wait_until("messages wait", || {
            self.send(message(self.to, &entry));
            // Waits for the core after each message: a late writer would take messages from the queue
            // afterwards.
            peer_stats(self.leader.transport(), self.to);
            self.queued() > 16
        });
    }
}

/// Reported drops with a matching reason.
fn reported_drops(application: &Application, of: impl Fn(DropReason) -> bool) -> ClassCounts {
    let mut counts = ClassCounts::default();
    for event in &*application.events.lock().expect("no panic") {
        if let Event::Dropped { class, messages, reason, .. } = event
            && of(*reason)
        {
            counts.add(*class, *messages);
        }
    }
    counts
}

/// Reads `count` messages from a `message` stream. Written from the protocol reference alone.
fn read_messages(follower: &mut Follower, count: usize) -> Vec<Message> {
    let (mut wire, mut body, mut messages) = (Vec::new(), Vec::new(), Vec::new());
    let mut piece = vec![0; 1 << 20];
    while messages.len() < count {
        let read = follower.stream.read(&mut piece).expect("more comes in time");
        assert!(read > 0, "the end after {} messages", messages.len());
        wire.extend_from_slice(&piece[..read]);
        while let Some(chunk) = take_chunk(&mut wire) {
            body.extend(chunk);
        }
        let mut at = 0;
        while let Some(length) = body[at..].first_chunk().map(|bytes| u64::from_be_bytes(*bytes) as usize)
            && let Some(frame) = body[at + 8..].get(..length)
        {
            messages.extend(Some(Message::decode(frame).expect("a message")).filter(is_of_raft));
            at += 8 + length;
        }
        body.drain(..at);
    }
    messages
}

fn is_of_raft(message: &Message) -> bool {
    !message.is_link_heartbeat()
}

fn take_chunk(wire: &mut Vec<u8>) -> Option<Vec<u8>> {
    let line = wire.windows(2).position(|pair| pair == b"\r\n")?;
    let size = std::str::from_utf8(&wire[..line]).expect("hex digits");
    let size = usize::from_str_radix(size, 16).expect("hex digits");
    let end = line + 2 + size + 2;
    if wire.len() < end {
        return None;
    }
    let chunk = wire.drain(..end).collect::<Vec<_>>();
    Some(chunk[line + 2..end - 2].to_vec())
}

#[test]
fn a_full_queue_drops_appends_first_and_votes_last() {
    use MessageType::{MsgApp, MsgAppResp, MsgProp, MsgVote};
    let cores = Cores::start(&CoresConfig::default()).expect("cores start");
    let leader = start_leader(&cores);
    // There is no msgapp stream, so appends share this one with all other messages.
    let mut follower = Follower::on("message", &leader, 2);
    let (sent, refused) = Default::default();
    let mut sender = Sender { leader: &leader, to: 2, sent, refused };
    sender.block();

    for (kind, rank) in [(MsgApp, Rank::Bulk), (MsgProp, Rank::Request), (MsgAppResp, Rank::Answer)] {
        assert!(sender.fill(kind) > 0, "{kind:?}");
        assert_eq!(sender.queued(), rank.share(ROOM), "{kind:?}");
        assert!(!sender.send(of_type(MsgApp, 2, 1)), "appends have used up their share");
    }
    assert!((1..=100).all(|term| sender.send(of_type(MsgVote, 2, term))), "votes are accepted");
    assert!(sender.send(heartbeat(2, 1)));
    let votes = sender.fill(MsgVote);
    assert_eq!(sender.queued(), ROOM);
    assert!(
        (2..=50).all(|commit| sender.send(heartbeat(2, commit))),
        "a newer heartbeat replaces the queued one"
    );
    assert_eq!(sender.queued(), ROOM);
    let other = Message { context: Some("a read".into()), ..heartbeat(2, 51) };
    assert!(!sender.send(other), "a heartbeat with another context is not superseded");

    let (mut all, reported) = (sender.sent, sender.refused);
    wait_until("each drop is reported", || {
        reported_drops(&leader.application, |reason| reason == FULL) == reported
    });
    let superseded = ClassCounts::of(MessageClass::Heartbeat, 49);
    wait_until("superseded heartbeats are reported", || {
        reported_drops(&leader.application, |reason| reason == DropReason::Superseded) == superseded
    });
    let stats = peer_stats(leader.transport(), 2);
    for class in MessageClass::ALL {
        assert_eq!(stats.dropped_of(FULL, class) as usize, reported.get(class), "{class:?}");
    }
    assert_eq!(stats.dropped(DropReason::Superseded), 49);

    // The follower reads again and gets every accepted message in order.
    let expected = all.total() - reported.total() - superseded.total();
    let delivered = read_messages(&mut follower, expected);
    assert_eq!(sender.queued(), 0);
    let of = |kind| delivered.iter().filter(move |message| message.is(kind));
    assert_eq!(of(MsgVote).count(), 100 + votes);
    assert!(of(MsgVote).take(100).map(Message::index).eq(1..=100));
    let beats: Vec<_> = of(MessageType::MsgHeartbeat).map(Message::commit).collect();
    assert_eq!(beats, [50], "the newest of them");
    // I4: for each class, messages sent equal messages delivered plus messages reported.
    let mut accounted: ClassCounts = delivered.iter().collect();
    accounted += reported_drops(&leader.application, |_| true);
    assert_eq!(accounted, all);

    // The next message is delivered normally.
    assert!(sender.send(of_type(MsgVote, 2, 7)));
    all.add(MessageClass::Vote, 1);
    assert_eq!(read_messages(&mut follower, 1)[0].index(), 7);
    assert_eq!(sender.sent, all);
    assert!(leader.transport().stop().wait(PATIENCE));
}

#[test]
fn the_msgapp_stream_reserves_no_queue_space_for_other_classes() {
    let cores = Cores::start(&CoresConfig::default()).expect("cores start");
    let leader = start_leader(&cores);
    let follower = Follower::of(&leader, 2);
    let (sent, refused) = Default::default();
    let mut sender = Sender { leader: &leader, to: 2, sent, refused };
    sender.block();
    sender.fill(MessageType::MsgApp);
    assert_eq!(sender.queued(), ROOM);
    drop(follower);
    wait_until("all messages are reported, and all are appends", || {
        let reported_drops = reported_drops(&leader.application, |_| true);
        assert_eq!(reported_drops.total(), reported_drops.get(MessageClass::Append));
        // Messages written before the follower disconnected are not reported.
        reported_drops.total() >= ROOM + sender.refused.total()
    });
    assert!(leader.transport().stop().wait(PATIENCE));
}

#[test]
#[ignore = "long"]
fn at_the_process_limit_appends_are_dropped_and_votes_are_queued() {
    const TOGETHER_MAX: usize = 8 << 20;
    let mut config = CoresConfig::default();
    config.queued_bytes_max = TOGETHER_MAX;
    let cores = Cores::start(&config).expect("cores start");
    let leader = start_leader(&cores);
    let followers = [2, 3].map(|id| Follower::on("message", &leader, id));
    let over = |id| {
        let full = DropReason::LaneFull(ExceededLimit::Process);
        peer_stats(leader.transport(), id).dropped_of(full, MessageClass::Append)
    };
    wait_until("appends to both followers exceed the limit", || {
        for to in &followers {
            leader.transport().send([message(to.id, &entry(64 << 10))]);
        }
        followers.iter().all(|to| over(to.id) > 0)
    });
    let share = Rank::Bulk.share(TOGETHER_MAX);
    assert!(cores.queued_bytes() <= share, "{} of {share}", cores.queued_bytes());
    for to in &followers {
        let vote = Message { context: Some(vec![1; 512].into()), ..of_type(MessageType::MsgVote, to.id, 1) };
        assert_eq!(leader.transport().send(vec![vote; 64]).accepted, 64);
    }
    assert!(cores.queued_bytes() <= TOGETHER_MAX);
    assert!(leader.transport().stop().wait(PATIENCE));
    assert_eq!(cores.queued_bytes(), 0);
}
