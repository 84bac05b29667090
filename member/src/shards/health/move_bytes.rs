//! Estimates from the members' reports how many bytes the replica moves have left.

use super::member_reports::MemberReports;
use crate::shards::table::{Row, Table};
use crate::wire::report::{MemberReport, Stage};

/// How far the move of one shard has come.
pub(crate) struct MoveState {
    pub(crate) stage: &'static str,
    pub(crate) unsent_bytes: u64,
    pub(crate) unrestored_bytes: u64,
}

/// Returns `None` if the shard has no move.
pub(crate) fn of_shard(shard: u16, row: &Row, reports: &MemberReports) -> Option<MoveState> {
    let state = |stage, unsent_bytes| MoveState { stage, unsent_bytes, unrestored_bytes: 0 };
    let Some(home) = row.joining_home() else {
        return row.is_moving().then(|| state("removing", 0));
    };
    let size = reports.leader_report(shard).map_or(0, |leader| leader.bytes);
    let leader = reports.leader(shard).and_then(|(member, _)| reports.of(member));
    let target = reports.of(home);
    let done = |report: Option<&MemberReport>, stage| {
        let mut stages = report?.stages.iter();
        stages.find(|it| it.shard == u32::from(shard) && it.stage() == stage).map(|it| it.done)
    };
    Some(if let Some(received) = done(target, Stage::Receiving) {
        state("sending", size.saturating_sub(received))
    } else if let Some(done) = done(target, Stage::Restoring) {
        MoveState { unrestored_bytes: u64::MAX - done, ..state("restoring", 0) }
    } else if done(leader, Stage::CatchingUp).is_some() {
        state("catching up", 0)
    } else if done(leader, Stage::Saving).is_some() {
        state("saving", size)
    } else {
        state("waiting", size)
    })
}

/// The bytes that all `moves_left` have still to send. A move that has not begun counts with the mean size of a shard.
pub(crate) fn unsent_bytes(table: &Table, reports: &MemberReports, moves_left: usize) -> u64 {
    let rows = || table.shards.iter().zip(0..);
    let under_way = Vec::from_iter(rows().filter_map(|(row, shard)| of_shard(shard, row, reports)));
    let sizes = Vec::from_iter(rows().filter_map(|(_, shard)| Some(reports.leader_report(shard)?.bytes)));
    let mean = sizes.iter().copied().fold(0, u64::saturating_add) / sizes.len().max(1) as u64;
    let waiting = mean.saturating_mul(moves_left.saturating_sub(under_way.len()) as u64);
    under_way.iter().map(|state| state.unsent_bytes).fold(waiting, u64::saturating_add)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use super::of_shard;
    use crate::Config;
    use crate::shards::health::member_reports::MemberReports;
    use crate::shards::table::stored::{Joining, Placed, Row};
    use crate::wire::ids::MemberId;
    use crate::wire::report::{LeaderReport, MemberReport, Stage, StageProgress};

    /// The JSON of `GET /status?detail` and of `raftring-ctl shards` has these names.
    #[test]
    fn the_names_of_the_stages_of_a_replica_move() {
        let config = Config { shards: 1, ..Config::new("shop", "http://a:1", ["http://a:1"]) };
        let name_of = |row: &Row, stage: Option<Stage>| {
            let progress = stage.map(|stage| StageProgress { stage: stage.into(), ..Default::default() });
            let report = MemberReport {
                led: vec![LeaderReport::default()],
                stages: Vec::from_iter(progress),
                ..Default::default()
            };
            let last = [(MemberId(0x1d), (Duration::ZERO, Arc::new(report)))].into();
            let reports = MemberReports::new(&config, &last, Duration::ZERO);
            of_shard(0, &row.clone().into(), &reports).expect("a replica move").stage
        };
        let replicas = vec![Placed { id: 1, home: 0x1d }];
        let joining =
            Row { replicas: replicas.clone(), joining: Some(Joining::default()), ..Default::default() };
        for (stage, name) in [
            (None, "waiting"),
            (Some(Stage::Saving), "saving"),
            (Some(Stage::Receiving), "sending"),
            (Some(Stage::Restoring), "restoring"),
            (Some(Stage::CatchingUp), "catching up"),
        ] {
            assert_eq!(name_of(&joining, stage), name);
        }
        assert_eq!(name_of(&Row { retired: replicas, ..Default::default() }, None), "removing");
    }
}
