//! Conversion in both directions, for arbitrary messages.

use proptest::collection::vec;
use proptest::prelude::*;
use raft::eraftpb;
use raftring::raft_rs::{entry_from_raft_rs, entry_to_raft_rs, from_raft_rs, to_raft_rs};
use raftring::raftpb::{Entry, Message, MessageType, Snapshot};

use crate::generated::message;

/// The message with all unset fields set to zero or empty.
fn meaning(message: &Message) -> Message {
    let mut message = message.clone();
    let zeros = [
        &mut message.to,
        &mut message.from,
        &mut message.term,
        &mut message.log_term,
        &mut message.index,
        &mut message.commit,
        &mut message.reject_hint,
        &mut message.vote,
    ];
    for number in zeros {
        number.get_or_insert(0);
    }
    message.r#type.get_or_insert(0);
    message.reject.get_or_insert(false);
    message.context.get_or_insert_default();
    for entry in &mut message.entries {
        entry.r#type.get_or_insert(0);
        entry.term.get_or_insert(0);
        entry.index.get_or_insert(0);
        entry.data.get_or_insert_default();
    }
    message.snapshot = message.snapshot.take().map(|snapshot| Box::new(snapshot_meaning(*snapshot)));
    message
}

fn snapshot_meaning(mut snapshot: Snapshot) -> Snapshot {
    snapshot.data.get_or_insert_default();
    let metadata = snapshot.metadata.get_or_insert_default();
    (metadata.index, metadata.term) = (Some(metadata.index()), Some(metadata.term()));
    metadata.conf_state.get_or_insert_default().auto_leave.get_or_insert(false);
    snapshot
}

proptest! {
    #![proptest_config(crate::cases(1_000))]

    /// A message that is received and forwarded keeps its meaning, except for the cases in the module's
    /// table.
    #[test]
    fn an_accepted_message_survives_both_conversions(message in message()) {
        let Ok(theirs) = to_raft_rs(message.clone()) else { return Ok(()) };
        let mut expected = meaning(&message);
        if !message.is(MessageType::MsgSnap) {
            expected.snapshot = None;
        }
        if message.is(MessageType::MsgTransferLeader) {
            expected.term = Some(0);
        }
        prop_assert_eq!(meaning(&from_raft_rs(theirs).expect("it was etcd's")), expected);
    }

    /// The other direction, from bytes of raft-rs's own codec.
    #[test]
    fn a_sent_message_survives_both_conversions(message in message()) {
        let Ok(theirs) = to_raft_rs(message) else { return Ok(()) };
        let ours = from_raft_rs(theirs.clone()).expect("it was etcd's");
        if theirs.get_msg_type() != eraftpb::MessageType::MsgTransferLeader {
            prop_assert_eq!(to_raft_rs(ours).expect("nothing was added"), theirs);
        }
    }

    #[test]
    fn entries_of_any_sizes_are_copied_whole(sizes in vec(prop_oneof![0..3_usize, 0..200_usize, 0..10_000_usize], 0..60)) {
        let entry = |(index, size): (u64, &usize)| {
            Entry { index: Some(index), term: Some(1), data: Some(vec![index as u8; *size].into()), ..Entry::default() }
        };
        let entries = Vec::from_iter((1..).zip(&sizes).map(entry));
        let head = Message { from: Some(1), to: Some(2), term: Some(1), ..Message::default() };
        let append = Message { r#type: Some(MessageType::MsgApp as i32), entries, ..head };
        let theirs = to_raft_rs(append.clone()).expect("an append");
        prop_assert_eq!(theirs.entries.len(), sizes.len());
        for (theirs, ours) in theirs.entries.iter().zip(&append.entries) {
            prop_assert_eq!(&theirs.data[..], ours.data());
            prop_assert!(ours.data().is_empty() || theirs.data.as_ptr() != ours.data().as_ptr(), "no receive buffer is kept");
        }
    }

    #[test]
    fn entries_keep_their_bytes(message in message()) {
        for entry in message.entries {
            let Ok(theirs) = entry_to_raft_rs(entry.clone()) else { continue };
            prop_assert_eq!(&theirs.data[..], &entry.data.clone().unwrap_or_default()[..]);
            let at = theirs.data.as_ptr();
            let ours = entry_from_raft_rs(theirs).expect("it was etcd's");
            let data = ours.data.unwrap_or_default();
            prop_assert_eq!(&data, &entry.data.unwrap_or_default());
            prop_assert!(data.is_empty() || data.as_ptr() == at, "moved, not copied");
        }
    }
}
