//! Two transports connected over loopback TCP.

use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Poll;
use std::time::{Duration, Instant};

use crate::common;
use crate::common::{Application, CORE_OPERATIONS, Pair, app, core_stats};
use raftring::raftpb::{Entry, Message, MessageType};
use raftring::{CoresConfig, DropReason, Event, MemberId, RejectReason, Spin, StopHandle, Transport, Via};
use raftring_testkit::{PATIENCE, wait_until};

const EVERY_TYPE: [MessageType; 12] = [
    MessageType::MsgProp,
    MessageType::MsgApp,
    MessageType::MsgAppResp,
    MessageType::MsgVote,
    MessageType::MsgVoteResp,
    MessageType::MsgHeartbeat,
    MessageType::MsgHeartbeatResp,
    MessageType::MsgTransferLeader,
    MessageType::MsgTimeoutNow,
    MessageType::MsgReadIndex,
    MessageType::MsgReadIndexResp,
    MessageType::MsgPreVote,
];

#[test]
fn every_message_type_arrives_unchanged() {
    let pair = Pair::start();
    for kind in EVERY_TYPE {
        let entries = vec![Entry { data: Some("payload".into()), ..app(5, 5).entries[0].clone() }];
        let message = Message {
            r#type: Some(kind as i32),
            term: Some(3),
            log_term: Some(2),
            index: Some(4),
            commit: Some(4),
            reject: Some(true),
            reject_hint: Some(9),
            context: Some("context".into()),
            entries,
            ..app(5, 1)
        };
        let sent = pair.one.transport().send([message.clone()]);
        assert_eq!((sent.accepted, sent.dropped), (1, 0), "{kind:?}");
        let got = pair.two.application.next(PATIENCE).expect("it arrives");
        assert_eq!(common::normalised(got.message), common::normalised(message), "{kind:?}");
        let via = if kind == MessageType::MsgApp { Via::Msgapp } else { Via::Message };
        assert_eq!(got.origin.via, via);
        assert_eq!(got.origin.peer, MemberId(1));
        assert_eq!(got.origin.proposals, kind == MessageType::MsgProp);
    }
}

#[test]
fn many_appends_arrive_complete_and_in_order() {
    let pair = Pair::start();
    let total = 50_000_u64;
    let mut next = 1;
    while next <= total {
        // An application that checks the queue length loses nothing.
        if pair.one.transport().queued(2).0 < 2_000 {
            let batch: Vec<_> = (next..(next + 500).min(total + 1)).map(|index| app(index, 1)).collect();
            next += batch.len() as u64;
            assert_eq!(pair.one.transport().send(batch).dropped, 0);
        }
    }
    for index in 1..=total {
        let got = pair.two.application.next(PATIENCE).expect("it arrives").message;
        assert_eq!(got.entries[0].index(), index);
    }
}

#[test]
fn entries_of_every_size_arrive_unchanged() {
    let pair = Pair::start();
    for (n, size) in [0, 1, 100, 4_095, 4_096, 65_536, 1 << 20, (9 << 20) + 1].into_iter().enumerate() {
        let mut message = app(n as u64 + 1, 1);
        message.entries[0].data = Some((0..size).map(|i| i as u8).collect::<Vec<_>>().into());
        pair.one.transport().send([message.clone()]);
        let got = pair.two.application.next(PATIENCE).expect("it arrives").message;
        assert!(got.entries == message.entries, "{size} bytes");
    }
}

#[test]
fn a_stopped_transport_frees_its_resources_and_its_peer_reports_it_inactive() {
    let pair = Pair::start();
    assert_eq!(pair.one.transport().active_peers(), 1);
    assert!(pair.two.transport().stop().wait(PATIENCE));
    assert!(pair.two.transport().is_stopped() && !pair.one.transport().is_stopped());
    wait_until("the peer is inactive", || pair.one.transport().active_since(2).is_none());
    assert!(pair.one.transport().stop().wait(PATIENCE));
    let stats = core_stats(&pair.cores, 0);
    assert_eq!((stats.tasks, stats.blocks.out_bytes()), (0, 0));
    assert_eq!(stats.operations, CORE_OPERATIONS);
}

#[test]
fn streams_reconnect_after_a_peer_restarts() {
    let mut pair = Pair::start();
    let address = pair.two.transport().local_addr().expect("it listens");
    assert!(pair.two.transport().stop().wait(PATIENCE));
    pair.two.restart(&pair.cores, address, &[&pair.one]);
    wait_until("both streams are up again", || {
        pair.one.transport().send([app(1, 1)]);
        pair.two.application.next(Duration::from_millis(20)).is_some_and(|got| got.origin.via == Via::Msgapp)
    });
    let _: &Application = &pair.one.application;
}

#[test]
fn messages_left_in_the_queue_by_a_direct_send_do_not_wait_for_a_tick() {
    let pair = Pair::start();
    // Three times the amount encoded at once, in a burst that fits the socket buffer.
    let bulk = bytes::Bytes::from(vec![7_u8; 256 << 10]);
    let round = |round: u64| {
        let began = Instant::now();
        let batch: Vec<_> = (0..12)
            .map(|n| {
                let mut message = app(round * 12 + n + 1, 1);
                message.entries[0].data = Some(bulk.clone());
                message
            })
            .collect();
        assert_eq!(pair.one.transport().send(batch).dropped, 0);
        for _ in 0..12 {
            pair.two.application.next(PATIENCE).expect("it arrives");
        }
        began.elapsed()
    };
    // Ticks are 100 ms apart, so rounds that wait for them are never quick several times in a row.
    let (mut rounds, mut quick) = (0, 0);
    wait_until("three rounds in a row are shorter than a tick", || {
        quick = if round(rounds) < Duration::from_millis(75) { quick + 1 } else { 0 };
        rounds += 1;
        quick == 3
    });
}

#[test]
fn a_second_stop_or_removal_completes_only_with_the_first() {
    let pair = Pair::start();
    let ends: [fn(&Transport) -> StopHandle; 3] =
        [|one| one.remove_peer(2), Transport::remove_all_peers, Transport::stop];
    for end in ends {
        let one = pair.one.transport();
        pair.one.add(&pair.two);
        let (first, second) = (end(one), end(one));
        assert!(second.wait(PATIENCE));
        assert!(first.is_complete());
    }
}

/// etcd does this before it installs a snapshot, and then adds the members of the snapshot.
#[test]
fn remove_all_peers_keeps_remotes_and_peers_can_be_added_again() {
    let pair = Pair::start();
    let one = pair.one.transport();
    one.add_peer(9, ["http://127.0.0.1:1"]).expect("a valid peer");
    one.add_remote(8, ["http://127.0.0.1:1"]).expect("a valid remote");
    assert!(one.remove_all_peers().wait(PATIENCE));
    assert_eq!((one.active_peers(), one.core_of(2), one.core_of(9)), (0, None, None));
    assert_eq!(one.remotes(), [MemberId(8)]);
    assert!(one.remove_all_peers().wait(PATIENCE), "removing no peers is not an error");
    pair.one.add(&pair.two);
    wait_until("it is back", || one.active_since(2).is_some());
}

#[test]
fn adding_and_removing_a_peer_concurrently_leaves_no_tasks_running() {
    let pair = Pair::start();
    let one = pair.one.transport();
    let tasks_before = core_stats(&pair.cores, 0).tasks;
    let until = Instant::now() + Duration::from_millis(500);
    let again = || Instant::now() < until;
    std::thread::scope(|scope| {
        scope.spawn(|| {
            while again() {
                one.add_peer(9, ["http://127.0.0.1:1"]).expect("a valid peer");
            }
        });
        scope.spawn(|| {
            while again() {
                drop(one.remove_peer(9));
                std::thread::sleep(Duration::from_micros(50));
            }
        });
    });
    assert!(one.remove_peer(9).wait(PATIENCE));
    wait_until("its tasks have ended", || core_stats(&pair.cores, 0).tasks <= tasks_before);
}

fn reported_drops(application: &Application, peer: u64) -> usize {
    let events = application.events.lock().expect("no panic");
    let of = |event: &Event| match event {
        Event::Dropped { peer: to, messages, .. } if to.0 == peer => *messages,
        _ => 0,
    };
    events.iter().map(of).sum()
}

#[test]
fn messages_sent_while_the_peer_is_removed_are_reported() {
    let pair = Pair::start();
    let one = pair.one.transport();
    let remove_in_between = |index| {
        if index == 2 {
            assert!(one.remove_peer(2).wait(PATIENCE));
        }
        app(index, 1)
    };
    let sent = one.send((1..=3).map(remove_in_between));
    assert_eq!(sent.accepted + sent.dropped, 3);
    wait_until("it is reported", || reported_drops(&pair.one.application, 2) == 3);
}

#[test]
fn messages_to_a_peer_removed_before_its_core_knows_it_are_reported() {
    let pair = Pair::start();
    let one = pair.one.transport();
    let busy = || async { std::thread::sleep(Duration::from_millis(50)) };
    pair.cores.spawn(0, busy).expect("core 0");
    one.add_peer(9, ["http://127.0.0.1:1"]).expect("a valid peer");
    one.cut_peer(9);
    assert_eq!(one.send([Message { to: Some(9), ..app(1, 1) }]).dropped, 1);
    one.mend_peer(9);
    assert_eq!(one.send([Message { to: Some(9), ..app(2, 1) }]).accepted, 1, "it is queued for a post");
    assert!(one.remove_peer(9).wait(PATIENCE));
    wait_until("it is reported", || reported_drops(&pair.one.application, 9) == 2);
}

/// Completions are not handled while a task is ready, and a task that wakes itself runs before all others.
#[test]
fn an_application_task_that_never_yields_does_not_delay_messages() {
    let pair = Pair::start();
    let over = Arc::new(AtomicBool::new(false));
    for core in (0..pair.cores.count()).cycle().take(4) {
        let over = Arc::clone(&over);
        let busy_task = poll_fn(move |cx| {
            cx.waker().wake_by_ref();
            if over.load(Ordering::Relaxed) { Poll::Ready(()) } else { Poll::Pending }
        });
        pair.cores.spawn(core, || busy_task).expect("a core");
    }
    for index in 1..=100 {
        assert_eq!(pair.one.transport().send([app(index, 1)]).accepted, 1);
        assert!(pair.two.application.next(PATIENCE).is_some(), "message {index}");
    }
    over.store(true, Ordering::Relaxed);
}

#[test]
fn no_message_passes_to_or_from_a_cut_peer_until_it_is_mended() {
    let pair = Pair::start();
    let paused = |event: &Event| matches!(event, Event::Dropped { reason: DropReason::Paused, .. });
    let rejected = |event: &Event| matches!(event, Event::Rejected { reason: RejectReason::Paused, .. });
    for (cut, mend) in [
        (Transport::pause as fn(&Transport), Transport::resume as fn(&Transport)),
        (|one: &Transport| one.cut_peer(2), |one: &Transport| one.mend_peer(2)),
    ] {
        pair.one.application.events.lock().expect("no panic").clear();
        cut(pair.one.transport());
        assert_eq!(pair.one.transport().send([app(1, 1)]).dropped, 1);
        wait_until("the drop is reported", || pair.one.application.saw(paused));
        assert!(pair.two.application.next(Duration::from_millis(50)).is_none());
        let answer = Message { to: Some(1), from: Some(2), ..app(1, 1) };
        assert_eq!(pair.two.transport().send([answer]).accepted, 1);
        wait_until("its messages are dropped as well", || pair.one.application.saw(rejected));
        assert!(pair.one.application.next(Duration::ZERO).is_none());
        assert!(
            pair.one.application.unreachable.lock().expect("no panic").is_empty(),
            "a cut peer is not reported as unreachable"
        );
        mend(pair.one.transport());
        assert_eq!(pair.one.transport().send([app(1, 1)]).accepted, 1);
        assert!(pair.two.application.next(PATIENCE).is_some());
    }
}

#[test]
fn spinning_cores_deliver_single_messages_and_bursts_exactly_once() {
    let mut cores = CoresConfig::default();
    cores.spin = Spin::Always(Duration::from_millis(20));
    let pair = Pair::start_on(&cores, |_| ());
    let mut index = 0;
    // Single messages are peeked at, longer bursts are batched, and large messages are read directly.
    for run in 1..=60_usize {
        for size in [1, 300, 1_000, 5_000].into_iter().cycle().take(run) {
            index += 1;
            let mut message = app(index, 1);
            message.entries[0].data = Some(vec![index as u8; size].into());
            assert_eq!(pair.one.transport().send([message]).accepted, 1);
        }
        for expected in index + 1 - run as u64..=index {
            let got = pair.two.application.next(PATIENCE).expect("it arrives").message;
            assert_eq!(got.entries[0].index(), expected);
            assert!(got.entries[0].data.iter().flatten().all(|&byte| byte == expected as u8));
        }
        // Every tenth round the cores go to sleep after a message that was only peeked at.
        if run % 10 == 0 {
            std::thread::sleep(Duration::from_millis(30));
        }
    }
    assert!(pair.two.transport().stop().wait(PATIENCE));
    wait_until("the end of the stream is noticed after peeked data", || {
        pair.one.transport().active_since(2).is_none()
    });
}

#[test]
#[ignore = "long"]
fn after_a_long_pause_pending_data_is_read_before_timeouts_apply() {
    let pair = Pair::start_on(&CoresConfig::first(1), |config| {
        config.heartbeat_interval = Duration::from_millis(500);
        config.read_timeout = Duration::from_millis(1_500);
    });
    for _ in 0..2 {
        let (done, is_done) = std::sync::mpsc::channel();
        let pause = move || async move {
            std::thread::sleep(Duration::from_secs(2));
            done.send(()).expect("the test waits");
        };
        pair.cores.spawn(0, pause).expect("a core");
        is_done.recv_timeout(PATIENCE).expect("the pause ends");
        std::thread::sleep(Duration::from_millis(500));
        assert_eq!(pair.one.transport().send([app(1, 1)]).accepted, 1);
        assert!(pair.two.application.next(PATIENCE).is_some());
    }
    for member in [&pair.one, &pair.two] {
        assert!(
            !member
                .application
                .saw(|event| matches!(event, Event::ReaderDown { .. } | Event::WriterDown { .. }))
        );
    }
}
