//! One append for all followers that are in step.
//!
//! raft-rs copies the entries of a proposal into a message for each follower. Instead, a proposal leaves a *deferred* append in the
//! node: a MsgAppend without entries, whose `reject_hint` is the index of its last entry. The follower's progress advances as usual.
//! [`take_shared`] later reads the entries once, for all followers whose appends are equal.
//!
//! An application may also send messages in its own way. So appends are deferred only for a follower whose earlier append has passed
//! [`take_shared`]. If a deferred append goes another way nevertheless, it is a valid empty append. The follower rejects the next one,
//! raft-rs begins to probe, and that ends the deferral.

use std::mem;

use ::raft::eraftpb::{Message, MessageType};
use ::raft::{GetEntriesContext, INVALID_INDEX, Progress, ProgressState, Raft, RawNode, Storage};
use rustc_hash::{FxBuildHasher, FxHashSet};

use super::codec::message_type;

/// The `pending_snapshot` of a follower whose appends may be deferred. raft-rs reads that field only in the state `Snapshot`, and
/// resets it at each change of state.
const MAY_DEFER: u64 = u64::MAX;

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

fn is_deferred(message: &Message) -> bool {
    is_append(message) && message.reject_hint != 0
}

/// The index of the last entry that this append has, or will get.
pub(super) fn last_index(append: &Message) -> u64 {
    append.entries.last().map_or_else(|| append.index.max(append.reject_hint), |last| last.index)
}

pub(super) fn may_defer(progress: &Progress) -> bool {
    progress.state == ProgressState::Replicate
        && progress.pending_snapshot == MAY_DEFER
        && progress.pending_request_snapshot == INVALID_INDEX
}

/// Makes an append without entries stand for those up to `last`.
pub(super) const fn defer(append: &mut Message, last: u64) {
    append.reject_hint = last;
}

/// If the messages of a `Ready` have a deferred append, removes all appends, and returns them with their entries. Send them in that
/// order.
pub fn take_shared<T: Storage>(node: &mut RawNode<T>, messages: &mut Vec<Message>) -> Vec<SharedAppends> {
    let mut has_deferred = false;
    for append in messages.iter().filter(|message| is_append(message)) {
        if is_deferred(append) {
            has_deferred = true;
        } else if let Some(progress) = node.raft.mut_prs().get_mut(append.to)
            && progress.state == ProgressState::Replicate
        {
            progress.pending_snapshot = MAY_DEFER;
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
    let last = mem::take(&mut append.reject_hint);
    // With `batch_append`, raft-rs adds the follower's next entries to an append that it takes for empty.
    let last = match append.entries.first() {
        None => last,
        Some(first) if first.index == last + 1 => last_index(append),
        Some(_) => return false,
    };
    if !raft.raft_log.match_term(last, append.term) {
        return false;
    }
    let entries = raft.raft_log.slice(append.index + 1, last + 1, None, GetEntriesContext::empty(false));
    append.set_entries(entries.unwrap_or_default().into_iter().collect());
    last_index(append) == last
}
