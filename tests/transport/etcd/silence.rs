//! Idle and silent streams.

use std::time::{Duration, Instant};

use raftring::{Direction, Event, StreamKind};
use raftring_testkit::wait_until;

use super::cluster::Cluster;
use super::server;
use crate::common::NEVER;

/// Longer than etcd's read timeout of 5 s, by more than a heartbeat interval.
const LONGER_THAN_A_READ_TIMEOUT: Duration = Duration::from_secs(7);

/// Our msgapp stream carries only link heartbeats, and etcd's hardly anything else.
#[test]
#[ignore = "long"]
fn idle_streams_outlive_the_read_timeouts_of_both_sides() {
    if server::is_missing() {
        return;
    }
    let cluster = Cluster::start(|config| config.read_timeout = Duration::from_secs(5));
    let mark = cluster.application().mark();
    std::thread::sleep(LONGER_THAN_A_READ_TIMEOUT);
    cluster.application().assert_quiet(mark);
    cluster.put_all(0..5);
    cluster.assert_arrived(0..5);
    cluster.finish();
}

/// The counterpart of the test above: etcd does close a stream that is silent for 5 s. It dials again
/// immediately, and puts keep working.
#[test]
#[ignore = "long"]
fn etcd_replaces_a_silent_stream_and_no_message_is_lost() {
    if server::is_missing() {
        return;
    }
    let began = Instant::now();
    let cluster = Cluster::start(|config| config.heartbeat_interval = NEVER / 2);
    let is_msgapp = |event: &Event, direction| matches!(event, Event::StreamUp { kind: StreamKind::Msgapp, direction: d, .. } if *d == direction);
    let mark = cluster.application().mark();
    let cut = |event: &Event| matches!(event, Event::WriterDown { kind: StreamKind::Msgapp, .. });
    // This may happen before the mark if the first put is slow.
    wait_until("etcd cuts it", || cluster.application().when(0, cut).is_some());
    let after = cluster.application().when(0, cut).expect("just seen") - began;
    assert!(after >= Duration::from_millis(4_500), "cut after {after:?}");
    wait_until("etcd dials it again", || {
        cluster.application().count(0, |event| is_msgapp(event, Direction::Writer)) > 1
    });
    assert_eq!(cluster.application().count(mark, |event| matches!(event, Event::ReaderDown { .. })), 0);
    assert_eq!(cluster.application().count(mark, |event| matches!(event, Event::Dropped { .. })), 0);
    cluster.put_all(0..5);
    cluster.assert_arrived(0..5);
    println!("a silent stream was cut after {after:?}");
    cluster.finish();
}
