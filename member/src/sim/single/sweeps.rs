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
const RULES: [(Rule, u64); 53] = [
    (Rule::LogBeginsWithSnapshot, 0),
    (Rule::InitialMembersAreCounted, 2),
    (Rule::AllAreNew, 10),
    (Rule::ListsAreEqual, 32),
    (Rule::IdsAreNew, 10),
    (Rule::LearnerCatchesUp, 0),
    (Rule::OnlySilentIsReplaced, 0),
    (Rule::SnapshotNamesReceiver, 1),
    (Rule::BatchIsAcceptedOnce, 0),
    (Rule::BatchBelongsToTerm, 172),
    (Rule::LossIsCertain, 5),
    (Rule::SkippedIsUnknown, 104),
    (Rule::ReadHasLaterRequest, 10),
    (Rule::ReadWaitsForIndex, 0),
    (Rule::RoundNeedsMajority, 438),
    (Rule::RoundNeedsCommitInTerm, 58),
    (Rule::StateIsPublishedFirst, 24),
    (Rule::WorkIsInOrder, 1),
    (Rule::NoWriteIsInSnapshotTwice, 76),
    (Rule::ClientsAreInSnapshot, 0),
    (Rule::LogIsSynced, 1),
    (Rule::FrameOwnsItsBlocks, 87),
    (Rule::SegmentHasItsName, 7),
    (Rule::StateIsSynced, 12),
    (Rule::FileIsSynced, 0),
    (Rule::DirectoryIsSynced, 25),
    (Rule::OldFilesGoLast, 162),
    (Rule::OnlyNamedFileCounts, 52),
    (Rule::ErrorStopsMember, 135),
    (Rule::LastFrameIsRewritten, 58),
    (Rule::LogIsBounded, 10),
    (Rule::LearnerHasApplied, 283),
    (Rule::SlowBatchIsNotResent, 57),
    (Rule::SlowAppendIsNotResent, 220),
    (Rule::StalledLeaderTransfers, 172),
    (Rule::LostSnapshotIsReplaced, 290),
    (Rule::ClockIsChecked, 26),
    (Rule::TimeAdvances, 40),
    (Rule::AllSpeakProtocol, 15),
    (Rule::JoinerSpeaksProtocol, 394),
    (Rule::FencedWriteKeepsItsTerm, 44),
    (Rule::ReplicaIsNotPromoted, 0),
    (Rule::StopFinishesCalls, 36),
    (Rule::FailedSnapshotIsDiscarded, 12),
    (Rule::SnapshotKeepsReserve, 12),
    (Rule::UnneededSnapshotIsRemoved, 19),
    (Rule::RemovalIsDecidedAtOnce, 45),
    (Rule::UnfinishedRestoreIsRefused, 10),
    (Rule::IdentifiersJump, 3),
    (Rule::SegmentHasItsSize, 23),
    (Rule::StoppingVoterIsNotCounted, 140),
    (Rule::OldViewExpires, 357),
    (Rule::CallerStampsAppVersion, 774),
];

#[test]
#[ignore = "long"]
fn each_rule_that_is_switched_off_is_noticed() {
    assert_rules_are_noticed(run, &RULES);
}
