//! The decoder of a link.

use bytes::Bytes;

use super::{
    APPEND, APPEND_BYTES, COMPRESSED, CREDIT, CREDIT_BYTES, DISCARDING, ECHO, END, ENTRY_BYTES,
    GREETING_BYTES_MAX, GROUP_BYTES, HAS_DATA, HEAD_BYTES, HEARTBEAT, IS_BULK, MESSAGE, OPAQUE, RUN,
    RUN_BYTES, RUN_MESSAGE_BYTES, SKIPPED, integers, size_at,
};
use crate::buf::prefetch;
use crate::id::{GroupId, MemberId};
use crate::proto::backpressure::credit;
use crate::proto::codec::append::AppendHead;
use crate::proto::codec::stream::Decoding;
use crate::proto::codec::{Batch, DecodeError, Decoded, FrameLimits, StreamKind};
use crate::proto::compression::BODY_BYTES_MAX;
use crate::raftpb::Entry;

/// A frame may exceed `FrameLimits::frame_bytes_max` by the framing around its messages.
const FRAME_OVERHEAD_MAX: usize = 64;

/// Decodes the frames of a link.
///
/// Units: a whole frame; for an append or a run, its head and then each entry or message; for a skipped
/// frame, any part.
#[derive(Clone, Debug)]
pub struct LinkDecoder {
    local: MemberId,
    remote: MemberId,
    limits: FrameLimits,
    pub(super) inside: Inside,
    /// The limit in the last credit frame.
    pub(crate) credit: u64,
    pub(crate) is_peer_discarding: bool,
    /// The last echo that the caller has not taken.
    pub(crate) echo: Option<u8>,
    /// The reason in the last frame of the link, once that has arrived.
    pub(crate) end: Option<String>,
    /// The [cost](credit) of all messages of an engine.
    pub(crate) cost: u64,
    pub(crate) accepts_compressed: bool,
    /// The body of a compressed frame. Nothing more is decoded until the caller has taken it.
    pub(crate) compressed: Option<Bytes>,
}

/// The partly decoded frame, with its remaining bytes.
#[derive(Clone, Debug, Default)]
pub(super) enum Inside {
    #[default]
    None,
    Append(Append),
    /// The head of the next message, apart from its commit index.
    Run(usize, AppendHead),
    Skipped(usize),
}

#[derive(Clone, Debug)]
pub(super) struct Append {
    left: usize,
    head: AppendHead,
    pub(super) entries: Vec<Entry>,
    /// Size of the entries on the wire.
    entry_bytes: usize,
}

/// The result of one call of [`LinkDecoder::decode`].
#[cfg(any(test, feature = "test-support"))]
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct LinkDecoded {
    /// As on a stream, with the size of frames in place of the protobuf sizes.
    pub decoded: Decoded,
    /// The last echo.
    pub echo: Option<u8>,
    /// The reason of an `end` frame. The decoder must not be used again.
    pub end: Option<String>,
}

impl LinkDecoder {
    /// For a link on which `remote` sends to `local`.
    pub const fn new(local: MemberId, remote: MemberId, limits: FrameLimits) -> Self {
        Self {
            local,
            remote,
            limits,
            inside: Inside::None,
            credit: 0,
            is_peer_discarding: false,
            echo: None,
            end: None,
            cost: 0,
            accepts_compressed: false,
            compressed: None,
        }
    }

    /// As [`Decoder::decode_to`](crate::proto::codec::Decoder::decode_to).
    ///
    /// # Errors
    /// As for that method.
    #[cfg(any(test, feature = "test-support"))]
    pub fn decode(&mut self, bytes: &Bytes, out: &mut Batch) -> Result<LinkDecoded, DecodeError> {
        let decoded = self.decode_units(bytes, out)?;
        Ok(LinkDecoded { decoded, echo: self.echo.take(), end: self.end.take() })
    }

    /// Decodes the complete frames, and leaves an echo or the end in their fields.
    #[inline]
    pub(crate) fn decode_units(&mut self, bytes: &Bytes, out: &mut Batch) -> Result<Decoded, DecodeError> {
        let mut step = Decoding::new(bytes, out);
        if self.is_inside_frame() {
            self.continue_frame(&mut step)?;
        }
        while let Some(head) = parse_head(step.front())
            && !self.is_inside_frame()
            && self.end.is_none()
            && self.compressed.is_none()
        {
            let unit = self.first_unit(head)?;
            if unit > step.front().len() {
                break;
            }
            self.decode_frame(head, unit, &mut step)?;
        }
        Ok(step.done)
    }

    #[inline(never)]
    fn continue_frame(&mut self, step: &mut Decoding<'_>) -> Result<(), DecodeError> {
        match std::mem::take(&mut self.inside) {
            Inside::None => {}
            Inside::Append(append) => self.decode_append(append, step)?,
            Inside::Run(left, head) => self.decode_run(left, head, step)?,
            Inside::Skipped(left) => self.skip(left, step),
        }
        Ok(())
    }

    /// As [`Decoder::next_unit`](crate::proto::codec::Decoder::next_unit).
    ///
    /// # Errors
    /// If a frame exceeds the limits, has an unknown type, or a size that does not fit its contents.
    #[inline]
    pub fn next_unit(&self, front: &[u8]) -> Result<usize, DecodeError> {
        match &self.inside {
            Inside::None => parse_head(front).map_or(Ok(HEAD_BYTES), |head| self.first_unit(head)),
            Inside::Append(append) => next_part(APPEND, ENTRY_BYTES, append.left, front),
            Inside::Run(left, _) => next_part(RUN, RUN_MESSAGE_BYTES, *left, front),
            Inside::Skipped(_) => Ok(1),
        }
    }

    /// True if a frame is partly decoded.
    pub const fn is_inside_frame(&self) -> bool {
        !matches!(self.inside, Inside::None)
    }

    /// Memory that the decoder keeps for an incomplete append, in bytes.
    pub fn kept_bytes(&self) -> usize {
        match &self.inside {
            Inside::Append(append) => append.entry_bytes + size_of_val(&append.entries[..]),
            _ => 0,
        }
    }

    /// The size of a frame, or of its first unit.
    #[inline(always)]
    fn first_unit(&self, (size, kind, _): (usize, u8, u8)) -> Result<usize, DecodeError> {
        if size > self.limits.frame_bytes_max.saturating_add(FRAME_OVERHEAD_MAX) {
            return Err(DecodeError::FrameOverLimit { len: size as u64, max: self.limits.frame_bytes_max });
        }
        let body = match kind {
            APPEND => APPEND_BYTES,
            RUN => RUN_BYTES,
            MESSAGE => size.max(GROUP_BYTES),
            OPAQUE | HEARTBEAT | ECHO => size,
            CREDIT if size == CREDIT_BYTES => size,
            COMPRESSED if self.accepts_compressed && size <= BODY_BYTES_MAX => size,
            END if size <= GREETING_BYTES_MAX => size,
            SKIPPED.. => 0,
            _ => usize::MAX,
        };
        if body > size {
            return Err(DecodeError::InvalidLinkFrame(kind));
        }
        Ok(HEAD_BYTES + body)
    }

    /// Decodes the first `unit` bytes of a frame, and what follows of an append or a run.
    #[inline(always)]
    fn decode_frame(
        &mut self,
        (size, kind, flags): (usize, u8, u8),
        unit: usize,
        step: &mut Decoding<'_>,
    ) -> Result<(), DecodeError> {
        let body = &step.front()[HEAD_BYTES..unit];
        let left = size - body.len();
        let (from, to) = (self.remote, self.local);
        let start = step.done.consumed;
        step.done.consumed += unit;
        match kind {
            // Only messages have a group.
            APPEND | RUN if integers(body) != [0] => self.skip(left, step),
            APPEND => {
                let [_, term, log_term, index, commit] = integers(body);
                let head = AppendHead { from, to, term, log_term, index, commit };
                step.done.message_bytes += unit;
                let append = Append { left, head, entries: step.out.spare_list(), entry_bytes: 0 };
                self.decode_append(append, step)?;
            }
            RUN => {
                let [_, term, index] = integers(body);
                let head = AppendHead { from, to, term, log_term: term, index, commit: 0 };
                step.done.message_bytes += unit;
                self.decode_run(left, head, step)?;
            }
            MESSAGE => {
                let message = start + HEAD_BYTES + GROUP_BYTES..start + unit;
                step.done.message_bytes += HEAD_BYTES + GROUP_BYTES;
                step.decode_message(message, &self.limits)?;
                let [group] = integers(body);
                step.out.classify_last(GroupId(group), [from.0, to.0]);
            }
            OPAQUE => {
                let stream = if flags & IS_BULK == 0 { StreamKind::Message } else { StreamKind::Msgapp };
                let bytes = step.bytes.slice(start + HEAD_BYTES..start + unit);
                self.cost += credit::cost(1, size);
                step.out.push_bytes(stream, bytes, [from.0, to.0]);
                step.done.message_bytes += unit;
            }
            HEARTBEAT => step.count_link_heartbeat(unit),
            CREDIT => [self.credit] = integers(body),
            COMPRESSED => self.compressed = Some(step.bytes.slice(start + HEAD_BYTES..start + unit)),
            DISCARDING => {
                self.is_peer_discarding = true;
                self.skip(left, step);
            }
            ECHO => self.echo = Some(flags),
            END => self.end = Some(String::from_utf8_lossy(body).into_owned()),
            _ => self.skip(left, step),
        }
        Ok(())
    }

    #[cold]
    fn skip(&mut self, left: usize, step: &mut Decoding<'_>) {
        let count = left.min(step.front().len());
        step.done.consumed += count;
        if left > count {
            self.inside = Inside::Skipped(left - count);
        }
    }

    /// Decodes the messages of a run that have arrived.
    fn decode_run(
        &mut self,
        mut left: usize,
        mut head: AppendHead,
        step: &mut Decoding<'_>,
    ) -> Result<(), DecodeError> {
        while left > 0 {
            let front = step.front();
            let unit = next_part(RUN, RUN_MESSAGE_BYTES, left, front)?;
            if unit > front.len() {
                self.inside = Inside::Run(left, head);
                break;
            }
            prefetch_later_part(front, unit);
            let [numbers] = integers(front);
            let behind = i64::from((numbers >> 32) as i32);
            head.commit = head.index.wrapping_sub(behind as u64);
            let index = head.index.wrapping_add(1);
            let start = step.done.consumed;
            let data = Some(step.bytes.slice(start + RUN_MESSAGE_BYTES..start + unit));
            let entry = Entry { r#type: Some(0), term: Some(head.term), index: Some(index), data };
            step.out.push_single(head, entry);
            head.index = index;
            left -= unit;
            step.done.consumed += unit;
            step.done.message_bytes += unit;
            step.done.screened += 1;
        }
        Ok(())
    }

    /// Decodes the entries of an append that have arrived.
    fn decode_append(&mut self, mut append: Append, step: &mut Decoding<'_>) -> Result<(), DecodeError> {
        let entries = &mut append.entries;
        while append.left > 0 {
            let front = step.front();
            let unit = next_part(APPEND, ENTRY_BYTES, append.left, front)?;
            if unit > front.len() {
                self.inside = Inside::Append(append);
                return Ok(());
            }
            self.limits.check_entries(entries.len() as u64 + 1)?;
            if entries.is_empty() {
                // The exact number, if all entries have the same size.
                entries.reserve_exact(append.left.min(front.len()) / unit);
            }
            prefetch_later_part(front, unit);
            let [head, term] = integers(front);
            let [.., r#type, flags, _, _] = head.to_le_bytes();
            let start = step.done.consumed;
            entries.push(Entry {
                r#type: Some(i32::from(r#type)),
                term: Some(term),
                index: Some(append.head.index.wrapping_add(entries.len() as u64 + 1)),
                data: (flags & HAS_DATA != 0).then(|| step.bytes.slice(start + ENTRY_BYTES..start + unit)),
            });
            append.left -= unit;
            append.entry_bytes += unit;
            step.done.consumed += unit;
            step.done.message_bytes += unit;
        }
        step.out.push_append(append.head, append.entries);
        step.done.screened += 1;
        Ok(())
    }
}

/// The size, type and flags of a frame.
pub(crate) fn parse_head(front: &[u8]) -> Option<(usize, u8, u8)> {
    let [size @ .., kind, flags, _, _] = front.first_chunk::<HEAD_BYTES>()?;
    Some((u32::from_le_bytes(*size) as usize, *kind, *flags))
}

/// The size of the next entry or message in a frame with `left` bytes. `head` bytes precede its data, whose size
/// they begin with.
#[inline(always)]
fn next_part(kind: u8, head: usize, left: usize, front: &[u8]) -> Result<usize, DecodeError> {
    let data = size_at(front).unwrap_or(0);
    match left.checked_sub(head) {
        Some(room) if data <= room => Ok(head + data),
        _ => Err(DecodeError::InvalidLinkFrame(kind)),
    }
}

/// Each size says where the next one is, so the decoder would wait for one cache miss after another. A core with many connections
/// has read all of them before it decodes. Later parts usually have the size of this one.
#[inline(always)]
fn prefetch_later_part(front: &[u8], unit: usize) {
    const PARTS_AHEAD: usize = 12;
    if let Some(byte) = front.get(unit * PARTS_AHEAD) {
        prefetch(byte);
    }
}
