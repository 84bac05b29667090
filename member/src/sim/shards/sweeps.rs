//! The random runs.

use super::World;
use crate::rules::Rule;
use crate::sim::Broken;
use crate::sim::counts::Counts;
use crate::sim::sweeps::{assert_repeats, assert_rules_are_noticed, assert_seeds_pass, without_panic};

/// Only the runs without shards count these.
const OTHER_COUNTERS: [&str; 13] = [
    "packs",
    "fenced",
    "backups",
    "failed_backups",
    "damaged_files",
    "damaged_blocks",
    "cut_segments",
    "upgrades",
    "migrations",
    "url_changes",
    "refused_removals",
    "unrestored",
    "syncs",
];

fn run(seed: u64, counts: &mut Counts) -> Result<(), Broken> {
    without_panic(|| World::new(seed, counts).run())
}

#[test]
fn no_shard_loses_a_write_and_all_serve_again() {
    assert_seeds_pass(run, &OTHER_COUNTERS);
}

#[test]
fn a_seed_repeats_its_run() {
    assert_repeats(run);
}

/// Each rule with a seed that notices it. The cases and the unit tests notice the other rules of shards.
const RULES: [(Rule, u64); 7] = [
    (Rule::LostRelayIsUnknown, 2),
    (Rule::WritesTakeOneWay, 159),
    (Rule::OutputsWaitForJournal, 47),
    (Rule::AcksWaitForJournal, 3),
    (Rule::JournalIsRecycledLast, 1),
    (Rule::InstallIsReplayed, 205),
    (Rule::ReplicaDirectoryIsSynced, 1),
];

#[test]
#[ignore = "long"]
fn each_rule_that_is_switched_off_is_noticed() {
    assert_rules_are_noticed(run, &RULES);
}
