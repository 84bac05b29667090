//! The commands `rebuild-replica` and `choose-replica`.

use serde_json::json;

use crate::changes::{send, survey_for};
use crate::check::doubt_sources;
use crate::client::Client;
use crate::exit::{Exit, Problem};
use crate::output::{Output, note};
use crate::recover_shards::read_shards;
use crate::shard_health::short_list;
use crate::survey::Survey;

pub(crate) fn run(
    client: &Client,
    out: &Output,
    url: &str,
    lists: &[String],
    from: Option<&str>,
) -> Result<(), Problem> {
    let (survey, url) = survey_for(client, url)?;
    let shards = skip_missing(&survey, &url, read_shards(lists, count_shards(&survey)?)?);
    let source = from.map(|from| survey_for(client, from)).transpose()?.map(|(_, source)| source);
    if source.as_ref() == Some(&url) {
        return Err(Exit::Usage.because("--from names the replica to keep: give another member"));
    }

    let (begun, result) = in_turn(&shards, |shard| {
        let order = match &source {
            Some(source) => json!({"call": "rebuild-from", "shard": shard, "url": url, "from": source}),
            None => {
                require_equal_sources(client, &survey, shard, &url)?;
                json!({"call": "rebuild-replica", "shard": shard, "url": url})
            }
        };
        send(client, &survey, None, &order)
    });
    if !begun.is_empty() {
        report_begun(out, &url, begun);
        if let Some(source) = source {
            note(&others_differ(&source));
        }
    }
    result
}

pub(crate) fn choose(client: &Client, out: &Output, url: &str, lists: &[String]) -> Result<(), Problem> {
    let (survey, url) = survey_for(client, url)?;
    let shards = read_shards(lists, count_shards(&survey)?)?;
    let (chosen, result) = in_turn(&shards, |shard| {
        send(client, &survey, None, &json!({"call": "choose-replica", "shard": shard, "url": url}))
    });
    if !chosen.is_empty() {
        out.report_done(
            &json!({"url": url, "chosen": chosen}),
            &[
                &format!("Only the replica at {url} is copied now, in {}.", name_shards(chosen)),
                &others_differ(&url),
            ],
        );
    }
    result
}

fn others_differ(source: &str) -> String {
    format!(
        "All replicas but that at {source} count as different now. `check` clears those that are equal to it: rebuild the others."
    )
}

fn count_shards(survey: &Survey) -> Result<u16, Problem> {
    survey.view.shard_count().ok_or_else(|| {
        Exit::Refused.because(
            "refused: this cluster has no shards: stop the member that is wrong, move its data directory away, and start it again",
        )
    })
}

/// Makes a call for one shard after the other, until one fails. Also returns the shards for which it has succeeded.
fn in_turn(shards: &[u16], call: impl Fn(u16) -> Result<(), Problem>) -> (&[u16], Result<(), Problem>) {
    for (at, &shard) in shards.iter().enumerate() {
        let Err(problem) = call(shard) else { continue };
        let problem = problem.at(format!("shard {shard}"));
        let (done, rest) = shards.split_at(at);
        if done.is_empty() {
            return (done, Err(problem));
        }
        // The other exit codes would say that the command has had no effect.
        let advice = format!("{}; repeat the command for {}", problem.message, short_list(rest));
        return (done, Err(Exit::Unhealthy.because(advice)));
    }
    (shards, Ok(()))
}

/// A rebuilt spread replica may be at another member, so a command that is repeated goes on with those that are left. If none is
/// left, a member says why.
fn skip_missing(survey: &Survey, url: &str, shards: Vec<u16>) -> Vec<u16> {
    let Ok((_, report)) = survey.find(url) else { return shards };
    let (present, missing): (Vec<_>, Vec<_>) = shards.iter().partition(|shard| report.has_replica(**shard));
    if present.is_empty() || missing.is_empty() {
        return shards;
    }
    note(&format!("{url} has no replica of these shards, which are skipped: {}", short_list(&missing)));
    present
}

/// A new replica copies the leader. If that were wrong, the two would outvote the last right replica at the next check.
fn require_equal_sources(client: &Client, survey: &Survey, shard: u16, url: &str) -> Result<(), Problem> {
    doubt_sources(client, survey, shard, url).map_or(Ok(()), |doubt| {
        Err(Exit::Refused.because(format!(
            "refused: the other replicas are not known to agree ({doubt}): choose the one to copy, and name it with --from"
        )))
    })
}

fn name_shards(shards: &[u16]) -> String {
    let noun = if shards.len() == 1 { "shard" } else { "shards" };
    format!("{noun} {}", short_list(shards))
}

fn report_begun(out: &Output, url: &str, shards: &[u16]) {
    out.report_done(
        &json!({"url": url, "rebuilding": shards}),
        &[
            &format!("Rebuilding {} of {url} from the other replicas. `wait --can-lose-voter` waits for that.", name_shards(shards)),
            "That member keeps the old files in its data directory as replaced-shard-*: delete them once you know the cause.",
        ],
    );
}
