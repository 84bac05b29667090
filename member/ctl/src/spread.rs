//! The commands that only spread shards have: `suspend-moves`, `resume-moves` and `recover-shard`.

use std::collections::BTreeSet;
use std::time::Duration;

use jiff::SignedDuration;
use serde_json::json;

use crate::advice::Layout;
use crate::changes::{check_access, send};
use crate::client::Client;
use crate::exit::{Exit, Problem};
use crate::operation::{Outcome, at_any_member};
use crate::output::{Output, confirm, note};
use crate::shard_health::{counted, short_list};
use crate::survey::{Survey, cluster_of};
use crate::urls;

/// Returns the number of shards. `what` is the command or the flag that needs them spread.
pub(crate) fn require_spread(survey: &Survey, what: &str) -> Result<u16, Problem> {
    let has = match survey.view.layout() {
        Layout::Spread => return Ok(survey.view.shard_count().unwrap_or_default()),
        Layout::Everywhere => "every shard on every member",
        Layout::NoShards => "no shards",
    };
    Err(Exit::Refused.because(format!("refused: {what} is for spread shards, and this cluster has {has}")))
}

pub(crate) fn suspend_moves(client: &Client, out: &Output, time: Duration) -> Result<(), Problem> {
    let survey = Survey::take(client)?;
    require_spread(&survey, "`suspend-moves`")?;
    let time_ms = time.as_millis() as i64;
    send(client, &survey, None, &json!({"call": "suspend-moves", "time_ms": time_ms}))?;
    let time = SignedDuration::from_millis(time_ms);
    out.report_done(
        &json!({"suspended_ms": time_ms}),
        &[
            &format!("For {time:#} no silent member is replaced, and the shards are not rebalanced."),
            "Moves that have begun go on, and so do removals. `resume-moves` ends the suspension.",
        ],
    );
    Ok(())
}

pub(crate) fn resume_moves(client: &Client, out: &Output) -> Result<(), Problem> {
    let survey = Survey::take(client)?;
    require_spread(&survey, "`resume-moves`")?;
    send(client, &survey, None, &json!({"call": "resume-moves"}))?;
    out.report_done(&json!({"suspended_ms": 0}), &["Moves are not suspended."]);
    Ok(())
}

/// A refusal may concern only one shard, so the others are still recovered. Any other problem ends the command.
pub(crate) fn recover_shards(
    client: &Client,
    out: &Output,
    lists: &[String],
    is_confirmed: bool,
) -> Result<(), Problem> {
    let survey = Survey::take(client)?;
    let shards = read_shards(lists, require_spread(&survey, "`recover-shard`")?)?;
    check_access(client, &survey)?;
    if survey.view.leader.is_none() {
        return Err(Exit::Refused.because(
            "refused: the root group has no leader: start a majority of all members, or restore a backup",
        ));
    }
    warn_of_loss(&survey, &shards);
    if !is_confirmed {
        confirm(&format!("Recover {} of {}?", counted(shards.len()), cluster_of(&survey.view)))?;
    }
    let mut results = Vec::new();
    for &shard in &shards {
        let order = json!({"call": "recover-shard", "shard": shard});
        let result = at_any_member(client, &survey, None, |operation, _| operation.run(order.clone()));
        // At once, so that an interruption does not hide what was done.
        note(&match &result {
            Ok(Outcome { url, index, term, .. }) => {
                format!("shard {shard} goes on from its replica at {url}, after entry {index} of term {term}")
            }
            Err(problem) => format!("shard {shard}: {}", problem.message),
        });
        let is_last = result.as_ref().is_err_and(|problem| problem.exit != Exit::Refused);
        results.push(result);
        if is_last {
            break;
        }
    }
    report_recoveries(out, &shards, &results)
}

fn warn_of_loss(survey: &Survey, shards: &[u16]) {
    for url in survey.members() {
        let Ok((_, report)) = survey.find(url) else {
            note(&format!("{url} does not respond. If it can start with its data, do that instead."));
            continue;
        };
        let own = Vec::from_iter(shards.iter().copied().filter(|shard| report.has_replica(*shard)));
        if !own.is_empty() {
            note(&format!("{url} has a replica of {}: {}", counted(own.len()), short_list(&own)));
        }
    }
    note("Warning: writes that the best running replica lacks are lost, even acknowledged ones.");
}

/// `results` are those of the first `shards`.
fn report_recoveries(
    out: &Output,
    shards: &[u16],
    results: &[Result<Outcome, Problem>],
) -> Result<(), Problem> {
    let mut recovered = Vec::new();
    let mut failed = Vec::new();
    for (at, shard) in shards.iter().enumerate() {
        match results.get(at) {
            Some(Ok(Outcome { url, index, term, .. })) => {
                recovered.push(json!({"shard": shard, "url": url, "last_term": term, "last_index": index}))
            }
            Some(Err(Problem { exit, message })) => {
                failed.push(json!({"shard": shard, "error": exit, "message": message}))
            }
            None => failed.push(json!({"shard": shard, "error": Exit::Refused, "message": "not tried"})),
        }
    }
    let done = format!("Recovered {} of {}.", recovered.len(), counted(shards.len()));
    let mut lines = vec![&*done];
    if !recovered.is_empty() {
        lines.push("Never start the lost members with their data: `remove` them, and `wait --balanced`.");
    }
    out.report_done(&json!({"recovered": recovered, "failed": failed}), &lines);
    let Some(last) = results.iter().rev().find_map(|result| result.as_ref().err()) else { return Ok(()) };
    let exit = if recovered.is_empty() || last.exit == Exit::Unknown { last.exit } else { Exit::Unhealthy };
    Err(exit.because(format!("the recovery of {} has not succeeded", counted(failed.len()))))
}

/// Reads lists as `status` prints them. Returns each shard once, in order.
fn read_shards(lists: &[String], count: u16) -> Result<Vec<u16>, Problem> {
    let advice = format!("give shards from 0 to {}, as numbers or ranges", count.saturating_sub(1));
    let mut shards = BTreeSet::new();
    for item in urls::split(lists) {
        let (first, last) = item.split_once('-').unwrap_or((item, item));
        match (first.parse::<u16>(), last.parse()) {
            (Ok(first), Ok(last)) if first <= last && last < count => shards.extend(first..=last),
            _ => return Err(Exit::Usage.because(advice).at(item)),
        }
    }
    if shards.is_empty() { Err(Exit::Usage.because(advice)) } else { Ok(Vec::from_iter(shards)) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shards_are_read_as_status_lists_them() {
        let read = |text: &str| read_shards(&[text.to_owned()], 8).ok();
        assert_eq!(read("7, 0-2, 1"), Some(vec![0, 1, 2, 7]));
        for text in ["", "8", "6-8", "2-1", "-1", "all", "1 and 5 more", "65536"] {
            assert_eq!(read(text), None, "{text}");
        }
    }
}
