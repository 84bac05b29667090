//! Encodes the messages of raft-rs. Any codec will do, except protobuf 2, whose parser has no limit on recursion.

use raft::prelude::{ConfState, Entry, EntryType, Message, MessageType};
use serde::{Deserialize, Serialize};

use crate::Outcome;

/// The messages that travel between members. The others are local.
const KINDS: [MessageType; 14] = [
    MessageType::MsgPropose,
    MessageType::MsgAppend,
    MessageType::MsgAppendResponse,
    MessageType::MsgRequestVote,
    MessageType::MsgRequestVoteResponse,
    MessageType::MsgRequestPreVote,
    MessageType::MsgRequestPreVoteResponse,
    MessageType::MsgSnapshot,
    MessageType::MsgHeartbeat,
    MessageType::MsgHeartbeatResponse,
    MessageType::MsgTransferLeader,
    MessageType::MsgTimeoutNow,
    MessageType::MsgReadIndex,
    MessageType::MsgReadIndexResp,
];

/// This has the fields that the example uses, and so none for learners, joint consensus, priorities or requested snapshots.
#[derive(Deserialize, Serialize)]
struct WireMessage<'a> {
    kind: u8,
    to: u64,
    from: u64,
    term: u64,
    log_term: u64,
    index: u64,
    commit: u64,
    commit_term: u64,
    reject: bool,
    reject_hint: u64,
    context: &'a [u8],
    entries: Vec<WireEntry<'a>>,
    snapshot: Option<WireSnapshot<'a>>,
}

#[derive(Deserialize, Serialize)]
struct WireEntry<'a> {
    term: u64,
    index: u64,
    /// The payload of a membership change is its context. Its data stay behind, because raft-rs would parse them.
    is_change: bool,
    payload: &'a [u8],
}

#[derive(Deserialize, Serialize)]
struct WireSnapshot<'a> {
    term: u64,
    index: u64,
    voters: Vec<u64>,
    data: &'a [u8],
}

pub(crate) fn encode(message: &Message) -> Outcome<Vec<u8>> {
    let entries = message.entries.iter().map(|entry| {
        let is_change = entry.get_entry_type() == EntryType::EntryConfChange;
        WireEntry {
            term: entry.term,
            index: entry.index,
            is_change,
            payload: if is_change { &entry.context } else { &entry.data },
        }
    });
    let snapshot = message.snapshot.as_ref().map(|snapshot| {
        let metadata = snapshot.get_metadata();
        WireSnapshot {
            term: metadata.term,
            index: metadata.index,
            voters: metadata.get_conf_state().voters.clone(),
            data: &snapshot.data,
        }
    });
    Ok(postcard::to_vec(&WireMessage {
        kind: message.get_msg_type() as u8,
        to: message.to,
        from: message.from,
        term: message.term,
        log_term: message.log_term,
        index: message.index,
        commit: message.commit,
        commit_term: message.commit_term,
        reject: message.reject,
        reject_hint: message.reject_hint,
        context: &message.context,
        entries: entries.collect(),
        snapshot,
    })?)
}

pub(crate) fn decode(bytes: &[u8]) -> Outcome<Message> {
    let wire: WireMessage<'_> = postcard::from_bytes(bytes)?;
    let mut message = Message {
        to: wire.to,
        from: wire.from,
        term: wire.term,
        log_term: wire.log_term,
        index: wire.index,
        commit: wire.commit,
        commit_term: wire.commit_term,
        reject: wire.reject,
        reject_hint: wire.reject_hint,
        context: owned(wire.context),
        entries: wire.entries.iter().map(decode_entry).collect(),
        ..Message::default()
    };
    message.set_msg_type(KINDS.into_iter().find(|kind| *kind as u8 == wire.kind).ok_or("an unknown type")?);
    if let Some(WireSnapshot { term, index, voters, data }) = wire.snapshot {
        message.mut_snapshot().data = owned(data);
        let metadata = message.mut_snapshot().mut_metadata();
        metadata.term = term;
        metadata.index = index;
        metadata.set_conf_state(ConfState { voters, ..ConfState::default() });
    }
    Ok(message)
}

fn decode_entry(wire: &WireEntry<'_>) -> Entry {
    let mut entry = Entry { term: wire.term, index: wire.index, ..Entry::default() };
    if wire.is_change {
        entry.set_entry_type(EntryType::EntryConfChange);
        entry.context = owned(wire.payload);
    } else {
        entry.data = owned(wire.payload);
    }
    entry
}

/// The type of such fields depends on the features of raft-rs.
pub(crate) fn owned<T: From<Vec<u8>>>(bytes: &[u8]) -> T {
    bytes.to_vec().into()
}
