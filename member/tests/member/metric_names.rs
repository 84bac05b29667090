//! The names, types and labels of the metrics that a member adds to those of its transport. Dashboards and alerts rely on them.

use raftring_member::raftring::metrics::Family;

use crate::cluster::Site;

/// Each line has the name, the type and the labels of one metric.
const NAMES: &str = include_str!("metric_names.txt");

fn line_of(family: &Family) -> String {
    format!("{} {} {}", family.name, family.kind.name(), family.labels.join(" "))
}

#[test]
fn every_metric_keeps_its_name_its_type_and_its_labels() {
    let site = Site::new(1);
    let member = site.open(0);
    let found = Vec::from_iter(member.transport().families().iter().map(line_of));
    for line in NAMES.lines() {
        assert!(found.iter().any(|it| it == line), "{line:?} is not in {found:#?}");
    }
}
