//! Notices the replica moves that make no progress. A move that does make progress is never given up, however slow it is.
//!
//! The members report how far each [`Stage`] of a catch-up has come. Only a value above all earlier ones counts as progress, so a
//! transfer that fails and begins again makes none.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::member_reports::MemberReports;
use crate::Config;
use crate::rules::Rule;
use crate::shards::table::{Row, Table};
use crate::wire::ids::{MemberId, ReplicaId};
use crate::wire::report::Stage;

/// A move counts as stalled after this many election timeouts without progress. If its target is impaired or its
/// disk hangs, the move is given up then.
const STALL_ELECTIONS: u32 = 30;

/// Another move is given up after this many, plus `TRANSFER_FACTOR` times its snapshot's transfer time. That leaves time for a `save` or a
/// `restore` that works without writing or reading.
const ABANDON_ELECTIONS: u32 = 300;
const TRANSFER_FACTOR: u64 = 20;

/// Other members are preferred to the target of a stalled move for this many election timeouts afterwards.
const AVOID_ELECTIONS: u32 = 600;

#[derive(Default)]
pub(crate) struct MoveTracker {
    moves: BTreeMap<u16, Move>,
    records: BTreeMap<StageKey, Record>,
    /// When each member was last the target of a stalled move.
    stalled_at: BTreeMap<MemberId, Duration>,
}

struct Move {
    step: MoveStep,
    progressed_at: Duration,
}

/// The parts of a row that change with each step of a move.
#[derive(Clone, Copy, PartialEq)]
struct MoveStep {
    next_id: ReplicaId,
    is_joining: bool,
    retired: usize,
}

#[derive(Clone, Copy, Eq, Ord, PartialEq, PartialOrd)]
struct StageKey {
    member: MemberId,
    shard: u32,
    stage: Stage,
}

/// The highest value that a member has reported for a stage.
struct Record {
    done: u64,
    reported_at: Duration,
}

#[derive(Default)]
pub(crate) struct StalledMoves {
    pub(crate) shards: Vec<u16>,
    /// Those of the `shards` whose new replica must be given up.
    pub(crate) abandoned: Vec<u16>,
    /// The members that should get a new replica only if no other member can take it.
    pub(crate) avoided: Vec<MemberId>,
}

impl MoveTracker {
    /// The coordinator calls this at each tick.
    pub(crate) fn review(
        &mut self,
        config: &Config,
        table: &Table,
        reports: &MemberReports,
        impaired: &BTreeSet<MemberId>,
        now: Duration,
    ) -> StalledMoves {
        let stall_time = config.election_timeout * STALL_ELECTIONS;
        self.records.retain(|_, record| now < record.reported_at + stall_time);
        let advanced = self.note_records(reports, now);
        self.track_moves(table, &advanced, now);

        let mut stalled = StalledMoves::default();
        for (&shard, Move { progressed_at, .. }) in &self.moves {
            // A shard without a leader has another obstacle.
            let Some(leader) = reports.leader_report(shard) else { continue };
            let idle = now - *progressed_at;
            if idle < stall_time {
                continue;
            }
            stalled.shards.push(shard);
            let Some(target) = table.shards[usize::from(shard)].joining_home() else { continue };
            self.stalled_at.insert(target, now);
            let hangs = reports.of(target).is_some_and(|report| report.is_disk_hung);
            if hangs || impaired.contains(&target) || idle >= abandon_time(config, leader.bytes) {
                stalled.abandoned.push(shard);
            }
        }
        self.stalled_at.retain(|_, time| now < *time + config.election_timeout * AVOID_ELECTIONS);
        if Rule::StalledTargetIsAvoided.holds() {
            stalled.avoided.extend(self.stalled_at.keys());
        }
        stalled
    }

    /// Returns the stages that have come further than before.
    fn note_records(&mut self, reports: &MemberReports, now: Duration) -> BTreeSet<StageKey> {
        let mut advanced = BTreeSet::new();
        for (member, report) in reports.iter() {
            for progress in &report.stages {
                let key = StageKey { member, shard: progress.shard, stage: progress.stage() };
                let record = self.records.entry(key).or_insert(Record { done: 0, reported_at: now });
                if progress.done > record.done && Rule::ProgressExtendsMove.holds() {
                    advanced.insert(key);
                }
                *record = Record { done: progress.done.max(record.done), reported_at: now };
            }
        }
        advanced
    }

    fn track_moves(&mut self, table: &Table, advanced: &BTreeSet<StageKey>, now: Duration) {
        self.moves.retain(|shard, _| table.row(*shard).is_some_and(Row::is_moving));
        for (row, shard) in table.shards.iter().zip(0..).filter(|(row, _)| row.is_moving()) {
            let step = MoveStep {
                next_id: row.next_id,
                is_joining: row.joining.is_some(),
                retired: row.retired.len(),
            };
            // A member gets one snapshot at a time from each other member, so this move may wait behind another snapshot.
            let helps = |key: &StageKey| {
                key.shard == u32::from(shard)
                    || key.stage == Stage::Receiving && row.joining_home() == Some(key.member)
            };
            if self.moves.get(&shard).is_none_or(|known| known.step != step) {
                self.records.retain(|key, _| key.shard != u32::from(shard));
            } else if !advanced.iter().any(helps) {
                continue;
            }
            self.moves.insert(shard, Move { step, progressed_at: now });
        }
    }
}

/// The transfer time assumes the full bandwidth limit.
fn abandon_time(config: &Config, state_bytes: u64) -> Duration {
    let transfer_seconds = state_bytes.saturating_mul(TRANSFER_FACTOR) / config.move_bytes_per_second;
    config.election_timeout * ABANDON_ELECTIONS + Duration::from_secs(transfer_seconds)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shards::table::Joining;
    use crate::shards::test_support::{config, reports};
    use crate::wire::report::{LeaderReport, MemberReport, StageProgress};

    /// Shard 0 moves to member 2, which reports these bytes of a snapshot of `shard` at each second. Returns the first seconds at which
    /// the move counts as stalled, and at which it is given up.
    fn times(shard: u32, received: impl Fn(u64) -> u64) -> [Option<u64>; 2] {
        let mut row = Row::default();
        row.add(MemberId(1));
        row.joining = Some(Joining { id: row.add(MemberId(2)), ..Joining::default() });
        let table = Table { shards: vec![row], ..Table::default() };
        let leader = MemberReport { led: vec![LeaderReport::default()], ..MemberReport::default() };
        let mut tracker = MoveTracker::default();
        let mut times = [None; 2];
        for second in 0..1_000 {
            let stages =
                vec![StageProgress { shard, stage: Stage::Receiving.into(), done: received(second) }];
            let reports = reports([leader.clone(), MemberReport { stages, ..MemberReport::default() }]);
            let stalled =
                tracker.review(&config(), &table, &reports, &BTreeSet::new(), Duration::from_secs(second));
            assert_eq!(stalled.avoided.is_empty(), stalled.shards.is_empty());
            for (time, shards) in times.iter_mut().zip([stalled.shards, stalled.abandoned]) {
                *time = time.or_else(|| (shards == [0]).then_some(second));
            }
        }
        times
    }

    #[test]
    fn a_move_goes_on_while_its_target_receives_any_snapshot() {
        assert_eq!(times(0, |second| second / 20), [None, None]);
        assert_eq!(times(5, |second| second), [None, None]);
    }

    #[test]
    fn a_transfer_that_stops_or_begins_again_and_again_is_reported_and_then_given_up() {
        assert_eq!(times(0, |second| second.min(100)), [Some(130), Some(400)]);
        assert_eq!(times(0, |second| second % 10), [Some(39), Some(309)]);
    }
}
