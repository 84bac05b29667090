//! Appends proposals at a leader, so that all proposals since the last `Ready` share one message to each follower.
//!
//! For each proposal and follower raft-rs reads its log and builds a message, which costs more than sending it. Here later
//! proposals extend the appends that still wait in the node, so nothing is held back, and any loop can take the next `Ready`.
//! Followers that are in step get [deferred appends](super::shared), which copy no entries. All others are left to raft-rs.

use std::mem;

use ::raft::eraftpb::{Entry, Message, MessageType};
use ::raft::util::entry_approximate_size;
use ::raft::{Error, Progress, ProgressState, Raft, StateRole, Storage};

use super::commit_index::is_change;
use super::shared::{
    add_sharer, clear_sharers, defer, first_index, is_append, is_deferred, is_replicating, is_sharer,
    last_index, sharers,
};

/// Only the last so many waiting messages per follower are searched, so that a proposal takes constant time.
const SEARCHED_PER_FOLLOWER: usize = 8;

/// No more proposals share a message even without `max_size_per_msg`, so that it fits into a frame.
const SHARED_BYTES_MAX: u64 = 16 << 20;

/// Steps `raft` with a MsgPropose, with the same result as `Raft::step`, but fewer messages.
pub(super) fn append<T: Storage>(raft: &mut Raft<T>, mut proposal: Message) -> ::raft::Result<()> {
    if !is_appended_as_it_is(raft, &proposal) {
        return raft.step(proposal);
    }
    let bytes: usize = proposal.entries.iter().map(entry_approximate_size).sum();
    let bytes_max = raft.max_msg_size.min(SHARED_BYTES_MAX);
    let is_one_message = proposal.entries.len() == 1 || bytes as u64 <= bytes_max;
    let fits_with_unsaved = (raft.raft_log.unstable.entries_size + bytes) as u64 <= bytes_max;
    if !raft.append_entry(proposal.mut_entries()) {
        return Err(Error::ProposalDropped);
    }
    if !(fits_with_unsaved && extend_waiting(raft, &proposal.entries)) {
        if is_one_message {
            begin_deferred(raft, proposal.entries[0].index - 1);
        }
        send_to_the_others(raft);
    }
    // Each follower is a sharer again once these entries have passed `take_shared`.
    clear_sharers(raft);
    Ok(())
}

fn send_to_the_others<T: Storage>(raft: &mut Raft<T>) {
    let last = raft.raft_log.last_index();
    let lacks = |(id, it): &(&u64, &Progress)| **id != raft.id && it.next_idx <= last && !it.is_paused();
    let others: Vec<u64> = raft.prs().iter().filter(lacks).map(|(id, _)| *id).collect();
    others.into_iter().for_each(|id| raft.send_append(id));
}

/// True if raft-rs would only append the entries of this proposal, and send them.
fn is_appended_as_it_is<T: Storage>(raft: &Raft<T>, proposal: &Message) -> bool {
    raft.state == StateRole::Leader
        && raft.lead_transferee.is_none()
        && raft.prs().get(raft.id).is_some()
        && proposal.term == 0
        && !proposal.entries.is_empty()
        && !proposal.entries.iter().any(is_change)
}

/// Adds `entries` to the appends that wait in the node. Returns true if every follower has one that takes them.
fn extend_waiting<T: Storage>(raft: &mut Raft<T>, entries: &[Entry]) -> bool {
    let followers = raft.prs().iter().len() - 1;
    // A message with only unsaved entries is within `max_size_per_msg`, as the caller has checked.
    let saved = raft.raft_log.unstable.offset - 1;
    let (mut waiting, mut extended) = (mem::take(&mut raft.msgs), 0);
    for message in waiting.iter_mut().rev().take(followers * SEARCHED_PER_FOLLOWER) {
        if is_append(message) && message.term == raft.term && first_index(message) > saved {
            let may_defer = is_deferred(message) || is_sharer(raft, message.to);
            let progress = raft.mut_prs().get_mut(message.to);
            if progress.is_some_and(|progress| extend(message, progress, entries, may_defer)) {
                message.commit = raft.raft_log.committed;
                extended += 1;
            }
        }
        if extended == followers {
            break;
        }
    }
    raft.msgs = waiting;
    extended == followers
}

/// Adds `entries` to a waiting append, if they are the next ones that its follower gets.
fn extend(append: &mut Message, progress: &mut Progress, entries: &[Entry], may_defer: bool) -> bool {
    let (first, last) = (entries[0].index, entries[entries.len() - 1].index);
    let is_next = progress.next_idx == first && last_index(append) + 1 == first;
    if !is_next || progress.state != ProgressState::Replicate {
        return false;
    }
    // An append counts against `max_inflight_msgs` once, when it gets its first entry.
    match (first_index(append) == first, progress.is_paused()) {
        (true, true) => return false,
        (true, false) => progress.update_state(last),
        (false, _) => progress.optimistic_update(last),
    }
    if may_defer && append.entries.is_empty() && is_replicating(progress) {
        defer(append, last);
    } else {
        entries.iter().for_each(|entry| append.mut_entries().push(entry.clone()));
    }
    true
}

/// Gives each sharer that was sent all entries up to `index` a deferred append with the rest of the log.
fn begin_deferred<T: Storage>(raft: &mut Raft<T>, index: u64) {
    let last = raft.raft_log.last_index();
    let (from, term, commit) = (raft.id, raft.term, raft.raft_log.committed);
    let members = raft.prs().iter().len();
    let mut waiting = mem::take(&mut raft.msgs);
    // A follower whose previous append is deferred, and full, stays a sharer.
    for message in waiting.iter().rev().take(members * SEARCHED_PER_FOLLOWER) {
        if is_deferred(message) && message.index == index {
            add_sharer(raft, message.to);
        }
    }
    waiting.reserve(members);
    for to in Vec::from_iter(sharers(raft)) {
        let Some(progress) = raft.mut_prs().get_mut(to) else { continue };
        if is_replicating(progress) && progress.next_idx == index + 1 && !progress.is_paused() {
            progress.update_state(last);
            let append = waiting.push_mut(Message { to, from, term, index, commit, ..Message::default() });
            append.set_msg_type(MessageType::MsgAppend);
            defer(append, last);
        }
    }
    raft.msgs = waiting;
}
