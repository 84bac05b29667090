//! Describes the table and the shards, for the message of a failed run. Only the last three digits of a member's id are shown.

use std::fmt::Write as _;

use super::World;
use crate::shards::registry::ReplicaInfo;
use crate::shards::table::{Placed, Row};
use crate::wire::ids::MemberId;

fn short_ids(members: &[MemberId]) -> Vec<u64> {
    members.iter().map(|id| id.0 % 1_000).collect()
}

fn describe_row(row: &Row) -> String {
    let list = |replicas: &[Placed]| {
        String::from_iter(replicas.iter().map(|it| format!("{}@{} ", it.id, it.home.0 % 1_000)))
    };
    format!("{}- {}{:?}", list(&row.replicas), list(&row.retired), row.joining)
}

fn describe_replica(replica: &ReplicaInfo) -> String {
    if replica.has_failed() {
        return "failed".to_owned();
    }
    let Some(view) = replica.view() else { return String::new() };
    let members = view.membership.members.iter();
    let members =
        String::from_iter(members.map(|(id, it)| format!(" {id}{}", if it.is_voter { "" } else { "?" })));
    format!("{:?} in term {} at {} of{members}", view.role, view.term, view.committed)
}

impl World<'_> {
    pub(super) fn describe_shards(&self) -> String {
        let table = self.cluster.root.table();
        let mut text = format!(
            "\n    table {}: {:?} without {:?} and {:?}: {:?}",
            table.version,
            short_ids(&table.members),
            short_ids(&table.leaving),
            short_ids(&table.absent),
            Vec::from_iter(table.shards.iter().map(describe_row))
        );
        for (at, member) in self.members() {
            let replicas =
                (0..self.cluster.shard_count).map(|shard| describe_replica(&member.registry.replica(shard)));
            let health = &member.cluster_view.health;
            let _ = write!(
                text,
                "\n    {at} ({}): {:?}, {}, {:?}, {} moves, {:?}",
                member.id % 1_000,
                Vec::from_iter(replicas),
                member.cluster_view.can_lose_voter,
                [&health.leaderless, &health.under_replicated, &health.moving],
                health.moves_left,
                health.obstacle
            );
        }
        text
    }
}
