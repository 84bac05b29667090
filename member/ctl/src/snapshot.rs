//! The command `snapshot`.

use std::collections::BTreeSet;
use std::sync::Mutex;

use raftring_member::ctl::{Report, Shards};
use serde_json::json;

use crate::client::Client;
use crate::exit::{Exit, Problem};
use crate::operation::Operation;
use crate::output::{Output, table};
use crate::report;
use crate::shard_calls::{call_shard, each_shard, lock};
use crate::shard_health::short_list;
use crate::survey::Survey;

/// A member is given up after this many refusals of shards that have not failed there, because each may take its `Config::timeout`.
const REFUSALS_MAX: usize = 6;

/// The result at one member.
#[derive(Default)]
struct Renewed {
    /// With shards, this is the highest index.
    index: Option<u64>,
    /// The shards that have a new snapshot.
    shards: BTreeSet<u16>,
    /// The spread shards of which the member has no replica.
    elsewhere: BTreeSet<u16>,
    problem: Option<Problem>,
}

pub(crate) fn run(client: &Client, out: &Output) -> Result<(), Problem> {
    let survey = Survey::take(client)?;
    // The members are called one at a time, because a snapshot may hold up the calls of its member.
    let renew = |url: &str| {
        let found = survey.find(url).and_then(|(address, report)| match &report.shards {
            Some(shards) => Ok(renew_shards(client, address, report, shards)),
            None => renew_whole(client, address, report),
        });
        found.unwrap_or_else(|problem| Renewed { problem: Some(problem), ..Renewed::default() })
    };
    let results = Vec::from_iter(survey.members().into_iter().map(|url| (url, renew(url))));
    let (mut members, mut rows, mut failed) = (Vec::new(), Vec::new(), Vec::new());
    for (url, Renewed { index, shards, elsewhere, problem }) in &results {
        let error = problem.as_ref().map(|problem| problem.message.clone());
        let mut member = json!({"url": url, "index": index, "error": error});
        let mut row =
            [url.to_string(), String::new(), String::new(), String::new(), error.unwrap_or_default()];
        match survey.view.shard_count() {
            None => row[1] = index.map(|index| index.to_string()).unwrap_or_default(),
            // Only a member itself says which spread shards it has.
            Some(_) if survey.view.spread().is_some() && survey.find(url).is_err() => {
                member["shards"] = 0.into();
                member["missing"] = json!(null);
            }
            Some(count) => {
                let own = (0..count).filter(|shard| !elsewhere.contains(shard));
                let missing = Vec::from_iter(own.filter(|shard| !shards.contains(shard)));
                row[2] = format!("{} of {}", shards.len(), shards.len() + missing.len());
                row[3] = short_list(&missing);
                (member["shards"], member["missing"]) = (shards.len().into(), missing.into());
            }
        }
        members.push(member);
        rows.push(row);
        failed.extend(problem.as_ref().map(|problem| (url.as_str(), problem.exit)));
    }
    let lines = table(["URL", "SNAPSHOT INDEX", "SHARDS", "MISSING", "ERROR"], &rows);
    out.report_done(&json!({"members": members}), &Vec::from_iter(lines.iter().map(String::as_str)));
    let Some(&(_, first)) = failed.first() else { return Ok(()) };
    let has_effect = results.iter().any(|(_, renewed)| renewed.index.is_some());
    let is_alike = !has_effect && failed.iter().all(|(_, exit)| *exit == first);
    let urls = Vec::from_iter(failed.iter().map(|(url, _)| *url)).join(", ");
    let which = if survey.view.shards.is_some() { " of the missing shards" } else { "" };
    Err(if is_alike { first } else { Exit::Unhealthy }.because(format!("no new snapshot{which} at {urls}")))
}

fn renew_whole(client: &Client, address: &str, report: &Report) -> Result<Renewed, Problem> {
    let outcome = Operation::new(client, address, report)?.run(json!({"call": "snapshot"}));
    let index = outcome.map_err(|setback| setback.of_snapshot().problem)?.index;
    Ok(Renewed { index: Some(index), ..Renewed::default() })
}

/// Goes on after a refusal, which may concern only that shard.
fn renew_shards(client: &Client, address: &str, report: &Report, shards: &Shards) -> Renewed {
    let (own, elsewhere): (Vec<_>, _) = (0..shards.count).partition(|shard| report.has_replica(*shard));
    let has_moved = |shard| {
        report.spread().is_some()
            && report::fetch(client, address)
                .is_ok_and(|now| now.state == "running" && !now.has_replica(shard))
    };
    let state = Mutex::new((Renewed { elsewhere: BTreeSet::from_iter(elsewhere), ..Renewed::default() }, 0));
    let ended = each_shard("snapshots", &own, |_, shard| {
        let result = call_shard(&Operation::new(client, address, report)?, "snapshot", shard);
        let (renewed, refusals) = &mut *lock(&state);
        match result {
            Ok(outcome) => {
                renewed.index = renewed.index.max(Some(outcome.index));
                renewed.shards.insert(shard);
            }
            Err(setback) if setback.problem.exit != Exit::Refused => return Err(setback.problem),
            Err(_) if has_moved(shard) => _ = renewed.elsewhere.insert(shard),
            Err(setback) => {
                let problem = setback.problem.at(format!("shard {shard}"));
                *refusals += usize::from(!shards.failed.contains(&shard));
                if *refusals >= REFUSALS_MAX {
                    return Err(problem);
                }
                renewed.problem.get_or_insert(problem);
            }
        }
        Ok(())
    });
    let renewed = std::mem::take(&mut lock(&state).0);
    Renewed { problem: ended.err().or(renewed.problem), ..renewed }
}
