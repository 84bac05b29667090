//! The kinds of errors, the exit codes and the JSON of cures, on which programs, alerts and supervisors rely.

use std::io;
use std::sync::Arc;

use raftring_member::{Cure, Error, Failure, MoveObstacle, Place, Problem, Refusal};

fn text() -> String {
    "a".to_owned()
}

fn io_error() -> Arc<io::Error> {
    Arc::new(io::Error::other("a"))
}

#[test]
fn the_kinds_of_errors() {
    let errors = [Error::Refused(Refusal::Busy), Error::Unknown, Error::AppliedBefore, Error::WouldDeadlock];
    assert_eq!(errors.map(|error| error.kind()), ["busy", "unknown", "applied_before", "would_deadlock"]);
}

#[test]
fn the_kinds_of_refusals_and_which_are_transient() {
    for (refusal, kind, is_transient) in [
        (Refusal::NoLeader, "no_leader", true),
        (Refusal::NoCommit, "no_commit", true),
        (Refusal::CatchingUp, "catching_up", true),
        (Refusal::LeaderBehind, "leader_behind", true),
        (Refusal::NoLink, "no_link", true),
        (Refusal::SlowLink, "slow_link", true),
        (Refusal::Busy, "busy", true),
        (Refusal::Behind, "behind", true),
        (Refusal::TooLarge, "too_large", false),
        (Refusal::Ended, "ended", false),
        (Refusal::Panicked, "panicked", false),
        (Refusal::UnknownClient, "unknown_client", false),
        (Refusal::OldNumber, "old_number", false),
        (Refusal::Url(text()), "url", false),
        (Refusal::NotAMember, "not_a_member", false),
        (Refusal::LastVoter, "last_voter", false),
        (Refusal::TooManyAllowed, "too_many_allowed", false),
        (Refusal::Deposed, "deposed", false),
        (Refusal::NotAVoter, "not_a_voter", false),
        (Refusal::Snapshot(text()), "snapshot", false),
        (Refusal::NoMajorityWithout, "no_majority_without", false),
        (Refusal::RemovalPending(text()), "removal_pending", false),
        (Refusal::Changing, "changing", true),
        (Refusal::CannotLead(text()), "cannot_lead", false),
        (Refusal::Outdated(text()), "outdated", false),
        (Refusal::UrlInUse, "url_in_use", false),
        (Refusal::NoCertificate(text()), "no_certificate", false),
        (Refusal::ShardFailed(text()), "shard_failed", false),
        (Refusal::SlowDisk, "slow_disk", true),
        (Refusal::FullDisk, "full_disk", false),
        (Refusal::Leaving, "leaving", false),
        (Refusal::NoMajorityInShard(7), "no_majority_in_shard", false),
        (Refusal::NoReplica, "no_replica", false),
        (Refusal::NoRoom, "no_room", false),
        (Refusal::NotSpread, "not_spread", false),
        (Refusal::RemovalIsFinal, "removal_is_final", false),
        (Refusal::Cancelled, "cancelled", false),
        (Refusal::NotLost, "not_lost", false),
        (Refusal::NoSurvivor, "no_survivor", false),
        (Refusal::StillReached(vec![(text(), text())]), "still_reached", false),
        (Refusal::MaybeCutOff(vec![text()]), "maybe_cut_off", false),
        (Refusal::TooFewWitnesses, "too_few_witnesses", false),
        (Refusal::SurvivorIsImpaired(text()), "survivor_is_impaired", false),
        (Refusal::ShardIsFull, "shard_is_full", false),
        (Refusal::Overloaded, "overloaded", true),
        (Refusal::NothingToRebuild, "nothing_to_rebuild", false),
        (Refusal::NotAllUpgraded, "not_all_upgraded", false),
        (Refusal::NoMajorityToCopy(7), "no_majority_to_copy", false),
        (Refusal::LeaderDiffers, "leader_differs", false),
        (Refusal::MostReplicasFailed(text()), "most_replicas_failed", false),
        (
            Refusal::NeedsFailedReplicas { shard: 7, urls: vec![text()], cause: text() },
            "needs_failed_replicas",
            false,
        ),
        (Refusal::ReplicaIsDown(text()), "replica_is_down", false),
        (Refusal::ReplicaIsBehind(text()), "replica_is_behind", false),
    ] {
        assert_eq!((refusal.kind(), refusal.is_transient()), (kind, is_transient));
    }
}

#[test]
fn the_kinds_and_the_exit_codes_of_failures() {
    for (failure, kind, exit_code) in [
        (Failure::Config { setting: "url", advice: text() }, "config", 78),
        (Failure::OtherCluster { own: text(), other: text(), place: Place::Backup }, "other_cluster", 78),
        (
            Failure::OtherCluster { own: text(), other: text(), place: Place::Member(text()) },
            "other_cluster",
            1,
        ),
        (Failure::OtherUrl(text()), "other_url", 1),
        (Failure::Locked, "locked", 1),
        (Failure::NoData, "no_data", 78),
        (Failure::NotJoined(text()), "not_joined", 1),
        (Failure::Removed, "removed", 0),
        (Failure::Disk(io_error()), "disk", 1),
        (Failure::Damaged(text()), "damaged", 1),
        (Failure::Format(text()), "format", 78),
        (Failure::StateAhead(7), "state_ahead", 78),
        (Failure::Restore(io_error()), "restore", 1),
        (Failure::Panicked(text()), "panicked", 1),
        (Failure::Start(text()), "start", 1),
        (Failure::NotEmpty, "not_empty", 78),
        (Failure::Backup(text()), "backup", 78),
        (Failure::Unrestored, "unrestored", 78),
        (Failure::Clock, "clock", 1),
        (Failure::Diverged(7), "diverged", 1),
        (Failure::Open(io_error()), "open", 1),
        (Failure::WouldDeadlock, "would_deadlock", 1),
        (Failure::Elsewhere(text()), "elsewhere", 1),
        (Failure::Layout(text()), "layout", 78),
        (Failure::AppVersion { needed: 2, supported: 1 }, "app_version", 78),
        (Failure::Outdated(text()), "outdated", 1),
    ] {
        assert_eq!((failure.kind(), failure.exit_code()), (kind, exit_code));
    }
}

#[test]
fn the_kinds_of_obstacles() {
    for (obstacle, kind) in [
        (MoveObstacle::Suspended, "suspended"),
        (MoveObstacle::ManySilent, "many_silent"),
        (MoveObstacle::Silent, "silent"),
        (MoveObstacle::NoRoom, "no_room"),
        (MoveObstacle::NoSnapshot, "no_snapshot"),
        (MoveObstacle::NoLeader, "no_leader"),
        (MoveObstacle::Recovering, "recovering"),
        (MoveObstacle::Stalled, "stalled"),
        (MoveObstacle::Impaired, "impaired"),
    ] {
        assert_eq!(obstacle.kind(), kind);
    }
}

#[test]
fn the_kinds_of_problems() {
    for (problem, kind) in [
        (Problem::BrokenLink(text(), text()), "broken_link"),
        (Problem::SlowMember(text()), "slow_member"),
        (Problem::HungDisk(text()), "hung_disk"),
        (Problem::HungStateMachine(text()), "hung_state_machine"),
        (Problem::FullDisk(text()), "full_disk"),
        (Problem::FillingDisk(text()), "filling_disk"),
        (Problem::WrongClock(text()), "wrong_clock"),
        (Problem::StalledMove(7, text()), "stalled_move"),
        (Problem::MissingZone(text()), "missing_zone"),
        (Problem::SimilarZones("a".to_owned(), "A".to_owned()), "similar_zones"),
        (Problem::ZoneHoldsShards("a".to_owned()), "zone_holds_shards"),
        (Problem::ZoneHoldsRootGroup("a".to_owned()), "zone_holds_root_group"),
        (Problem::FailedReplica { shard: 7, url: text(), cause: text() }, "failed_replica"),
        (Problem::FailedShard { shard: 7, cause: text() }, "failed_shard"),
        (Problem::FailedMove { shard: 7, url: text(), cause: text() }, "failed_move"),
        (Problem::DifferentReplica { shard: Some(7), url: text(), index: 7 }, "different_replica"),
        (Problem::NoReplicaToCopy { shard: Some(7) }, "no_replica_to_copy"),
        (Problem::NoReplicaToCopy { shard: None }, "no_replica_to_copy"),
        (Problem::LaggingMember(text()), "lagging_member"),
    ] {
        assert_eq!(problem.kind(), kind);
    }
}

#[cfg(feature = "serde")]
#[test]
fn the_json_of_cures() {
    use serde_json::json;

    for (cure, expected) in [
        (Cure::Retry, json!({"action": "retry"})),
        (Cure::TryAnotherMember, json!({"action": "try_another_member"})),
        (Cure::TryReplica, json!({"action": "try_replica"})),
        (Cure::Wait, json!({"action": "wait"})),
        (Cure::GoOn, json!({"action": "go_on"})),
        (Cure::SlowDown, json!({"action": "slow_down"})),
        (Cure::CheckOutcome, json!({"action": "check_outcome"})),
        (Cure::CorrectArguments, json!({"action": "correct_arguments"})),
        (Cure::ChooseMember, json!({"action": "choose_member"})),
        (Cure::ChooseVoter, json!({"action": "choose_voter"})),
        (Cure::NewClient, json!({"action": "new_client"})),
        (Cure::AwaitLeadership, json!({"action": "await_leadership"})),
        (Cure::ReadLogs, json!({"action": "read_logs"})),
        (Cure::FindFailure, json!({"action": "find_failure"})),
        (Cure::FixProgram, json!({"action": "fix_program"})),
        (Cure::FixRestore, json!({"action": "fix_restore"})),
        (Cure::CorrectSetting { setting: text() }, json!({"action": "correct_setting", "setting": "a"})),
        (Cure::RaiseSetting { setting: text() }, json!({"action": "raise_setting", "setting": "a"})),
        (Cure::AddCertificate { url: text() }, json!({"action": "add_certificate", "url": "a"})),
        (Cure::Upgrade { url: Some(text()) }, json!({"action": "upgrade", "url": "a"})),
        (Cure::UpgradeMembers, json!({"action": "upgrade_members"})),
        (Cure::UpgradeProgram, json!({"action": "upgrade_program"})),
        (Cure::UseSpreadShards, json!({"action": "use_spread_shards"})),
        (Cure::RepairNetwork, json!({"action": "repair_network"})),
        (Cure::MakeRoom { url: Some(text()) }, json!({"action": "make_room", "url": "a"})),
        (Cure::RepairDisk, json!({"action": "repair_disk"})),
        (Cure::RepairDirectory, json!({"action": "repair_directory"})),
        (Cure::RaiseFileLimit, json!({"action": "raise_file_limit"})),
        (Cure::ProvideResource, json!({"action": "provide_resource"})),
        (Cure::SetClock, json!({"action": "set_clock"})),
        (Cure::StartMembers, json!({"action": "start_members"})),
        (Cure::StopMembers { urls: vec![text()] }, json!({"action": "stop_members", "urls": ["a"]})),
        (Cure::RestartMember { url: text() }, json!({"action": "restart_member", "url": "a"})),
        (Cure::RestartFailedShards, json!({"action": "restart_failed_shards"})),
        (
            Cure::RebuildReplica { shard: 7, url: text() },
            json!({"action": "rebuild_replica", "shard": 7, "url": "a"}),
        ),
        (Cure::RebuildReplicas, json!({"action": "rebuild_replicas"})),
        (Cure::ChooseReplica, json!({"action": "choose_replica"})),
        (Cure::AddMember, json!({"action": "add_member"})),
        (Cure::RemoveLostMembers, json!({"action": "remove_lost_members"})),
        (Cure::RemoveAllowedUrl, json!({"action": "remove_allowed_url"})),
        (Cure::CancelRemoval { url: text() }, json!({"action": "cancel_removal", "url": "a"})),
        (Cure::MoveMember { url: text() }, json!({"action": "move_member", "url": "a"})),
        (Cure::VacateUrl, json!({"action": "vacate_url"})),
        (Cure::ResumeMoves, json!({"action": "resume_moves"})),
        (Cure::Rejoin, json!({"action": "rejoin"})),
        (Cure::DeclareLost { urls: vec![text()] }, json!({"action": "declare_lost", "urls": ["a"]})),
        (Cure::RecoverShard { shard: Some(7) }, json!({"action": "recover_shard", "shard": 7})),
        (Cure::RecoverCluster, json!({"action": "recover_cluster"})),
        (Cure::RecoverFromThisMember, json!({"action": "recover_from_this_member"})),
        (Cure::RestoreBackup, json!({"action": "restore_backup"})),
        (Cure::ChooseSource { shard: 7 }, json!({"action": "choose_source", "shard": 7})),
        (
            Cure::RecoverWithout { shard: 7, urls: vec!["a".to_owned()] },
            json!({"action": "recover_without", "shard": 7, "urls": ["a"]}),
        ),
        (Cure::ChooseDirectory, json!({"action": "choose_directory"})),
    ] {
        assert_eq!(json!(cure), expected);
        assert_eq!(serde_json::from_value::<Cure>(expected).expect("a cure"), cure);
    }
}

#[cfg(feature = "serde")]
#[test]
fn the_json_of_problems() {
    use serde_json::json;

    assert_eq!(json!(Problem::NoReplicaToCopy { shard: Some(7) }), json!({"NoReplicaToCopy": {"shard": 7}}));
    assert_eq!(json!(Problem::LaggingMember("a".to_owned())), json!({"LaggingMember": "a"}));
}
