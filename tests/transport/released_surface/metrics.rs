//! Names, types and labels of metrics, which dashboards and alarms hang on.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use raftring::metrics::{
    AppendMeter, Counter, FLUSH_MESSAGES, FOREIGN_IDS_MAX, Families, Follower, Gauge, Histogram, Latencies,
    MEMBERS_MAX, Metrics, ROUND_TRIP_SECONDS, SNAPSHOT_SECONDS, Stage, Stages, TEXT_CONTENT_TYPE,
};
use raftring::raftpb::MessageType;
use raftring::{DropReason, MemberId, MessageClass, RejectReason, StreamKind, metrics_of};
use raftring_testkit::wait_until;

use super::cluster::{Cluster, message};

/// A metric a line: its name, its type, its labels.
const NAMES: &str = include_str!("metric_names.txt");

/// What families there are, in the form of [`NAMES`].
fn named(families: &Families) -> BTreeSet<String> {
    let line = |family: &raftring::metrics::Family| {
        [family.name, family.kind.name()].into_iter().chain(family.labels.iter().copied()).collect::<Vec<_>>()
    };
    families.iter().map(|family| line(family).join(" ")).collect()
}

#[test]
fn every_metric_keeps_its_name_its_type_and_its_labels() {
    let cluster = Cluster::start();
    cluster.one.send([message(MessageType::MsgApp, 1)]);
    let families = cluster.one.families();
    let (found, text) = (named(&families), cluster.one.metrics_text());
    let lost: Vec<_> = NAMES.lines().filter(|line| !found.contains(*line)).collect();
    assert!(lost.is_empty(), "gone, or of another type or with other labels: {lost:#?}\nof {found:#?}");

    wait_until("the text has what was counted", || {
        let text = cluster.one.metrics_text();
        ["etcd_network_peer_sent_bytes_total{To=\"2\"} ", "raftring_sent_appends_total{Local=\"1\"} "]
            .iter()
            .all(|sample| text.contains(sample))
    });
    for family in families.iter().filter(|family| !family.samples.is_empty()) {
        assert!(
            text.contains(&format!("# TYPE {} {}\n", family.name, family.kind.name())),
            "{}",
            family.name
        );
    }
    let mut both = metrics_of([&cluster.one, &cluster.two]);
    assert_eq!(named(&both), found);
    both.merge(families);
    assert!(both.to_text().contains("etcd_network_active_peers{Local=\"2\",Remote=\"1\"} "));
    assert!(TEXT_CONTENT_TYPE.starts_with("text/plain"));
}

#[cfg(feature = "prometheus")]
#[test]
fn a_registry_of_the_crate_prometheus_takes_them() {
    let cluster = Cluster::start();
    let collector = raftring::MetricsCollector::new([cluster.one.clone()]).expect("good names");
    let registry = prometheus::Registry::new();
    registry.register(Box::new(collector)).expect("it is the first");
    assert!(registry.gather().iter().any(|family| family.name() == "etcd_network_active_peers"));
}

#[test]
fn what_is_counted_of_a_member_is_read_by_name() {
    let metrics = Metrics::default();
    let peer = metrics.of_member(MemberId(2));
    let counters: [&Counter; 9] = [
        &peer.disconnected,
        &peer.sent_bytes,
        &peer.received_bytes,
        &peer.sent_failures,
        &peer.received_failures,
        &peer.snapshot_send_success,
        &peer.snapshot_send_failures,
        &peer.snapshot_receive_success,
        &peer.snapshot_receive_failures,
    ];
    counters.iter().for_each(|counter| counter.add(2));
    assert!(counters.iter().all(|counter| counter.get() == 2));
    let gauges: [&Gauge; 3] = [&peer.active, &peer.snapshot_send_inflights, &peer.snapshot_receive_inflights];
    gauges.iter().for_each(|gauge| gauge.add(1));
    assert!(gauges.iter().all(|gauge| gauge.get() == Some(1)));
    let snapshots: [&Histogram<10>; 2] = [&peer.snapshot_send_seconds, &peer.snapshot_receive_seconds];
    snapshots.iter().for_each(|histogram| histogram.observe(Duration::from_secs(1)));
    let round_trips: &Histogram<16> = &peer.round_trip_seconds;
    round_trips.observe(Duration::from_millis(1));
    assert_eq!((round_trips.count(), round_trips.cumulative().count()), (1, ROUND_TRIP_SECONDS.len()));
    assert!(snapshots[0].sum_seconds() > 0.9 && SNAPSHOT_SECONDS[0] < 1.0);
    peer.dropped.count(DropReason::StreamLost, MessageClass::Vote, 1);
    peer.rejected.count(RejectReason::HostFull, MessageClass::Vote, 1);
    assert_eq!(peer.dropped.each().map(|(_, _, count)| count).sum::<u64>(), 1);
    assert!(metrics.families(MemberId(1)).to_text().contains("Reason=\"stream_lost\""));
    assert_eq!(metrics.of(MemberId(2)).sent_bytes.get(), 2);
    assert_eq!(metrics.flushes(StreamKind::Msgapp).count(), 0);
    for shared in [metrics.nobody(), metrics.other(), metrics.address(), metrics.unknown_sender()] {
        assert_eq!(shared.sent_bytes.get(), 0);
    }
    const { assert!(MEMBERS_MAX >= 1_024 && FOREIGN_IDS_MAX >= 64 && FLUSH_MESSAGES.len() == 12) };
}

#[test]
fn the_reasons_of_0_6_for_a_drop_keep_their_labels() {
    for (reason, label) in [
        (DropReason::NoStream, "no_stream"),
        (DropReason::Unsupported, "unsupported"),
        (DropReason::ReservedType, "reserved_type"),
        (DropReason::WrongFrom, "wrong_from"),
        (DropReason::GapInEntries, "gap_in_entries"),
        (DropReason::LacksEntry, "lacking"),
    ] {
        assert!(DropReason::EVERY.contains(&reason), "{label}");
        let metrics = Metrics::default();
        let peer = metrics.of_member(MemberId(2));
        peer.dropped.count(reason, MessageClass::Other, 3);
        assert_eq!(Vec::from_iter(peer.dropped.counts()), [(reason, MessageClass::Other, 3)]);
        let sample = format!(
            r#"raftring_dropped_messages_total{{Local="1",To="2",Reason="{label}",Class="other"}} 3"#
        );
        let text = metrics.families(MemberId(1)).to_text();
        assert!(text.contains(&sample), "{text}");
    }
    assert!(DropReason::EVERY.starts_with(&DropReason::ALL));
}

#[test]
fn appends_and_stages_are_measured() {
    let (now, meter) = (Instant::now(), AppendMeter::default());
    meter.add_at(now, 1, 100);
    meter.add_at(now + Duration::from_millis(1), 1, 100);
    let rates: (f64, f64) = meter.rates(now + Duration::from_millis(1));
    assert!(meter.count() == 2 && rates.1 > rates.0);
    let metrics = Metrics::default();
    assert_eq!((metrics.server.sent().count(), metrics.server.received().count()), (0, 0));
    let follower = Follower::default();
    follower.successes(3, Duration::from_millis(1));
    follower.fail();
    assert_eq!((follower.get().success_count(), follower.get().fail_count()), (3, 1));

    let stages = Stages::new();
    stages.record(Stage::Written, Duration::from_micros(10), 5);
    let latencies = Latencies::of([&stages]);
    let written = latencies.stage(Stage::Written);
    assert_eq!((written.count(), stages.each(Stage::Written).map(|(_, count)| count).sum()), (5, 5));
    let times: [Duration; 4] = [written.min(), written.quantile(0.5), written.mean(), written.max()];
    assert!(times.iter().all(|time| (9_000..11_000).contains(&time.as_nanos())), "{times:?}");
}
