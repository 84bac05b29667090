//! Compares the [hashes of the answers](crate::apply::checks) of this member's replicas with those in the other members' reports.
//!
//! Each member judges only its own replicas. A replica differs if the replicas that agree with it cannot be a majority of those
//! that run. So of two that run and disagree, both are named.

use std::collections::BTreeMap;
use std::time::Duration;

use super::member_reports::MemberReports;
use super::registry::ReplicaRegistry;
use super::table::Table;
use crate::rules::Rule;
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
}

impl Comparison {
    pub(super) fn hashes(&self) -> &[AnswerHash] {
        &self.hashes
    }

    /// Renews the hashes if that is due, and marks the replicas that differ.
    pub(super) fn review(
        &mut self,
        own: u64,
        table: &Table,
        registry: &ReplicaRegistry,
        reports: &MemberReports,
        now: Duration,
    ) {
        if now < self.next_review || !Rule::AnswersAreCompared.holds() {
            return;
        }
        self.next_review = now + INTERVAL;
        self.hashes.clear();
        for shard in 0..registry.count() {
            let progress = registry.replica(shard).running().map(|(_, view)| view.progress.clone());
            let Some(progress) = progress else { continue };
            let hashes = progress.checks.hashes();
            let Some(latest) = hashes[1] else { continue };
            let (last_write, seen_at) = self.last_writes.entry(shard).or_insert((latest.last, now));
            if *last_write != latest.last {
                *last_write = latest.last;
                *seen_at = now;
            }
            if now > *seen_at + REPORTED_TIME {
                continue;
            }
            for hashed in hashes.into_iter().flatten() {
                let hash = AnswerHash {
                    shard: shard.into(),
                    first: hashed.first,
                    last: hashed.last,
                    hash: hashed.hash,
                };
                if is_outvoted(hash, own, table, reports) {
                    progress.checks.note_difference(hash.last);
                }
                self.hashes.push(hash);
            }
        }
    }
}

/// True if at least half of the replicas that run have another hash for the same writes.
fn is_outvoted(own_hash: AnswerHash, own: u64, table: &Table, reports: &MemberReports) -> bool {
    let shard = own_hash.shard as u16;
    let Some(row) = table.row(shard) else { return false };
    let others = row.replicas.iter().filter(|it| it.home != own && reports.failure_of(shard, **it).is_none());
    let mut running = 1;
    let mut disagreeing = 0;
    for report in others.filter_map(|replica| reports.of(replica.home)) {
        let first = report.answers.partition_point(|hash| hash.shard < own_hash.shard);
        let mut hashes = report.answers[first..].iter().take_while(|hash| hash.shard == own_hash.shard);
        let of_same_writes = hashes.find(|hash| (hash.first, hash.last) == (own_hash.first, own_hash.last));
        running += 1;
        disagreeing += usize::from(of_same_writes.is_some_and(|hash| hash.hash != own_hash.hash));
    }
    2 * disagreeing >= running
}
