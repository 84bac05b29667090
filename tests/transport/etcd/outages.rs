//! One side stops or stops responding, and recovers.

use std::time::{Duration, Instant};

use raftring::proto::stream::ReadError;
use raftring::raftpb::MessageType;
use raftring::{DialError, DropReason, Event, StreamKind, TlsError, Via};
use raftring_testkit::wait_until;
use rustix::process::Signal;

use super::cluster::{Cluster, LEADER_TIMEOUT, key, value};
use super::server;
use crate::common::peer_stats;

/// Goal: a crash of etcd under load is detected, reported and recovered from automatically, and no
/// acknowledged write is lost.
///
/// Method: SIGKILL while keys are put. Every stream must be reported as down, a message sent to the dead
/// member as lost, and dials must keep their interval. Then etcd restarts with the same data, and every
/// successful put must be in our log and in etcd. Our member has no timeouts, so recovery cannot wait for one.
#[test]
#[ignore = "long"]
fn streams_recover_after_etcd_was_killed() {
    if server::is_missing() {
        return;
    }
    let cluster = Cluster::start(|_| ());
    let mark = cluster.application().mark();
    let (killed, acknowledged) = kill_while_keys_are_put(&cluster);
    wait_until("all four streams are down", || {
        let application = cluster.application();
        application.count(mark, |event| matches!(event, Event::ReaderDown { .. })) == 2
            && application.count(mark, |event| matches!(event, Event::WriterDown { .. })) == 2
    });
    for (_, reason) in readers_down(&cluster, mark) {
        assert_ne!(reason, ReadError::Silent, "the end of the stream is noticed");
    }
    let inactive = cluster.application().when(mark, |event| matches!(event, Event::PeerInactive { .. }));
    let inactive = inactive.expect("reported before the last stream went down");
    assert!(cluster.member().transport().active_since(cluster.etcd_id).is_none());
    assert_loss_is_reported(&cluster);
    assert_dials_keep_their_pace(&cluster);

    let (mark, started) = (cluster.application().mark(), Instant::now());
    cluster.etcd.start();
    let up = cluster.wait_for_streams(mark);
    let active = cluster.application().when(mark, |event| matches!(event, Event::PeerActive { .. }));
    assert!(active.is_some_and(|active| active <= up && active > inactive));
    cluster.etcd.put_until_it_works("healed", "yes", LEADER_TIMEOUT);
    println!(
        "{} puts, inactive {:?} after the kill; streams {:?} and a put {:?} after the start",
        acknowledged.len(),
        inactive - killed,
        up - started,
        started.elapsed()
    );
    for &n in &acknowledged {
        assert_eq!(cluster.etcd.get(&key(n)), Ok(value(n)));
    }
    cluster.put_all(1_000..1_020);
    cluster.assert_arrived(acknowledged.into_iter().chain(1_000..1_020));
    cluster.print("killed and back");
    cluster.finish();
}

/// Kills etcd while keys are put; returns the time of the kill and the puts that had succeeded.
fn kill_while_keys_are_put(cluster: &Cluster) -> (Instant, Vec<usize>) {
    cluster.put_all(0..5);
    let before = cluster.application().follower().last_index();
    std::thread::scope(|scope| {
        let puts = scope.spawn(|| cluster.try_all(5..1_000, Duration::from_secs(1)));
        // On a slow machine the puts may time out before the kill.
        wait_until("some keys are put", || {
            cluster.application().follower().last_index() > before + 15 || puts.is_finished()
        });
        cluster.etcd.kill();
        let killed = Instant::now();
        let outcomes = puts.join().expect("the putting thread");
        let succeeded = outcomes.into_iter().filter(|(_, outcome)| outcome.is_ok());
        let acknowledged: Vec<_> = (0..5).chain(succeeded.map(|(n, _)| n)).collect();
        assert!(acknowledged.len() < 1_000, "the kill came in between: {acknowledged:?}");
        (killed, acknowledged)
    })
}

/// While etcd is down, a post fails and is reported to the observer and to raft.
fn assert_loss_is_reported(cluster: &Cluster) {
    let (mark, sent_at) = (cluster.application().mark(), Instant::now());
    let sent = cluster.member().transport().send([cluster.stale_answer()]);
    assert_eq!((sent.accepted, sent.dropped), (1, 0));
    wait_until("raft is notified", || cluster.application().unreachable_since(sent_at) == 1);
    let reported = |event: &Event| matches!(event, Event::Dropped { messages: 1, reason: DropReason::PostFailed, peer, .. } if *peer == cluster.etcd_id);
    assert_eq!(cluster.application().count(mark, reported), 1);
}

/// Asserts ten dials per second and stream while the peer is needed: enough to recover quickly, but no storm.
///
/// Real time gives the most dials. The fewest are counted in intervals that each wait for the core, so a slow machine stretches
/// the intervals as it delays the dials.
fn assert_dials_keep_their_pace(cluster: &Cluster) {
    const INTERVAL: Duration = Duration::from_millis(100);
    const INTERVALS: usize = 20;
    // At each edge of the measurement one dial may fall on the other side.
    const EDGES: usize = 2;

    let application = cluster.application();
    let transport = cluster.member().transport();
    let count_dials = |mark, of_kind| {
        application.count(mark, |event| {
            matches!(event, Event::DialFailed { kind, error: DialError::Connect(_), .. } if *kind == of_kind)
        })
    };
    // A caller that awaits a stream ends the slower pace for dead peers.
    let await_stream = || drop(transport.until_active(cluster.etcd_id));

    wait_until("etcd's port refuses", || transport.is_refusing(cluster.etcd_id));
    let mark = application.mark();
    await_stream();
    wait_until("a refusal ends the quick dials of each stream", || {
        StreamKind::ALL.into_iter().all(|kind| count_dials(mark, kind) > 0)
    });

    let began = Instant::now();
    let mark = application.mark();
    for _ in 0..INTERVALS {
        await_stream();
        std::thread::sleep(INTERVAL);
        peer_stats(transport, cluster.etcd_id.0);
    }
    for kind in StreamKind::ALL {
        let dials = count_dials(mark, kind);
        let elapsed = began.elapsed();
        let most = elapsed.div_duration_f64(INTERVAL) as usize + EDGES;
        assert!((INTERVALS - EDGES..=most).contains(&dials), "{dials} dials of {kind} in {elapsed:?}");
    }
}

/// etcd's default: a leader steps down after this time without a quorum.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(1);

/// etcd is still the leader when our member returns.
#[test]
#[ignore = "long"]
fn streams_recover_after_our_member_restarts_within_the_election_timeout() {
    comes_back_after(Duration::ZERO);
}

/// etcd has stepped down and needs our vote first.
#[test]
#[ignore = "long"]
fn our_member_restarts_after_the_election_timeout_and_votes_first() {
    comes_back_after(3 * ELECTION_TIMEOUT);
}

/// Goal: the cluster recovers from our restart, and an append that contradicts our log repairs it.
///
/// Method: stop the transport, check that etcd commits nothing without us, plant an entry that no leader
/// sent, and start a new transport on the same port with the same log. Puts work again and the planted entry
/// is replaced.
fn comes_back_after(pause: Duration) {
    if server::is_missing() {
        return;
    }
    let mut cluster = Cluster::start(|_| ());
    cluster.put_all(0..20);
    cluster.assert_arrived(0..20);

    let before = cluster.stop_ours();
    let without_us = cluster.etcd.put("alone", "1", Duration::from_millis(500));
    // The error of the client, if it times out first, or that of etcd.
    let reported = |error: &String| error.contains("deadline exceeded") || error.contains("timed out");
    assert!(without_us.as_ref().is_err_and(reported), "no quorum: {without_us:?}");
    let votes_before = before.follower().tally.votes();
    std::thread::sleep(pause);
    before.follower().plant(1, "never sent");
    let planted = before.follower().last_index();
    assert_eq!(before.follower().truncated, 0);

    let started = Instant::now();
    cluster.start_ours(|_| ());
    let up = cluster.wait_for_streams(0);
    cluster.etcd.put_until_it_works("healed", "yes", LEADER_TIMEOUT);
    println!("streams {:?} and a put {:?} after our start", up - started, started.elapsed());
    assert!(
        cluster
            .application()
            .when(0, |event| matches!(event, Event::PeerActive { .. }))
            .is_some_and(|at| at <= up)
    );
    {
        let follower = cluster.application().follower();
        let votes = follower.tally.votes() - votes_before;
        assert!(pause < ELECTION_TIMEOUT || votes > 0, "there was an election");
        assert_eq!(follower.truncated, 1, "the planted entry");
        assert!(follower.log[planted as usize - 1].via.is_some(), "a real one took its place");
    }
    cluster.put_all(20..40);
    cluster.assert_arrived(0..40);
    cluster.print("stopped and back");
    cluster.finish();
}

/// Goal: a graceful stop of etcd is handled: it tries to transfer leadership to us, which we ignore, and ends
/// its streams after a complete message.
#[test]
#[ignore = "long"]
fn a_graceful_stop_of_etcd_ends_its_streams_cleanly() {
    if server::is_missing() {
        return;
    }
    let cluster = Cluster::start(|_| ());
    cluster.put_all(0..5);
    let mark = cluster.application().mark();
    cluster.etcd.signal(Signal::TERM);
    wait_until("etcd exits", || !cluster.etcd.is_running());
    wait_until("both its streams are down", || readers_down(&cluster, mark).len() == 2);
    for (_, reason) in readers_down(&cluster, mark) {
        assert_eq!(reason, ReadError::Eof);
    }
    let tally = cluster.application().follower().tally.clone();
    assert!(tally.messages(MessageType::MsgTimeoutNow, Via::Message) > 0, "it transfers leadership");
    cluster.etcd.kill();
    cluster.etcd.start();
    cluster.etcd.put_until_it_works("healed", "yes", LEADER_TIMEOUT);
    cluster.print("stopped in order and back");
    cluster.finish();
}

/// Goal: streams to an unresponsive etcd time out after 5 s and recover when it continues.
///
/// Method: SIGSTOP. The kernel still accepts our connections, so dials end by their own timeout.
#[test]
#[ignore = "long"]
fn streams_to_a_frozen_etcd_time_out_and_recover() {
    if server::is_missing() {
        return;
    }
    let cluster = Cluster::start(|config| {
        (config.read_timeout, config.dial_timeout) = (Duration::from_secs(5), Duration::from_secs(2));
    });
    // Appends and the heartbeat of a read: both streams carry a frame after this time.
    let began = Instant::now();
    cluster.put_all(0..5);
    assert_eq!(cluster.etcd.get(&key(0)), Ok(value(0)));
    let (mark, frozen) = (cluster.application().mark(), Instant::now());
    cluster.etcd.signal(Signal::STOP);
    wait_until("both streams time out", || readers_down(&cluster, mark).len() == 2);
    for (at, reason) in readers_down(&cluster, mark) {
        println!("timed out {:?} after the freeze", at - frozen);
        assert_eq!(reason, ReadError::Silent);
        // The timeout starts at the last frame.
        assert!(at - began >= Duration::from_millis(4_500), "{:?}", at - began);
    }
    assert!(cluster.application().count(mark, |event| matches!(event, Event::PeerInactive { .. })) > 0);
    wait_until("dials time out", || {
        let timed_out = |event: &Event| match event {
            Event::DialFailed { error, .. } => {
                matches!(error, DialError::Timeout | DialError::Tls(TlsError::Timeout))
            }
            _ => false,
        };
        cluster.application().count(mark, timed_out) >= 2
    });
    let woken = Instant::now();
    cluster.etcd.signal(Signal::CONT);
    cluster.etcd.put_until_it_works("awake", "yes", LEADER_TIMEOUT);
    println!("a put {:?} after it woke", woken.elapsed());
    cluster.put_all(5..10);
    cluster.assert_arrived(0..10);
    cluster.finish();
}

/// When and why incoming streams ended since a mark.
fn readers_down(cluster: &Cluster, mark: usize) -> Vec<(Instant, ReadError)> {
    let down = |(at, event)| match event {
        Event::ReaderDown { reason, .. } => Some((at, reason)),
        _ => None,
    };
    cluster.application().events(mark).into_iter().filter_map(down).collect()
}
