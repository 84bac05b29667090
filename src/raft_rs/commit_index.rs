//! What a member must know about the commit index of membership changes, also after a restart.
//!
//! raft-rs takes a new membership when it applies a change, and a restarted member applies only what it knows to be committed. So a
//! lost commit index brings an earlier membership back. These rules make that harmless:
//!
//! - A change is written together with the commit index, so a log has at most one change beyond that index. Majorities of two
//!   consecutive memberships overlap, but those of more distant ones need not.
//! - The commit index of a change is durable before the change is applied, and before a leader announces it. A removed member
//!   stops when it learns of its removal, and the earlier membership may have no majority without it.
//! - A log can still lack that index, after a torn write or because another loop has written it. So no campaign leaves a member
//!   whose log has two changes beyond its commit index.

use ::raft::eraftpb::{Entry, EntryType, Message, MessageType};
use ::raft::{GetEntriesContext, INVALID_ID, Raft, Ready, StateRole, Storage};

use super::codec::{entry_type, message_type};

/// The search for changes reads so many bytes of the log at a time.
const SEARCHED_BYTES_MAX: u64 = 1 << 20;

pub(super) fn is_change(entry: &Entry) -> bool {
    entry_type(entry) != EntryType::EntryNormal as i32
}

/// True if the round must fsync the whole hard state, and send nothing before that.
pub(super) fn must_be_synced(ready: &Ready) -> bool {
    ready.entries().iter().chain(ready.committed_entries()).any(is_change)
}

/// True if `RawNode::advance_append` could return a committed change, which [`must_be_synced`] has not seen.
pub(super) fn may_commit_a_change<T: Storage>(raft: &Raft<T>, ready: &Ready) -> bool {
    let applicable = raft.raft_log.committed.min(raft.raft_log.persisted);
    let has_backlog = ready.committed_entries().last().is_some_and(|last| last.index < applicable);
    let has_proposed_one = raft.state == StateRole::Leader && raft.has_pending_conf();
    has_backlog || has_proposed_one || ready.entries().iter().any(is_change)
}

/// Cancels a campaign that the node has just begun with an outdated membership, and commits the changes that it has missed. The node
/// campaigns again after it has applied them.
pub(super) fn check_campaign<T: Storage>(raft: &mut Raft<T>) -> ::raft::Result<()> {
    if !has_begun_a_campaign(raft) {
        return Ok(());
    }
    let Some(committed) = second_last_change(raft)? else { return Ok(()) };
    if raft.state == StateRole::Leader {
        // A sole voter leads at once. Its entries could have the index and the term of the real leader's entries.
        raft.raft_log.unstable.entries.clear();
        raft.raft_log.unstable.entries_size = 0;
    }
    raft.msgs.clear();
    raft.become_follower(raft.term, INVALID_ID);
    raft.raft_log.commit_to(committed);
    Ok(())
}

fn has_begun_a_campaign<T: Storage>(raft: &Raft<T>) -> bool {
    match raft.state {
        StateRole::Follower => false,
        StateRole::PreCandidate | StateRole::Candidate => raft.msgs.iter().any(is_vote_request),
        StateRole::Leader => {
            // raft-rs sets `pending_conf_index` to the index before a new leader's first entry.
            let unsaved = raft.raft_log.unstable.entries.first();
            unsaved.is_some_and(|first| first.index == raft.pending_conf_index + 1)
        }
    }
}

fn is_vote_request(message: &Message) -> bool {
    [MessageType::MsgRequestPreVote as i32, MessageType::MsgRequestVote as i32]
        .contains(&message_type(message))
}

/// The index of the last change but one beyond the commit index. It is committed, because a leader appends a change only after it
/// has applied the one before.
fn second_last_change<T: Storage>(raft: &Raft<T>) -> ::raft::Result<Option<u64>> {
    let log = &raft.raft_log;
    let mut second_last = None;
    let mut last = None;
    let mut next = log.committed + 1;
    while next <= log.last_index() {
        let entries =
            log.slice(next, log.last_index() + 1, SEARCHED_BYTES_MAX, GetEntriesContext::empty(false))?;
        assert!(!entries.is_empty(), "`Storage::entries` must return at least one entry");
        for change in entries.iter().filter(|entry| is_change(entry)) {
            second_last = last.replace(change.index);
        }
        next += entries.len() as u64;
    }
    Ok(second_last)
}
