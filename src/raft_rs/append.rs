//! Appends proposals at a leader, so that all proposals since the last `Ready` share one message to each follower.
//!
//! For each proposal and follower raft-rs reads its log and builds a message, which costs more than sending it. Here
//! only the first proposal does that. Later ones extend the appends that still wait in the node, so nothing is held
//! back, and any loop can take the next `Ready`.

use std::mem;

use ::raft::eraftpb::{Entry, EntryType, Message, MessageType};
use ::raft::util::entry_approximate_size;
use ::raft::{Error, Progress, ProgressState, Raft, StateRole, Storage};

use super::codec::{entry_type, message_type};

/// Only the last so many waiting messages per follower are searched, so that a proposal takes constant time.
const SEARCHED_PER_FOLLOWER: usize = 8;

/// No more proposals share a message even without `max_size_per_msg`, so that it fits into a frame.
const SHARED_BYTES_MAX: u64 = 16 << 20;

/// Steps `raft` with a MsgPropose, with the same result as `Raft::step`, but fewer messages.
pub(super) fn append<T: Storage>(raft: &mut Raft<T>, mut proposal: Message) -> ::raft::Result<()> {
    if !may_extend(raft, &proposal.entries) {
        return raft.step(proposal);
    }
    if !raft.append_entry(proposal.mut_entries()) {
        return Err(Error::ProposalDropped);
    }
    let followers = raft.prs().iter().len() - 1;
    // A message with only unsaved entries is within `max_size_per_msg`, as `may_extend` has checked.
    let saved = raft.raft_log.unstable.offset - 1;
    let (mut waiting, mut extended) = (mem::take(&mut raft.msgs), 0);
    for message in waiting.iter_mut().rev().take(followers * SEARCHED_PER_FOLLOWER) {
        let is_append = message_type(message) == MessageType::MsgAppend as i32;
        if is_append && message.term == raft.term && message.index >= saved {
            let progress = raft.mut_prs().get_mut(message.to);
            if progress.is_some_and(|progress| extend(message, progress, &proposal.entries)) {
                message.commit = raft.raft_log.committed;
                extended += 1;
            }
        }
        if extended == followers {
            break;
        }
    }
    raft.msgs = waiting;
    if extended < followers {
        let last = raft.raft_log.last_index();
        let lacks = |(id, it): &(&u64, &Progress)| **id != raft.id && it.next_idx <= last && !it.is_paused();
        let others: Vec<u64> = raft.prs().iter().filter(lacks).map(|(id, _)| *id).collect();
        others.into_iter().for_each(|id| raft.send_append(id));
    }
    Ok(())
}

/// True if raft-rs would append these entries as they are, and they fit into one message with all unsaved entries.
fn may_extend<T: Storage>(raft: &Raft<T>, entries: &[Entry]) -> bool {
    let accepts = raft.state == StateRole::Leader
        && raft.lead_transferee.is_none()
        && raft.prs().get(raft.id).is_some();
    let bytes =
        || raft.raft_log.unstable.entries_size + entries.iter().map(entry_approximate_size).sum::<usize>();
    accepts
        && !raft.msgs.is_empty()
        && !entries.is_empty()
        && entries.iter().all(|entry| entry_type(entry) == EntryType::EntryNormal as i32)
        && bytes() as u64 <= raft.max_msg_size.min(SHARED_BYTES_MAX)
}

/// Adds `entries` to a waiting append, if they are the next ones that its follower gets.
fn extend(append: &mut Message, progress: &mut Progress, entries: &[Entry]) -> bool {
    let (first, last) = (entries[0].index, entries[entries.len() - 1].index);
    let is_next = progress.next_idx == first && append.index + append.entries.len() as u64 + 1 == first;
    if !is_next || progress.state != ProgressState::Replicate {
        return false;
    }
    // An append counts against `max_inflight_msgs` once, when it gets its first entry.
    match (append.entries.is_empty(), progress.is_paused()) {
        (true, true) => return false,
        (true, false) => progress.update_state(last),
        (false, _) => progress.optimistic_update(last),
    }
    entries.iter().for_each(|entry| append.mut_entries().push(entry.clone()));
    true
}
