//! Makes the reports of this member, and decides when to send them.

use std::sync::Arc;
use std::time::Duration;

use raft::StateRole;

use super::member_reports::REPORT_TICKS;
use crate::Config;
use crate::group::status::view::View;
use crate::group::time::Now;
use crate::limits::ELECTION_TICKS;
use crate::shards::registry::{FailureKind, ReplicaInfo, ReplicaRegistry};
use crate::shards::storage::part::Part;
use crate::shards::table::{Row, Table};
use crate::wire::ids::MemberId;
use crate::wire::report::{
    DifferentReplica, FailedReplica, LeaderReport, MemberReport, NAMED_REPLICAS_MAX, Orphan, Stage,
    StageProgress,
};

#[derive(Default)]
pub(crate) struct ReportTimer {
    last_sent: Option<SentReport>,
}

struct SentReport {
    report: Arc<MemberReport>,
    time: Duration,
}

impl ReportTimer {
    /// Returns true if this report must be sent, and then counts it as sent.
    ///
    /// A changed report is due after one tick, and an unchanged one after `REPORT_TICKS`. A change of the free
    /// disk space or of the time does not count.
    pub(crate) fn take_due(&mut self, report: &Arc<MemberReport>, tick: Duration, now: Duration) -> bool {
        let is_due = self.last_sent.as_ref().is_none_or(|sent| {
            // Half a tick is added, so that a tick that comes slightly early still counts.
            let age = now + tick / 2 - sent.time;
            age >= tick * REPORT_TICKS || age >= tick && report.has_news_since(&sent.report)
        });
        if is_due {
            self.last_sent = Some(SentReport { report: Arc::clone(report), time: now });
        }
        is_due
    }
}

/// Describes this member's disk, the shards that it leads, and its replicas that have no leader.
pub(crate) fn report(
    config: &Config,
    registry: &ReplicaRegistry,
    table: &Table,
    part: Option<&Part>,
    now: Now,
) -> MemberReport {
    let disk = registry.disk();
    let mut report = MemberReport {
        zone: config.zone.clone(),
        leader_priority: config.leader_priority.into(),
        room: disk.room(),
        spare_room: Some(disk.spare_room()),
        is_troubled: disk.is_full(),
        is_disk_full: disk.is_full(),
        is_disk_filling: disk.is_filling(),
        is_drained: registry.is_drained(),
        restored_from: part.map_or(0, |part| part.cluster),
        restored: part.iter().flat_map(|part| part.snapshots.keys()).copied().collect(),
        follows_verdicts: true,
        ..MemberReport::default()
    };
    for shard in 0..registry.count() {
        let info = registry.replica(shard);
        if info.id().is_some_and(|id| table.has_dropped(shard, id)) {
            report.lingering.push(shard.into());
        }
        report.is_state_hung |= info.is_state_hung();
        add_findings(&mut report, shard, &info);
        report.stages.extend(stages(shard, &info));
        let Some((replica, view)) =
            info.running().filter(|(_, view)| !view.is_older(ELECTION_TICKS, now.elapsed))
        else {
            continue;
        };
        if view.role == StateRole::Leader {
            // A leader whose view is late still leads, but does not vouch for the health of its shard.
            let leader = describe(shard, view, table.row(shard), view.time);
            let can_lose_voter = leader.can_lose_voter && !view.is_late(now.elapsed);
            let next_stamp = view.next_stamp.map(|clock| clock.at(now));
            report.led.push(LeaderReport { can_lose_voter, bytes: info.state_bytes(), next_stamp, ..leader });
        } else if view.has_started && view.ready_voters == 0 && !view.membership.members.is_empty() {
            let (last_term, last_index) = view.last_durable_entry;
            report.orphans.push(Orphan {
                shard: shard.into(),
                replica: replica.0,
                last_term,
                last_index,
                voters: view.membership.voters().collect(),
                committed: view.committed.min(last_index),
            });
        }
    }
    report
}

/// Lists a replica that has failed, that differs from the others, or that is a copy.
fn add_findings(report: &mut MemberReport, shard: u16, info: &ReplicaInfo) {
    let shard = shard.into();
    if let Some(failure) = info.failure() {
        let is_named = report.failed.len() < NAMED_REPLICAS_MAX;
        report.failed.push(FailedReplica {
            shard,
            replica: failure.replica.0,
            cause: if is_named { failure.cause.clone() } else { String::new() },
            is_damaged: matches!(failure.kind, FailureKind::Damage(_)),
            is_arrival: failure.is_arrival,
        });
    }
    let Some(checks) = info.running().map(|(_, view)| &view.progress.checks) else { return };
    if checks.marks().is_copy {
        report.copies.push(shard);
    }
    if let Some(index) = checks.difference()
        && report.different.len() < NAMED_REPLICAS_MAX
    {
        report.different.push(DifferentReplica { shard, index });
    }
}

/// How far a replica has come in sending or getting a snapshot, and the entries after it.
fn stages(shard: u16, info: &ReplicaInfo) -> impl Iterator<Item = StageProgress> {
    let view = info.view();
    let unrestored = view.map(|view| view.progress.unrestored_bytes()).filter(|bytes| *bytes > 0);
    let stages = [
        (Stage::Saving, view.and_then(|view| view.catch_up.saved_bytes)),
        (Stage::Receiving, Some(info.received_bytes()).filter(|bytes| *bytes > 0)),
        (Stage::Restoring, unrestored.map(|bytes| u64::MAX - bytes)),
        (Stage::CatchingUp, view.and_then(|view| view.catch_up.learner_lag).map(|lag| u64::MAX - lag)),
    ];
    let describe = move |(stage, done): (Stage, Option<u64>)| {
        Some(StageProgress { shard: shard.into(), stage: stage.into(), done: done? })
    };
    stages.into_iter().filter_map(describe)
}

/// The replicas that the table places at the member `own`, and that are not created yet or still wait for their first snapshot.
pub(crate) fn empty_replicas(registry: &ReplicaRegistry, table: &Table, own: MemberId) -> Vec<Orphan> {
    let mut empty = Vec::new();
    for (row, shard) in table.shards.iter().zip(0..) {
        let Some(placed) = row.listed().find(|replica| replica.home == own) else { continue };
        let info = registry.replica(shard);
        let awaits_snapshot = info.running().is_some_and(|(_, view)| view.membership.members.is_empty());
        if info.id() != Some(placed.id) || awaits_snapshot {
            empty.push(Orphan { shard: shard.into(), replica: placed.id.0, ..Orphan::default() });
        }
    }
    empty
}

/// Describes a group's voters as in a leader's report. A follower's view has most of these facts too.
pub(crate) fn describe(shard: u16, view: &View, row: Option<&Row>, now: Duration) -> LeaderReport {
    let retired = row.iter().flat_map(|row| &row.retired).map(|replica| replica.id.0);
    LeaderReport {
        shard: shard.into(),
        term: view.term,
        voters: view.membership.voters().collect(),
        ready: ready_voters(view, now).collect(),
        removed: retired.filter(|id| view.membership.removed.contains(id)).collect(),
        is_settled: view.is_settled,
        can_lose_voter: view.can_lose_voter && !view.is_late(now),
        bytes: view.snapshot_bytes,
        has_failed_snapshot: view.has_failed_snapshot,
        is_full: view.is_shard_full,
        is_different: view.progress.checks.difference().is_some(),
        next_stamp: None,
    }
}

/// The leader, and the voters that respond to it and keep up.
pub(super) fn ready_voters(view: &View, now: Duration) -> impl Iterator<Item = u64> {
    // The view has one bit for each voter, in the order of their ids.
    let ready = if view.is_late(now) { 0 } else { view.ready_voters };
    view.membership.voters().zip(0..u64::BITS).filter(move |(_, at)| ready >> at & 1 == 1).map(|(id, _)| id)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shards::test_support::{config, members};
    use crate::wire::ids::ReplicaId;

    /// A recovery would decide by the voters of the replica's snapshot.
    #[test]
    fn a_replica_reports_its_log_only_after_it_has_replayed_it() {
        let config = config();
        let registry = ReplicaRegistry::new(&config, 1 << 30);
        registry.assign(0, ReplicaId(1));
        for has_started in [false, true] {
            registry.publish(0, View { membership: members(3).into(), has_started, ..View::default() });
            let report = report(&config, &registry, &Table::default(), None, Now::default());
            assert_eq!(report.orphans.len(), usize::from(has_started));
        }
    }
}
