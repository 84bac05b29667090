//! The command `recover-shard`.
//!
//! The members decide whether a shard is lost. Each order tells them which members this command has not reached, so a member that only
//! the command reaches does not count as lost.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use raftring_member::ctl::Shards;
use serde_json::{Value, json};

use crate::changes::check_access;
use crate::client::Client;
use crate::exit::{Exit, Problem};
use crate::operation::{Outcome, at_any_member};
use crate::output::{Output, confirm, note};
use crate::shard_health::{counted, short_list};
use crate::survey::{Survey, cluster_of};
use crate::urls;

/// The members are asked again before an order if their responses are older than this.
const SURVEY_AGE_MAX: Duration = Duration::from_secs(5);

const DIFFERENT: &str = "a replica that differs, and whose state goes on if no other replica runs,";

/// Sends orders that say which members respond now.
struct Orders<'a> {
    client: &'a Client,
    survey: Survey,
    surveyed_at: Instant,
}

/// A refusal may concern only one shard, so the others are still recovered. Any other problem ends the command.
pub(crate) fn run(
    client: &Client,
    out: &Output,
    lists: &[String],
    lost: &[String],
    lost_replicas: &[String],
    is_confirmed: bool,
) -> Result<(), Problem> {
    for url in urls::split(lost).chain(urls::split(lost_replicas)) {
        urls::complete(url, "http")?;
    }
    let survey = Survey::take(client)?;
    let surveyed_at = Instant::now();
    let count = survey.view.shard_count().ok_or_else(|| {
        Exit::Refused
            .because("refused: `recover-shard` is for shards, and this cluster has no shards: see `recover`")
    })?;
    let shards = read_shards(lists, count)?;
    check_access(client, &survey)?;
    check_cluster(&survey)?;
    if survey.view.spread().is_none() && !is_any_leaderless(&survey, &shards) {
        return Err(
            Exit::Refused.because("refused: this cluster has every shard on every member, and these shards still have leaders, so they need no \
             recovery")
        );
    }
    let lost = read_lost(&survey, lost, &shards)?;
    let lost_replicas = read_lost_replicas(&survey, lost_replicas)?;
    warn_of_loss(&survey, &shards, &lost);
    if !is_confirmed {
        confirm(&format!("Recover {} of {}?", counted(shards.len()), cluster_of(&survey.view)))?;
    }

    let mut orders = Orders { client, survey, surveyed_at };
    if !lost.is_empty() {
        orders.send(json!({"call": "declare-lost", "urls": lost}))?;
        note(&format!("removed for good: {}", lost.join(", ")));
        // Otherwise each further survey would wait for those members.
        orders
            .survey
            .answers
            .retain(|address, _| !lost.contains(address) || client.endpoints.contains(address));
    }
    let mut results = Vec::new();
    for &shard in &shards {
        let result = orders.send(match &lost_replicas[..] {
            [] => json!({"call": "recover-shard", "shard": shard}),
            urls => json!({"call": "recover-without", "shard": shard, "urls": urls}),
        });
        // The line is printed at once, so that an interruption does not hide what was done.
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
    report_recoveries(out, &shards, &lost, &results)
}

impl Orders<'_> {
    fn send(&mut self, mut order: Value) -> Result<Outcome, Problem> {
        if self.surveyed_at.elapsed() > SURVEY_AGE_MAX {
            self.survey = self.survey.renew(self.client)?;
            self.surveyed_at = Instant::now();
        }
        let mut unreached = self.survey.members();
        unreached.retain(|url| self.survey.find(url).is_err());
        order["unreached"] = json!(unreached);
        at_any_member(self.client, &self.survey, None, |operation, _| operation.run(order.clone()))
    }
}

fn check_cluster(survey: &Survey) -> Result<(), Problem> {
    if survey.view.leader.is_none() {
        return Err(Exit::Refused.because(
            "refused: the root group has no leader: start a majority of all members, or restore a backup",
        ));
    }
    Ok(())
}

/// Returns the members that `--lost` names. They are declared lost only if one of the shards may need that.
fn read_lost(survey: &Survey, lists: &[String], shards: &[u16]) -> Result<Vec<String>, Problem> {
    let members = Vec::from_iter(survey.members());
    let mut lost = BTreeSet::new();
    for text in urls::split(lists) {
        let url = urls::among(text, &members)?;
        if !members.contains(&&url) {
            // The command may be repeated after an interruption.
            note(&format!("{url} is no member: it is removed already, or misspelled"));
        } else if survey.find(&url).is_ok() {
            return Err(Exit::Refused
                .because(format!("refused: {url} responds to this command, so it is not lost: repair the network, or stop it first")));
        } else {
            lost.insert(url);
        }
    }
    if !lost.is_empty() && !is_any_leaderless(survey, shards) {
        return Err(Exit::Refused.because(
            "refused: each of these shards has a leader, so no member was declared lost: to replace a dead member, `remove` it",
        ));
    }
    Ok(Vec::from_iter(lost))
}

/// True if no member hears a leader of one of these shards. With every shard on every member, a failed replica hears none either.
fn is_any_leaderless(survey: &Survey, shards: &[u16]) -> bool {
    let healths = Vec::from_iter(survey.reports().filter_map(|(_, report)| report.running_shards()));
    let hears_none = |health: &Shards, shard| {
        health.leaderless.contains(shard) || health.spread.is_none() && health.failed.contains(shard)
    };
    shards.iter().any(|shard| healths.iter().all(|health| hears_none(health, shard)))
}

/// Returns the members that `--lost-replica` names.
fn read_lost_replicas(survey: &Survey, lists: &[String]) -> Result<Vec<String>, Problem> {
    let members = Vec::from_iter(survey.members());
    let read =
        |text| match urls::among(text, &members)? {
            url if members.contains(&&url) => Ok(url),
            url => Err(Exit::Refused
                .because(format!("refused: {url} is no member: `raftring-ctl status` lists them"))),
        };
    urls::split(lists).map(read).collect()
}

fn warn_of_loss(survey: &Survey, shards: &[u16], lost: &[String]) {
    for url in survey.members() {
        match survey.find(url) {
            Err(_) if lost.contains(url) => note(&format!(
                "Warning: {url} will be removed for good. Make sure that it does not run: behind a partition it would serve on."
            )),
            Err(_) => {
                note(&format!("{url} does not respond. If it can start with its data, do that instead."))
            }
            Ok((_, report)) => {
                let own = Vec::from_iter(shards.iter().copied().filter(|shard| report.has_replica(*shard)));
                let (failed, running): (Vec<_>, Vec<_>) =
                    own.iter().partition(|shard| report.has_failed(**shard));
                let (different, running) = running.iter().partition(|shard| report.differs(Some(**shard)));
                let kinds = [("a replica", running), ("a failed replica", failed), (DIFFERENT, different)];
                for (what, own) in kinds {
                    if !own.is_empty() {
                        note(&format!("{url} has {what} of {}: {}", counted(own.len()), short_list(&own)));
                    }
                }
            }
        }
    }
    let has_survivor = |shard: &u16| survey.reports().any(|(_, report)| report.has_replica(*shard));
    let without_survivor =
        Vec::from_iter((0..survey.view.shard_count().unwrap_or(0)).filter(|it| !has_survivor(it)));
    if !lost.is_empty() && !without_survivor.is_empty() {
        note(&format!(
            "Warning: no member that responds has a replica of {}: {}. If all their members are removed, only a backup brings them back.",
            counted(without_survivor.len()),
            short_list(&without_survivor)
        ));
    }
    note("Warning: writes that the best running replica lacks are lost, even acknowledged ones.");
}

/// `results` are those of the first `shards`.
fn report_recoveries(
    out: &Output,
    shards: &[u16],
    declared_lost: &[String],
    results: &[Result<Outcome, Problem>],
) -> Result<(), Problem> {
    let mut recovered = Vec::new();
    let mut failed = Vec::new();
    for (at, shard) in shards.iter().enumerate() {
        match results.get(at) {
            Some(Ok(Outcome { url, index, term, .. })) => {
                recovered.push(json!({"shard": shard, "url": url, "last_term": term, "last_index": index}))
            }
            Some(Err(Problem { exit, message, .. })) => {
                failed.push(json!({"shard": shard, "error": exit, "message": message}))
            }
            None => failed.push(json!({"shard": shard, "error": Exit::Refused, "message": "not tried"})),
        }
    }
    let done = format!("Recovered {} of {}.", recovered.len(), counted(shards.len()));
    let mut lines = vec![&*done];
    if !recovered.is_empty() {
        lines.push("Next: `remove` the lost members that `status` still lists, and `wait --can-lose-voter`.");
        lines.push("Keep their data directories, which may have the only copy of the last writes.");
    }
    out.report_done(&json!({"recovered": recovered, "failed": failed, "lost": declared_lost}), &lines);
    let Some(last) = results.iter().rev().find_map(|result| result.as_ref().err()) else { return Ok(()) };
    // The other exit codes say that the command has had no effect.
    let has_effect = !recovered.is_empty() || !declared_lost.is_empty();
    let exit = if has_effect && last.exit != Exit::Unknown { Exit::Unhealthy } else { last.exit };
    Err(exit.because(format!("the recovery of {} has not succeeded", counted(failed.len()))))
}

/// Reads lists as `status` prints them. Returns each shard once, in order.
pub(crate) fn read_shards(lists: &[String], count: u16) -> Result<Vec<u16>, Problem> {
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
    use raftring_member::ctl::Report;

    use super::*;

    /// The members at the ports 1 and 2 respond, and list these shards as leaderless. The member at port 3 does not respond.
    fn survey(leaderless: [&[u16]; 2]) -> Survey {
        let urls = [1, 2, 3].map(|port| format!("http://127.0.0.1:{port}"));
        let report = |at: usize| Report {
            url: urls[at].clone(),
            voters: urls.to_vec(),
            shards: Some(Shards { leaderless: leaderless[at].to_vec(), ..Shards::default() }),
            ..Report::default()
        };
        Survey { answers: [0, 1].map(|at| (urls[at].clone(), Ok(report(at)))).into(), view: report(0) }
    }

    #[test]
    fn only_a_silent_member_is_declared_lost_and_only_for_a_shard_without_any_leader() {
        let survey = survey([&[4, 5], &[5]]);
        let read = |list: &str, shard| read_lost(&survey, &[list.to_owned()], &[shard]).map_err(|it| it.exit);
        assert_eq!(read("3, localhost:3 http://localhost:9", 5), Ok(vec!["http://127.0.0.1:3".to_owned()]));
        assert_eq!(read("3,2", 5), Err(Exit::Refused));
        assert_eq!(read("3", 4), Err(Exit::Refused));
    }

    #[test]
    fn a_member_whose_replica_has_failed_does_not_vouch_for_a_leader() {
        let mut survey = survey([&[5], &[]]);
        assert!(!is_any_leaderless(&survey, &[5]));
        let last = survey.answers.values_mut().flatten().last().expect("a member");
        last.shards.as_mut().expect("shards").failed.push(5);
        assert!(is_any_leaderless(&survey, &[4, 5]));
    }

    #[test]
    fn shards_are_read_as_status_lists_them() {
        let read = |text: &str| read_shards(&[text.to_owned()], 8).ok();
        assert_eq!(read("7, 0-2, 1"), Some(vec![0, 1, 2, 7]));
        for text in ["", "8", "6-8", "2-1", "-1", "all", "1 and 5 more", "65536"] {
            assert_eq!(read(text), None, "{text}");
        }
    }
}
