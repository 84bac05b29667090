//! Released values: texts, defaults, the order of lists, statistics and faults.

use std::time::Duration;

use raftring::metrics::{Kind, Stage};
use raftring::proto::peer_url::Scheme;
use raftring::proto::probe::WallTime;
use raftring::proto::stats::{Appends, FollowerStats, LeaderStats, RaftState, ServerStats};
use raftring::proto::stream::WriterCounters;
use raftring::{
    ConfigError, Dialect, Fault, Injection, MemberId, MessageClass, Placement, RoundTripper, Sent, Side,
    Spin, StreamKind,
};

#[test]
fn counters_begin_at_zero_and_defaults_stay() {
    assert_eq!(Sent::default(), Sent { accepted: 0, dropped: 0 });
    let pool = raftring::buf::PoolStats::default();
    assert_eq!((pool.out, pool.idle), ([0; 3], [0; 3]));
    let counters = WriterCounters { messages: 0, heartbeats: 0, flushed_bytes: 0, flushes: [0; 4] };
    assert_eq!(WriterCounters::default(), counters);
    assert_eq!((Placement::default(), RaftState::default()), (Placement::Spread, RaftState::Follower));
    assert_eq!(Spin::Always(Duration::from_micros(50)).limit(), Duration::from_micros(50));
}

#[test]
fn statistics_are_built_literally_and_written_as_json() {
    let appends = Appends { count: 1, per_second: 0.0, bytes_per_second: 0.0 };
    let wall = WallTime { unix_ns: 0 };
    let server = ServerStats {
        name: "one".to_owned(),
        id: MemberId(1),
        start: wall,
        state: RaftState::Leader,
        leader: Some(MemberId(1)),
        leader_start: wall,
        leader_uptime: Duration::ZERO,
        received: Appends { ..Appends::default() },
        sent: appends,
    };
    assert!(server.to_json().contains("\"StateLeader\""));
    let mut follower = FollowerStats::new();
    follower.success(1, Duration::from_millis(2));
    follower.fail();
    let counts: (u64, u64) = (follower.success_count(), follower.fail_count());
    assert_eq!(counts, (1, 1));
    let latencies: [f64; 5] = [
        follower.current(),
        follower.minimum(),
        follower.maximum(),
        follower.average(),
        follower.standard_deviation(),
    ];
    assert!(latencies.iter().all(|latency| latency.is_finite()));
    let leader = LeaderStats { leader: MemberId(1), followers: vec![(MemberId(2), follower)] };
    assert!(leader.to_json().contains("\"followers\""));
}

#[test]
fn values_keep_their_texts() {
    assert_eq!(ConfigError { setting: "id", advice: "give one".to_owned() }.to_string(), "id: give one");
    assert_eq!(Kind::Histogram.name(), "histogram");
    assert_eq!(StreamKind::ALL.map(|kind| kind.to_string()), ["stream MsgApp v2", "stream Message"]);
    assert_eq!(Scheme::Unix.to_string(), "unix");
}

#[test]
fn lists_keep_their_order() {
    assert_eq!(StreamKind::ALL, [StreamKind::Msgapp, StreamKind::Message]);
    assert_eq!(RoundTripper::ALL, [RoundTripper::Snapshot, RoundTripper::RaftMessage]);
    assert_eq!(Dialect::ALL, [Dialect::V3_4, Dialect::V3_6, Dialect::V3_7, Dialect::Full]);
    assert_eq!((MessageClass::ALL.len(), Stage::ALL.len()), (7, 5));
    assert!(MessageClass::ALL.iter().enumerate().all(|(at, class)| class.index() == at));
}

#[test]
fn faults_are_described_step_by_step() {
    let injection = Injection::new(Fault::Drop { probability: 0.5 })
        .peer(2)
        .side(Side::Sending)
        .classes([MessageClass::Append])
        .limit(10)
        .seed(7);
    assert!(matches!(injection.fault(), Fault::Drop { .. }));
    assert!(injection.concerns(MemberId(2), Side::Sending));
    assert!(!injection.concerns(MemberId(3), Side::Sending));
    assert_eq!(injection.validate(), Ok(()));
    assert!(Injection::new(Fault::Duplicate { probability: 2.0 }).validate().is_err());
}
