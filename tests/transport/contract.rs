//! The delivery contract of `Transport::send`: what is refused, the order without POSTs, and the cost of a dead peer.

use std::time::{Duration, Instant};

use raftring::raftpb::{Entry, Message, MessageType};
use raftring::{Config, Cores, CoresConfig, DropReason, Event, Via};
use raftring_testkit::{PATIENCE, wait_until};

use crate::common::{Member, Pair, app, peer_stats};

fn message(kind: i32, index: u64) -> Message {
    Message {
        r#type: Some(kind),
        from: Some(1),
        to: Some(2),
        index: Some(index),
        context: Some("bytes".into()),
        ..Message::default()
    }
}

fn heartbeat(index: u64) -> Message {
    message(MessageType::MsgHeartbeat as i32, index)
}

fn start(id: u64, cores: &Cores, adjust: impl FnOnce(&mut Config)) -> Member {
    Member::start(id, cores, ([127, 0, 0, 1], 0).into(), adjust)
}

fn reports(member: &Member) -> usize {
    member.application.unreachable.lock().expect("no panic").len()
}

#[test]
fn each_type_is_delivered_or_refused() {
    let pair = Pair::start();
    let mut refused = Vec::new();
    for kind in (0..256).chain([i32::MIN, i32::MIN + 1, i32::MIN + 2]) {
        match pair.one.transport().send([message(kind, 0)]).accepted {
            0 => refused.push(kind),
            _ => assert_eq!(
                pair.two.application.next(PATIENCE).expect("it arrives").message.r#type,
                Some(kind)
            ),
        }
    }
    assert_eq!(refused, [15, 64, 65, 66, 67, 68, 69, i32::MIN, i32::MIN + 1]);
}

#[test]
fn a_form_that_the_receiver_would_discard_is_refused_with_its_reason() {
    let pair = Pair::start_with(|config| config.frames.entries_max = 2);
    let proposal = |entries| Message { entries: vec![Entry::default(); entries], ..message(2, 0) };
    let nested =
        |depth| (0..depth).fold(heartbeat(0), |inner, _| Message { responses: vec![inner], ..heartbeat(0) });
    let cases = [
        (Message { from: Some(3), ..app(1, 1) }, DropReason::WrongFrom),
        (Message { index: Some(7), ..app(1, 1) }, DropReason::GapInEntries),
        (message(MessageType::MsgReadIndex as i32, 0), DropReason::LacksEntry),
        (Message { responses: vec![heartbeat(0)], ..message(70, 1) }, DropReason::ReservedType),
        (proposal(3), DropReason::TooLarge),
        (nested(101), DropReason::TooLarge),
        (Message { responses: vec![Message::default(); 5_000], ..heartbeat(0) }, DropReason::TooLarge),
    ];
    for (invalid, reason) in cases {
        let before = peer_stats(pair.one.transport(), 2).dropped(reason);
        let sent = pair.one.transport().send([app(1, 1), invalid]);
        assert_eq!((sent.accepted, sent.dropped), (1, 1), "{reason:?}");
        assert_eq!(pair.two.application.next(PATIENCE).expect("it arrives").message.from(), 1);
        wait_until("the drop is counted", || peer_stats(pair.one.transport(), 2).dropped(reason) > before);
        assert!(reason == DropReason::TooLarge || reports(&pair.one) == 0, "the peer is reachable");
    }
    assert_eq!(pair.one.transport().send([Message { from: Some(3), ..proposal(2) }]).accepted, 1);
    assert_eq!(pair.two.application.next(PATIENCE).expect("a forwarded proposal").message.from(), 3);
    assert!(!pair.two.application.saw(|event| matches!(event, Event::Rejected { .. })));
}

#[test]
fn without_the_fallback_messages_keep_their_order_while_the_peer_starts() {
    let cores = Cores::start(&CoresConfig::default()).expect("cores start");
    let (one, two) = (start(1, &cores, |config| config.post_fallback = false), start(2, &cores, |_| ()));
    one.add(&two);
    assert_eq!(one.transport().send([heartbeat(0)]).dropped, 1);
    wait_until("the loss is reported", || reports(&one) == 1);
    assert_eq!(peer_stats(one.transport(), 2).dropped(DropReason::NoStream), 1);

    two.add(&one);
    for index in 0..200 {
        wait_until("a message is accepted", || one.transport().send([heartbeat(index)]).accepted == 1);
    }
    for index in 0..200 {
        let got = two.application.next(PATIENCE).expect("it arrives");
        assert_eq!((got.message.index(), got.origin.via), (index, Via::Message));
    }
    assert!([one, two].iter().all(|member| member.transport().stop().wait(PATIENCE)));
}

/// tikv/tikv#13677.
#[test]
fn a_dead_peer_costs_a_connect_and_a_report_in_each_dial_interval() {
    const INTERVAL: Duration = Duration::from_millis(100);
    let cores = Cores::start(&CoresConfig::default()).expect("cores start");
    for post_fallback in [true, false] {
        let one = start(1, &cores, |config| config.post_fallback = post_fallback);
        one.transport().add_peer(2, ["http://127.0.0.1:1"]).expect("a valid peer");
        one.transport().send([heartbeat(0)]);
        wait_until("the first loss is reported", || reports(&one) == 1);

        let began = Instant::now();
        for index in 1..5_000 {
            one.transport().send([heartbeat(index)]);
            std::thread::sleep(Duration::from_micros(50));
        }
        wait_until("each message is counted as dropped", || {
            let stats = peer_stats(one.transport(), 2);
            DropReason::ALL.iter().map(|reason| stats.dropped(*reason)).sum::<u64>() == 5_000
        });
        wait_until("the later losses are reported", || reports(&one) > 1);
        let posts = one.application.count(|event| matches!(event, Event::PostFailed { .. }));
        let reports = reports(&one);
        let allowed = 2 + began.elapsed().div_duration_f64(INTERVAL) as usize;
        assert!(posts <= allowed && reports <= allowed, "{posts} POSTs and {reports} reports of {allowed}");
        assert!(one.transport().stop().wait(PATIENCE));
    }
}

#[test]
fn messages_that_wait_for_the_next_connect_are_posted_when_the_peer_is_back() {
    let cores = Cores::start(&CoresConfig::default()).expect("cores start");
    let (one, two) = (start(1, &cores, |_| ()), start(2, &cores, |_| ()));
    one.transport().add_peer(2, ["http://127.0.0.1:1"]).expect("a valid peer");
    one.transport().send([heartbeat(0)]);
    wait_until("the loss is reported", || reports(&one) == 1);
    one.transport().update_peer(2, [two.url()]).expect("a valid URL");
    assert_eq!(one.transport().send((1..=20).map(heartbeat)).accepted, 20);
    let arrived = (1..=20).map(|_| two.application.next(PATIENCE).expect("it is posted").message.index());
    assert_eq!(arrived.sum::<u64>(), (1..=20).sum::<u64>());
    assert!([one, two].iter().all(|member| member.transport().stop().wait(PATIENCE)));
}
