//! One append for all followers that are in step.
//!
//! raft-rs copies the entries of a proposal into a message for each follower. Instead, a proposal leaves a *deferred* append in the
//! node: a MsgAppend without entries that stands behind them, and whose `reject_hint` is their number. The follower's progress
//! advances as usual. [`take_shared`] later reads the entries once, for all followers whose appends are equal.
//!
//! An application may also send messages in its own way. So an append is deferred only if the follower's previous entries have passed
//! [`take_shared`]. If a deferred append goes another way nevertheless, it is a valid empty append, which the follower rejects at
//! once. raft-rs then sends the entries, so that costs one round trip.

use std::mem;

use ::raft::eraftpb::{Message, MessageType};
use ::raft::{GetEntriesContext, INVALID_INDEX, Progress, ProgressState, Raft, RawNode, StateRole, Storage};
use rustc_hash::{FxBuildHasher, FxHashSet};

use super::codec::message_type;

/// Appends that one or more followers get.
#[derive(Debug)]
pub struct SharedAppends {
    /// The followers.
    pub to: Vec<u64>,
    /// In their order, and without a receiver.
    pub appends: Vec<Message>,
}

pub(super) fn is_append(message: &Message) -> bool {
    message_type(message) == MessageType::MsgAppend as i32
}

pub(super) fn is_deferred(message: &Message) -> bool {
    is_append(message) && message.reject_hint != 0
}

/// The index of the first entry that this append has, or will get.
pub(super) const fn first_index(append: &Message) -> u64 {
    append.index - append.reject_hint + 1
}

/// The index of the last entry that this append has, or will get.
pub(super) fn last_index(append: &Message) -> u64 {
    append.entries.last().map_or(append.index, |last| last.index)
}

/// The followers whose previous entries have passed [`take_shared`].
///
/// A node has no place for our state, and applications read each field of a `Progress`. So a leader keeps this set in its table of
/// votes, which raft-rs reads only in a campaign, and clears at each change of role.
pub(super) fn sharers<T: Storage>(raft: &Raft<T>) -> impl Iterator<Item = u64> {
    raft.prs().votes().keys().copied()
}

pub(super) fn is_sharer<T: Storage>(raft: &Raft<T>, id: u64) -> bool {
    raft.prs().votes().contains_key(&id)
}

pub(super) fn add_sharer<T: Storage>(raft: &mut Raft<T>, id: u64) {
    if raft.state == StateRole::Leader {
        raft.mut_prs().record_vote(id, false);
    }
}

pub(super) fn clear_sharers<T: Storage>(raft: &mut Raft<T>) {
    assert_eq!(raft.state, StateRole::Leader, "a candidate needs its votes");
    raft.mut_prs().reset_votes();
}

pub(super) fn is_replicating(progress: &Progress) -> bool {
    progress.state == ProgressState::Replicate && progress.pending_request_snapshot == INVALID_INDEX
}

/// Makes an append without entries stand for the leader's own entries up to `last` too.
pub(super) const fn defer(append: &mut Message, last: u64) {
    append.reject_hint += last - append.index;
    append.index = last;
    append.log_term = append.term;
}

/// If the messages of a `Ready` have a deferred append, removes all appends, and returns them with their entries. Send them in that
/// order.
pub fn take_shared<T: Storage>(node: &mut RawNode<T>, messages: &mut Vec<Message>) -> Vec<SharedAppends> {
    let mut has_deferred = false;
    for append in messages.iter().filter(|message| is_append(message)) {
        has_deferred |= is_deferred(append);
        if is_deferred(append) || !append.entries.is_empty() {
            add_sharer(&mut node.raft, append.to);
        }
    }
    if !has_deferred {
        return Vec::new();
    }
    let mut all: Vec<SharedAppends> = Vec::new();
    let members = node.raft.prs().iter().len();
    for (to, mut append) in take_equal_appends(messages, members) {
        if !complete(&node.raft, &mut append) {
            to.iter().for_each(|id| node.report_unreachable(*id));
        } else if let Some(last) = all.last_mut().filter(|last| last.to == to) {
            last.appends.push(append);
        } else {
            all.push(SharedAppends { to, appends: vec![append] });
        }
    }
    all
}

/// Removes the appends. Returns one for each row of equal ones, with its receivers. A row has no receiver twice, so that joining
/// two rows keeps the order of each follower's appends.
fn take_equal_appends(messages: &mut Vec<Message>, members: usize) -> Vec<(Vec<u64>, Message)> {
    let mut rows: Vec<(Vec<u64>, Message)> = Vec::new();
    let mut in_row = FxHashSet::with_capacity_and_hasher(members, FxBuildHasher);
    messages.retain_mut(|message| {
        if !is_append(message) {
            return true;
        }
        let to = mem::take(&mut message.to);
        match rows.last_mut() {
            Some((receivers, append)) if append == message && in_row.insert(to) => receivers.push(to),
            _ => {
                rows.push((vec![to], mem::take(message)));
                in_row.clear();
                in_row.insert(to);
            }
        }
        false
    });
    rows
}

/// Gives a deferred append its entries. Returns false if the log has lost them to a later leader or to a compaction.
fn complete<T: Storage>(raft: &Raft<T>, append: &mut Message) -> bool {
    if !is_deferred(append) {
        return true;
    }
    // With `batch_append`, raft-rs adds the follower's next entries to an append that it takes for empty.
    if append.entries.first().is_some_and(|added| added.index != append.index + 1) {
        return false;
    }
    let (first, last) = (first_index(append), last_index(append));
    let log = &raft.raft_log;
    if !log.match_term(last, append.term) {
        return false;
    }
    let Ok(log_term) = log.term(first - 1) else { return false };
    let Ok(entries) = log.slice(first, last + 1, None, GetEntriesContext::empty(false)) else { return false };
    append.index = first - 1;
    append.log_term = log_term;
    append.reject_hint = 0;
    append.set_entries(entries.into_iter().collect());
    last_index(append) == last
}
