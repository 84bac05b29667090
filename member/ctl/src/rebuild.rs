//! The command `rebuild-replica`.

use std::thread;
use std::time::Duration;

use serde_json::json;

use crate::changes::{send, survey_for};
use crate::check::doubt_sources;
use crate::client::Client;
use crate::exit::{Exit, Problem};
use crate::operation::Operation;
use crate::output::{Output, note};
use crate::recover_shards::read_shards;
use crate::shard_calls::run_when_free;
use crate::shard_health::short_list;
use crate::survey::Survey;

/// The highest `Config::election_timeout`.
const REPORT_WAIT_MAX: Duration = Duration::from_secs(30);

pub(crate) fn run(
    client: &Client,
    out: &Output,
    url: &str,
    lists: &[String],
    from: Option<&str>,
) -> Result<(), Problem> {
    let (survey, url) = survey_for(client, url)?;
    let count = survey.view.shard_count().ok_or_else(|| {
        Exit::Refused.because(
            "refused: this cluster has no shards: stop that member, move its data directory away, and start it again",
        )
    })?;
    let shards = skip_missing(&survey, &url, read_shards(lists, count)?);
    let source = from.map(|from| survey_for(client, from)).transpose()?.map(|(_, source)| source);
    if source.as_ref() == Some(&url) {
        return Err(Exit::Usage.because("--from names the replica to keep: give another member"));
    }
    refuse_outdated(&survey)?;

    let mut begun = Vec::new();
    let mut problem = None;
    for &shard in &shards {
        let chosen = match &source {
            Some(source) => choose_source(client, &survey, shard, source),
            None => require_equal_sources(client, &survey, shard, &url),
        };
        let order = json!({"call": "rebuild-replica", "shard": shard, "url": url});
        match chosen.and_then(|()| send(client, &survey, None, &order)) {
            Ok(()) => begun.push(shard),
            Err(setback) => {
                problem = Some(setback.at(format!("shard {shard}")));
                break;
            }
        }
    }
    if !begun.is_empty() {
        report_begun(out, &url, &begun);
        if let Some(source) = source {
            note(&format!(
                "All replicas but that at {source} count as different now. Rebuild them too, and run `check`."
            ));
        }
    }
    match problem {
        None => Ok(()),
        Some(problem) if begun.is_empty() => Err(problem),
        Some(problem) => {
            let rest = short_list(&shards[begun.len()..]);
            Err(Exit::Unhealthy.because(format!("{}; repeat the command for {rest}", problem.message)))
        }
    }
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

fn report_begun(out: &Output, url: &str, shards: &[u16]) {
    let noun = if shards.len() == 1 { "shard" } else { "shards" };
    out.report_done(
        &json!({"url": url, "rebuilding": shards}),
        &[
            &format!("Rebuilding {noun} {} of {url} from the other replicas. `wait --can-lose-voter` waits for that.", short_list(shards)),
            "That member keeps the old files in its data directory as replaced-shard-*: delete them once you know the cause.",
        ],
    );
}

/// Marks all replicas but the one at `source` as different. They then leave the leadership to that one, which a new replica copies.
fn choose_source(client: &Client, survey: &Survey, shard: u16, source: &str) -> Result<(), Problem> {
    let mark = |url: &str, call: &str| {
        let (address, report) = survey.find(url)?;
        let operation = Operation::new(client, address, report)?;
        let outcome = run_when_free(&operation, &json!({"call": call, "shard": shard}));
        outcome.map(drop).map_err(|setback| setback.problem.at_member(address))
    };
    mark(source, "mark-trusted")?;
    let runs_replica =
        |url: &String| survey.find(url).is_ok_and(|(_, it)| it.has_replica(shard) && !it.has_failed(shard));
    for url in survey.members().into_iter().filter(|url| *url != source && runs_replica(url)) {
        mark(url, "mark-different")?;
    }
    // The member that decides must have the leader's next report.
    thread::sleep(Duration::from_millis(survey.view.election_timeout_ms).min(REPORT_WAIT_MAX));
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
