//! What the node checks and changes in a message before raft-rs gets it.

use std::iter;

use raftring::raftpb::{self, EntryType, MessageType};

use super::raft_state::RaftState;
use crate::Failure;
use crate::rules::Rule;
use crate::wire::membership::Membership;

/// Fails if an append or a snapshot contradicts an entry that is committed here.
///
/// A leader has every committed entry, unless a majority has lost acknowledged entries. raft-rs would ack whatever such a leader
/// sends for the indexes that are committed here.
pub(super) fn check_committed(state: &RaftState, message: &raftpb::Message) -> Result<(), Failure> {
    let before = match message.r#type() {
        _ if message.term() < state.raft.raft.term || !Rule::CommittedTermsAreCompared.holds() => None,
        MessageType::MsgApp => Some((message.index(), message.log_term())),
        MessageType::MsgSnap => {
            let metadata = message.snapshot.as_deref().and_then(|snapshot| snapshot.metadata.as_ref());
            metadata.map(|metadata| (metadata.index(), metadata.term()))
        }
        _ => None,
    };
    let Some(before) = before else { return Ok(()) };
    let log = &state.raft.raft.raft_log;
    let named = iter::once(before).chain(message.entries.iter().map(|entry| (entry.index(), entry.term())));
    // raft-rs returns term 0 for an entry that is compacted.
    let differs = |(index, term): &(u64, u64)| log.term(*index).is_ok_and(|own| own != 0 && own != *term);
    match named.take_while(|(index, _)| *index <= log.committed).find(differs) {
        Some((index, _)) => Err(Failure::Diverged(index)),
        None => Ok(()),
    }
}

/// Returns the part of an append that raft-rs may get, if any.
pub(super) fn screen_append(
    state: &RaftState,
    mut append: raftpb::Message,
    is_behind: bool,
) -> Option<raftpb::Message> {
    let log = &state.raft.raft.raft_log;
    // Members never write joint changes.
    if append.entries.iter().any(|entry| entry.r#type == Some(EntryType::EntryConfChangeV2 as i32)) {
        return None;
    }
    if is_behind && let Some(first) = append.entries.first() {
        // The leader sends the entries again. The first entry of a new leader is kept, because reads wait for it.
        let begins_term = first.data().is_empty() && first.term() > log.last_term();
        append.entries.truncate(1);
        return begins_term.then_some(append);
    }
    // raft-rs ignores a whole append that begins before the commit index. Sending it again would take long on a slow link.
    if append.index() < log.committed
        && let Some(at) = append.entries.iter().position(|entry| entry.index() == log.committed)
    {
        append.index = Some(log.committed);
        append.log_term = append.entries[at].term;
        append.entries.drain(..=at);
    }
    Some(append)
}

/// True if the data of a snapshot names the same members as its metadata.
pub(super) fn has_valid_membership(snapshot: &raftpb::Snapshot) -> bool {
    let members = snapshot.metadata.as_ref().and_then(|metadata| metadata.conf_state.clone());
    Membership::read(snapshot.data())
        .is_some_and(|membership| members.map(Into::into) == Some(membership.conf_state()))
}
