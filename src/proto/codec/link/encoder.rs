//! The encoder of a link.

use std::borrow::Borrow;

use bytes::Bytes;

use super::{
    APPEND, APPEND_BYTES, CREDIT, CREDIT_BYTES, DISCARDING, ECHO, ENTRY_BYTES, GROUP_BYTES, HAS_DATA,
    HEAD_BYTES, HEARTBEAT, IS_BULK, MESSAGE, OPAQUE, RUN, RUN_BYTES, RUN_MESSAGE_BYTES, frame_front,
    frame_head, write_end,
};
use crate::id::{GroupId, MemberId};
use crate::proto::codec::append::{AppendHead, is_plain_append};
use crate::proto::codec::encode::{key, put_entry_frames, put_message};
use crate::proto::codec::varint::{FieldWriter, varint_size};
use crate::proto::codec::wrapped::put_rpc;
use crate::proto::codec::{Dialect, SPARE_MAX, Sink, StreamKind};
use crate::proto::frame::FrameRef;
use crate::raftpb::{Entry, Message, MessageType};

/// Maximum size of data in a run of appends: with its framing, it fits the minimum space of a sink.
const DATA_MAX: usize = SPARE_MAX - 128;

/// The longest message of a run.
const MESSAGE_MAX: usize = RUN_MESSAGE_BYTES + DATA_MAX;

/// The longest run: a decoder's step, so that its messages are still in the L1 cache when they are delivered.
const RUN_FRAME_MAX: usize = 16 << 10;

const MESSAGE_FRONT_BYTES: usize = HEAD_BYTES + GROUP_BYTES;

const _: () = assert!(HEAD_BYTES + RUN_BYTES + MESSAGE_MAX <= SPARE_MAX);

/// Encodes the frames of a link. Every function returns the number of bytes written.
#[derive(Clone, Copy, Debug)]
pub struct LinkEncoder {
    local: MemberId,
    remote: MemberId,
}

/// What `LinkEncoder::encode_run` wrote.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct EncodedRun {
    /// Number of messages, from the front of the run.
    pub messages: usize,
    /// Number of bytes.
    pub bytes: usize,
}

impl LinkEncoder {
    /// An encoder for a link on which `local` sends to `remote`.
    pub const fn new(local: MemberId, remote: MemberId) -> Self {
        Self { local, remote }
    }

    /// Writes one message, or the frame that it wraps.
    #[cfg(any(test, feature = "test-support"))]
    pub fn encode(&self, message: &Message, sink: &mut impl Sink) -> usize {
        use crate::proto::frame::Frame;

        if Frame::is_wrapped(message) {
            self.encode_frame(Frame::unwrap(message.clone()).view(), sink)
        } else {
            self.encode_frame(FrameRef::Raft(message), sink)
        }
    }

    #[inline(always)]
    pub(crate) fn encode_frame(&self, frame: FrameRef<'_>, sink: &mut impl Sink) -> usize {
        match frame {
            FrameRef::Raft(message) if self.fits_append_frame(message) => put_append(message, sink),
            FrameRef::Raft(message) => put_message_frame(GroupId(0), message, sink),
            FrameRef::Group(group, message) => put_message_frame(group, message, sink),
            FrameRef::Bytes(kind, bytes) => put_opaque(kind, bytes, sink),
            FrameRef::Rpc(rpc) => {
                let members = [self.local.0, self.remote.0];
                MESSAGE_FRONT_BYTES + put_rpc(message_front(GroupId(0)), rpc, members, sink)
            }
        }
    }

    /// True if the frame of this message names neither end of the link.
    pub(crate) fn fits_append_frame(&self, message: &Message) -> bool {
        let has_type_byte = |entry: &Entry| u8::try_from(entry.r#type.unwrap_or(0)).is_ok();
        is_plain_append(message, self.local, self.remote) && message.entries.iter().all(has_type_byte)
    }

    /// About how many bytes an append takes.
    pub(crate) fn estimate_bytes(append: &Message) -> usize {
        append.payload_bytes() + append.entries.len() * ENTRY_BYTES
    }

    /// For an append that is encoded as protobuf: how many bytes of its frame depend on the receiver.
    pub(crate) fn front_bytes(append: &Message) -> usize {
        MESSAGE_FRONT_BYTES + address_size(append.to)
    }

    /// Writes those bytes for this link. `rest` is the size of all that follows them.
    pub(crate) fn encode_front(&self, rest: usize, sink: &mut impl Sink) -> usize {
        let size = address_size(Some(self.remote.0));
        let mut writer = FieldWriter::new(sink.spare(SPARE_MAX));
        writer.slice(&message_front(GroupId(0))(size + rest));
        writer.scalar(key::TYPE, MessageType::MsgApp as u64);
        writer.scalar(key::TO, self.remote.0);
        let written = writer.written;
        sink.commit(written);
        written
    }

    /// Writes a heartbeat, which the receiver echoes.
    pub fn encode_link_heartbeat(&self, sink: &mut impl Sink) -> usize {
        sink.put_slice(&frame_head(HEARTBEAT, 0, 0));
        HEAD_BYTES
    }

    /// Writes the number of heartbeats received.
    pub fn encode_echo(&self, heartbeats: u8, sink: &mut impl Sink) -> usize {
        sink.put_slice(&frame_head(ECHO, heartbeats, 0));
        HEAD_BYTES
    }

    /// Writes the notice that the next echoes confirm no message.
    pub(crate) fn encode_discarding(&self, sink: &mut impl Sink) {
        sink.put_slice(&frame_head(DISCARDING, 0, 0));
    }

    /// Writes the limit up to which the other end may send.
    pub(crate) fn encode_credit(&self, limit: u64, sink: &mut impl Sink) {
        sink.put_slice(&frame_front::<{ HEAD_BYTES + CREDIT_BYTES }>(CREDIT, CREDIT_BYTES, &[limit]));
    }

    /// Writes the last frame; `reason` is empty for a graceful close.
    pub fn encode_end(&self, reason: &str, sink: &mut impl Sink) -> usize {
        let mut frame = Vec::new();
        write_end(&mut frame, reason);
        sink.put_slice(&frame);
        frame.len()
    }

    /// False if [`LinkEncoder::encode_run`] cannot begin with `message`. Cheaper than trying.
    pub fn may_begin_run<S: Sink>(message: &Message) -> bool {
        matches!(&message.entries[..], [entry] if is_small::<S>(entry))
    }

    /// Encodes the appends at the front of `run` that continue the first append and have a single entry with
    /// at most a few hundred bytes of data. It may encode none; use [`LinkEncoder::encode`] for other
    /// messages.
    pub fn encode_run<M: Borrow<Message>, S: Sink>(&self, run: &[M], sink: &mut S) -> EncodedRun {
        let mut done = EncodedRun::default();
        while let Some(frame) = self.put_run(&run[done.messages..], sink) {
            done.messages += frame.messages;
            done.bytes += frame.bytes;
        }
        done
    }

    /// Writes one frame, no longer than the sink's current piece.
    fn put_run<M: Borrow<Message>, S: Sink>(&self, run: &[M], sink: &mut S) -> Option<EncodedRun> {
        let first = run.first()?.borrow();
        let (term, first_index) = (first.term?, first.index?);
        let (from, to) = (self.local, self.remote);
        let mut head = AppendHead { from, to, term, log_term: term, index: first_index, commit: 0 };
        // Checked before space is requested, because a sink may begin a chunk then.
        let mut next = next_of_run::<S>(first, &head);
        next?;
        let spare = sink.spare(SPARE_MAX);
        let room = spare.len().min(RUN_FRAME_MAX);
        let (front, mut place) = spare[..room].split_at_mut(HEAD_BYTES + RUN_BYTES);
        let mut messages = 0;
        while let Some((data, behind)) = next
            && let Some(message) = place.first_chunk_mut::<MESSAGE_MAX>()
        {
            // Always true already, but the compiler needs it.
            let len = data.len().min(DATA_MAX);
            let numbers = len as u64 | u64::from(behind as u32) << 32;
            message[..RUN_MESSAGE_BYTES].copy_from_slice(&numbers.to_le_bytes());
            copy_short(&mut message[RUN_MESSAGE_BYTES..RUN_MESSAGE_BYTES + len], &data[..len]);
            place = &mut std::mem::take(&mut place)[RUN_MESSAGE_BYTES + len..];
            messages += 1;
            head.index = first_index.wrapping_add(messages as u64);
            next = run.get(messages).and_then(|next| next_of_run::<S>(next.borrow(), &head));
        }
        let bytes = room - place.len();
        let integers = [0, term, first_index];
        front.copy_from_slice(&frame_front::<{ HEAD_BYTES + RUN_BYTES }>(RUN, bytes - HEAD_BYTES, &integers));
        sink.commit(bytes);
        Some(EncodedRun { messages, bytes })
    }
}

/// The data of `message`, and how far its commit index lags its index, if a run can continue with it.
#[inline(always)]
fn next_of_run<'a, S: Sink>(message: &'a Message, head: &AppendHead) -> Option<(&'a Bytes, i32)> {
    let [entry] = &message.entries[..] else { return None };
    let Entry { r#type: Some(0), term: Some(term), index: Some(index), data: Some(data) } = entry else {
        return None;
    };
    if *index != head.index.wrapping_add(1) || *term != head.term || !is_small::<S>(entry) {
        return None;
    }
    let commit = head.commit_of(message)?;
    Some((data, i32::try_from(head.index.wrapping_sub(commit) as i64).ok()?))
}

fn put_append(message: &Message, sink: &mut impl Sink) -> usize {
    let entries: usize = message.entries.iter().map(|entry| ENTRY_BYTES + entry.payload_bytes()).sum();
    let size = APPEND_BYTES + entries;
    let integers = [0, message.term(), message.log_term(), message.index(), message.commit()];
    let front = frame_front::<{ HEAD_BYTES + APPEND_BYTES }>(APPEND, size, &integers);
    let put_entry_head = |writer: &mut FieldWriter<'_>, entry: &Entry| {
        let flags = if entry.data.is_some() { HAS_DATA } else { 0 };
        writer.slice(&frame_head(entry.r#type.unwrap_or(0) as u8, flags, entry.payload_bytes()));
        writer.slice(&entry.term().to_le_bytes());
    };
    put_entry_frames(front, &message.entries, put_entry_head, &[], sink);
    HEAD_BYTES + size
}

/// Writes exactly the fields that are set.
fn put_message_frame(group: GroupId, message: &Message, sink: &mut impl Sink) -> usize {
    MESSAGE_FRONT_BYTES + put_message(message_front(group), message, Dialect::V3_7, sink)
}

/// What precedes a message of this group, for the size of the message.
fn message_front(group: GroupId) -> impl Fn(usize) -> [u8; MESSAGE_FRONT_BYTES] {
    move |size| frame_front(MESSAGE, GROUP_BYTES + size, &[group.0])
}

/// The size of an append's first two fields, which are its type and its receiver.
fn address_size(to: Option<u64>) -> usize {
    1 + varint_size(MessageType::MsgApp as u64) + to.map_or(0, |to| 1 + varint_size(to))
}

fn put_opaque(kind: StreamKind, bytes: &Bytes, sink: &mut impl Sink) -> usize {
    let flags = if kind == StreamKind::Msgapp { IS_BULK } else { 0 };
    let head = frame_head(OPAQUE, flags, bytes.len());
    let size = HEAD_BYTES + bytes.len();
    if size <= SPARE_MAX {
        let (front, body) = sink.spare(size)[..size].split_at_mut(HEAD_BYTES);
        front.copy_from_slice(&head);
        copy_short(body, bytes);
        sink.commit(size);
    } else {
        sink.put_slice(&head);
        sink.put_bytes(bytes);
    }
    size
}

/// Whether the data of `entry` is copied, in a run of appends.
fn is_small<S: Sink>(entry: &Entry) -> bool {
    (..S::REFERRED_BYTES_MIN.min(DATA_MAX + 1)).contains(&entry.payload_bytes())
}

/// Copies the first N and the last N bytes, which together cover up to 2 N bytes.
#[inline(always)]
fn copy_ends<const N: usize>(to: &mut [u8], from: &[u8]) {
    if let (Some(to), Some(from)) = (to.first_chunk_mut::<N>(), from.first_chunk()) {
        *to = *from;
    }
    if let (Some(to), Some(from)) = (to.last_chunk_mut::<N>(), from.last_chunk()) {
        *to = *from;
    }
}

/// Marked as cold, so that callers do not keep their values in memory because of this call.
#[cold]
#[inline(never)]
fn copy_any(to: &mut [u8], from: &[u8]) {
    to.copy_from_slice(from);
}

/// Copies `from` to all of `to`, optimised for short slices: 16 to 128 bytes are two copies of a fixed size
/// that overlap in the middle, without a call.
#[inline(always)]
fn copy_short(to: &mut [u8], from: &[u8]) {
    match to.len() {
        0..16 | 129.. => copy_any(to, from),
        16..=32 => copy_ends::<16>(to, from),
        33..=64 => copy_ends::<32>(to, from),
        65..=128 => copy_ends::<64>(to, from),
    }
}

#[cfg(test)]
mod tests {
    use super::copy_short;

    #[test]
    fn copy_short_copies_exactly_the_slice() {
        let bytes: Vec<u8> = (1..=200).collect();
        for len in 0..bytes.len() {
            let mut place = [0; 300];
            copy_short(&mut place[1..=len], &bytes[..len]);
            assert_eq!((place[0], &place[1..=len]), (0, &bytes[..len]));
            assert_eq!(place[1 + len..], [0; 300][1 + len..]);
        }
    }
}
