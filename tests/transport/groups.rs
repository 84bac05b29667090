//! Raft groups that share the links of a transport.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use crate::common::{Pair, app};
use raftring::raftpb::{Message, MessageType, Snapshot};
use raftring::{
    DropReason, Event, Fault, Group, GroupError, GroupId, Injection, MemberId, Origin, Raft, RejectReason,
    SnapshotError, SnapshotStatus, Transport, Via,
};
use raftring_testkit::{PATIENCE, wait_until};

/// A replica that remembers what it gets.
#[derive(Default)]
struct Replica {
    messages: Mutex<Vec<Message>>,
    unreachable: Mutex<Vec<u64>>,
    snapshots: Mutex<Vec<(u64, SnapshotStatus)>>,
    /// Calls of `process`.
    offers: AtomicUsize,
    is_busy: AtomicBool,
    panics: AtomicBool,
}

impl Replica {
    fn indexes(&self) -> Vec<u64> {
        self.messages.lock().expect("no panic").iter().map(Message::index).collect()
    }
}

impl Raft for Replica {
    fn process(&self, origin: Origin, messages: &mut Vec<Message>) {
        assert!(!self.panics.load(Ordering::Relaxed), "as asked");
        assert!(matches!(origin.peer, MemberId(1 | 2)), "{origin:?}");
        self.offers.fetch_add(1, Ordering::Relaxed);
        if !self.is_busy.load(Ordering::Relaxed) {
            self.messages.lock().expect("no panic").append(messages);
        }
    }

    fn is_id_removed(&self, id: MemberId) -> bool {
        id == MemberId(666)
    }

    fn report_unreachable(&self, id: MemberId) {
        self.unreachable.lock().expect("no panic").push(id.0);
    }

    fn report_snapshot(&self, id: MemberId, status: SnapshotStatus) {
        self.snapshots.lock().expect("no panic").push((id.0, status));
    }
}

fn pair() -> Pair {
    let pair = Pair::start();
    for (member, other) in [(&pair.one, 2), (&pair.two, 1)] {
        wait_until("links carry groups", || member.transport().carries_groups(other));
    }
    pair
}

/// Opens a group on both members, with the replicas 10 * id + 1 and 10 * id + 2.
fn open(pair: &Pair, id: u64) -> [(Group, Arc<Replica>); 2] {
    [(&pair.one, 1), (&pair.two, 2)].map(|(member, number)| {
        let replica: Arc<Replica> = Arc::default();
        let raft = Arc::<Replica>::clone(&replica);
        let group = member.transport().open_group(id, 10 * id + number, raft).expect("it is new");
        let other = 3 - number;
        group.add_replica(10 * id + other, other);
        (group, replica)
    })
}

/// From the first replica of a group to the second.
fn message(group: u64, kind: MessageType, index: u64) -> Message {
    let append = app(index + 1, 3);
    let entries = if kind == MessageType::MsgApp { append.entries } else { Vec::new() };
    Message {
        r#type: Some(kind as i32),
        from: Some(10 * group + 1),
        to: Some(10 * group + 2),
        entries,
        ..append
    }
}

#[test]
fn each_group_gets_its_own_messages_in_order() {
    let pair = pair();
    let groups: Vec<_> = (1..=50).map(|id| open(&pair, id)).collect();
    for index in 1..=20 {
        let batch = groups.iter().flat_map(|[(group, _), _]| {
            let id = group.id().0;
            [MessageType::MsgApp, MessageType::MsgHeartbeat].map(|kind| (group, message(id, kind, index)))
        });
        let sent = pair.one.transport().send_groups(batch);
        assert_eq!((sent.accepted, sent.dropped), (100, 0));
    }
    for [_, (group, replica)] in &groups {
        wait_until("all arrive", || replica.indexes().len() == 40);
        let messages = replica.messages.lock().expect("no panic").clone();
        assert!(messages.iter().all(|message| message.to() == group.replica().0));
        for kind in [MessageType::MsgApp, MessageType::MsgHeartbeat] {
            let of_kind: Vec<_> = messages.iter().filter(|message| message.is(kind)).cloned().collect();
            let expected: Vec<_> = (1..=20).map(|index| message(group.id().0, kind, index)).collect();
            assert_eq!(of_kind, expected);
        }
    }
    assert!(pair.two.application.next(Duration::ZERO).is_none(), "the transport's own raft gets none");
    pair.one.transport().send([app(1, 1)]);
    assert_eq!(pair.two.application.next(PATIENCE).expect("it arrives").origin.via, Via::Msgapp);
}

#[test]
fn a_group_can_be_opened_once_until_it_is_closed() {
    let pair = pair();
    let transport = pair.one.transport();
    let raft = || Arc::new(Replica::default());
    assert_eq!(transport.open_group(0, 1, raft()).expect_err("0"), GroupError::Zero);
    let group = transport.open_group(7, 1, raft()).expect("it is new");
    assert_eq!((group.id(), group.replica()), (GroupId(7), MemberId(1)));
    assert_eq!(transport.open_group(7, 1, raft()).expect_err("twice"), GroupError::Open);
    group.close();
    transport.open_group(7, 2, raft()).expect("it was closed");
    assert!(transport.stop().wait(PATIENCE));
    assert_eq!(transport.open_group(8, 1, raft()).expect_err("too late"), GroupError::Stopped);
}

#[test]
fn messages_of_closed_and_unknown_groups_are_rejected_and_the_link_stays() {
    let pair = pair();
    let [(one, _), (two, replica)] = open(&pair, 7);
    two.close();
    assert_eq!(one.send([message(7, MessageType::MsgApp, 1)]).accepted, 1);
    let rejected = |event: &Event| {
        matches!(event, Event::Rejected { reason: RejectReason::UnknownGroup, messages: 1, .. })
    };
    wait_until("it is reported", || pair.two.application.saw(rejected));
    let raft = Arc::<Replica>::clone(&replica);
    pair.two.transport().open_group(7, 72, raft).expect("it was closed");
    one.send([message(7, MessageType::MsgApp, 2)]);
    wait_until("the next one arrives", || replica.indexes() == [2]);
    let wrong = Message { to: Some(73), ..message(7, MessageType::MsgVote, 3) };
    one.add_replica(73, 2);
    one.send([wrong, message(7, MessageType::MsgVote, 4)]);
    wait_until("one for another replica does not", || replica.indexes() == [2, 4]);
    assert!(!pair.two.application.saw(|event| matches!(event, Event::ReaderDown { .. })));
}

#[test]
fn a_busy_or_panicking_group_delays_no_other() {
    let pair = pair();
    let [busy, panics, other] = [7, 8, 9].map(|id| open(&pair, id));
    busy[1].1.is_busy.store(true, Ordering::Relaxed);
    panics[1].1.panics.store(true, Ordering::Relaxed);
    for index in 1..=100 {
        let batch = [&busy, &panics, &other]
            .map(|[(group, _), _]| (group, message(group.id().0, MessageType::MsgApp, index)));
        assert_eq!(pair.one.transport().send_groups(batch).accepted, 3);
    }
    let all: Vec<_> = (1..=100).collect();
    wait_until("the other gets all", || other[1].1.indexes() == all);
    panics[1].1.panics.store(false, Ordering::Relaxed);
    panics[0].0.send([message(8, MessageType::MsgApp, 101)]);
    wait_until("a panic ends nothing", || panics[1].1.indexes().last() == Some(&101));
    busy[1].1.is_busy.store(false, Ordering::Relaxed);
    wait_until("what was left is offered again", || busy[1].1.indexes() == all);
    assert!(!pair.two.application.saw(|event| matches!(event, Event::ReaderDown { .. })));
}

#[test]
fn a_new_replica_gets_nothing_that_was_for_its_predecessor() {
    let pair = pair();
    let [(one, _), (two, old)] = open(&pair, 7);
    old.is_busy.store(true, Ordering::Relaxed);
    one.send([message(7, MessageType::MsgApp, 1)]);
    wait_until("the old one has left it", || old.offers.load(Ordering::Relaxed) > 0);
    two.close();
    let new = Arc::<Replica>::default();
    pair.two.transport().open_group(7, 73, Arc::<Replica>::clone(&new)).expect("it was closed");
    let is_dropped =
        |event: &Event| matches!(event, Event::Rejected { reason: RejectReason::UnknownGroup, .. });
    wait_until("it is dropped and counted", || pair.two.application.count(is_dropped) == 1);
    assert_eq!(new.indexes(), [0; 0]);
}

#[test]
fn lost_messages_are_reported_to_their_group() {
    let pair = Pair::start_with(|config| config.links = config.id == MemberId(1));
    let [(one, replica), _] = open(&pair, 7);
    let [(_, idle), _] = open(&pair, 8);
    let sent = one.send([message(7, MessageType::MsgApp, 1), message(7, MessageType::MsgVote, 2)]);
    assert_eq!((sent.accepted, sent.dropped), (0, 2), "the other member has no links");
    wait_until("the loss is reported once", || *replica.unreachable.lock().expect("no panic") == [72]);
    let no_groups =
        |event: &Event| matches!(event, Event::Dropped { reason: DropReason::NoGroups, messages: 1, .. });
    wait_until("so is the observer", || pair.one.application.count(no_groups) == 2);
    let unknown = Message { to: Some(79), ..message(7, MessageType::MsgApp, 3) };
    assert_eq!(one.send([unknown]).dropped, 1);
    assert!(idle.unreachable.lock().expect("no panic").is_empty());
}

#[test]
fn each_broken_link_is_reported_once_to_each_group() {
    let pair = pair();
    let groups: Vec<_> = (1..=20).map(|id| open(&pair, id)).collect();
    pair.one.transport().break_connections(2);
    for [(group, replica), _] in &groups {
        let expected = [10 * group.id().0 + 2; 2];
        wait_until("both are reported", || *replica.unreachable.lock().expect("no panic") == expected);
    }
    wait_until("there is a new one", || pair.one.transport().carries_groups(2));
    let [(group, _), (_, replica)] = &groups[0];
    group.send([message(1, MessageType::MsgVote, 5)]);
    wait_until("messages arrive again", || replica.indexes() == [5]);
}

#[test]
fn an_old_handle_does_not_affect_the_successor_of_its_group() {
    let pair = pair();
    let old = open(&pair, 7);
    old.iter().for_each(|(group, _)| group.close());
    let [(one, sender), (_, receiver)] = open(&pair, 7);
    for (group, _) in &old {
        group.remove_replica(72);
        group.close();
    }
    one.send([message(7, MessageType::MsgVote, 5)]);
    wait_until("the successor gets its message", || receiver.indexes() == [5]);
    pair.one.transport().break_connections(2);
    wait_until("it learns of broken links", || *sender.unreachable.lock().expect("no panic") == [72; 2]);
    assert!(old[0].1.unreachable.lock().expect("no panic").is_empty());
}

#[test]
fn a_broken_link_is_reported_to_the_groups_that_have_a_replica_there_now() {
    let pair = pair();
    let [(moved, away), (doubled, stays)] = [7, 8].map(|id| {
        let [one, _] = open(&pair, id);
        one
    });
    moved.add_replica(72, 3);
    doubled.add_replica(83, 2);
    doubled.remove_replica(82);
    pair.one.transport().break_connections(2);
    wait_until("both are reported", || *stays.unreachable.lock().expect("no panic") == [83; 2]);
    assert!(away.unreachable.lock().expect("no panic").is_empty());
}

#[test]
fn injected_faults_apply_to_groups() {
    let pair = pair();
    let [(one, _), (_, replica)] = open(&pair, 7);
    let late = Duration::from_millis(50);
    for transport in [pair.one.transport(), pair.two.transport()] {
        transport.inject(Injection::new(Fault::Delay { min: late, max: late })).expect("a valid fault");
    }
    let began = std::time::Instant::now();
    one.send([message(7, MessageType::MsgApp, 1), message(7, MessageType::MsgApp, 2)]);
    wait_until("they arrive late", || replica.indexes() == [1, 2]);
    assert!(began.elapsed() >= 2 * late);
    pair.two.transport().cut_peer(1);
    one.send([message(7, MessageType::MsgApp, 3)]);
    let paused = |event: &Event| matches!(event, Event::Rejected { reason: RejectReason::Paused, .. });
    wait_until("a cut drops them", || pair.two.application.saw(paused));
}

fn snapshot(group: u64, index: u64) -> Message {
    let mut snapshot = Snapshot { data: Some("state".into()), ..Snapshot::default() };
    snapshot.metadata.get_or_insert_default().index = Some(index);
    let message = message(group, MessageType::MsgSnap, index);
    Message { snapshot: Some(Box::new(snapshot)), entries: Vec::new(), ..message }
}

#[test]
fn snapshots_of_many_groups_follow_each_other() {
    let pair = pair();
    let groups: Vec<_> = (1..=20).map(|id| open(&pair, id)).collect();
    let batch = groups.iter().map(|[(group, _), _]| (group, snapshot(group.id().0, 9)));
    assert_eq!(pair.one.transport().send_groups(batch).accepted, 20);
    for [(group, sender), (_, receiver)] in &groups {
        let expected = [(10 * group.id().0 + 2, SnapshotStatus::Finish)];
        wait_until("its raft is told", || *sender.snapshots.lock().expect("no panic") == expected);
        assert_eq!(*receiver.messages.lock().expect("no panic"), [snapshot(group.id().0, 9)]);
    }
    let [(group, sender), (closed, _)] = &groups[0];
    closed.close();
    let handle = group.send_snapshot(snapshot(1, 10), FileLike(b"database"));
    assert!(matches!(handle.wait(PATIENCE), Some(Err(SnapshotError::Refused(_)))), "{handle:?}");
    wait_until("it is reported", || sender.snapshots.lock().expect("no panic").len() == 2);
    let unknown = Message { to: Some(99), ..snapshot(1, 11) };
    assert_eq!(
        group.send_snapshot(unknown, FileLike(b"")).wait(PATIENCE),
        Some(Err(SnapshotError::UnknownPeer))
    );
}

/// A database in memory.
struct FileLike(&'static [u8]);

impl raftring::SnapshotSource for FileLike {
    fn size(&self) -> u64 {
        self.0.len() as u64
    }

    fn read_at(&mut self, offset: u64, buffer: &mut [u8]) -> std::io::Result<usize> {
        let rest = &self.0[offset as usize..];
        let count = rest.len().min(buffer.len());
        buffer[..count].copy_from_slice(&rest[..count]);
        Ok(count)
    }
}

#[test]
fn a_hundred_thousand_groups_leave_nothing_behind() {
    fn open_and_close(transport: &Transport, raft: &Arc<Replica>) {
        for id in 1..=100_000 {
            let raft = Arc::<Replica>::clone(raft);
            let group = transport.open_group(id, 1, raft).expect("it is new");
            group.add_replica(2, 2);
            group.close();
        }
    }
    let pair = pair();
    let raft: Arc<Replica> = Arc::default();
    open_and_close(pair.one.transport(), &raft);
    assert_eq!(Arc::strong_count(&raft), 1);
}

#[test]
fn a_move_of_the_peer_is_reported_to_its_groups() {
    let pair = Pair::start_on(&raftring::CoresConfig::unpinned(2), |_| ());
    let transport = pair.one.transport();
    wait_until("links carry groups", || transport.carries_groups(2));
    let [(_group, replica), _other] = open(&pair, 1);
    let other_core = 1 - transport.core_of(2).expect("a peer");
    assert!(transport.move_peer(2, other_core).expect("a core").wait(PATIENCE));
    assert!(replica.unreachable.lock().expect("no panic").contains(&12));
}
