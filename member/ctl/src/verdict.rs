//! The first line of `status` and of the page: whether the cluster serves.

use crate::shard_health::{ShardHealth, counted};
use crate::survey::Survey;

pub(crate) fn of(survey: &Survey, problems: usize) -> String {
    let view = &survey.view;
    let shards = ShardHealth::of(survey);
    let leaderless = shards.as_ref().map_or(0, |shards| shards.down().len());
    let count = usize::from(view.shard_count().unwrap_or(0));
    if view.voters.is_empty() {
        "The cluster has not started yet.".to_owned()
    } else if view.leader.is_none() {
        // A process with an empty directory is not the voter that had its URL.
        let has_data = |url: &&String| survey.find(url).is_ok_and(|(_, report)| report.cluster.is_some());
        let responding = view.voters.iter().filter(has_data).count();
        let cause = format!("it has no leader, and {responding} of its {} voters respond", view.voters.len());
        match count - leaderless.min(count) {
            0 => format!("The cluster is down: {cause}."),
            led => format!("The cluster is down, apart from {led} of its {}: {cause}.", counted(count)),
        }
    } else if leaderless > 0 {
        format!("The cluster is partly down: there is no leader for {leaderless} of its {}.", counted(count))
    } else if problems == 0 {
        "The cluster is healthy.".to_owned()
    } else {
        format!("The cluster is up, and has {problems} problem{}.", if problems == 1 { "" } else { "s" })
    }
}
