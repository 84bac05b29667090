//! Fault injection, observed at the other member: each fault affects exactly the selected messages, is
//! counted, and ends when it is mended.

use std::collections::HashSet;
use std::time::{Duration, Instant};

use crate::common::client::{Request, answer};
use crate::common::{Application, Member, Pair, app, peer_stats};
use prost::Message as _;
use raftring::raftpb::{ClassCounts, Message, MessageClass, MessageType};
use raftring::{
    DropReason, Event, Fault, Injection, InjectionId, MemberId, Placement, RejectReason, Side,
    SnapshotStatus, Via,
};
use raftring_testkit::{Need, PATIENCE, skip, wait_until};

/// A message from 1 to 2 that is identified by its number.
fn of_type(kind: MessageType, number: u64) -> Message {
    Message { r#type: Some(kind as i32), entries: Vec::new(), ..app(number + 1, 1) }
}

fn append(number: u64) -> Message {
    of_type(MessageType::MsgApp, number)
}

fn vote(number: u64) -> Message {
    of_type(MessageType::MsgVote, number)
}

fn inject(at: &Member, injection: Injection) -> InjectionId {
    at.transport().inject(injection).expect("a valid fault")
}

/// Number of messages affected by a fault.
fn affected(at: &Member, id: InjectionId) -> u64 {
    let injections = at.transport().injections();
    injections.iter().find(|injection| injection.id == id).expect("it is there").messages
}

/// The numbers of the next `count` messages at the second member.
fn arrive(pair: &Pair, count: usize) -> Vec<u64> {
    let next = || pair.two.application.next(PATIENCE).expect("it arrives").message;
    (0..count).map(|_| next()).map(|message| message.index()).collect()
}

/// Sends a vote and asserts that it is the next message to arrive.
fn only_a_vote_arrives(pair: &Pair, number: u64) {
    assert_eq!(pair.one.transport().send([vote(number)]).accepted, 1);
    let next = pair.two.application.next(PATIENCE).expect("the vote arrives").message;
    assert_eq!((next.class(), next.index()), (MessageClass::Vote, number));
}

fn reported_drops(application: &Application, of: DropReason) -> ClassCounts {
    let mut counts = ClassCounts::default();
    for event in &*application.events.lock().expect("no panic") {
        if let Event::Dropped { class, messages, reason, .. } = event
            && *reason == of
        {
            counts.add(*class, *messages);
        }
    }
    counts
}

fn rejected(application: &Application) -> ClassCounts {
    let mut counts = ClassCounts::default();
    for event in &*application.events.lock().expect("no panic") {
        if let Event::Rejected { class, messages, reason: RejectReason::Injected, .. } = event {
            counts.add(*class, *messages);
        }
    }
    counts
}

/// Clears the events, so that `wait_for_streams` waits for new streams.
fn clear_events(pair: &Pair) {
    for member in [&pair.one, &pair.two] {
        member.application.events.lock().expect("no panic").clear();
    }
}

#[test]
fn random_drops_are_reported_exactly_and_repeat_with_the_same_seed() {
    const COUNT: u64 = 1_000;
    let pair = Pair::start();
    let half = Injection::new(Fault::Drop { probability: 0.5 }).peer(2).classes([MessageClass::Append]);
    let mut lost_before = 0;
    let mut run = |seed| {
        let id = inject(&pair.one, half.clone().side(Side::Sending).seed(seed));
        let mut dropped = 0;
        for number in 1..=COUNT {
            dropped += pair.one.transport().send([append(number)]).dropped;
            wait_until("the queue has room", || pair.one.transport().queued(2).0 < 1_000);
        }
        let got = arrive(&pair, COUNT as usize - dropped);
        assert!(got.is_sorted() && (400..600).contains(&got.len()), "{} of {COUNT}", got.len());
        assert_eq!(affected(&pair.one, id), dropped as u64);
        lost_before += dropped;
        let lost = ClassCounts::of(MessageClass::Append, lost_before);
        wait_until("each loss is reported", || {
            reported_drops(&pair.one.application, DropReason::Injected) == lost
        });
        assert!(pair.one.transport().mend(id));
        assert!(!pair.one.transport().mend(id), "it was mended");
        got
    };
    let (first, again, other) = (run(7), run(7), run(8));
    assert_eq!(first, again);
    assert_ne!(first, other);
    let stats = peer_stats(pair.one.transport(), 2);
    assert_eq!(stats.dropped_of(DropReason::Injected, MessageClass::Append) as usize, lost_before);
    only_a_vote_arrives(&pair, 1);
    let unreachable = pair.one.application.unreachable.lock().expect("no panic");
    assert!(unreachable.is_empty(), "injected drops are not reported as unreachable, as in a real network");
}

#[test]
fn a_cut_of_one_class_on_either_side_lets_other_classes_pass() {
    let pair = Pair::start();
    let cut = Injection::new(Fault::Cut).classes([MessageClass::Append]);
    // The side that drops the messages reports them.
    let sending = inject(&pair.one, cut.clone().side(Side::Sending));
    assert_eq!(pair.one.transport().send([append(1), append(2)]).dropped, 2);
    only_a_vote_arrives(&pair, 1);
    let lost = ClassCounts::of(MessageClass::Append, 2);
    wait_until("it is reported", || reported_drops(&pair.one.application, DropReason::Injected) == lost);
    assert!(pair.one.transport().mend(sending));

    let receiving = inject(&pair.two, cut.peer(1).side(Side::Receiving));
    assert_eq!(pair.one.transport().send([append(3), append(4)]).accepted, 2);
    wait_until("it is reported", || rejected(&pair.two.application) == lost);
    only_a_vote_arrives(&pair, 2);
    assert_eq!(affected(&pair.two, receiving), 2);
    assert!(pair.two.transport().mend(receiving));
    assert_eq!(pair.one.transport().send([append(5)]).accepted, 1);
    assert_eq!(arrive(&pair, 1), [5]);
}

#[test]
fn a_fault_with_a_limit_stops_after_that_many_messages() {
    let pair = Pair::start();
    let id = inject(&pair.one, Injection::new(Fault::Cut).side(Side::Sending).limit(3));
    assert_eq!(pair.one.transport().send((1..=5).map(append)).dropped, 3);
    assert_eq!(arrive(&pair, 2), [4, 5]);
    assert_eq!(affected(&pair.one, id), 3, "it stays listed but has no effect");
}

#[test]
fn delayed_messages_arrive_in_order_after_the_configured_delay() {
    const COUNT: u64 = 500;
    let pair = Pair::start();
    let (min, max) = (Duration::from_millis(40), Duration::from_millis(60));
    let late =
        |min, max, side| Injection::new(Fault::Delay { min, max }).classes([MessageClass::Append]).side(side);
    // The receiver comes first, because appends would wait behind one that the sender delays.
    let sides = [(&pair.two, Side::Receiving), (&pair.one, Side::Sending)];
    for (at, side) in sides {
        let id = inject(at, late(min, max, side));
        let sent_at = Instant::now();
        assert_eq!(pair.one.transport().send((1..=COUNT).map(append)).accepted, COUNT as usize);
        let mut got = arrive(&pair, 1);
        assert!(sent_at.elapsed() >= min, "{:?}", sent_at.elapsed());
        got.extend(arrive(&pair, COUNT as usize - 1));
        assert!(got.into_iter().eq(1..=COUNT));
        assert_eq!(affected(at, id), COUNT);
        assert!(at.transport().mend(id));
    }
    assert_eq!(pair.one.transport().send([append(9)]).accepted, 1);
    assert_eq!(arrive(&pair, 1), [9]);

    // Other classes are not delayed: a vote overtakes an append with the longest delay.
    let longest = Duration::from_secs(60);
    for (at, side) in sides {
        let id = inject(at, late(longest, longest, side));
        assert_eq!(pair.one.transport().send([append(10)]).accepted, 1);
        wait_until("the append is delayed", || affected(at, id) == 1);
        only_a_vote_arrives(&pair, 1);
        assert_eq!(affected(at, id), 1);
    }
}

#[test]
fn jitter_under_load_loses_no_message_and_keeps_the_order() {
    const COUNT: u64 = 5_000;
    let pair = Pair::start();
    let jitter = Fault::Delay { min: Duration::ZERO, max: Duration::from_millis(2) };
    inject(&pair.one, Injection::new(jitter).side(Side::Sending).seed(1));
    inject(&pair.two, Injection::new(jitter).side(Side::Receiving).seed(2));
    let mut got = Vec::new();
    for number in 1..=COUNT {
        // No more are on their way than the queues hold, however slow the cores are.
        if number > 2_000 {
            got.extend(arrive(&pair, 1));
        }
        assert_eq!(pair.one.transport().send([append(number)]).accepted, 1);
        if number % 100 == 0 {
            std::thread::sleep(Duration::from_millis(1));
        }
        if number == COUNT / 2 {
            // Later messages must not overtake delayed ones.
            pair.one.transport().mend_all();
        }
    }
    got.extend(arrive(&pair, COUNT as usize - got.len()));
    assert!(got.into_iter().eq(1..=COUNT));
}

#[test]
fn duplicates_arrive_and_are_counted() {
    let pair = Pair::start();
    let twice = Injection::new(Fault::Duplicate { probability: 0.5 }).side(Side::Sending).seed(3);
    let id = inject(&pair.one, twice);
    assert_eq!(pair.one.transport().send((1..=200).map(append)).accepted, 200);
    let copies = affected(&pair.one, id) as usize;
    assert!((50..150).contains(&copies), "{copies}");
    let got = arrive(&pair, 200 + copies);
    assert!(got.is_sorted());
    assert_eq!(HashSet::<_>::from_iter(&got).len(), 200);
    assert!(pair.one.transport().mend(id));
    only_a_vote_arrives(&pair, 1);
}

#[test]
fn reordering_stays_within_the_window_and_loses_no_message() {
    const WINDOW: usize = 4;
    let pair = Pair::start();
    let reorder = Injection::new(Fault::Reorder { window: WINDOW }).side(Side::Sending).seed(5);
    let id = inject(&pair.one, reorder.classes([MessageClass::Append]));
    assert_eq!(pair.one.transport().send((1..=200).map(append)).accepted, 200);
    let got = arrive(&pair, 200);
    assert!(!got.is_sorted());
    for (place, number) in got.iter().enumerate() {
        let overtaken_by = got[..place].iter().filter(|other| *other > number).count();
        assert!(overtaken_by <= WINDOW, "{number} by {overtaken_by}");
    }
    let mut sorted = got;
    sorted.sort_unstable();
    assert!(sorted.into_iter().eq(1..=200));
    assert_eq!(affected(&pair.one, id), 200);
}

#[test]
fn paused_messages_are_delivered_in_order_after_mending() {
    let pair = Pair::start();
    for (at, side) in [(&pair.one, Side::Sending), (&pair.two, Side::Receiving)] {
        let pause = Injection::new(Fault::Pause).side(side).classes([MessageClass::Append]);
        let id = inject(at, pause);
        assert_eq!(pair.one.transport().send((1..=300).map(append)).accepted, 300);
        wait_until("all messages are paused", || affected(at, id) == 300);
        only_a_vote_arrives(&pair, 1);
        assert!(at.transport().mend(id));
        assert!(arrive(&pair, 300).into_iter().eq(1..=300));
    }
    assert_eq!(reported_drops(&pair.one.application, DropReason::Injected).total(), 0);
    assert_eq!(rejected(&pair.two.application).total(), 0);
}

#[test]
fn removing_a_peer_reports_its_paused_messages_and_each_snapshot_once() {
    let mut pair = Pair::start();
    inject(&pair.one, Injection::new(Fault::Pause).peer(2).side(Side::Sending));
    let snapshot = || of_type(MessageType::MsgSnap, 1);
    assert_eq!(pair.one.transport().send([append(1), vote(1), snapshot()]).accepted, 3);
    assert!(pair.one.transport().remove_peer(2).wait(PATIENCE));
    let mut lost = ClassCounts::of(MessageClass::Append, 1);
    lost.add(MessageClass::Vote, 1);
    lost.add(MessageClass::Snapshot, 1);
    assert_eq!(reported_drops(&pair.one.application, DropReason::Injected), lost);
    let failure = (MemberId(2), SnapshotStatus::Failure);
    assert_eq!(*pair.one.application.snapshots.lock().expect("no panic"), [failure]);

    // A snapshot dropped immediately is reported as well, and existing faults apply to a peer added later.
    pair.one.add(&pair.two);
    inject(&pair.one, Injection::new(Fault::Cut).classes([MessageClass::Snapshot]));
    assert_eq!(pair.one.transport().send([append(2), snapshot()]).dropped, 1);
    wait_until("it is reported", || {
        *pair.one.application.snapshots.lock().expect("no panic") == [failure, failure]
    });
    lost.add(MessageClass::Snapshot, 1);
    wait_until("and reported", || reported_drops(&pair.one.application, DropReason::Injected) == lost);
    assert!(pair.one.transport().stop().wait(PATIENCE));
    lost.add(MessageClass::Append, 1);
    assert_eq!(reported_drops(&pair.one.application, DropReason::Injected), lost);
    pair.one.restart(&pair.cores, "127.0.0.1:0".parse().expect("an address"), &[]);
}

#[test]
fn faults_stay_in_force_when_a_peer_moves_and_paused_messages_are_reported() {
    let pair = Pair::start_with(|config| config.placement = Placement::Core(0));
    if pair.cores.count() < 2 {
        return skip(Need::TwoCpus, "this process has one CPU");
    }
    let id = inject(&pair.one, Injection::new(Fault::Pause).side(Side::Sending));
    assert_eq!(pair.one.transport().send([append(1)]).accepted, 1);
    clear_events(&pair);
    assert!(pair.one.transport().move_peer(2, 1).expect("a core").wait(PATIENCE));
    let lost = ClassCounts::of(MessageClass::Append, 1);
    assert_eq!(reported_drops(&pair.one.application, DropReason::Injected), lost);
    pair.wait_for_streams();
    assert_eq!(pair.one.transport().send([append(2)]).accepted, 1);
    assert_eq!(affected(&pair.one, id), 2, "the fault is still in force");
    assert!(pair.one.transport().mend(id));
    assert_eq!(arrive(&pair, 1), [2]);
}

#[test]
fn disconnected_members_are_inactive_until_the_fault_is_mended() {
    let pair = Pair::start();
    clear_events(&pair);
    let id = inject(&pair.one, Injection::new(Fault::Disconnect).peer(2));
    for (member, other) in [(&pair.one, 2), (&pair.two, 1)] {
        wait_until("it is inactive", || member.transport().active_since(other).is_none());
    }
    let refused = |event: &Event| matches!(event, Event::DialFailed { error, .. } if error.to_string().contains("injected"));
    wait_until("dials are refused", || pair.one.application.saw(refused));
    let not_accepted = |event: &Event| matches!(event, Event::ConnectionDropped { reason, .. } if reason.contains("injected"));
    wait_until("incoming connections are rejected", || pair.one.application.saw(not_accepted));
    // Messages are not posted either.
    assert_eq!(pair.one.transport().send([append(7)]).accepted, 1);
    let not_posted = |event: &Event| matches!(event, Event::PostFailed { error, .. } if error.to_string().contains("injected"));
    wait_until("it is not posted", || pair.one.application.saw(not_posted));
    let lost = ClassCounts::of(MessageClass::Append, 1);
    wait_until("and reported", || reported_drops(&pair.one.application, DropReason::PostFailed) == lost);
    let is_up = |event: &Event| matches!(event, Event::StreamUp { .. });
    assert!(!pair.one.application.saw(is_up) && !pair.two.application.saw(is_up));
    assert!(pair.one.transport().mend(id));
    pair.wait_for_streams();
    wait_until("both are active", || {
        pair.one.transport().active_since(2).is_some() && pair.two.transport().active_since(1).is_some()
    });
    assert_eq!(pair.one.transport().send([append(1)]).accepted, 1);
    assert_eq!(arrive(&pair, 1), [1]);
}

#[test]
fn a_one_sided_disconnect_leaves_the_other_direction_up() {
    // A link is replaced by streams; see `tests/transport/links.rs`.
    let pair = Pair::start_with(|config| config.links = false);
    clear_events(&pair);
    let id = inject(&pair.one, Injection::new(Fault::Disconnect).side(Side::Sending));
    let count = |of: fn(&Event) -> bool| {
        pair.one.application.events.lock().expect("no panic").iter().filter(|event| of(event)).count()
    };
    wait_until("both outgoing streams are down", || {
        count(|event| matches!(event, Event::WriterDown { .. })) == 2
    });
    let answer = Message { to: Some(1), from: Some(2), ..append(1) };
    assert_eq!(pair.two.transport().send([answer]).accepted, 1, "the other two are up");
    assert!(pair.one.application.next(PATIENCE).is_some());
    assert_eq!(count(|event| matches!(event, Event::ReaderDown { .. })), 0);
    assert!(pair.one.transport().mend(id));
    wait_until("they are up again", || count(|event| matches!(event, Event::StreamUp { .. })) == 2);
    assert_eq!(pair.one.transport().send([append(2)]).accepted, 1);
    assert_eq!(arrive(&pair, 1), [2]);
}

#[test]
fn broken_connections_are_reestablished() {
    let pair = Pair::start();
    clear_events(&pair);
    pair.one.transport().break_connections(2);
    pair.one.transport().break_connections(9);
    let down = |event: &Event| matches!(event, Event::WriterDown { .. } | Event::ReaderDown { .. });
    wait_until("they break", || pair.one.application.saw(down) && pair.two.application.saw(down));
    pair.wait_for_streams();
    assert_eq!(pair.one.transport().send([append(1)]).accepted, 1);
    assert_eq!(arrive(&pair, 1), [1]);
}

#[test]
fn posted_messages_are_subject_to_the_faults_of_their_sender() {
    let pair = Pair::start();
    let address = pair.one.transport().local_addr().expect("it listens");
    let post = |number| {
        let message = Message { to: Some(1), from: Some(2), ..vote(number) };
        let body = Request::post().header("Connection", "close").body(&message.encode_to_vec());
        String::from_utf8(body).map(|request| answer(address, &request)).expect("small numbers are text")
    };
    let cut = inject(&pair.one, Injection::new(Fault::Cut).peer(2).side(Side::Receiving));
    assert!(post(1).starts_with("HTTP/1.1 204"), "the sender does not notice");
    assert_eq!(rejected(&pair.one.application), ClassCounts::of(MessageClass::Vote, 1));
    assert!(pair.one.transport().mend(cut));
    let pause = inject(&pair.one, Injection::new(Fault::Pause).peer(2));
    assert!(post(2).starts_with("HTTP/1.1 204"));
    assert!(pair.one.application.next(Duration::from_millis(50)).is_none());
    assert!(pair.one.transport().mend(pause));
    let got = pair.one.application.next(PATIENCE).expect("it is delivered");
    assert_eq!((got.message.index(), got.origin.via), (2, Via::Pipeline));
}

#[test]
fn faults_are_listed_and_invalid_ones_are_rejected() {
    let pair = Pair::start();
    let one = pair.one.transport();
    assert!(one.injections().is_empty());
    let bad = [Fault::Drop { probability: 2.0 }, Fault::Reorder { window: 0 }];
    for fault in bad {
        let error = one.inject(Injection::new(fault)).expect_err("an invalid fault");
        assert_eq!(error.setting, "injection");
    }
    let delay = Injection::new(Fault::Delay { min: Duration::ZERO, max: Duration::ZERO });
    for count in 1..=64 {
        one.inject(delay.clone()).expect("within the limit");
        assert_eq!(one.injections().len(), count);
    }
    one.inject(delay.clone()).expect_err("one too many");
    assert!(one.injections().iter().all(|injected| injected.injection == delay && injected.messages == 0));
    one.mend_all();
    assert!(one.injections().is_empty());
    assert_eq!(one.send([append(1)]).accepted, 1);
    assert_eq!(arrive(&pair, 1), [1]);
}
