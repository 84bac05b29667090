//! The command `check`: compares the digests of the replicas, at one index for each shard.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher as _, RandomState};
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::thread;
use std::time::{Duration, Instant};

use raftring_member::ctl::{Report, Ruling, Sample, doubted_sources, tally};
use serde::Serialize;
use serde_json::{Value, json};

use crate::changes::send;
use crate::client::{Client, RETRY_PAUSE};
use crate::exit::{Exit, Problem};
use crate::operation::{Operation, Outcome, Setback, at_any_member};
use crate::output::{Output, escape, note};
use crate::recover_shards::read_shards;
use crate::shard_calls::{Sources, each_shard, lock, run_when_free};
use crate::shard_health::counted;
use crate::survey::Survey;

/// A removal stops comparing after so many shards at which a call has failed, because each such call may take a timeout.
const FAILED_COMPARISONS_MAX: usize = 3;

/// A removal waits so long for one digest. A state machine that hangs must not keep its member from being removed.
const DIGEST_TIME_MAX: Duration = Duration::from_secs(30);

/// A stored verdict reaches a replica within a few heartbeats. One that is cut off from the root group gets it later.
const MARK_TIME_MAX: Duration = Duration::from_secs(10);

/// What a check has found in one shard, or in a cluster without shards.
#[derive(Default, Serialize)]
struct Verdict {
    shard: Option<u16>,
    index: u64,
    /// The digest at each member, by its URL.
    digests: BTreeMap<String, String>,
    /// The members whose digest is not that of a majority of those above that have a say.
    different: Vec<String>,
    /// Why each other replica was not compared, by the URL of its member.
    unchecked: BTreeMap<String, String>,
    /// Why the check has not begun.
    error: Option<String>,
    /// The members whose state machine has returned no digest. They are also in `unchecked`.
    #[serde(skip)]
    without_digest: Vec<String>,
    /// Why the cluster has not stored this result.
    #[serde(skip_serializing_if = "Option::is_none")]
    unstored: Option<String>,
    /// The replicas with those digests, by the URLs of their members.
    #[serde(skip)]
    replicas: BTreeMap<String, (Sample, Ruling)>,
    /// The ids of further replicas that differ, although they were not compared.
    #[serde(skip)]
    doubted_sources: BTreeSet<u64>,
}

/// A digest, with the URL of its member and the index at which that member has applied the check.
struct Found {
    url: String,
    index: u64,
    sample: Sample,
}

/// A member that has responded, and the address at which it has responded.
type Responder<'a> = (&'a String, &'a Report);

pub(crate) fn run(client: &Client, out: &Output, lists: &[String]) -> Result<(), Problem> {
    let survey = Survey::take(client)?;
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
    let is_stored = verdicts.iter().all(|it| it.unstored.is_none());

    let mut lines = Vec::from_iter(verdicts.iter().flat_map(Verdict::lines));
    lines.extend(silent.iter().map(|url| format!("{url} does not respond, and was not compared")));
    if different == 0 {
        lines.extend(describe_agreement(&verdicts));
    }
    let json =
        json!({"equal": different == 0, "complete": is_complete, "silent": silent, "checks": verdicts});
    out.result(&json, &Vec::from_iter(lines.iter().map(escape)))?;
    if different > 0 {
        let has_majorities = verdicts.iter().all(|it| it.different.len() < it.digests.len().max(1));
        let cure = match (&survey.view.shards, has_majorities) {
            (Some(_), true) => "run `rebuild-replica URL SHARD` for each replica that differs",
            (Some(_), false) => {
                "name the replica that is right in `choose-replica URL SHARD`; then rebuild the others"
            }
            (None, true) => "start each member that differs with an empty data directory, one at a time",
            (None, false) => {
                "choose the member to keep: stop all members, and run `recover` with its data directory"
            }
        };
        Err(Exit::Unhealthy
            .because(format!("replicas differ: make the state machine deterministic, and {cure}")))
    } else if !is_complete {
        Err(Exit::Unhealthy.because("not all replicas were compared"))
    } else if !is_stored {
        Err(Exit::Unhealthy.because("some replicas still count as different"))
    } else {
        Ok(())
    }
}

/// Says what was compared, if no replica differs. A single digest proves nothing.
fn describe_agreement(verdicts: &[Verdict]) -> Vec<String> {
    let scope = |some: &[&Verdict]| {
        let has_shards = some.iter().any(|verdict| verdict.shard.is_some());
        if has_shards { format!(" of {}", counted(some.len())) } else { String::new() }
    };
    let compared = Vec::from_iter(verdicts.iter().filter(|verdict| verdict.digests.len() > 1));
    let single = Vec::from_iter(verdicts.iter().filter(|verdict| verdict.digests.len() == 1));
    let mut lines = Vec::new();
    if !compared.is_empty() {
        let replicas: usize = compared.iter().map(|verdict| verdict.digests.len()).sum();
        lines.push(format!("No difference among {replicas} replicas{}.", scope(&compared)));
    }
    let copied = Vec::from_iter(compared.iter().copied().filter(|verdict| verdict.count_origins() == 1));
    if !copied.is_empty() {
        let scope = scope(&copied);
        lines.push(format!(
            "The replicas{scope} are copies of one replica, so they would agree even if that was wrong."
        ));
    }
    if !single.is_empty() {
        lines.push(format!("Only one replica{} was checked, and compared with no other.", scope(&single)));
    }
    lines
}

fn silent_members(survey: &Survey) -> Vec<&String> {
    survey.members().into_iter().filter(|url| survey.find(url).is_err()).collect()
}

fn new_id() -> u64 {
    RandomState::new().hash_one(())
}

/// A shard that cannot be checked does not keep the others from being checked.
fn check_shards(client: &Client, survey: &Survey, shards: &[u16]) -> Result<Vec<Verdict>, Problem> {
    let sources = Sources::new(client, survey)?;
    let verdicts = Mutex::new(BTreeMap::new());
    each_shard("checking", shards, |_, shard| {
        let id = new_id();
        let verdict = match sources.at_any(shard, |operation, _| begin(operation, Some(shard), id)) {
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
/// Returns why one of them may be wrong. No replica is marked, and those that are marked already are never copied.
pub(crate) fn doubt_sources(client: &Client, survey: &Survey, shard: u16, url: &str) -> Option<String> {
    let mut others = with_replica(survey, Some(shard));
    others.retain(|(_, report)| report.url != url);
    let may_be_hidden = survey.view.spread().is_none_or(|spread| others.len() + 1 < spread.replicas.into());
    others.retain(|(_, report)| !report.has_failed(shard) && !report.differs(Some(shard)));
    if others.is_empty() {
        return None;
    }
    if others.len() == 1 {
        // A member that only this command does not reach would count for the majority, and could be copied.
        let silent = silent_members(survey).into_iter().find(|it| *it != url && may_be_hidden)?;
        return Some(format!("{silent} does not respond, and was not compared"));
    }
    // A shard that takes no writes, as on full disks, may still need the rebuild.
    let Some(id) = try_to_begin(client, &others, shard) else {
        note(&format!("shard {shard}: the other replicas could not be compared"));
        return None;
    };
    fetch_digests(client, &others, Some(shard), id, false).doubt()
}

/// Checks the spread shards of a member that is to be removed, whose replicas may be the last right ones. A stored difference keeps
/// a wrong replica from being copied, and all others from being deleted. A member that does not respond deletes nothing.
pub(crate) fn check_before_removal(client: &Client, survey: &Survey, url: &str) -> Result<(), Problem> {
    let Ok((_, leaving)) = survey.find(url) else { return Ok(()) };
    let client = &client.with_order_time_max(DIGEST_TIME_MAX);
    let shards = 0..survey.view.shard_count().unwrap_or(0);
    let shards = Vec::from_iter(shards.filter(|shard| leaving.has_replica(*shard)));
    let failures = AtomicUsize::new(0);
    let verdicts = Mutex::new(BTreeMap::new());
    each_shard("checking", &shards, |_, shard| {
        if failures.load(Relaxed) < FAILED_COMPARISONS_MAX {
            let begun = try_to_begin(client, &with_replica(survey, Some(shard)), shard);
            let verdict = begun.and_then(|id| compare(client, survey, Some(shard), id).ok());
            let has_failed =
                verdict.as_ref().is_none_or(|it| it.unchecked.values().any(|cause| cause != MISSED));
            failures.fetch_add(has_failed.into(), Relaxed);
            lock(&verdicts).extend(verdict.map(|verdict| (shard, verdict)));
        }
        Ok(())
    })?;

    let verdicts = std::mem::take(&mut *lock(&verdicts));
    let is_compared = |verdict: &&Verdict| verdict.digests.contains_key(url) && verdict.digests.len() > 1;
    let uncompared = shards.len() - verdicts.values().filter(is_compared).count();
    if uncompared > 0 {
        note(&format!("{} could not be compared by `StateMachine::digest`", counted(uncompared)));
    }
    let different = Vec::from_iter(verdicts.values().filter(|verdict| !verdict.different.is_empty()));
    for line in different.iter().flat_map(|verdict| verdict.lines()) {
        note(&line);
    }
    if different.iter().any(|verdict| verdict.unstored.is_some() && !verdict.changes().is_empty()) {
        return Err(Exit::Refused
            .because("refused: replicas differ, and the cluster does not know that: repeat the command"));
    }
    Ok(())
}

/// Asks each member once, if it knows a leader. Returns the id of the check.
fn try_to_begin(client: &Client, members: &[Responder<'_>], shard: u16) -> Option<u64> {
    let id = new_id();
    let has_leader = |(_, report): &&Responder<'_>| {
        report.shards.as_ref().is_some_and(|it| !it.leaderless.contains(&shard))
    };
    let begins = |(address, report): &Responder<'_>| {
        Operation::new(client, address, report)
            .is_ok_and(|operation| begin(&operation, Some(shard), id).is_ok())
    };
    members.iter().filter(has_leader).any(begins).then_some(id)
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
fn fetch_digests(
    client: &Client,
    members: &[Responder<'_>],
    shard: Option<u16>,
    id: u64,
    has_asked_all: bool,
) -> Verdict {
    let mut verdict = Verdict { shard, ..Verdict::default() };
    let mut found = Vec::new();
    for &member in members {
        let url = member.1.url.clone();
        match call(client, member, &json!({"call": "digest", "shard": shard, "check": id})) {
            Ok(Outcome { index: 0, .. }) => _ = verdict.unchecked.insert(url, MISSED.to_owned()),
            Ok(Outcome { index, digest: Some(digest), replica, marked, copy, source, .. }) => {
                let source = source.or_else(|| copy.then_some(UNKNOWN_SOURCE));
                let sample = Sample { id: replica, digest, is_marked: marked, source };
                found.push(Found { url, index, sample });
            }
            Ok(_) => {
                verdict.without_digest.push(url.clone());
                verdict.unchecked.insert(url, NO_DIGEST.to_owned());
            }
            Err(problem) => _ = verdict.unchecked.insert(url, problem.message),
        }
    }
    verdict.judge(found, has_asked_all);
    verdict
}

/// Finishes a check that has begun, and stores its result if that changes which replicas differ.
fn compare(client: &Client, survey: &Survey, shard: Option<u16>, id: u64) -> Result<Verdict, Problem> {
    let members = with_replica(survey, shard);
    let mut verdict = fetch_digests(client, &members, shard, id, silent_members(survey).is_empty());
    if let Some(url) = verdict.without_digest.first().filter(|_| verdict.digests.is_empty()) {
        let cause = "refused: its state machine offers no digest: implement `StateMachine::digest`";
        return Err(Exit::Refused.because(cause).at(url));
    }
    vouch_for_copies(client, survey, &verdict);
    let changes = verdict.changes();
    let has_marked = verdict.replicas.values().any(|(sample, _)| sample.is_marked);
    if changes.is_empty() && verdict.different.is_empty() && has_marked {
        verdict.unstored = Some(NO_SAMPLE.to_owned());
    } else if !changes.is_empty() {
        verdict.unstored = store(client, survey, &verdict, &changes).err().map(|problem| problem.message);
        if verdict.unstored.is_none() {
            wait_for_marks(client, survey, &verdict, id);
        }
    }
    Ok(verdict)
}

/// Waits until each replica that differs has learned that, so that none still answers when the command reports it.
fn wait_for_marks(client: &Client, survey: &Survey, verdict: &Verdict, id: u64) {
    let deadline = Instant::now() + MARK_TIME_MAX;
    let order = json!({"call": "digest", "shard": verdict.shard, "check": id});
    for member in verdict.different.iter().filter_map(|url| survey.find(url).ok()) {
        while call(client, member, &order).is_ok_and(|outcome| !outcome.marked) && Instant::now() < deadline {
            thread::sleep(RETRY_PAUSE);
        }
    }
}

/// This comes before the verdict, so that no right copy inherits the difference of its source. A copy that misses the call stays a
/// copy, which is safe.
fn vouch_for_copies(client: &Client, survey: &Survey, verdict: &Verdict) {
    for (url, (sample, ruling)) in &verdict.replicas {
        let source = sample.source.filter(|source| *source != UNKNOWN_SOURCE);
        if let (true, Some(source), Ok(member)) = (ruling.is_vouched, source, survey.find(url)) {
            let _ = call(client, member, &json!({"call": "vouch", "shard": verdict.shard, "source": source}));
        }
    }
}

/// The table takes all changes at once. Without shards, each member stores its own.
fn store(
    client: &Client,
    survey: &Survey,
    verdict: &Verdict,
    changes: &BTreeSet<&String>,
) -> Result<(), Problem> {
    let Verdict { shard, index, .. } = verdict;
    let differs = |url: &String| verdict.different.contains(url);
    if shard.is_some() {
        let judged = verdict.replicas.iter().filter(|(url, (it, _))| !it.is_marked || changes.contains(url));
        let ids = |is_different| {
            Vec::from_iter(
                judged
                    .clone()
                    .filter(|(url, _)| differs(url) == is_different)
                    .filter_map(|(_, (it, _))| it.id),
            )
        };
        let different = [ids(true), Vec::from_iter(verdict.doubted_sources.iter().copied())].concat();
        let order = json!({"call": "judge", "shard": shard, "index": index, "different": different, "equal": ids(false)});
        return send(client, survey, None, &order);
    }
    let mark = |url: &&String| {
        let order = if differs(url) { "mark-different" } else { "mark-equal" };
        call(client, survey.find(url)?, &json!({"call": order, "shard": shard, "index": index})).map(drop)
    };
    // One member that misses its part does not keep the others from storing theirs.
    Vec::from_iter(changes.iter().map(mark)).into_iter().collect()
}

/// No replica has this id.
const UNKNOWN_SOURCE: u64 = 0;

const NO_SAMPLE: &str = "each compared replica counts as different, and too few were compared to clear that: see `raftring-ctl status`";

const MISSED: &str = "it has missed the check, as when it restarts, gets a snapshot, or more than four checks run: check again";

const NO_DIGEST: &str = "`digest` has failed, as with a damaged database: see the log of that member";

impl Verdict {
    /// `has_asked_all` says that every replica was asked for its digest.
    fn judge(&mut self, mut found: Vec<Found>, has_asked_all: bool) {
        self.index = found.iter().map(|it| it.index).max().unwrap_or(0);
        for missed in found.extract_if(.., |it| it.index != self.index) {
            self.unchecked.insert(missed.url, MISSED.to_owned());
        }
        let samples = Vec::from_iter(found.iter().map(|it| it.sample.clone()));
        let rulings = tally(&samples, has_asked_all && self.unchecked.is_empty());
        self.doubted_sources = doubted_sources(&samples, &rulings);
        for (Found { url, sample, .. }, ruling) in found.into_iter().zip(rulings) {
            self.digests.insert(url.clone(), sample.digest.clone());
            self.replicas.insert(url, (sample, ruling));
        }
        let outvoted = self.replicas.iter().filter(|(_, (_, ruling))| ruling.is_outvoted);
        self.different = outvoted.map(|(url, _)| url.clone()).collect();
    }

    /// The members whose replica begins or ends to count as different.
    fn changes(&self) -> BTreeSet<&String> {
        let changes = |(sample, ruling): &(Sample, Ruling)| {
            ruling.is_cleared || ruling.is_outvoted && !sample.is_marked
        };
        self.replicas.iter().filter(|(_, replica)| changes(replica)).map(|(url, _)| url).collect()
    }

    /// The number of replicas, present or gone, that are no copy of a compared one.
    fn count_origins(&self) -> usize {
        let samples = self.replicas.values().map(|(sample, _)| sample);
        let is_compared = |id: &u64| samples.clone().any(|it| it.id == Some(*id));
        let absent_sources = samples.clone().filter_map(|it| it.source).filter(|id| !is_compared(id));
        samples.clone().filter(|it| it.source.is_none()).count() + BTreeSet::from_iter(absent_sources).len()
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
        lines.extend(
            self.unstored
                .iter()
                .map(|cause| format!("{place}the cluster has not stored this result: {cause}")),
        );
        lines
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn judged(found: &[(&str, u64, &str)]) -> Verdict {
        let found_of = |&(url, index, digest): &(&str, u64, &str)| {
            let sample = Sample { digest: digest.to_owned(), ..Sample::default() };
            Found { url: url.to_owned(), index, sample }
        };
        let mut verdict = Verdict::default();
        verdict.judge(found.iter().map(found_of).collect(), true);
        verdict
    }

    #[test]
    fn a_shard_with_one_digest_does_not_count_as_compared() {
        let one = || judged(&[("a", 7, "x")]);
        let two = judged(&[("a", 7, "x"), ("b", 7, "x")]);
        let of_shard = |shard, verdict| Verdict { shard: Some(shard), ..verdict };
        assert_eq!(
            describe_agreement(&[one()]),
            ["Only one replica was checked, and compared with no other."]
        );
        assert_eq!(
            describe_agreement(&[of_shard(0, one()), of_shard(1, two), of_shard(2, one())]),
            [
                "No difference among 2 replicas of 1 shard.",
                "Only one replica of 2 shards was checked, and compared with no other."
            ]
        );
    }

    #[test]
    fn an_agreement_of_copies_is_named_as_such() {
        let is_named = |sources: [Option<u64>; 3]| {
            let found_of = |(source, id): (Option<u64>, u64)| {
                let sample = Sample { id: Some(id), source, ..Sample::default() };
                Found { url: id.to_string(), index: 7, sample }
            };
            let mut verdict = Verdict::default();
            verdict.judge(sources.into_iter().zip(1..).map(found_of).collect(), true);
            describe_agreement(&[verdict]).concat().contains("copies of one replica")
        };
        assert!(is_named([None, Some(1), Some(1)]));
        assert!(is_named([None, Some(1), Some(2)]));
        assert!(is_named([Some(9), Some(9), Some(1)]));
        assert!(!is_named([None, None, Some(1)]));
        assert!(!is_named([None, Some(1), Some(9)]));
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
