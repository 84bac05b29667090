//! The command `check`: compares the digests of the replicas, at one index for each shard.

use std::collections::BTreeMap;
use std::hash::{BuildHasher as _, RandomState};
use std::sync::Mutex;

use serde::Serialize;
use serde_json::{Value, json};

use crate::client::Client;
use crate::exit::{Exit, Problem};
use crate::operation::{Operation, Outcome, Setback, at_any_member};
use crate::output::{Output, escape, note};
use crate::rebuild::refuse_outdated;
use crate::recover_shards::read_shards;
use crate::report::Report;
use crate::shard_calls::{Sources, each_shard, lock, run_when_free};
use crate::shard_health::counted;
use crate::survey::Survey;

/// What a check has found in one shard, or in a cluster without shards.
#[derive(Default, Serialize)]
struct Verdict {
    shard: Option<u16>,
    index: u64,
    /// The digest at each member, by its URL.
    digests: BTreeMap<String, String>,
    /// The members whose digest is not that of a majority of those above.
    different: Vec<String>,
    /// Why each other replica was not compared, by the URL of its member.
    unchecked: BTreeMap<String, String>,
    /// Why the check has not begun.
    error: Option<String>,
    /// The members whose state machine has returned no digest. They are also in `unchecked`.
    #[serde(skip)]
    without_digest: Vec<String>,
    /// The members whose replica already counts as different, or as trusted.
    #[serde(skip)]
    marked: Vec<String>,
}

/// A member that has responded, and the address at which it has.
type Responder<'a> = (&'a String, &'a Report);

pub(crate) fn run(client: &Client, out: &Output, lists: &[String]) -> Result<(), Problem> {
    let survey = Survey::take(client)?;
    refuse_outdated(&survey)?;
    let verdicts = match survey.view.shard_count() {
        None if lists.is_empty() => {
            let id = new_id();
            at_any_member(client, &survey, None, |operation, _| begin(operation, None, id))?;
            vec![compare(client, &survey, None, id)?]
        }
        None => return Err(Exit::Usage.because("this cluster has no shards: name none")),
        Some(count) if lists.is_empty() => check_shards(client, &survey, &Vec::from_iter(0..count))?,
        Some(count) => check_shards(client, &survey, &read_shards(lists, count)?)?,
    };
    let silent = silent_members(&survey);
    let different = verdicts.iter().filter(|verdict| !verdict.different.is_empty()).count();
    let is_complete =
        silent.is_empty() && verdicts.iter().all(|it| it.unchecked.is_empty() && it.error.is_none());

    let mut lines = Vec::from_iter(verdicts.iter().flat_map(Verdict::lines));
    lines.extend(silent.iter().map(|url| format!("{url} does not respond, and was not compared")));
    let replicas: usize = verdicts.iter().map(|verdict| verdict.digests.len()).sum();
    if different == 0 && replicas > 0 {
        let scope = survey.view.shards.as_ref().map(|_| format!(" of {}", counted(verdicts.len())));
        lines.push(format!("No difference among {replicas} replicas{}.", scope.unwrap_or_default()));
    }
    let json =
        json!({"equal": different == 0, "complete": is_complete, "silent": silent, "checks": verdicts});
    out.result(&json, &Vec::from_iter(lines.iter().map(escape)))?;
    if different > 0 {
        let has_majorities = verdicts.iter().all(|it| it.different.len() < it.digests.len().max(1));
        let cure = match (&survey.view.shards, has_majorities) {
            (Some(_), true) => "run `rebuild-replica URL SHARD` for each replica that differs",
            (Some(_), false) => {
                "choose the replica to keep, and name it in `rebuild-replica URL SHARD --from URL`"
            }
            (None, true) => "start each member that differs with an empty data directory, one at a time",
            (None, false) => {
                "choose the member to keep: stop all members, and run `recover` with its data directory"
            }
        };
        Err(Exit::Unhealthy
            .because(format!("replicas differ: make the state machine deterministic, and {cure}")))
    } else if is_complete {
        Ok(())
    } else {
        Err(Exit::Unhealthy.because("not all replicas were compared"))
    }
}

fn silent_members(survey: &Survey) -> Vec<&String> {
    survey.members().into_iter().filter(|url| survey.find(url).is_err()).collect()
}

fn new_id() -> u64 {
    RandomState::new().hash_one(())
}

/// A shard that cannot be checked does not keep the others from it.
fn check_shards(client: &Client, survey: &Survey, shards: &[u16]) -> Result<Vec<Verdict>, Problem> {
    let sources = Sources::new(client, survey)?;
    let verdicts = Mutex::new(BTreeMap::new());
    each_shard("checking", shards, |_, shard| {
        let id = new_id();
        let verdict = match sources.at_any(shard, |operation| begin(operation, Some(shard), id)) {
            Ok(_) => compare(client, survey, Some(shard), id)?,
            Err(problem) if problem.exit == Exit::Unauthorized => return Err(problem),
            Err(problem) => {
                Verdict { shard: Some(shard), error: Some(problem.message), ..Verdict::default() }
            }
        };
        lock(&verdicts).insert(shard, verdict);
        Ok(())
    })?;
    Ok(std::mem::take(&mut *lock(&verdicts)).into_values().collect())
}

/// Each replica keeps its digest of the last copy of a check, and `Verdict::judge` compares only those of one index. So a check
/// with an unknown outcome can be repeated.
fn begin(operation: &Operation, shard: Option<u16>, id: u64) -> Result<Outcome, Setback> {
    run_when_free(operation, &json!({"call": "check", "shard": shard, "check": id}))
}

/// Compares the replicas of a shard that stay when the one at `url` is rebuilt, because the new replica may copy any of them.
/// Returns why one of them may be wrong. No replica is marked.
pub(crate) fn doubt_sources(client: &Client, survey: &Survey, shard: u16, url: &str) -> Option<String> {
    let mut others = with_replica(survey, Some(shard));
    others.retain(|(_, report)| report.url != url && !report.has_failed(shard));
    let id = new_id();
    let begins = |(address, report): &Responder<'_>| {
        Operation::new(client, address, report)
            .is_ok_and(|operation| begin(&operation, Some(shard), id).is_ok())
    };
    if others.len() < 2 {
        return None;
    }
    // A shard that takes no writes, as on full disks, may still need the rebuild.
    if !others.iter().any(begins) {
        note(&format!("shard {shard}: the other replicas could not be compared"));
        return None;
    }
    fetch_digests(client, &others, Some(shard), id).doubt()
}

fn with_replica(survey: &Survey, shard: Option<u16>) -> Vec<Responder<'_>> {
    let mut members = Vec::from_iter(survey.members().into_iter().filter_map(|url| survey.find(url).ok()));
    members.retain(|(_, report)| shard.is_none_or(|shard| report.has_replica(shard)));
    members
}

fn call(client: &Client, (address, report): Responder<'_>, order: &Value) -> Result<Outcome, Problem> {
    run_when_free(&Operation::new(client, address, report)?, order).map_err(|setback| setback.problem)
}

/// Fetches and judges the digests of a check that has begun.
fn fetch_digests(client: &Client, members: &[Responder<'_>], shard: Option<u16>, id: u64) -> Verdict {
    let mut verdict = Verdict { shard, ..Verdict::default() };
    let mut found = Vec::new();
    for &member in members {
        let url = member.1.url.clone();
        match call(client, member, &json!({"call": "digest", "shard": shard, "check": id})) {
            Ok(Outcome { index: 0, .. }) => _ = verdict.unchecked.insert(url, MISSED.to_owned()),
            Ok(Outcome { index, digest: Some(digest), marked, .. }) => {
                verdict.marked.extend(marked.then(|| url.clone()));
                found.push((url, index, digest));
            }
            Ok(_) => {
                verdict.without_digest.push(url.clone());
                verdict.unchecked.insert(url, NO_DIGEST.to_owned());
            }
            Err(problem) => _ = verdict.unchecked.insert(url, problem.message),
        }
    }
    verdict.judge(found);
    verdict
}

/// Finishes a check that has begun, and tells the members whose standing changes.
fn compare(client: &Client, survey: &Survey, shard: Option<u16>, id: u64) -> Result<Verdict, Problem> {
    let members = with_replica(survey, shard);
    let verdict = fetch_digests(client, &members, shard, id);
    if let Some(url) = verdict.without_digest.first().filter(|_| verdict.digests.is_empty()) {
        let cause = "refused: its state machine offers no digest: implement `StateMachine::digest`";
        return Err(Exit::Refused.because(cause).at(url));
    }
    let are_all_equal =
        verdict.different.is_empty() && verdict.unchecked.is_empty() && silent_members(survey).is_empty();
    for (address, report) in members {
        let mark = if verdict.different.contains(&report.url) {
            "mark-different"
        } else if are_all_equal && verdict.marked.contains(&report.url) {
            "mark-equal"
        } else {
            continue;
        };
        // The output has the result even if the member misses it.
        drop(call(client, (address, report), &json!({"call": mark, "shard": shard, "index": verdict.index})));
    }
    Ok(verdict)
}

const MISSED: &str = "it has missed the check, as when it restarts, gets a snapshot, or more than four checks run: check again";

const NO_DIGEST: &str = "`digest` has failed, as with a damaged database: see the log of that member";

impl Verdict {
    /// Each item is the URL of a member, the index at which it has met the check, and its digest.
    fn judge(&mut self, found: Vec<(String, u64, String)>) {
        self.index = found.iter().map(|(_, index, _)| *index).max().unwrap_or(0);
        for (url, index, digest) in found {
            if index == self.index {
                self.digests.insert(url, digest);
            } else {
                self.unchecked.insert(url, MISSED.to_owned());
            }
        }
        let has_majority =
            |digest| 2 * self.digests.values().filter(|it| *it == digest).count() > self.digests.len();
        self.different = self
            .digests
            .iter()
            .filter(|(_, digest)| !has_majority(*digest))
            .map(|(url, _)| url.clone())
            .collect();
    }

    /// Says why the replicas are not known to be equal. A state machine that offers no digest raises no doubt.
    fn doubt(&self) -> Option<String> {
        if !self.different.is_empty() {
            return Some(format!("their digests are {}", self.list_digests()));
        }
        let offers_no_digest = self.digests.is_empty() && !self.without_digest.is_empty();
        let (url, cause) = self.unchecked.first_key_value().filter(|_| !offers_no_digest)?;
        Some(format!("{url} was not compared: {cause}"))
    }

    fn list_digests(&self) -> String {
        Vec::from_iter(self.digests.iter().map(|(url, digest)| format!("{digest} at {url}"))).join(", ")
    }

    fn lines(&self) -> Vec<String> {
        let place = self.shard.map(|shard| format!("shard {shard}: ")).unwrap_or_default();
        let mut lines = Vec::from_iter(self.error.iter().map(|error| format!("{place}not checked: {error}")));
        if !self.different.is_empty() {
            let digests = self.list_digests();
            let who = if self.different.len() == self.digests.len() {
                "no majority agrees".to_owned()
            } else {
                format!("the state differs at {}", self.different.join(", "))
            };
            lines.push(format!("{place}{who}; the digests at index {} are {digests}", self.index));
        }
        lines.extend(
            self.unchecked.iter().map(|(url, cause)| format!("{place}{url} was not compared: {cause}")),
        );
        lines
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn judged(found: &[(&str, u64, &str)]) -> Verdict {
        let mut verdict = Verdict::default();
        verdict.judge(
            found.iter().map(|(url, index, digest)| (url.to_string(), *index, digest.to_string())).collect(),
        );
        verdict
    }

    #[test]
    fn the_replicas_outside_a_majority_differ_and_only_one_index_is_compared() {
        assert_eq!(judged(&[("a", 7, "x"), ("b", 7, "y"), ("c", 7, "x")]).different, ["b"]);
        assert_eq!(judged(&[("a", 7, "x"), ("b", 7, "y")]).different, ["a", "b"]);
        let repeated = judged(&[("a", 7, "x"), ("b", 9, "y"), ("c", 9, "y")]);
        assert_eq!(
            (repeated.different.len(), Vec::from_iter(repeated.unchecked.into_keys())),
            (0, vec!["a".to_owned()])
        );
    }

    #[test]
    fn a_replica_that_was_not_compared_raises_a_doubt_unless_none_offers_a_digest() {
        assert_eq!(judged(&[("a", 7, "x"), ("b", 7, "x")]).doubt(), None);
        let missed = judged(&[("a", 7, "x"), ("b", 9, "x")]);
        assert_eq!(missed.doubt(), Some(format!("a was not compared: {MISSED}")));

        let mut silent = Verdict::default();
        silent.unchecked.insert("a".to_owned(), "no response".to_owned());
        assert_eq!(silent.doubt().as_deref(), Some("a was not compared: no response"));
        silent.unchecked.insert("b".to_owned(), NO_DIGEST.to_owned());
        silent.without_digest.push("b".to_owned());
        assert_eq!(silent.doubt(), None);
    }
}
