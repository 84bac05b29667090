//! The time from an append to its answer, and the event for a follower that is much slower than the others.

use std::time::{Duration, Instant};

use raftring::raftpb::{Message, MessageType};
use raftring::{Cores, CoresConfig, Event, Level, MemberId};
use raftring_testkit::{PATIENCE, wait_until};

use crate::common::{Member, app, peer_stats};

/// Sends the follower the entry `index`, which it answers after `pause`. Returns when the leader has the answer.
fn replicate(leader: &Member, follower: &Member, index: u64, pause: Duration) {
    leader.transport().send([Message { to: Some(follower.id), ..app(index, 1) }]);
    follower.application.next(PATIENCE).expect("the append arrives");
    std::thread::sleep(pause);
    follower.transport().send([Message {
        r#type: Some(MessageType::MsgAppResp as i32),
        from: Some(follower.id),
        to: Some(leader.id),
        term: Some(1),
        index: Some(index),
        ..Message::default()
    }]);
    leader.application.next(PATIENCE).expect("the answer arrives");
}

#[test]
#[ignore = "long"]
fn a_follower_that_stalls_has_long_answer_times_and_is_reported_once() {
    const STALL: Duration = Duration::from_millis(400);
    let cores = Cores::start(&CoresConfig::default()).expect("cores start");
    let address = "127.0.0.1:0".parse().expect("an address");
    let [leader, healthy, stalling] = [1, 2, 3].map(|id| Member::start(id, &cores, address, |_| ()));
    let _running = [&leader, &healthy, &stalling].map(|member| member.transport().clone().stop_on_drop());
    for follower in [&healthy, &stalling] {
        leader.add(follower);
        follower.add(&leader);
    }
    assert!(peer_stats(leader.transport(), 3).answer_times.is_none());

    let mut index = 0;
    let mut round = || {
        index += 1;
        let start = Instant::now();
        replicate(&leader, &healthy, index, Duration::ZERO);
        // Twenty times slower on a slow machine as well.
        replicate(&leader, &stalling, index, STALL.max(20 * start.elapsed()));
    };
    let is_report = |event: &Event| matches!(event, Event::FollowerSlow { .. });
    wait_until("a follower is reported", || {
        round();
        leader.application.saw(is_report)
    });
    // More than one further comparison.
    (0..3).for_each(|_| round());

    let events = leader.application.events.lock().expect("no panic").clone();
    let reports: Vec<_> = events.into_iter().filter(is_report).collect();
    let [report @ Event::FollowerSlow { mean, median, .. }] = &reports[..] else { panic!("{reports:?}") };
    assert_eq!((report.peer(), report.level()), (Some(MemberId(3)), Level::Warn));
    assert!(*mean >= STALL && *mean >= 10 * *median, "{report}");
    assert!(report.to_string().starts_with("follower 3 answers at least ten times slower"), "{report}");

    let times = |id| peer_stats(leader.transport(), id).answer_times.expect("it has answered");
    assert!(times(3).min() >= STALL * 15 / 16, "{:?}", times(3));
    let text = leader.transport().metrics_text();
    for line in [
        format!("raftring_append_answer_seconds_count{{Local=\"1\",To=\"2\"}} {}\n", times(2).count()),
        format!("raftring_append_answer_seconds_count{{Local=\"1\",To=\"3\"}} {}\n", times(3).count()),
        "raftring_append_answer_seconds_bucket{Local=\"1\",To=\"3\",le=\"0.2048\"} 0\n".to_owned(),
    ] {
        assert!(text.contains(&line), "{line} is not in {text}");
    }
}
