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
const RULES: [(Rule, u64); 52] = [
    (Rule::LogBeginsWithSnapshot, 0),
    (Rule::InitialMembersAreCounted, 2),
    (Rule::AllAreNew, 5),
    (Rule::ListsAreEqual, 32),
    (Rule::IdsAreNew, 6),
    (Rule::LearnerCatchesUp, 0),
    (Rule::OnlySilentIsReplaced, 0),
    (Rule::SnapshotNamesReceiver, 1),
    (Rule::BatchIsAcceptedOnce, 0),
    (Rule::BatchBelongsToTerm, 146),
    (Rule::LossIsCertain, 4),
    (Rule::SkippedIsUnknown, 102),
    (Rule::ReadHasLaterRequest, 10),
    (Rule::ReadWaitsForIndex, 0),
    (Rule::RoundNeedsMajority, 391),
    (Rule::RoundNeedsCommitInTerm, 58),
    (Rule::StateIsPublishedFirst, 24),
    (Rule::WorkIsInOrder, 1),
    (Rule::NoWriteIsInSnapshotTwice, 71),
    (Rule::ClientsAreInSnapshot, 0),
    (Rule::LogIsSynced, 1),
    (Rule::FrameOwnsItsBlocks, 82),
    (Rule::SegmentHasItsName, 7),
    (Rule::StateIsSynced, 9),
    (Rule::FileIsSynced, 0),
    (Rule::DirectoryIsSynced, 23),
    (Rule::OldFilesGoLast, 122),
    (Rule::OnlyNamedFileCounts, 51),
    (Rule::ErrorStopsMember, 122),
    (Rule::LastFrameIsRewritten, 57),
    (Rule::LogIsBounded, 10),
    (Rule::LearnerHasApplied, 166),
    (Rule::SlowBatchIsNotResent, 48),
    (Rule::SlowAppendIsNotResent, 137),
    (Rule::StalledLeaderTransfers, 172),
    (Rule::LostSnapshotIsReplaced, 239),
    (Rule::ClockIsChecked, 18),
    (Rule::TimeAdvances, 40),
    (Rule::AllSpeakProtocol, 15),
    (Rule::JoinerSpeaksProtocol, 393),
    (Rule::FencedWriteKeepsItsTerm, 42),
    (Rule::ReplicaIsNotPromoted, 0),
    (Rule::StopFinishesCalls, 34),
    (Rule::FailedSnapshotIsDiscarded, 11),
    (Rule::SnapshotKeepsReserve, 11),
    (Rule::UnneededSnapshotIsRemoved, 19),
    (Rule::RemovalIsDecidedAtOnce, 37),
    (Rule::UnfinishedRestoreIsRefused, 5),
    (Rule::IdentifiersJump, 3),
    (Rule::SegmentHasItsSize, 15),
    (Rule::StoppingVoterIsNotCounted, 137),
    (Rule::OldViewExpires, 290),
];

#[test]
#[ignore = "long"]
fn each_rule_that_is_switched_off_is_noticed() {
    assert_rules_are_noticed(run, &RULES);
}
