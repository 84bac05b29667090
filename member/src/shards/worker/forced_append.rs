//! Makes the survivor of a recovery the only voter of its shard.
//!
//! The survivor gets an append as if from a leader of a far later term. That append commits all the survivor's entries,
//! removes all other replicas, and lets the indexes [jump](crate::cluster::gap).

use prost::Message as _;
use raftring::raftpb::ConfChangeType::{ConfChangeAddLearnerNode, ConfChangeAddNode, ConfChangeRemoveNode};
use raftring::raftpb::{ConfChange, Entry, EntryType, Message, MessageType};

use crate::StateMachine;
use crate::cluster::gap;
use crate::group::membership::placement::{Target, TargetReplica, unremoved};
use crate::group::node::Node;
use crate::rules::mutant;
use crate::shards::table::Table;
use crate::wire::ids::ReplicaId;
use crate::wire::membership::{Membership, change_of, replica_context};

/// Returns the append that the replica `own` must get now, if the table has chosen that replica as the survivor. Returns `None`
/// while the wall clock, `time`, is not set.
///
/// A restart may bring the same table back after the recovery. The append is not repeated then, because all
/// older ids are removed.
pub(super) fn forced_append<S: StateMachine>(
    node: &Node<S>,
    own: ReplicaId,
    shard: u16,
    table: &Table,
    time: u64,
) -> Option<Message> {
    let row = table.row(shard).filter(|row| row.is_recovering)?;
    let target = table.target(shard)?;
    let survivor = target.replicas.iter().find(|replica| replica.id == own.0)?;
    let sender = unremoved(node.membership(), &target).next()?;
    let (committed, last_time) = node.committed()?;
    let gap = gap::entry(committed, node.term(), last_time, time).ok()?;

    let mut changes = changes(&node.membership_at_last_entry()?, &target, survivor);
    mutant!(RecoveryRemovesAllOthers, {
        changes.retain(|change| row.listed().any(|replica| replica.id == ReplicaId(change.node_id())));
    });
    // The gap comes first, so that no replica votes alone without it.
    let mut contents = vec![(EntryType::EntryNormal, gap.data)];
    for change in changes {
        contents.push((EntryType::EntryConfChange, change.encode_to_vec().into()));
    }
    let (last_term, last_index) = node.last_entry();
    let mut entries = Vec::new();
    for ((kind, data), index) in contents.into_iter().zip(last_index + 1..) {
        entries.push(Entry {
            term: Some(gap.term),
            index: Some(index),
            r#type: Some(kind as i32),
            data: Some(data),
        });
    }
    Some(Message {
        r#type: Some(MessageType::MsgApp as i32),
        from: Some(sender),
        to: Some(own.0),
        term: Some(gap.term),
        log_term: Some(last_term),
        index: Some(last_index),
        commit: Some(last_index + entries.len() as u64),
        entries,
        ..Message::default()
    })
}

/// The changes that leave the survivor alone in this membership. A survivor that has missed moves knows replicas that the table
/// has forgotten, and a survivor that was being moved away may have removed itself.
fn changes(membership: &Membership, target: &Target, survivor: &TargetReplica) -> Vec<ConfChange> {
    let mut changes = Vec::new();
    if !membership.members.contains_key(&survivor.id) {
        let context = replica_context(&survivor.url, survivor.home);
        changes.push(change_of(ConfChangeAddLearnerNode, survivor.id, &context));
    }
    changes.push(change_of(ConfChangeAddNode, survivor.id, ""));
    let mut others = Vec::from_iter(unremoved(membership, target));
    others.sort_unstable();
    others.dedup();
    changes.extend(others.into_iter().map(|id| change_of(ConfChangeRemoveNode, id, "")));
    changes
}
