//! The names, types and labels of metrics, on which dashboards and alerts rely.

use std::collections::BTreeSet;

use raftring::internals::Counters as _;
use raftring::metrics::{Families, Family, Metrics, TEXT_CONTENT_TYPE};
use raftring::{DropReason, MemberId, MessageClass, metrics_of};
use raftring_testkit::wait_until;

use crate::common::{Pair, app};

/// A metric a line: its name, its type, its labels.
const NAMES: &str = include_str!("metric_names.txt");

/// What families there are, in the form of [`NAMES`].
fn named(families: &Families) -> BTreeSet<String> {
    let line = |family: &Family| {
        [family.name, family.kind.name()].into_iter().chain(family.labels.iter().copied()).collect::<Vec<_>>()
    };
    families.iter().map(|family| line(family).join(" ")).collect()
}

#[test]
fn every_metric_keeps_its_name_its_type_and_its_labels() {
    let pair = Pair::start();
    let (one, two) = (pair.one.transport(), pair.two.transport());
    one.send([app(1, 1)]);
    let families = one.families();
    let (found, text) = (named(&families), one.metrics_text());
    let lost: Vec<_> = NAMES.lines().filter(|line| !found.contains(*line)).collect();
    assert!(lost.is_empty(), "gone, or of another type or with other labels: {lost:#?}\nof {found:#?}");

    wait_until("the text has what was counted", || {
        let text = one.metrics_text();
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
    let mut both = metrics_of([one, two]);
    assert_eq!(named(&both), found);
    both.merge(families);
    assert!(both.to_text().contains("etcd_network_active_peers{Local=\"2\",Remote=\"1\"} "));
    assert!(TEXT_CONTENT_TYPE.starts_with("text/plain"));
}

#[cfg(feature = "prometheus")]
#[test]
fn a_registry_of_the_crate_prometheus_takes_them() {
    let pair = Pair::start();
    let collector = raftring::MetricsCollector::new([pair.one.transport().clone()]).expect("good names");
    let registry = prometheus::Registry::new();
    registry.register(Box::new(collector)).expect("it is the first");
    assert!(registry.gather().iter().any(|family| family.name() == "etcd_network_active_peers"));
}

#[test]
fn the_reasons_for_a_drop_keep_their_labels() {
    for (reason, label) in [
        (DropReason::StreamLost, "stream_lost"),
        (DropReason::NoStream, "no_stream"),
        (DropReason::Unsupported, "unsupported"),
        (DropReason::ReservedType, "reserved_type"),
        (DropReason::WrongFrom, "wrong_from"),
        (DropReason::GapInEntries, "gap_in_entries"),
        (DropReason::LacksEntry, "lacking"),
    ] {
        let metrics = Metrics::default();
        let peer = metrics.of_member(MemberId(2));
        peer.dropped.count(reason, MessageClass::Other, 3);
        let sample = format!(
            r#"raftring_dropped_messages_total{{Local="1",To="2",Reason="{label}",Class="other"}} 3"#
        );
        let text = metrics.families(MemberId(1)).to_text();
        assert!(text.contains(&sample), "{text}");
    }
}
