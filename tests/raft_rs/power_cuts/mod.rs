//! `raft_rs::power_cuts` with a log that is right, and with logs that have a flaw.
//!
//! `seeds.rs` selects the seeds.

mod log;

use std::ops::Range;

use raftring::raft_rs::power_cuts::{Broken, Summary, check};

use crate::seeds::seeds;
use log::Replica;

fn survives<const FLAW: u8>(seeds: Range<u64>) -> Summary {
    let summary = check::<Replica<FLAW>>(seeds.clone()).unwrap_or_else(|failure| panic!("{failure}"));
    println!("seeds {seeds:?}: {summary:?}");
    summary
}

fn finding<const FLAW: u8>() -> Broken {
    let failure = check::<Replica<FLAW>>(0..100).expect_err("a hundred seeds find it");
    println!("{failure}");
    failure.broken
}

#[test]
#[ignore = "long"]
fn saves_in_the_background_survive_power_cuts() {
    let seeds = seeds(20);
    let Summary { entries, power_cuts, snapshots, changes, .. } = survives::<{ log::HONEST }>(seeds.clone());
    assert!(
        seeds.end < seeds.start + 20
            || entries.min(power_cuts).min(snapshots).min(changes) > (seeds.end - seeds.start) / 2
    );
}

#[test]
#[ignore = "long"]
fn a_member_that_waits_for_its_saves_survives_them_too_and_a_seed_can_be_repeated() {
    assert_eq!(survives::<{ log::WAITS }>(0..10), survives::<{ log::WAITS }>(0..10));
}

#[test]
fn a_log_that_lies_about_its_sync_is_found() {
    let findings = [
        finding::<{ log::EARLY }>(),
        finding::<{ log::SOMETIMES_EARLY }>(),
        finding::<{ log::FORGETS_VOTES }>(),
        finding::<{ log::FORGETS_NAMES }>(),
    ];
    assert!(findings.iter().all(|broken| matches!(broken, Broken::Promise(_))), "{findings:?}");
}

#[test]
#[ignore = "long"]
fn a_log_that_trusts_torn_records_is_found() {
    finding::<{ log::TRUSTS_RECORDS }>();
}

#[test]
fn a_state_machine_that_skips_entries_is_found() {
    assert!(matches!(finding::<{ log::SKIPS_ENTRIES }>(), Broken::State(_)));
}

#[test]
fn a_log_that_drops_the_commit_index_is_found() {
    assert!(matches!(finding::<{ log::FORGETS_COMMIT }>(), Broken::Commit(_)));
}
