//! Log lines that go to the crate `tracing`.

use std::fmt;
use std::sync::{Arc, Mutex};

use raftring_member::LocalCluster;
use raftring_testkit::eventually;
use tracing::field::Field;
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Level, Metadata, Subscriber};

use crate::cluster::Words;

/// Collects events as text.
#[derive(Clone, Default)]
struct Lines(Arc<Mutex<Vec<String>>>);

impl Subscriber for Lines {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        *metadata.level() <= Level::INFO
    }

    fn event(&self, event: &Event<'_>) {
        let mut line = format!("{} {}:", event.metadata().level(), event.metadata().target());
        event.record(&mut |field: &Field, value: &dyn fmt::Debug| line += &format!(" {field}={value:?}"));
        self.0.lock().expect("no panic").push(line);
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}
    fn record_follows_from(&self, _: &Id, _: &Id) {}
    fn enter(&self, _: &Id) {}
    fn exit(&self, _: &Id) {}
}

#[test]
fn the_member_raft_and_the_transport_log_with_their_targets_and_the_url() {
    let lines = Lines::default();
    tracing::subscriber::set_global_default(lines.clone()).expect("no other test has a subscriber");
    // The initial states differ, which is worth a warning.
    let cluster = LocalCluster::start_with(
        2,
        |_, config| *config = config.clone().log_to_tracing(),
        |dir| Words(vec![dir.display().to_string()]),
    )
    .expect("a cluster");
    let [(one, first), (two, second)] =
        [0, 1].map(|at| (cluster.member(at).status().url, cluster.member(at).transport().id()));
    for (beginning, end) in [
        (
            "WARN raftring_member: message=the state that was passed".to_owned(),
            format!("lowest URL url={two}"),
        ),
        (
            "INFO raftring_member::raft: message=became leader at term 2".to_owned(),
            format!(", term: 2 url={one}"),
        ),
        (
            format!("INFO raftring: message=peer {second} is active"),
            format!("url={one} member={first} peer={second}"),
        ),
    ] {
        let is_it = |line: &String| line.starts_with(&beginning) && line.ends_with(&end);
        eventually(|| lines.0.lock().expect("no panic").iter().any(is_it));
    }
}
