//! The defaults that the manual states.

use std::time::Duration;

use raftring::{
    Compression, Config, CongestionControl, CoresConfig, Dialect, FrameLimits, Listen, MessageClass,
    Placement, Priority, Spin, StreamKind,
};

const SECOND: Duration = Duration::from_secs(1);

#[test]
fn a_transport_has_the_documented_defaults() {
    let config = Config::new(1, 0x1000);
    assert!(config.name.is_empty() && config.peer_urls.is_empty());
    assert!(matches!(config.listen, Listen::Nowhere));
    assert!(matches!(config.compression, Compression::Off));
    assert_eq!(config.placement, Placement::Spread);
    assert_eq!(config.dialect, Dialect::default());
    assert_eq!(config.frames, FrameLimits::default());
    assert_eq!(config.heartbeat_interval, Duration::from_millis(1_667));
    assert_eq!(config.read_timeout, 5 * SECOND);
    assert_eq!(config.write_timeout, 5 * SECOND);
    assert_eq!(config.dial_timeout, 2 * SECOND);
    assert_eq!(config.lane_messages_max, 4_096);
    assert_eq!(config.lane_bytes_max, 64 << 20);
    assert_eq!(config.pipeline_messages_max, 64);
    assert!(config.post_fallback);
    assert_eq!(config.post_timeout, 10 * SECOND);
    assert_eq!(config.handshakes_max, 256);
    assert_eq!(config.handshakes_per_address_max, 32);
    assert_eq!(config.snapshot_bytes_max, 16 << 30);
    assert_eq!(config.snapshot_stall_timeout, 30 * SECOND);
    assert_eq!(config.snapshot_resume_time, 120 * SECOND);
    assert!(config.snapshot_low_priority);
    assert_eq!(config.probe_interval, Some(4 * SECOND));
    assert!(config.stream_round_trips);
    assert!(config.routes.is_none());
    assert_eq!(config.route_timeout, 7 * SECOND);
    assert_eq!(config.route_body_bytes_max, 1 << 20);
}

#[test]
fn cores_have_the_documented_defaults() {
    let config = CoresConfig::default();
    assert_eq!(config.spin, Spin::Adaptive(Duration::from_micros(50)));
    assert_eq!(config.queued_bytes_max, 1 << 30);
    assert_eq!(config.snapshots_max, 2);
    assert_eq!(config.snapshot_bytes_per_second_max, None);
    assert_eq!(config.congestion_control, CongestionControl::Auto);
}

#[test]
fn each_priority_has_its_link_and_its_class() {
    let priorities = [Priority::Urgent, Priority::Bulk];
    assert_eq!(priorities.map(StreamKind::from), [StreamKind::Message, StreamKind::Msgapp]);
    assert_eq!(priorities.map(MessageClass::from), [MessageClass::Other, MessageClass::Append]);
}
