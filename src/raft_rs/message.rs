//! Converts messages, entries, snapshots and states.
//!
//! # What raft-rs and etcd do not share
//!
//! | what | etcd | raft-rs 0.7 | raftring |
//! |---|---|---|---|
//! | message field 13 | `vote` (3.6, never sent) | `request_snapshot` | rejects unless 0 |
//! | message field 14 | `responses` (3.6, never sent) | `deprecated_priority` | rejects unless empty or 0 |
//! | message field 15 | none | `commit_term` | carries it in the `reject_hint` of votes and their responses |
//! | message field 16 | none | `priority` | sends only 0 |
//! | entry field 5 | none | `sync_log`, unused | omits it |
//! | entry field 6 | none | `context` | carries it in the `context` of the append or proposal |
//! | message types 19 to 23 | local messages, MsgForgetLeader | none | rejects |
//! | `ConfChangeType` 2 | UpdateNode | AddLearnerNode | translates |
//! | `ConfChangeType` 3 | AddLearnerNode | panics | translates |
//! | term of MsgTransferLeader | the forwarder's | panics when forwarding | clears it on receipt |
//! | empty bytes, zeros | absent or present | not distinguished | omits them |
//!
//! - Entry data is never rewritten, because all logs must be identical. Membership changes are translated when they are
//!   read. `step` and `propose_conf_change` append them directly, under raft-rs's rules, because raft-rs would panic at
//!   type 3.
//! - Fields 13 to 16 are not sent even between raftring members: etcd reused 13 and 14, and may reuse 15 and 16.
//! - `commit_term` lets a member learn from a vote that a membership change is committed. Without it, a majority can
//!   stay leaderless if the leader dies while promoting a learner.

use ::raft::StateRole;
use ::raft::eraftpb::{self, MessageType};
use bytes::Bytes;

use super::Refused;
use super::check::check;
use super::codec::{
    CopiesData, copied, entry_type, known_entry_type, known_message_type, message_type, shared,
};
use super::contexts::{gather, scatter};
use crate::proto::stats::RaftState;
use crate::raft::SnapshotStatus;
use crate::raftpb::{ConfState, Entry, Message, Snapshot, SnapshotMetadata};

/// Converts a received message for `RawNode::step`; [`step`](super::step) does both. Payloads are copied. With raft-rs's default codec, those
/// of consecutive entries share an allocation of up to 8 KiB, which stays in memory as long as any of them.
///
/// # Errors
/// If raft-rs does not support the message, or would panic.
pub fn to_raft_rs(message: Message) -> Result<eraftpb::Message, Refused> {
    let kind = check(&message)?;
    let mut converted = eraftpb::Message::default();
    converted.set_msg_type(kind);
    converted.set_to(message.to());
    converted.set_from(message.from());
    // A follower that forwards the message panics if it has a term. The term is never checked.
    converted.set_term(if kind == MessageType::MsgTransferLeader { 0 } else { message.term() });
    converted.set_log_term(message.log_term());
    converted.set_index(message.index());
    converted.set_commit(message.commit());
    converted.set_reject(message.reject());
    if carries_commit_term(kind, message.commit()) {
        converted.set_commit_term(message.reject_hint());
    } else {
        converted.set_reject_hint(message.reject_hint());
    }
    if let Some(snapshot) = message.snapshot.filter(|_| kind == MessageType::MsgSnapshot) {
        converted.set_snapshot((*snapshot).into());
    }
    converted.set_entries(entries_to_raft_rs(&message.entries)?);
    let context = message.context.unwrap_or_default();
    let context = scatter(kind, &context, converted.mut_entries())?;
    converted.set_context(copied(context));
    Ok(converted)
}

/// Converts a message of raft-rs for `Transport::send`; [`send`](super::send) does both. Payloads are moved.
///
/// Zero numbers and empty bytes are omitted, which etcd's decoders read as the same values. The contexts of
/// entries are collected in the `context` of the message. The `commit_term` of a vote is sent as its `reject_hint`.
///
/// # Errors
/// If etcd's members do not support the message. raft-rs creates such messages only if the application has
/// set a priority or requests snapshots.
pub fn from_raft_rs(mut message: eraftpb::Message) -> Result<Message, Refused> {
    let number = message_type(&message);
    let kind = known_message_type(number)?;
    if message.request_snapshot != 0 {
        return Err(Refused::RequestSnapshot);
    }
    if message.priority != 0 || message.deprecated_priority != 0 {
        return Err(Refused::Priority);
    }
    let context = shared(message.take_context());
    let context = gather(kind, context, message.mut_entries())?;
    let entries = message.take_entries().into_iter().map(entry_from_raft_rs).collect::<Result<_, _>>()?;
    let has_commit_term = carries_commit_term(kind, message.commit);
    Ok(Message {
        r#type: Some(number),
        to: Some(message.to),
        from: Some(message.from),
        term: set(message.term),
        log_term: set(message.log_term),
        index: set(message.index),
        entries,
        commit: set(message.commit),
        snapshot: message.has_snapshot().then(|| Box::new(message.take_snapshot().into())),
        reject: message.reject.then_some(true),
        reject_hint: set(if has_commit_term { message.commit_term } else { message.reject_hint }),
        context: moved(context),
        vote: None,
        responses: Vec::new(),
    })
}

/// True if `reject_hint` carries raft-rs's `commit_term`, by which a voter learns that a membership change is committed while
/// there is no leader. etcd and raft-rs read `reject_hint` only in the response to an append, and etcd's votes have no `commit`.
fn carries_commit_term(kind: MessageType, commit: u64) -> bool {
    use MessageType::{MsgRequestPreVote, MsgRequestPreVoteResponse, MsgRequestVote, MsgRequestVoteResponse};
    commit != 0
        && matches!(
            kind,
            MsgRequestVote | MsgRequestVoteResponse | MsgRequestPreVote | MsgRequestPreVoteResponse
        )
}

/// Converts an entry for raft-rs. Its data is copied without being interpreted. A context would be in the
/// message that contains the entry: [`to_raft_rs`] converts both.
///
/// # Errors
/// [`Refused::EntryType`] if raft-rs has no such type.
pub fn entry_to_raft_rs(entry: Entry) -> Result<eraftpb::Entry, Refused> {
    let mut converted = entry_without_data(&entry)?;
    converted.set_data(copied(entry.data()));
    Ok(converted)
}

fn entries_to_raft_rs<L: From<Vec<eraftpb::Entry>>>(entries: &[Entry]) -> Result<L, Refused> {
    let mut converted = Vec::with_capacity(entries.len());
    let mut copied_ahead = Bytes::new();
    for (at, entry) in entries.iter().enumerate() {
        let data = CopiesData::copy_first(&entries[at..], &mut copied_ahead);
        converted.push_mut(entry_without_data(entry)?).set_data(data);
    }
    Ok(converted.into())
}

fn entry_without_data(entry: &Entry) -> Result<eraftpb::Entry, Refused> {
    let mut converted = eraftpb::Entry::default();
    converted.set_entry_type(known_entry_type(entry.r#type.unwrap_or_default())?);
    converted.set_term(entry.term());
    converted.set_index(entry.index());
    Ok(converted)
}

/// Converts an entry of raft-rs. Its data is moved.
///
/// # Errors
/// [`Refused::EntryContext`] if it has a context, which is sent in the message: [`from_raft_rs`] converts
/// both. [`Refused::EntryType`] if raft-rs has no such type.
pub fn entry_from_raft_rs(mut entry: eraftpb::Entry) -> Result<Entry, Refused> {
    if !entry.context.is_empty() {
        return Err(Refused::EntryContext);
    }
    let number = entry_type(&entry);
    known_entry_type(number)?;
    Ok(Entry {
        r#type: (number != 0).then_some(number),
        term: set(entry.term),
        index: set(entry.index),
        data: moved(entry.take_data()),
    })
}

impl From<Snapshot> for eraftpb::Snapshot {
    fn from(snapshot: Snapshot) -> Self {
        let mut converted = Self::default();
        converted.set_data(copied(snapshot.data()));
        if let Some(metadata) = snapshot.metadata {
            let converted = converted.mut_metadata();
            converted.set_index(metadata.index());
            converted.set_term(metadata.term());
            if let Some(state) = metadata.conf_state {
                converted.set_conf_state(state.into());
            }
        }
        converted
    }
}

impl From<eraftpb::Snapshot> for Snapshot {
    fn from(mut snapshot: eraftpb::Snapshot) -> Self {
        let metadata = snapshot.has_metadata().then(|| snapshot.take_metadata());
        let metadata = metadata.map(|mut metadata| SnapshotMetadata {
            conf_state: metadata.has_conf_state().then(|| metadata.take_conf_state().into()),
            index: Some(metadata.index),
            term: Some(metadata.term),
        });
        Self { data: moved(snapshot.take_data()), metadata }
    }
}

impl From<ConfState> for eraftpb::ConfState {
    fn from(state: ConfState) -> Self {
        let mut converted = Self::default();
        converted.set_auto_leave(state.auto_leave());
        converted.set_voters(state.voters);
        converted.set_learners(state.learners);
        converted.set_voters_outgoing(state.voters_outgoing);
        converted.set_learners_next(state.learners_next);
        converted
    }
}

impl From<eraftpb::ConfState> for ConfState {
    fn from(mut state: eraftpb::ConfState) -> Self {
        Self {
            voters: state.take_voters(),
            learners: state.take_learners(),
            voters_outgoing: state.take_voters_outgoing(),
            learners_next: state.take_learners_next(),
            auto_leave: Some(state.auto_leave),
        }
    }
}

impl From<SnapshotStatus> for ::raft::SnapshotStatus {
    fn from(status: SnapshotStatus) -> Self {
        match status {
            SnapshotStatus::Finish => Self::Finish,
            SnapshotStatus::Failure => Self::Failure,
        }
    }
}

impl From<StateRole> for RaftState {
    fn from(role: StateRole) -> Self {
        match role {
            StateRole::Follower => Self::Follower,
            StateRole::Candidate => Self::Candidate,
            StateRole::Leader => Self::Leader,
            StateRole::PreCandidate => Self::PreCandidate,
        }
    }
}

fn set(number: u64) -> Option<u64> {
    (number != 0).then_some(number)
}

fn moved(bytes: impl Into<Bytes>) -> Option<Bytes> {
    Some(bytes.into()).filter(|bytes: &Bytes| !bytes.is_empty())
}
