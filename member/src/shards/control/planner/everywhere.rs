//! Places a replica of every shard on every member.

use super::leaders;
use crate::shards::table::{Placed, Row, Table};
use crate::wire::ids::{MemberId, ReplicaId};

pub(super) fn place(table: &mut Table, shards: u16) {
    let members = &table.members.clone();
    let rows = &mut table.shards;
    if rows.is_empty() {
        *rows = (0..shards.into()).map(|shard| first_row(shard, members)).collect();
    }
    for row in rows {
        row.retire(|replica| !members.contains(&replica.home));
        if row.replicas.len() < members.len() && !row.is_recovering {
            for &member in members {
                // The successor of a replica that is rebuilt waits until the shard has removed that replica.
                if !row.is_at(member) {
                    row.add(member);
                }
            }
        }
    }
    leaders::choose(table, members);
}

/// Rotates the preferred leader from shard to shard. The second choices rotate too, so that all survivors share the shards of a
/// member that fails: replicas campaign in the order of their ids.
fn first_row(shard: usize, members: &[MemberId]) -> Row {
    let mut homes = members.to_vec();
    homes.rotate_left(shard % members.len());
    homes[1..].rotate_left((shard / members.len()).checked_rem(members.len() - 1).unwrap_or(0));
    initial_row(homes)
}

/// The row of a new shard whose initial voters are at these members, in the order of preference.
pub(super) fn initial_row(homes: Vec<MemberId>) -> Row {
    let replicas: Vec<_> =
        homes.into_iter().zip(1..).map(|(home, id)| Placed { id: ReplicaId(id), home }).collect();
    Row {
        next_id: ReplicaId(replicas.len() as u64 + 1),
        initial: replicas.clone(),
        replicas,
        ..Row::default()
    }
}
