//! Decoded messages in reusable memory.

use std::ops::Deref;

use bytes::Bytes;

use super::StreamKind;
use super::append::AppendHead;
use crate::id::GroupId;
use crate::proto::frame::Frame;
use crate::raftpb::{Entry, Message};

/// Longer lists of entries are not kept, to limit the size of spare messages.
const SPARE_ENTRIES_MAX: usize = 16;

/// Number of connections that can wait for the rest of an append without an allocation.
const SPARE_LISTS_MAX: usize = 128;

/// Messages returned by a decoder. If they were only read, call [`Batch::reuse`] or [`Batch::recycle`]
/// afterwards: the next messages overwrite them without an allocation. To keep messages, take them out in
/// [`Batch::edit`].
#[derive(Debug, Default)]
pub struct Batch {
    /// The messages of the batch, followed by spare messages that are overwritten next. Spare messages have
    /// only the fields of an [`AppendHead`], and entries.
    messages: Vec<Message>,
    len: usize,
    /// Empty entry lists, taken from spare messages that were overwritten.
    lists: Vec<Vec<Entry>>,
    /// How many spare messages at the front may still have entries with data.
    with_data: usize,
    /// Whether a message may have further fields.
    is_mixed: bool,
    /// Whether there was a message since the last [`Batch::free_unused`].
    was_used: bool,
    /// The messages of an engine that precede all `frames`, after [`Batch::keep_frames_apart`].
    pub(crate) bytes: Vec<Bytes>,
    /// Anything else that is not a message of the members' own Raft, after [`Batch::keep_frames_apart`].
    pub(crate) frames: Vec<Frame>,
    keeps_frames_apart: bool,
}

impl Batch {
    /// Without this call, a link's other kinds of frame arrive wrapped in messages.
    #[cfg(feature = "io")]
    pub(crate) const fn keep_frames_apart(&mut self) {
        self.keeps_frames_apart = true;
    }

    /// The number of messages of all kinds.
    pub(crate) const fn count(&self) -> usize {
        self.len + self.bytes.len() + self.frames.len()
    }

    /// `members` are the sender and the receiver.
    #[inline]
    pub(super) fn push_bytes(&mut self, kind: StreamKind, bytes: Bytes, members: [u64; 2]) {
        if self.keeps_frames_apart && self.frames.is_empty() {
            self.was_used = true;
            self.bytes.push(bytes);
        } else {
            self.push_frame(Frame::Bytes(kind, bytes), members);
        }
    }

    #[inline(never)]
    fn push_frame(&mut self, frame: Frame, members: [u64; 2]) {
        self.was_used = true;
        if self.keeps_frames_apart {
            self.frames.push(frame);
        } else {
            *self.push_any() = frame.wrap(members);
        }
    }

    /// Turns the message that was just decoded into a frame, if it is of this group or wraps another kind of frame.
    pub(super) fn classify_last(&mut self, group: GroupId, members: [u64; 2]) {
        let Some(last) = self.messages[..self.len].last_mut() else { return };
        let frame = if group != GroupId(0) {
            Frame::Group(group, std::mem::take(last))
        } else if self.keeps_frames_apart && Frame::is_wrapped(last) {
            Frame::unwrap(std::mem::take(last))
        } else {
            return;
        };
        self.pop();
        self.push_frame(frame, members);
    }

    /// Appends a message of any type, to be filled in place. The caller overwrites the fields of a spare message.
    #[inline]
    pub(super) fn push_any(&mut self) -> &mut Message {
        self.is_mixed = true;
        self.push()
    }

    #[inline(always)]
    pub(super) fn push_single(&mut self, head: AppendHead, entry: Entry) {
        let message = self.push();
        head.put(message);
        message.entries.clear();
        message.entries.reserve_exact(1);
        message.entries.push(entry);
    }

    /// Appends an append whose entries were decoded into a list of [`Batch::spare_list`].
    pub(super) fn push_append(&mut self, head: AppendHead, entries: Vec<Entry>) -> &Message {
        let message = self.push();
        head.put(message);
        let mut list = std::mem::replace(&mut message.entries, entries);
        if list.capacity() > 0 && self.lists.len() < SPARE_LISTS_MAX {
            list.clear();
            self.lists.push(list);
        }
        &self.messages[self.len - 1]
    }

    pub(super) fn spare_list(&mut self) -> Vec<Entry> {
        self.lists.pop().unwrap_or_default()
    }

    fn push(&mut self) -> &mut Message {
        if self.len == self.messages.len() {
            // Unlike `push`, this constructs the message in place instead of moving it.
            self.messages.resize_with(self.len + 1, Message::default);
        }
        self.len += 1;
        &mut self.messages[self.len - 1]
    }

    pub(super) fn pop(&mut self) {
        self.was_used = true;
        self.messages.truncate(self.len - 1);
        self.len = self.messages.len();
    }

    /// Gives access to the messages as a vector, from which they may be taken. The remaining messages stay in
    /// the batch.
    pub fn edit<T>(&mut self, f: impl FnOnce(&mut Vec<Message>) -> T) -> T {
        self.was_used |= self.len > 0;
        self.messages.truncate(self.len);
        let result = f(&mut self.messages);
        self.len = self.messages.len();
        self.is_mixed = self.len > 0;
        result
    }

    /// Marks the messages as no longer needed, when the next messages will overwrite them soon.
    pub fn reuse(&mut self) {
        self.was_used |= self.len > 0;
        if std::mem::take(&mut self.is_mixed) {
            self.messages[..self.len].iter_mut().for_each(AppendHead::clear_other_fields);
        }
        self.with_data = self.with_data.max(self.len).min(self.messages.len());
        self.len = 0;
    }

    /// Like [`Batch::reuse`], for when the next messages may take a while: drops the payloads, which would
    /// pin whole receive blocks.
    #[inline]
    pub fn recycle(&mut self) {
        if !self.messages.is_empty() || !self.lists.is_empty() {
            self.drop_payloads();
        }
    }

    fn drop_payloads(&mut self) {
        self.reuse();
        self.lists.retain(|list| list.capacity() <= SPARE_ENTRIES_MAX);
        let with_data = std::mem::take(&mut self.with_data);
        for message in &mut self.messages[..with_data] {
            if message.entries.capacity() > SPARE_ENTRIES_MAX {
                message.entries = Vec::new();
            }
            for entry in &mut message.entries {
                entry.data = None;
            }
        }
    }

    /// Frees the memory if the batch is empty and was not used since the last call.
    pub fn free_unused(&mut self) {
        if !std::mem::take(&mut self.was_used) && self.len == 0 {
            *self = Self::default();
        }
    }
}

impl Deref for Batch {
    type Target = [Message];

    fn deref(&self) -> &[Message] {
        &self.messages[..self.len]
    }
}

impl From<Vec<Message>> for Batch {
    fn from(messages: Vec<Message>) -> Self {
        Self { len: messages.len(), is_mixed: !messages.is_empty(), messages, ..Self::default() }
    }
}

impl From<Batch> for Vec<Message> {
    fn from(mut batch: Batch) -> Self {
        batch.messages.truncate(batch.len);
        batch.messages
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::id::MemberId;
    use crate::proto::codec::{Decoder, Dialect, Encoder, FrameLimits, StreamKind, VecSink};
    use crate::raftpb::MessageType;

    fn append(index: u64, entries: u64) -> Message {
        let entry = |n| Entry {
            r#type: Some(0),
            term: Some(3),
            index: Some(index + n),
            data: Some(vec![7; 20].into()),
        };
        Message {
            r#type: Some(MessageType::MsgApp as i32),
            to: Some(1),
            from: Some(2),
            term: Some(3),
            log_term: Some(3),
            index: Some(index),
            commit: Some(index),
            entries: (1..=entries).map(entry).collect(),
            ..Message::default()
        }
    }

    /// Appends with these numbers of entries, as bytes with a decoder for them.
    fn stream(entries: &[u64]) -> (Decoder, Bytes, Vec<Message>) {
        let mut index = 1_000;
        let mut encoder = Encoder::new(StreamKind::Msgapp, MemberId(2), MemberId(1), Dialect::Full);
        let mut decoder = Decoder::new(StreamKind::Msgapp, MemberId(1), MemberId(2), FrameLimits::default());
        let mut sink = VecSink::default();
        encoder.encode(&append(index, 0), &mut sink);
        decoder.decode(&std::mem::take(&mut sink.bytes).into(), &mut Vec::new()).expect("our own");
        let mut messages = Vec::new();
        for &count in entries {
            messages.push(append(index, count));
            index += count;
            encoder.encode(messages.last().expect("one"), &mut sink);
        }
        (decoder, sink.bytes.into(), messages)
    }

    #[test]
    fn spare_messages_hold_no_payloads_and_are_overwritten() {
        let mut batch = Batch::default();
        for entries in [&[1; 30][..], &[1; 40], &[2, 1, 0, 16, 1], &[1, 1, 3], &[1; 40]] {
            let (mut decoder, bytes, messages) = stream(entries);
            decoder.decode_to(&bytes, &mut batch).expect("our own");
            assert_eq!(*batch, messages);
            assert!(!bytes.is_unique());
            let address = batch.as_ptr();
            batch.recycle();
            assert!(batch.is_empty() && bytes.is_unique(), "a payload is still referenced");
            assert!(batch.messages.len() >= entries.len());
            assert_eq!(batch.messages.as_ptr(), address);
        }
    }

    #[test]
    fn reuse_keeps_payloads_until_recycle() {
        let mut batch = Batch::default();
        let (mut decoder, long, _) = stream(&[1; 30]);
        decoder.decode_to(&long, &mut batch).expect("our own");
        batch.reuse();
        let (mut decoder, short, messages) = stream(&[1; 3]);
        decoder.decode_to(&short, &mut batch).expect("our own");
        assert_eq!(*batch, messages);
        assert!(!long.is_unique());
        batch.reuse();
        batch.recycle();
        assert!(long.is_unique() && short.is_unique(), "a payload is still referenced");
    }

    #[test]
    fn incomplete_appends_allocate_nothing() {
        let mut batch = Batch::default();
        let mut lists_before = None;
        for round in 0..4 {
            let (mut decoder, bytes, messages) = stream(&[1]);
            let half = decoder.decode_to(&bytes.slice(..bytes.len() - 9), &mut batch).expect("our own");
            batch.recycle();
            // From another connection; overwrites the message whose list belongs to the first half.
            let (mut other, whole, _) = stream(&[1]);
            other.decode_to(&whole, &mut batch).expect("our own");
            batch.recycle();
            decoder.decode_to(&bytes.slice(half.consumed..), &mut batch).expect("our own");
            assert_eq!(*batch, messages);
            batch.recycle();
            let in_messages = batch.messages.iter().map(|message| &message.entries);
            let mut lists: Vec<_> = in_messages.chain(&batch.lists).map(|list| list.as_ptr()).collect();
            lists.sort_unstable();
            if round > 0 {
                assert_eq!(*lists_before.get_or_insert_with(|| lists.clone()), lists);
            }
        }
    }

    #[test]
    fn long_entry_lists_are_not_reused() {
        let mut batch = Batch::default();
        let (mut decoder, bytes, _) = stream(&[SPARE_ENTRIES_MAX as u64, SPARE_ENTRIES_MAX as u64 + 1]);
        decoder.decode_to(&bytes, &mut batch).expect("our own");
        batch.recycle();
        let kept: Vec<_> = batch.messages.iter().map(|message| message.entries.capacity()).collect();
        assert_eq!(kept, [SPARE_ENTRIES_MAX, 0]);
    }

    #[test]
    fn no_field_of_a_message_shows_in_the_one_that_overwrites_it() {
        let full = Message {
            snapshot: Some(Box::default()),
            reject: Some(true),
            reject_hint: Some(4),
            context: Some(vec![1].into()),
            vote: Some(5),
            responses: vec![append(6, 0)],
            ..append(7, 2)
        };
        let mut batch = Batch::default();
        let mut overwrite = |message: &Message| {
            let mut sink = VecSink::default();
            Encoder::Message(Dialect::V3_7).encode(message, &mut sink);
            let mut decoder =
                Decoder::new(StreamKind::Message, MemberId(1), MemberId(2), FrameLimits::default());
            decoder.decode_to(&sink.bytes.into(), &mut batch).expect("our own");
            assert_eq!(*batch, *std::slice::from_ref(message));
            batch.reuse();
        };
        for message in [&full, &Message { to: Some(1), ..Message::default() }, &append(8, 1), &full] {
            overwrite(message);
        }
        let (mut decoder, bytes, messages) = stream(&[1]);
        decoder.decode_to(&bytes, &mut batch).expect("our own");
        assert_eq!(*batch, messages);
    }

    #[test]
    fn edit_gives_access_only_to_current_messages() {
        let mut batch = Batch::default();
        for take in [0, 1, 3] {
            for entries in [&[1; 5][..], &[1; 3]] {
                let (mut decoder, bytes, messages) = stream(entries);
                decoder.decode_to(&bytes, &mut batch).expect("our own");
                if entries.len() == 3 {
                    batch.edit(|all| {
                        assert_eq!(*all, messages);
                        all.drain(..take);
                    });
                    assert_eq!(*batch, messages[take..]);
                }
                batch.recycle();
            }
        }
    }

    #[test]
    fn memory_is_freed_after_an_idle_period() {
        let mut batch = Batch::default();
        let (mut decoder, bytes, _) = stream(&[1; 9]);
        decoder.decode_to(&bytes, &mut batch).expect("our own");
        batch.recycle();
        batch.free_unused();
        assert_eq!(batch.messages.len(), 9);
        batch.free_unused();
        assert_eq!(batch.messages.capacity(), 0);
    }
}
