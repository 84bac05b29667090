//! The random runs.

use super::World;
use crate::rules::Rule;
use crate::sim::Broken;
use crate::sim::counts::Counts;
use crate::sim::sweeps::{assert_repeats, assert_rules_are_noticed, assert_seeds_pass, without_panic};

const COUNTERS_OF_SHARDS: [&str; 14] = [
    "damaged_replicas",
    "rebuilds",
    "submits",
    "failed_calls",
    "failed_shards",
    "shard_transfers",
    "shard_fetches",
    "flush_notices",
    "relayed",
    "deleted_replicas",
    "restores_in_parts",
    "refused_recoveries",
    "set_aside",
    "impairments",
];

fn run(seed: u64, counts: &mut Counts) -> Result<(), Broken> {
    without_panic(|| World::new(seed, counts).run())
}

#[test]
fn no_write_is_lost_or_applied_twice_and_no_read_is_old() {
    assert_seeds_pass(run, &COUNTERS_OF_SHARDS);
}

#[test]
fn a_seed_repeats_its_run() {
    assert_repeats(run);
}

/// Each rule with a seed that notices it. Scenarios in the other files notice the other rules.
const RULES: [(Rule, u64); 51] = [
    (Rule::LogBeginsWithSnapshot, 0),
    (Rule::InitialMembersAreCounted, 2),
    (Rule::AllAreNew, 10),
    (Rule::ListsAreEqual, 32),
    (Rule::IdsAreNew, 12),
    (Rule::LearnerCatchesUp, 0),
    (Rule::OnlySilentIsReplaced, 0),
    (Rule::SnapshotNamesReceiver, 2),
    (Rule::BatchIsAcceptedOnce, 0),
    (Rule::BatchBelongsToTerm, 181),
    (Rule::LossIsCertain, 6),
    (Rule::SkippedIsUnknown, 107),
    (Rule::ReadHasLaterRequest, 10),
    (Rule::ReadWaitsForIndex, 0),
    (Rule::RoundNeedsMajority, 464),
    (Rule::RoundNeedsCommitInTerm, 72),
    (Rule::StateIsPublishedFirst, 24),
    (Rule::WorkIsInOrder, 1),
    (Rule::NoWriteIsInSnapshotTwice, 76),
    (Rule::ClientsAreInSnapshot, 0),
    (Rule::LogIsSynced, 1),
    (Rule::FrameOwnsItsBlocks, 87),
    (Rule::SegmentHasItsName, 7),
    (Rule::StateIsSynced, 12),
    (Rule::FileIsSynced, 0),
    (Rule::DirectoryIsSynced, 27),
    (Rule::OldFilesGoLast, 213),
    (Rule::OnlyNamedFileCounts, 74),
    (Rule::ErrorStopsMember, 135),
    (Rule::LastFrameIsRewritten, 61),
    (Rule::LogIsBounded, 10),
    (Rule::LearnerHasApplied, 318),
    (Rule::SlowBatchIsNotResent, 57),
    (Rule::SlowAppendIsNotResent, 265),
    (Rule::StalledLeaderTransfers, 323),
    (Rule::LostSnapshotIsReplaced, 400),
    (Rule::ClockIsChecked, 32),
    (Rule::TimeAdvances, 42),
    (Rule::FencedWriteKeepsItsTerm, 44),
    (Rule::ReplicaIsNotPromoted, 0),
    (Rule::StopFinishesCalls, 41),
    (Rule::FailedSnapshotIsDiscarded, 14),
    (Rule::SnapshotKeepsReserve, 14),
    (Rule::UnneededSnapshotIsRemoved, 19),
    (Rule::RemovalIsDecidedAtOnce, 53),
    (Rule::UnfinishedRestoreIsRefused, 10),
    (Rule::IdentifiersJump, 3),
    (Rule::SegmentHasItsSize, 31),
    (Rule::StoppingVoterIsNotCounted, 141),
    (Rule::OldViewExpires, 382),
    (Rule::CallerStampsAppVersion, 802),
];

#[test]
#[ignore = "long"]
fn each_rule_that_is_switched_off_is_noticed() {
    assert_rules_are_noticed(run, &RULES);
}
