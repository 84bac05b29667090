//! Appends that are encoded once, for many links.
//!
//! A link's encoder has no state, and its frames for plain appends name neither end. Any other append is protobuf, in which only
//! the first fields depend on the receiver. So each link writes those itself, and shares the rest.

use smallvec::SmallVec;

use super::write_buffer::{BodyFraming, Fill, WriteBuffer};
use super::writer::{FLUSH_BYTES, RUN_MESSAGES_MAX};
use crate::buf::{BLOCK_BYTES, Piece, Pool};
use crate::id::MemberId;
use crate::proto::codec::SPARE_MAX;
use crate::proto::codec::link::LinkEncoder;
use crate::proto::frame::FrameRef;
use crate::raftpb::{Message, MessageType};

/// The frames of consecutive appends.
#[derive(Debug)]
pub(crate) struct SharedFrames {
    pub(super) pieces: SmallVec<Piece, 1>,
    /// The number of appends.
    pub(crate) messages: usize,
    /// The size of all pieces.
    pub(super) bytes: usize,
    /// What precedes the last append or run. A writer that has room after that much would have encoded all of them itself.
    pub(super) before_last: Fill,
    /// The pieces are one append without the front of its frame.
    pub(super) lacks_front: bool,
}

impl SharedFrames {
    /// Encodes about one write of the appends at the front of `messages`. Returns `None` unless the first one is a valid append.
    pub(crate) fn encode(
        messages: &[Message],
        local: MemberId,
        pool: &Pool,
        is_valid: impl Fn(&Message) -> bool,
    ) -> Option<Self> {
        let first = messages.first().filter(|first| first.is(MessageType::MsgApp))?;
        let is_large = LinkEncoder::estimate_bytes(first) * messages.len() > BLOCK_BYTES[0] - SPARE_MAX;
        let mut buffer = WriteBuffer::new(pool.clone(), BodyFraming::UntilClose);
        buffer.set_busy(is_large);
        let mut done = 0;
        let mut before_last = Fill::default();
        while let rest @ [next, ..] = &messages[done..]
            && buffer.fill().all <= FLUSH_BYTES
        {
            let encoder = LinkEncoder::new(local, MemberId(next.to()));
            let before = buffer.fill();
            let mut count =
                encoder.encode_run(&rest[..rest.len().min(RUN_MESSAGES_MAX)], &mut buffer).messages;
            if count == 0 {
                if !encoder.fits_append_frame(next) || !is_valid(next) {
                    break;
                }
                encoder.encode_frame(FrameRef::Raft(next), &mut buffer);
                count = 1;
            }
            done += count;
            before_last = before;
        }
        let lacks_front = done == 0;
        if lacks_front {
            if !is_valid(first) {
                return None;
            }
            LinkEncoder::new(local, MemberId(first.to())).encode_frame(FrameRef::Raft(first), &mut buffer);
            buffer.chain.advance(LinkEncoder::front_bytes(first));
            done = 1;
        }
        let bytes = buffer.chain.len();
        Some(Self { pieces: buffer.chain.into_pieces(), messages: done, bytes, before_last, lacks_front })
    }
}
