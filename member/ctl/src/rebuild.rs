//! The command `rebuild-replica`.

use serde_json::json;

use crate::changes::{send, survey_for};
use crate::client::Client;
use crate::exit::{Exit, Problem};
use crate::output::Output;
use crate::recover_shards::read_shards;
use crate::shard_health::short_list;
use crate::survey::Survey;

pub(crate) fn run(client: &Client, out: &Output, url: &str, lists: &[String]) -> Result<(), Problem> {
    let (survey, url) = survey_for(client, url)?;
    let count = survey.view.shard_count().ok_or_else(|| {
        Exit::Refused.because(
            "refused: this cluster has no shards: stop that member, move its data directory away, and start it again",
        )
    })?;
    let shards = read_shards(lists, count)?;
    refuse_outdated(&survey)?;
    for (at, shard) in shards.iter().enumerate() {
        send(client, &survey, None, &json!({"call": "rebuild-replica", "shard": shard, "url": url}))
            .map_err(|problem| match &shards[..at] {
                [] => problem.at(format!("shard {shard}")),
                begun => problem.at(format!(
                    "the rebuild of {} has begun, but not that of shard {shard}",
                    short_list(begun)
                )),
            })?;
    }
    let noun = if shards.len() == 1 { "shard" } else { "shards" };
    out.report_done(
        &json!({"url": url, "rebuilding": shards}),
        &[
            &format!("Rebuilding {noun} {} of {url} from the other replicas. `wait --can-lose-voter` waits for that.", short_list(&shards)),
            "That member keeps the old files in its data directory as replaced-shard-*: delete them once you know the cause.",
        ],
    );
    Ok(())
}

/// A member of 0.4.0 would answer that it does not know the call.
pub(crate) fn refuse_outdated(survey: &Survey) -> Result<(), Problem> {
    match survey.reports().find(|(_, report)| report.app_version.is_none()) {
        Some((_, report)) => Err(Exit::Refused.because(format!(
            "refused: {} is of an earlier release, which does not have this call: upgrade it first",
            report.url
        ))),
        None => Ok(()),
    }
}
