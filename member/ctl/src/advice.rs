//! Words the cures of refusals and obstacles with the commands that the cluster has.

use raftring_member::Cure;
use raftring_member::ctl::{ClusterKind, Finding};
use serde::Deserialize;
use serde_json::Value;

/// The fields that a member sends beside the `message` of a refusal.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Diagnosis {
    reason: String,
    /// A list of [`Cure`]s. It is parsed late, because a later release may send actions that this one does not know.
    cure: Value,
}

impl Diagnosis {
    pub(crate) fn describe(&self, message: &str, cluster: ClusterKind) -> String {
        for_operator(message, &self.reason, &self.cure, cluster)
    }
}

pub(crate) fn describe(finding: &Finding, cluster: ClusterKind) -> String {
    for_operator(&finding.message, &finding.reason, &finding.cure, cluster)
}

/// Returns the member's `message`, unless a cure is a command here or does not fit the cluster.
fn for_operator(message: &str, reason: &str, cure: &Value, cluster: ClusterKind) -> String {
    let cure = Vec::<Cure>::deserialize(cure).ok();
    cure.and_then(|cure| reword(reason, &cure, cluster)).unwrap_or_else(|| message.to_owned())
}

/// Returns `None` if the library's own advice suits an operator.
fn reword(reason: &str, cure: &[Cure], cluster: ClusterKind) -> Option<String> {
    if cure.iter().all(|action| is_possible(action, cluster) && own_words(action).is_none()) {
        return None;
    }
    let possible = cure.iter().filter(|action| is_possible(action, cluster));
    let texts =
        Vec::from_iter(possible.map(|action| own_words(action).unwrap_or_else(|| action.to_string())));
    // A fixed program does not repair a state that differs already.
    let needs_both = matches!(cure, [Cure::FixProgram, Cure::RebuildReplica { .. }]);
    let conjunction = if needs_both { ", and then " } else { ", or " };
    Some(format!("{reason}: {}", texts.join(conjunction)))
}

fn is_possible(action: &Cure, cluster: ClusterKind) -> bool {
    match action {
        Cure::RecoverCluster => cluster == ClusterKind::NoShards,
        Cure::RecoverShard { .. } | Cure::RebuildReplica { .. } => cluster != ClusterKind::NoShards,
        Cure::CancelRemoval { .. } => cluster != ClusterKind::Everywhere,
        _ => true,
    }
}

/// Words the actions for which the library's message names one of its calls, or a setting that needs no name.
fn own_words(action: &Cure) -> Option<String> {
    let text = match action {
        Cure::ChooseMember => "`raftring-ctl status` lists them",
        Cure::ChooseVoter => "choose a voter that `raftring-ctl status` lists",
        Cure::AddCertificate { .. } => &action.to_string(),
        Cure::FindFailure => "its log says why",
        Cure::TryReplica => "it has moved",
        Cure::UseSpreadShards => "the command is for spread shards",
        Cure::RestartFailedShards => "restart the members at which `raftring-ctl status` shows failed shards",
        Cure::CancelRemoval { url } => &format!("take it back with `cancel-removal {url}` first"),
        Cure::RebuildReplica { shard, url } => {
            &format!("run `rebuild-replica {url} {shard}` if the other replicas are right")
        }
        Cure::RebuildReplicas => "rebuild the replicas that `raftring-ctl status` names",
        Cure::ChooseReplica => "name the right replica in `choose-replica URL SHARD` if all differ",
        Cure::ChooseSource { shard } => {
            &format!("name the member with the right replica in `choose-replica URL {shard}`")
        }
        Cure::ChooseDirectory => "stop all members and run `recover` with the data directory that is right",
        Cure::RecoverWithout { shard, urls } => &format!(
            "give those replicas up with `recover-shard {shard} --lost-replica {}` if their files cannot be put back",
            urls.join(",")
        ),
        Cure::ResumeMoves => "run `resume-moves`",
        Cure::DeclareLost { urls } => &format!(
            "make sure that they are lost for good and name them in `recover-shard --lost {}`",
            urls.join(",")
        ),
        Cure::RecoverShard { shard: Some(shard) } => {
            &format!("run `recover-shard {shard}` if its majority is lost and one replica still works")
        }
        Cure::RecoverShard { shard: None } => "see `recover-shard` if only shards have lost their majority",
        Cure::RecoverCluster => "see `recover` if most disks are lost",
        _ => return None,
    };
    Some(text.to_owned())
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use clap::CommandFactory as _;
    use raftring_member::{Failure, Refusal};
    use serde_json::json;

    use super::*;
    use crate::cli::Cli;
    use crate::error_samples::{URL, failures, obstacles, problems, refusals};
    use crate::exit::Problem;

    const CLUSTERS: [ClusterKind; 3] = [ClusterKind::NoShards, ClusterKind::Everywhere, ClusterKind::Spread];

    fn text_of(refusal: &Refusal, cluster: ClusterKind) -> String {
        reword(&refusal.reason(), &refusal.cure(), cluster).unwrap_or_else(|| refusal.to_string())
    }

    /// Settings are allowed, because this program cannot know what the application calls them.
    #[track_caller]
    fn assert_names_only_commands(text: &str) {
        for quoted in text.split('`').skip(1).step_by(2) {
            let name = quoted.trim_start_matches("raftring-ctl ").split(' ').next().unwrap_or_default();
            let is_setting = ["log_bytes", "members", "timeout"].contains(&name);
            assert!(is_setting || Cli::command().find_subcommand(name).is_some(), "{text}");
        }
    }

    #[test]
    fn no_refusal_recommends_a_command_that_the_layout_lacks() {
        for refusal in [Refusal::NoLeader, Refusal::RemovalPending(URL.to_owned())] {
            let text = text_of(&refusal, ClusterKind::Everywhere);
            assert!(!text.contains("`recover`") && !text.contains("cancel"), "{text}");
        }
        let [no_shards, _, spread] = CLUSTERS.map(|cluster| text_of(&Refusal::NoLeader, cluster));
        assert!(spread.contains("`recover-shard`") && !spread.contains("`recover`"), "{spread}");
        assert!(no_shards.contains("`recover`") && !no_shards.contains("`recover-shard`"), "{no_shards}");
    }

    #[test]
    fn a_replica_that_differs_needs_a_fixed_program_and_then_a_rebuild() {
        let problem =
            raftring_member::Problem::DifferentReplica { shard: Some(2), url: URL.to_owned(), index: 7 };
        let text = reword(&problem.reason(), &problem.cure(), ClusterKind::Spread).expect("a command helps");
        assert!(text.contains("fix the program, and then "), "{text}");
    }

    #[test]
    fn no_message_names_a_call_of_the_library() {
        for refusal in refusals() {
            // Only writes get these refusals.
            if !matches!(refusal, Refusal::UnknownClient | Refusal::Deposed) {
                for cluster in CLUSTERS {
                    assert_names_only_commands(&text_of(&refusal, cluster));
                }
            }
        }
        for obstacle in obstacles() {
            let text = reword(&obstacle.reason(), &obstacle.cure(), ClusterKind::Spread);
            assert_names_only_commands(&text.unwrap_or_else(|| obstacle.to_string()));
        }
        for problem in problems() {
            assert_names_only_commands(&problem.to_string());
        }
        for failure in failures() {
            // This program runs no state machine.
            if !matches!(failure, Failure::Restore(_)) {
                assert_names_only_commands(&Problem::of_file(Path::new("data"), failure).message);
            }
        }
    }

    #[test]
    fn a_message_without_a_known_cure_is_shown_as_it_is() {
        let message = "no member has this URL: `status()` lists them";
        let describe = |json| {
            let diagnosis: Diagnosis = serde_json::from_value(json).expect("valid");
            diagnosis.describe(message, ClusterKind::NoShards)
        };
        let with_action = |action| json!({"reason": "no `status()`", "cure": [{"action": action, "new": 1}]});
        assert_eq!(describe(json!({})), message);
        assert_eq!(describe(with_action("later")), message);
        assert_eq!(describe(with_action("choose_member")), "no `status()`: `raftring-ctl status` lists them");
    }
}
