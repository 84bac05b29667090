//! Describes each shard for `GET /status?detail`: its place from the table and the reports, and the work of its local replica.

use super::detail::{Detail, MoveDetail, Placement, ReplicaWork};
use crate::Sharded;
use crate::shards::health::move_bytes;
use crate::shards::registry::ReplicaRegistry;
use crate::shards::router::Router;
use crate::wire::ids::MemberId;
use crate::wire::membership::Membership;

/// `root` is the membership of the root group, which has the present URLs.
pub(in crate::api) fn describe<S: Sharded>(router: &Router<S>, root: &Membership) -> Detail {
    let table = router.table();
    let reports = router.health().reports;
    let url = |id: MemberId| root.member(id).map_or_else(|| table.url(id), |member| member.url.clone());
    let members = Vec::from_iter(table.urls.keys().copied());
    let position = |id: MemberId| members.binary_search(&id).ok();
    let mut placements = Vec::new();
    for (row, shard) in table.shards.iter().zip(0..) {
        let leader = reports.leader(shard);
        let moving = move_bytes::of_shard(shard, row, &reports).map(|state| MoveDetail {
            from: row.replaced_home().or_else(|| Some(row.retired.first()?.home)).map(url),
            to: row.joining_home().map(url),
            stage: state.stage.to_owned(),
            bytes_left: state.unsent_bytes.max(state.unrestored_bytes),
        });
        placements.push(Placement {
            leader: leader.and_then(|(member, _)| position(member)),
            members: row.listed().filter_map(|replica| position(replica.home)).collect(),
            bytes: leader.map_or(0, |(_, report)| report.bytes),
            moving,
        });
    }
    let registry = router.registry();
    Detail {
        urls: members.iter().copied().map(url).collect(),
        placements,
        replicas: (0..registry.count()).filter_map(|shard| replica_work(registry, shard)).collect(),
        ..Detail::default()
    }
}

fn replica_work(registry: &ReplicaRegistry, shard: u16) -> Option<ReplicaWork> {
    let info = registry.replica(shard);
    let (id, view) = info.running()?;
    let done = view.progress.stopwatch.work_done();
    Some(ReplicaWork {
        shard,
        id: id.0,
        // Only its log tells the size of a state that has no files, and has had no snapshot.
        bytes: Some(info.state_bytes()).filter(|bytes| *bytes > 0).unwrap_or(view.unsaved_bytes),
        writes: done.writes,
        queries: done.reads,
        apply_micros: done.apply_time.as_micros() as u64,
        query_micros: done.read_time.as_micros() as u64,
        lag: view.peers.iter().filter(|peer| peer.is_lag_known).map(|peer| peer.lag).max(),
    })
}
