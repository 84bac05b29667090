//! Contexts of entries, transferred between members of raft-rs through the codecs of the streams.

use std::collections::HashMap;

use bytes::Bytes;
use proptest::collection::vec;
use proptest::prelude::*;
use raft::eraftpb::{self, Entry};
use raft::storage::MemStorage;
use raft::{RawNode, StateRole};
use raftring::MemberId;
use raftring::proto::codec::{Decoder, Dialect, Encoder, FrameLimits, StreamKind, VecSink};
use raftring::raft_rs::{Refused, from_raft_rs, step, to_raft_rs};
use raftring::raftpb::{Message, MessageType};

use crate::nodes::{member, round, started};

/// The codecs of both streams between each pair of members.
struct Network(HashMap<(u64, u64, StreamKind), (Encoder, Decoder)>);

impl Network {
    fn carry(&mut self, message: &Message) -> Message {
        let is_append = message.is(MessageType::MsgApp);
        let kind = if is_append { StreamKind::Msgapp } else { StreamKind::Message };
        let (from, to) = (MemberId(message.from()), MemberId(message.to()));
        let (encoder, decoder) = self.0.entry((from.0, to.0, kind)).or_insert_with(|| {
            let encoder = Encoder::new(kind, from, to, Dialect::Full);
            (encoder, Decoder::new(kind, to, from, FrameLimits::default()))
        });
        let mut sink = VecSink::default();
        encoder.encode(message, &mut sink);
        let mut arrived = Vec::new();
        decoder.decode(&sink.bytes.into(), &mut arrived).expect("our own bytes");
        arrived.pop().expect("one message")
    }
}

/// Delivers messages until the members send no more; member `cut` receives nothing.
fn settle(members: &mut [RawNode<MemStorage>; 3], network: &mut Network, cut: u64) {
    loop {
        let sent: Vec<_> = members.iter_mut().flat_map(round).collect();
        if sent.is_empty() {
            return;
        }
        for message in sent.into_iter().filter(|message| message.to != cut) {
            let arrived = network.carry(&from_raft_rs(message).expect("it can be sent"));
            let to = &mut members[arrived.to() as usize - 1];
            step(to, arrived).expect("it has an effect");
        }
    }
}

/// Contexts and data of all entries that were proposed.
fn proposed(node: &RawNode<MemStorage>) -> Vec<(Vec<u8>, Vec<u8>)> {
    let entries = node.raft.raft_log.all_entries().into_iter();
    entries
        .filter(|entry| !entry.data.is_empty())
        .map(|entry| (entry.context.into(), entry.data.into()))
        .collect()
}

/// A single lost context would stop replication permanently, even after a restart.
#[test]
fn every_member_gets_the_contexts_of_the_leaders_and_the_followers_proposals() {
    let mut members = [1, 2, 3].map(|id| member(id, &[1, 2, 3], 0));
    let mut network = Network(HashMap::new());
    members[0].campaign().expect("a voter");
    settle(&mut members, &mut network, 0);
    assert_eq!(members[0].raft.state, StateRole::Leader);

    let mut expected = Vec::new();
    for (number, by) in [0, 1, 2, 0, 0, 1].into_iter().enumerate() {
        let tag = if number == 4 { Vec::new() } else { format!("client {number}").into_bytes() };
        let data = vec![number as u8; 3];
        members[by].propose(tag.clone(), data.clone()).expect("there is a leader");
        expected.push((tag, data));
        // Member 3 gets these proposals later, several entries in one append.
        settle(&mut members, &mut network, if number == 3 { 3 } else { 0 });
    }
    for _ in 0..3 {
        members[0].ping();
        settle(&mut members, &mut network, 0);
    }
    for node in &members {
        assert_eq!(proposed(node), expected, "member {}", node.raft.id);
    }

    // After a restart the entries are read from storage, and a member with an empty log gets all of them.
    let leader = members[0].store().clone();
    members = [started(1, leader), member(2, &[1, 2, 3], 0), member(3, &[1, 2, 3], 0)];
    members[0].campaign().expect("a voter");
    settle(&mut members, &mut Network(HashMap::new()), 0);
    for node in &members {
        assert_eq!(proposed(node), expected, "member {} after the restart", node.raft.id);
    }
}

/// An append of raft-rs's whose entries have these contexts.
fn append(contexts: &[&[u8]]) -> eraftpb::Message {
    let entry = |(index, context): (u64, &&[u8])| Entry {
        term: 3,
        index,
        data: vec![index as u8].into(),
        context: context.to_vec().into(),
        ..Entry::default()
    };
    eraftpb::Message {
        msg_type: eraftpb::MessageType::MsgAppend as _,
        to: 2,
        from: 1,
        term: 3,
        log_term: 3,
        index: 7,
        entries: (8..).zip(contexts).map(entry).collect(),
        ..eraftpb::Message::default()
    }
}

/// The `context` of the message that carries these contexts.
fn gathered(contexts: &[&[u8]]) -> Option<Bytes> {
    from_raft_rs(append(contexts)).expect("it can be sent").context
}

/// Other members and other releases read these bytes, so they must not change.
#[test]
fn contexts_travel_in_the_context_of_their_message() {
    assert_eq!(gathered(&[b"", b""]), None, "what has no context costs nothing");
    let one = b"\xffrftctx\x01\x02\x03tag";
    assert_eq!(gathered(&[b"", b"", b"tag", b""]).as_deref(), Some(&one[..]));
    let two = b"\xffrftctx\x01\x00\x01a\x01\x02bc";
    assert_eq!(gathered(&[b"a", b"", b"bc"]).as_deref(), Some(&two[..]));
}

/// The short frame of a `msgapp` stream has no field for a context, so such an append uses the long frame. The next
/// append may be short again.
#[test]
fn an_append_with_contexts_takes_the_long_frame_and_the_next_the_short_one() {
    let mut encoder = Encoder::new(StreamKind::Msgapp, MemberId(1), MemberId(2), Dialect::Full);
    let mut decoder = Decoder::new(StreamKind::Msgapp, MemberId(2), MemberId(1), FrameLimits::default());
    for (place, (context, frame)) in
        [("", 2), ("", 1), ("x", 2), ("", 1), ("y", 2), ("z", 2), ("", 1)].into_iter().enumerate()
    {
        let mut theirs = append(&[context.as_bytes()]);
        theirs.index += place as u64;
        theirs.entries[0].index += place as u64;
        let mut sink = VecSink::default();
        encoder.encode(&from_raft_rs(theirs.clone()).expect("it can be sent"), &mut sink);
        assert_eq!(sink.bytes[0], frame, "append {place}");
        let mut arrived = Vec::new();
        decoder.decode(&sink.bytes.into(), &mut arrived).expect("our own bytes");
        assert_eq!(to_raft_rs(arrived.remove(0)).as_ref(), Ok(&theirs));
    }
}

/// Members that do not know contexts, such as etcd, receive the entries without them.
#[test]
fn a_context_of_something_else_stays_with_its_message() {
    let mut message = from_raft_rs(append(&[b"tag"])).expect("it can be sent");
    for other in [&b"x"[..], b"\xffrftctx", b"\xffrftctx\x02\x00\x03tag"] {
        message.context = Some(Bytes::copy_from_slice(other));
        let theirs = to_raft_rs(message.clone()).expect("it passes");
        assert_eq!((&theirs.context[..], &theirs.entries[0].context[..]), (other, &b""[..]));
        assert_eq!(from_raft_rs(theirs).expect("it is passed on").context, message.context);
    }
    // The context of a heartbeat identifies a read request and is returned unchanged.
    let context = gathered(&[b"tag"]);
    let kind = Some(MessageType::MsgHeartbeat as i32);
    let heartbeat =
        Message { r#type: kind, from: Some(1), to: Some(2), term: Some(3), context, ..Message::default() };
    let theirs = to_raft_rs(heartbeat.clone()).expect("it passes");
    assert_eq!(from_raft_rs(theirs).expect("it is passed on").context, heartbeat.context);
}

#[test]
fn contexts_that_would_be_mistaken_or_cannot_be_read_are_refused() {
    let context = gathered(&[b"tag"]).expect("it has one").to_vec().into();
    let both = eraftpb::Message { context: b"x".to_vec().into(), ..append(&[b"tag"]) };
    assert_eq!(from_raft_rs(both), Err(Refused::Context));
    assert_eq!(from_raft_rs(eraftpb::Message { context, ..append(&[b""]) }), Err(Refused::Context));

    let message = from_raft_rs(append(&[b"", b""])).expect("it can be sent");
    let prefix = b"\xffrftctx\x01";
    let broken: [&[u8]; 7] = [
        b"\x00",
        b"\x00\x02a",
        b"\x02\x01a",
        b"\x00\x01a\x00\x01b\x00\x01c",
        b"\x01\x01a\x01\x01b",
        b"\x00\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01a",
        b"\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff",
    ];
    for items in broken {
        let context = Some([prefix, items].concat().into());
        let arrived = Message { context, ..message.clone() };
        assert_eq!(to_raft_rs(arrived), Err(Refused::EntryContexts), "{items:x?}");
    }
}

proptest! {
    #[test]
    fn any_contexts_arrive_as_they_were(
        contexts in vec(prop_oneof![2 => Just(vec![]), 1 => vec(any::<u8>(), 0..300)], 0..40),
        is_proposal: bool,
    ) {
        let mut theirs = append(&contexts.iter().map(Vec::as_slice).collect::<Vec<_>>());
        if is_proposal && !contexts.is_empty() {
            theirs.set_msg_type(eraftpb::MessageType::MsgPropose);
            theirs.term = 0;
        }
        prop_assert_eq!(to_raft_rs(from_raft_rs(theirs.clone()).expect("it can be sent")), Ok(theirs));
    }

    /// Arbitrary bytes are rejected, or the contexts are no larger than the received data.
    #[test]
    fn arbitrary_context_bytes_are_rejected_or_decoded_within_their_size(items in vec(prop_oneof![3 => 0..4u8, 1 => any::<u8>()], 0..60)) {
        let mut message = from_raft_rs(append(&[&b""[..]; 9])).expect("it can be sent");
        message.context = Some([&b"\xffrftctx\x01"[..], &items].concat().into());
        if let Ok(theirs) = to_raft_rs(message) {
            let bytes: usize = theirs.entries.iter().map(|entry| entry.context.len()).sum();
            prop_assert!(bytes <= items.len() && theirs.context.is_empty());
        }
    }
}
