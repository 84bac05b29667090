//! Properties of messages, and the fan-out of one list of entries to many followers.

use bytes::Bytes;

use super::{ConfState, Entry, Message, MessageType, Snapshot, SnapshotMetadata};

impl Message {
    /// The type, or `None` for a number that this library does not know, possibly from a newer etcd.
    /// [`Message::type_number`] returns the number. An unset type is MsgHup, as in etcd.
    pub fn kind(&self) -> Option<MessageType> {
        MessageType::try_from(self.type_number()).ok()
    }

    /// The type as the number on the wire; 0 (MsgHup) if unset.
    pub const fn type_number(&self) -> i32 {
        match self.r#type {
            Some(number) => number,
            None => 0,
        }
    }

    /// True if the type is `kind`.
    pub fn is(&self, kind: MessageType) -> bool {
        self.type_number() == kind as i32
    }

    /// True for the message that keeps an idle stream alive: a MsgHeartbeat with `from` and `to` 0, whatever its other
    /// fields ("`message` stream" in [the protocol](crate::manual::protocol)). Agrees with `isLinkHeartbeatMessage`.
    ///
    /// Never passed to raft.
    pub fn is_link_heartbeat(&self) -> bool {
        self.is(MessageType::MsgHeartbeat) && self.from() == 0 && self.to() == 0
    }

    /// The link heartbeat, rafthttp's `linkHeartbeatMessage`.
    pub fn link_heartbeat() -> Self {
        Self { r#type: Some(MessageType::MsgHeartbeat as i32), ..Self::default() }
    }

    /// True if the indexes of the entries are contiguous and follow the message's own index, as in any
    /// MsgApp.
    pub fn has_contiguous_entries(&self) -> bool {
        let mut index = self.index();
        self.entries.iter().all(|entry| {
            index = index.wrapping_add(1);
            entry.index() == index
        })
    }

    /// The index of the snapshot; 0 without one.
    pub fn snapshot_index(&self) -> u64 {
        self.snapshot_metadata().map_or(0, SnapshotMetadata::index)
    }

    /// The term of the snapshot; 0 without one.
    pub fn snapshot_term(&self) -> u64 {
        self.snapshot_metadata().map_or(0, SnapshotMetadata::term)
    }

    fn snapshot_metadata(&self) -> Option<&SnapshotMetadata> {
        self.snapshot.as_ref()?.metadata.as_ref()
    }

    /// All parts of variable size: entry data, context and snapshot data, including those of nested
    /// responses.
    pub fn payloads(&self) -> impl Iterator<Item = &Bytes> {
        let entries = self.entries.iter().filter_map(|entry| entry.data.as_ref());
        let snapshot = self.snapshot.iter().filter_map(|snapshot| snapshot.data.as_ref());
        let responses = self.responses.iter().flat_map(Self::boxed_payloads);
        entries.chain(&self.context).chain(snapshot).chain(responses)
    }

    /// Boxed because responses are recursive.
    fn boxed_payloads(&self) -> Box<dyn Iterator<Item = &Bytes> + '_> {
        Box::new(self.payloads())
    }

    /// True if there are no entries, snapshot, context or responses, as in most acknowledgements.
    pub(crate) fn is_scalars(&self) -> bool {
        self.entries.is_empty()
            && self.snapshot.is_none()
            && self.context.is_none()
            && self.responses.is_empty()
    }

    /// The size of all payloads. Byte limits refer to this size.
    ///
    /// It does not include the structures of the message and its entries, whose sizes are fixed by a test in
    /// this file.
    pub fn payload_bytes(&self) -> usize {
        // Called for each message sent: plain sums are cheaper than `payloads`.
        let entries: usize = self.entries.iter().map(Entry::payload_bytes).sum();
        let snapshot = self.snapshot.as_ref().map_or(0, |snapshot| snapshot.data().len());
        let responses: usize = self.responses.iter().map(Self::payload_bytes).sum();
        entries + self.context().len() + snapshot + responses
    }
}

impl Snapshot {
    /// True if the snapshot is empty: no data, no members, all numbers zero. etcd 3.4 and 3.5 put such a
    /// snapshot into every message ("Which fields are written" in [the protocol](crate::manual::protocol)).
    pub fn is_blank(&self) -> bool {
        let is_blank = |state: &ConfState| {
            let ConfState { voters, learners, voters_outgoing, learners_next, .. } = state;
            let mut groups = [voters, learners, voters_outgoing, learners_next].into_iter();
            groups.all(Vec::is_empty) && !state.auto_leave()
        };
        self.data().is_empty()
            && self.metadata.as_ref().is_none_or(|metadata| {
                metadata.index() == 0
                    && metadata.term() == 0
                    && metadata.conf_state.as_ref().is_none_or(is_blank)
            })
    }
}

impl Entry {
    /// Size of the data.
    pub fn payload_bytes(&self) -> usize {
        self.data().len()
    }
}

/// Creates an append from each head. A head is a MsgApp without entries that sets the receiver, the term, and
/// the preceding entry (`index`, `log_term`); it gets all entries of the list after that preceding entry.
/// This is for Raft libraries that would otherwise copy the entries for each follower: payloads are shared,
/// and only 72 bytes per entry are copied.
///
/// The indexes of `entries` must be contiguous. A head before the beginning of the list gets no entries and
/// so becomes a probe, because that follower needs older entries first. A payload of 1 KiB or more counts
/// once towards the limits of the transport's queues, however many followers it is queued for.
///
/// ```
/// use raftring::raftpb::{Entry, Message, MessageType, fan_out};
///
/// let entry = |index| Entry { index: Some(index), data: Some("x".into()), ..Entry::default() };
/// let entries = [entry(7), entry(8)];
/// let head = |to, index| Message {
///     r#type: Some(MessageType::MsgApp as i32), to: Some(to), index: Some(index), ..Message::default()
/// };
/// let appends: Vec<_> = fan_out(&entries, [head(2, 6), head(3, 7), head(4, 8), head(5, 3)]).collect();
/// let counts: Vec<_> = appends.iter().map(|append| append.entries.len()).collect();
/// assert_eq!(counts, [2, 1, 0, 0]);
/// ```
pub fn fan_out(entries: &[Entry], heads: impl IntoIterator<Item = Message>) -> impl Iterator<Item = Message> {
    debug_assert!(entries.is_sorted_by(|one, next| one.index().checked_add(1) == Some(next.index())));
    heads.into_iter().map(move |mut head| {
        debug_assert!(head.is(MessageType::MsgApp) && head.entries.is_empty(), "{head:?}");
        head.entries = entries_after(entries, head.index()).to_vec();
        head
    })
}

fn entries_after(entries: &[Entry], index: u64) -> &[Entry] {
    let first = entries.first().map_or(0, Entry::index);
    let skipped = index.checked_add(1).and_then(|next| next.checked_sub(first));
    let skipped = skipped.and_then(|skipped| usize::try_from(skipped).ok());
    skipped.and_then(|skipped| entries.get(skipped..)).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;

    /// Messages are moved by value through mailboxes and batches, so each byte costs time at each hop. The
    /// limits on decoded memory are based on these sizes.
    #[test]
    fn sizes_are_as_the_limits_assume() {
        assert_eq!(size_of::<Message>(), 232);
        assert_eq!(size_of::<Entry>(), 72);
    }

    #[test]
    fn a_link_heartbeat_is_identified_by_type_from_and_to() {
        let mut message = Message::link_heartbeat();
        assert!(message.is_link_heartbeat());
        message.commit = Some(7);
        message.from = Some(0);
        assert!(message.is_link_heartbeat());
        message.to = Some(1);
        assert!(!message.is_link_heartbeat());
        assert!(!Message::default().is_link_heartbeat());
    }

    #[test]
    fn unknown_types_stay_numbers() {
        let message = Message { r#type: Some(77), ..Message::default() };
        assert_eq!(message.kind(), None);
        assert_eq!(message.type_number(), 77);
        assert_eq!(Message::default().kind(), Some(MessageType::MsgHup));
    }

    #[test]
    fn payload_bytes_counts_all_parts_of_variable_size() {
        let entry = Entry { data: Some(Bytes::from_static(b"abc")), ..Entry::default() };
        let snapshot = Snapshot { data: Some(Bytes::from_static(b"snap")), ..Snapshot::default() };
        let mut message = Message {
            entries: vec![entry.clone(), Entry::default(), entry],
            snapshot: Some(Box::new(snapshot)),
            context: Some(Bytes::from_static(b"x")),
            ..Message::default()
        };
        assert_eq!(message.payload_bytes(), 11);
        message.responses = vec![message.clone()];
        assert_eq!(message.payload_bytes(), 22);
    }

    #[test]
    fn a_blank_snapshot_has_no_values() {
        let mut snapshot = Snapshot::default();
        assert!(snapshot.is_blank());
        snapshot.data = Some(Bytes::new());
        snapshot.metadata = Some(SnapshotMetadata {
            conf_state: Some(ConfState { auto_leave: Some(false), ..ConfState::default() }),
            index: Some(0),
            term: Some(0),
        });
        assert!(snapshot.is_blank());
        snapshot.metadata.get_or_insert_default().index = Some(1);
        assert!(!snapshot.is_blank());
    }

    fn entries(indexes: std::ops::RangeInclusive<u64>) -> Vec<Entry> {
        let data = |index| Some(Bytes::from(vec![index as u8; 2048]));
        indexes.map(|index| Entry { index: Some(index), data: data(index), ..Entry::default() }).collect()
    }

    fn head(to: u64, index: u64) -> Message {
        Message {
            r#type: Some(MessageType::MsgApp as i32),
            to: Some(to),
            index: Some(index),
            ..Message::default()
        }
    }

    #[test]
    fn each_follower_gets_the_entries_after_its_head_without_gaps() {
        let list = entries(5..=9);
        for (index, expected) in [(4, 5), (5, 4), (8, 1), (9, 0), (10, 0), (3, 0), (0, 0), (u64::MAX, 0)] {
            let append = fan_out(&list, [head(2, index)]).next().expect("one a head");
            assert_eq!(append.entries.len(), expected, "{index}");
            assert!(append.has_contiguous_entries());
            assert_eq!(append, Message { entries: append.entries.clone(), ..head(2, index) });
        }
        assert_eq!(
            fan_out(&[], [head(2, 0), head(3, 7)]).map(|append| append.entries.len()).sum::<usize>(),
            0
        );
    }

    #[test]
    fn payloads_are_shared() {
        let list = entries(1..=3);
        let appends: Vec<_> = fan_out(&list, (2..20).map(|to| head(to, 0))).collect();
        for append in &appends {
            for (entry, first) in append.entries.iter().zip(&list) {
                let data = |entry: &Entry| entry.data.as_ref().expect("it has data").as_ptr();
                assert_eq!(data(entry), data(first));
            }
        }
        assert_eq!(appends.len(), 18);
    }
}
