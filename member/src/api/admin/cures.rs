//! Cures in JSON. This writes what the `Deserialize` of `Cure` reads, because the routes also work without the feature `serde`.

use serde_json::{Value, json};

use crate::Cure;

pub(super) fn to_json(cure: &[Cure]) -> Value {
    cure.iter().map(action_to_json).collect()
}

fn action_to_json(cure: &Cure) -> Value {
    let action = |name: &str| json!({"action": name});
    match cure {
        Cure::Retry => action("retry"),
        Cure::TryAnotherMember => action("try_another_member"),
        Cure::TryReplica => action("try_replica"),
        Cure::Wait => action("wait"),
        Cure::GoOn => action("go_on"),
        Cure::SlowDown => action("slow_down"),
        Cure::CheckOutcome => action("check_outcome"),
        Cure::CorrectArguments => action("correct_arguments"),
        Cure::ChooseMember => action("choose_member"),
        Cure::ChooseVoter => action("choose_voter"),
        Cure::NewClient => action("new_client"),
        Cure::AwaitLeadership => action("await_leadership"),
        Cure::ReadLogs => action("read_logs"),
        Cure::FindFailure => action("find_failure"),
        Cure::FixProgram => action("fix_program"),
        Cure::FixRestore => action("fix_restore"),
        Cure::UseSpreadShards => action("use_spread_shards"),
        Cure::RepairNetwork => action("repair_network"),
        Cure::RepairDisk => action("repair_disk"),
        Cure::RepairDirectory => action("repair_directory"),
        Cure::RaiseFileLimit => action("raise_file_limit"),
        Cure::ProvideResource => action("provide_resource"),
        Cure::SetClock => action("set_clock"),
        Cure::StartMembers => action("start_members"),
        Cure::RestartFailedShards => action("restart_failed_shards"),
        Cure::RebuildReplicas => action("rebuild_replicas"),
        Cure::UpgradeMembers => action("upgrade_members"),
        Cure::UpgradeProgram => action("upgrade_program"),
        Cure::ChooseReplica => action("choose_replica"),
        Cure::ChooseDirectory => action("choose_directory"),
        Cure::AddMember => action("add_member"),
        Cure::RemoveLostMembers => action("remove_lost_members"),
        Cure::RemoveAllowedUrl => action("remove_allowed_url"),
        Cure::VacateUrl => action("vacate_url"),
        Cure::ResumeMoves => action("resume_moves"),
        Cure::Rejoin => action("rejoin"),
        Cure::RecoverCluster => action("recover_cluster"),
        Cure::RecoverFromThisMember => action("recover_from_this_member"),
        Cure::RestoreBackup => action("restore_backup"),
        Cure::CorrectSetting { setting } => json!({"action": "correct_setting", "setting": setting}),
        Cure::RaiseSetting { setting } => json!({"action": "raise_setting", "setting": setting}),
        Cure::AddCertificate { url } => json!({"action": "add_certificate", "url": url}),
        Cure::Upgrade { url } => json!({"action": "upgrade", "url": url}),
        Cure::MakeRoom { url } => json!({"action": "make_room", "url": url}),
        Cure::StopMembers { urls } => json!({"action": "stop_members", "urls": urls}),
        Cure::RestartMember { url } => json!({"action": "restart_member", "url": url}),
        Cure::CancelRemoval { url } => json!({"action": "cancel_removal", "url": url}),
        Cure::MoveMember { url } => json!({"action": "move_member", "url": url}),
        Cure::DeclareLost { urls } => json!({"action": "declare_lost", "urls": urls}),
        Cure::RebuildReplica { shard, url } => {
            json!({"action": "rebuild_replica", "shard": shard, "url": url})
        }
        Cure::ChooseSource { shard } => json!({"action": "choose_source", "shard": shard}),
        Cure::RecoverWithout { shard, urls } => {
            json!({"action": "recover_without", "shard": shard, "urls": urls})
        }
        Cure::RecoverShard { shard } => json!({"action": "recover_shard", "shard": shard}),
    }
}

#[cfg(all(test, feature = "serde"))]
mod tests {
    use super::*;
    use crate::error_samples::{errors, failures, obstacles, problems, refusals};
    use crate::{Error, Failure, MoveObstacle, Problem, Refusal};

    #[test]
    fn each_cure_is_read_as_it_was_written() {
        let mut cure = vec![Cure::RaiseFileLimit, Cure::ChooseDirectory];
        cure.extend(errors().iter().flat_map(Error::cure));
        cure.extend(refusals().iter().flat_map(Refusal::cure));
        cure.extend(failures().iter().flat_map(Failure::cure));
        cure.extend(obstacles().iter().flat_map(MoveObstacle::cure));
        cure.extend(problems().iter().flat_map(Problem::cure));
        assert_eq!(serde_json::from_value::<Vec<Cure>>(to_json(&cure)).expect("valid cures"), cure);
    }
}
