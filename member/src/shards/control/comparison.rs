//! Compares the [hashes of the answers](crate::apply::checks) of this member's replicas with those in the other members' reports.
//!
//! A replica differs if those that agree with it cannot be a majority of those that have a say. So of two that disagree, both are
//! named. A verdict covers all replicas of a shard and enters the table as a whole, because half of it could leave the wrong
//! replica as the only [source](super::sources).

use std::collections::BTreeMap;
use std::time::Duration;

use super::sources::Sources;
use crate::apply::checks::{Checks, Verdict};
use crate::rules::Rule;
use crate::shards::health::member_reports::MemberReports;
use crate::shards::registry::ReplicaRegistry;
use crate::shards::table::{Placed, Table};
use crate::wire::ids::ReplicaId;
use crate::wire::report::AnswerHash;

/// The hashes in the report are renewed and compared at this interval.
const INTERVAL: Duration = Duration::from_secs(1);

/// The hashes of a replica leave the report this long after its last write, so that idle shards cost nothing.
const REPORTED_TIME: Duration = Duration::from_secs(30);

#[derive(Default)]
pub(super) struct Comparison {
    next_review: Duration,
    /// For each shard with hashes, the index of the last hashed write, and when that was first seen.
    last_writes: BTreeMap<u16, (u64, Duration)>,
    /// The hashes for this member's report, in the order of their shards.
    hashes: Vec<AnswerHash>,
    /// The verdicts that the table does not have yet, by their shards.
    findings: BTreeMap<u16, Finding>,
}

struct Finding {
    verdict: Verdict,
    /// The row's `judged_at` at the comparison. Any later verdict ends this finding.
    judged_at: u64,
}

/// A replica that has a say, and its hash for the writes that are compared.
#[derive(Clone, Copy)]
struct Voice {
    replica: ReplicaId,
    is_copy: bool,
    hash: Option<u32>,
}

impl Comparison {
    pub(super) fn hashes(&self) -> &[AnswerHash] {
        &self.hashes
    }

    /// Renews the hashes and compares them, if that is due.
    pub(super) fn review(
        &mut self,
        table: &Table,
        registry: &ReplicaRegistry,
        reports: &MemberReports,
        now: Duration,
    ) {
        self.findings.retain(|shard, it| table.row(*shard).is_some_and(|row| row.judged_at == it.judged_at));
        if now < self.next_review || !Rule::AnswersAreCompared.holds() {
            return;
        }
        self.next_review = now + INTERVAL;
        self.hashes.clear();
        for (row, shard) in table.shards.iter().zip(0..registry.count()) {
            let running = registry.replica(shard).running().map(|(id, view)| (id, view.progress.clone()));
            let Some((own, progress)) = running else { continue };
            for hash in self.recent_hashes(shard, own, &progress.checks, now) {
                self.hashes.push(hash);
                self.compare(hash, &progress.checks, Sources { shard, row, reports });
            }
            // The table takes over an inherited difference, because it forgets the source when that is dropped.
            if let Some(index) = progress.checks.inherited_difference()
                && !row.differs(own)
                && row.judged_at == progress.checks.marks().judged_at
            {
                let verdict = Verdict { index, different: vec![own], equal: Vec::new() };
                self.findings.entry(shard).or_insert(Finding { verdict, judged_at: row.judged_at });
            }
            let found = self.findings.get(&shard).map(|finding| &finding.verdict);
            progress.checks.set_suspicion(found.filter(|it| it.different.contains(&own)).map(|it| it.index));
        }
    }

    /// Returns the table with this member's findings, if it has any.
    pub(super) fn next_table(&self, table: &Table) -> Option<Table> {
        if self.findings.is_empty() {
            return None;
        }
        Some(table.changed(|next| {
            for (shard, finding) in &self.findings {
                next.shards[usize::from(*shard)].judge(&finding.verdict, next.version);
            }
        }))
    }

    fn recent_hashes(
        &mut self,
        shard: u16,
        replica: ReplicaId,
        checks: &Checks,
        now: Duration,
    ) -> Vec<AnswerHash> {
        let hashes = checks.hashes();
        let Some(latest) = hashes[1] else { return Vec::new() };
        let (last_write, seen_at) = self.last_writes.entry(shard).or_insert((latest.last, now));
        if *last_write != latest.last {
            *last_write = latest.last;
            *seen_at = now;
        }
        let recent = hashes.into_iter().flatten().filter(|_| now <= *seen_at + REPORTED_TIME);
        recent
            .map(|it| AnswerHash {
                shard: shard.into(),
                first: it.first,
                last: it.last,
                hash: it.hash,
                replica: replica.0,
            })
            .collect()
    }

    /// Judges the replicas by the writes for which the local one has this hash.
    fn compare(&mut self, hash: AnswerHash, checks: &Checks, sources: Sources<'_>) {
        let own = hash.replica_id();
        let Sources { shard, row, reports } = sources;
        let has_say = |it: &&Placed| !row.differs(it.id) || !Rule::DifferentReplicaHasNoSay.holds();
        let voice_of = |it: &Placed| Voice {
            replica: it.id,
            is_copy: sources.is_copy(*it) && Rule::CopyHasNoSay.holds(),
            hash: if it.id == own { Some(hash.hash) } else { reported_hash(hash, *it, reports) },
        };
        let replicas = row.replicas.iter().filter(has_say);
        let voices = Vec::from_iter(replicas.clone().filter(|it| sources.runs(**it)).map(voice_of));
        if voices.len() == replicas.count() && voices.iter().all(|voice| voice.hash == Some(hash.hash)) {
            if !row.differs(own) {
                checks.note_equal_answers();
            }
            return;
        }

        let mut verdict = judge(&voices, hash.last);
        verdict.different.retain(|id| !row.differs(*id));
        if verdict.different.is_empty() {
            return;
        }
        sources.suspect_copies(&mut verdict);
        // Equal answers do not show that the states are equal, so only a check clears a difference.
        verdict.equal.retain(|id| !row.differs(*id));
        self.findings.entry(shard).or_insert(Finding { verdict, judged_at: row.judged_at });
    }
}

/// The hash that a replica has for the same writes.
fn reported_hash(own: AnswerHash, replica: Placed, reports: &MemberReports) -> Option<u32> {
    let mut hashes = reports.of(replica.home)?.hashes(own.shard as u16).iter();
    let found = hashes.find(|hash| (hash.first, hash.last) == (own.first, own.last))?;
    (found.replica_id() == replica.id).then_some(found.hash)
}

/// Each hash weighs as much as the replicas that have it, without the copies, and at least 1. A replica that has no hash yet may
/// still agree with any of them.
fn judge(voices: &[Voice], index: u64) -> Verdict {
    let mut originals = BTreeMap::<u32, usize>::new();
    let mut undecided = 0;
    for voice in voices {
        let count = voice.hash.map_or(&mut undecided, |hash| originals.entry(hash).or_default());
        *count += usize::from(!voice.is_copy);
    }
    let weight = |hash: &u32| originals[hash].max(1);
    let decided: usize = originals.keys().map(weight).sum();

    let mut verdict = Verdict { index, ..Verdict::default() };
    for voice in voices {
        let Some(hash) = voice.hash else { continue };
        let is_outvoted = 2 * (decided - weight(&hash)) >= decided + undecided;
        let list = if is_outvoted { &mut verdict.different } else { &mut verdict.equal };
        list.push(voice.replica);
    }
    verdict
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each letter is the hash of one replica, in upper case for a copy. `?` is a replica without a hash, and `_` such a copy.
    fn different(replicas: &str) -> Vec<u64> {
        let voice = |(letter, replica): (char, u64)| Voice {
            replica: ReplicaId(replica),
            is_copy: letter.is_uppercase() || letter == '_',
            hash: letter.is_alphabetic().then(|| letter.to_ascii_lowercase().into()),
        };
        judge(&Vec::from_iter(replicas.chars().zip(1..).map(voice)), 7)
            .different
            .iter()
            .map(|id| id.0)
            .collect()
    }

    #[test]
    fn a_majority_names_the_others_and_a_tie_names_all() {
        assert_eq!(different("aab"), [3]);
        assert_eq!(different("ab"), [1, 2]);
        assert_eq!(different("abc"), [1, 2, 3]);
        assert!(different("ab?").is_empty());
    }

    #[test]
    fn a_copy_can_contradict_a_replica_but_not_support_one() {
        assert_eq!(different("abA"), [1, 2, 3]);
        assert_eq!(different("ab_"), [1, 2]);
        assert_eq!(different("aB"), [1, 2]);
        assert_eq!(different("aabB"), [3, 4]);
    }
}
