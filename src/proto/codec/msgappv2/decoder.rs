//! The decoder of a `msgapp` stream.

use bytes::Bytes;

use super::{APP_ENTRIES, LINK_HEARTBEAT, MSG_APP, Track};
use crate::id::MemberId;
use crate::proto::codec::decode::decode_entry;
use crate::proto::codec::limits::{DecodeError, FrameLimits};
use crate::proto::codec::message::LENGTH_BYTES;
use crate::proto::codec::size::{delimited_size, message_size, message_size_without_entries};
use crate::proto::codec::stream::Decoding;
use crate::proto::codec::{Batch, Decoded, Dialect, frame_integer};
use crate::raftpb::{Entry, Message};

/// A type byte and an 8-byte count or length.
const HEADER_BYTES: usize = 1 + LENGTH_BYTES;

/// Decodes frames, as `msgAppV2Decoder.decode` does for valid input. For input that makes etcd panic it returns an error
/// ("Input that etcd does not survive" in [the protocol](crate::manual::protocol)).
///
/// Units: `00`; the header of `01`; each entry with its length; the commit; the whole of `02`.
#[derive(Clone, Debug)]
pub struct MsgAppV2Decoder {
    limits: FrameLimits,
    track: Track,
    partial: Option<AppEntries>,
}

/// An AppEntries frame that is partly decoded.
#[derive(Clone, Debug)]
struct AppEntries {
    entries: Vec<Entry>,
    entries_left: usize,
    /// Size of the entries with their lengths on the wire, limited by `frame_bytes_max`.
    frame_bytes: usize,
    /// Size of the entries within a message.
    message_bytes: usize,
}

impl MsgAppV2Decoder {
    /// For a new connection on which `remote` sends to `local`.
    pub fn new(local: MemberId, remote: MemberId, limits: FrameLimits) -> Self {
        let track = Track::new(remote, local, Dialect::default());
        Self { limits, track, partial: None }
    }

    /// As [`Decoder::sized_as`](crate::proto::codec::Decoder::sized_as).
    #[must_use]
    pub fn sized_as(self, dialect: Dialect) -> Self {
        Self { track: Track { dialect, ..self.track }, ..self }
    }

    /// As [`Decoder::decode_to`](crate::proto::codec::Decoder::decode_to).
    pub fn decode(&mut self, bytes: &Bytes, out: &mut Batch) -> Result<Decoded, DecodeError> {
        let mut step = Decoding::new(bytes, out);
        if let Some(frame) = self.partial.take() {
            self.decode_app_entries(frame, &mut step)?;
        }
        while self.partial.is_none() {
            let front = step.front();
            let unit = self.next_frame(front)?;
            if unit > front.len() {
                break;
            }
            let start = step.done.consumed;
            step.done.consumed += unit;
            match front[0] {
                LINK_HEARTBEAT => {
                    step.count_link_heartbeat(message_size(&Message::link_heartbeat(), self.track.dialect));
                }
                APP_ENTRIES => {
                    let entries_left = frame_integer(&front[1..]).unwrap_or(0) as usize;
                    let mut entries = step.out.spare_list();
                    entries.reserve_exact(entries_left.min(FrameLimits::ENTRIES_RESERVED_MAX));
                    let frame = AppEntries { entries, entries_left, frame_bytes: 0, message_bytes: 0 };
                    self.decode_app_entries(frame, &mut step)?;
                }
                _ => {
                    step.decode_message(start + HEADER_BYTES..start + unit, &self.limits)?;
                    if let Some(message) = step.out.last() {
                        self.track.follow_message(message);
                    }
                    step.drop_link_heartbeat(unit - HEADER_BYTES);
                }
            }
        }
        Ok(step.done)
    }

    /// As [`Decoder::next_unit`](crate::proto::codec::Decoder::next_unit).
    pub fn next_unit(&self, front: &[u8]) -> Result<usize, DecodeError> {
        match &self.partial {
            Some(frame) => frame.next_unit(front, &self.limits),
            None => self.next_frame(front),
        }
    }

    fn next_frame(&self, front: &[u8]) -> Result<usize, DecodeError> {
        let Some((&kind, front)) = front.split_first() else {
            return Ok(1);
        };
        match (kind, frame_integer(front)) {
            (LINK_HEARTBEAT, _) => Ok(1),
            (APP_ENTRIES | MSG_APP, None) => Ok(HEADER_BYTES),
            (APP_ENTRIES, Some(count)) => self.limits.check_entries(count).map(|_| HEADER_BYTES),
            (MSG_APP, Some(len)) => Ok(HEADER_BYTES + self.limits.check_len(len)?),
            (kind, _) => Err(DecodeError::UnknownFrameType(kind)),
        }
    }

    /// As [`Decoder::ends_cleanly`](crate::proto::codec::Decoder::ends_cleanly).
    pub fn ends_cleanly(&self, rest: &[u8]) -> bool {
        match &self.partial {
            Some(frame) if frame.entries_left == 0 => rest.is_empty(),
            Some(_) => matches!(rest.len(), 0 | LENGTH_BYTES),
            None => matches!(rest, [] | [_] | [MSG_APP, _, _, _, _, _, _, _, _]),
        }
    }

    /// As [`Decoder::is_inside_frame`](crate::proto::codec::Decoder::is_inside_frame).
    pub const fn is_inside_frame(&self) -> bool {
        self.partial.is_some()
    }

    /// As [`Decoder::kept_bytes`](crate::proto::codec::Decoder::kept_bytes).
    pub fn kept_bytes(&self) -> usize {
        self.partial.as_ref().map_or(0, |frame| frame.frame_bytes + size_of_val(&frame.entries[..]))
    }

    /// Decodes the rest of an AppEntries frame, which becomes `partial` if it is incomplete.
    fn decode_app_entries(
        &mut self,
        mut frame: AppEntries,
        step: &mut Decoding<'_>,
    ) -> Result<(), DecodeError> {
        while frame.entries_left > 0 {
            let front = step.front();
            let unit = frame.next_unit(front, &self.limits)?;
            if unit > front.len() {
                self.partial = Some(frame);
                return Ok(());
            }
            let (start, end) = (step.done.consumed + LENGTH_BYTES, step.done.consumed + unit);
            decode_entry(&mut frame.entries, step.bytes, start..end)?;
            frame.entries_left -= 1;
            frame.frame_bytes += unit;
            frame.message_bytes += delimited_size(unit - LENGTH_BYTES);
            step.done.consumed = end;
        }
        let Some(commit) = frame_integer(step.front()) else {
            self.partial = Some(frame);
            return Ok(());
        };
        step.done.consumed += LENGTH_BYTES;
        let head = self.track.follow_entries(frame.entries.len(), commit);
        let message = step.out.push_append(head, frame.entries);
        step.done.message_bytes +=
            frame.message_bytes + message_size_without_entries(message, self.track.dialect);
        step.done.screened += usize::from(message.has_contiguous_entries());
        Ok(())
    }
}

impl AppEntries {
    fn next_unit(&self, front: &[u8], limits: &FrameLimits) -> Result<usize, DecodeError> {
        match frame_integer(front) {
            Some(len) if self.entries_left > 0 => {
                // The limit applies to the sum, so that a frame of many entries is limited like a single message.
                limits.check_len(len.saturating_add((self.frame_bytes + LENGTH_BYTES) as u64))?;
                Ok(LENGTH_BYTES + len as usize)
            }
            _ => Ok(LENGTH_BYTES),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::proto::codec::screen;
    use crate::raftpb::MessageType;

    fn decoder() -> MsgAppV2Decoder {
        MsgAppV2Decoder::new(MemberId(1), MemberId(2), FrameLimits::default())
    }

    fn header(count: usize) -> Vec<u8> {
        [&[APP_ENTRIES][..], &(count as u64).to_be_bytes()].concat()
    }

    /// Capacity reserved for an incomplete frame, in entries.
    fn room(decoder: &MsgAppV2Decoder) -> usize {
        decoder.partial.as_ref().map_or(0, |partial| partial.entries.capacity())
    }

    #[test]
    fn memory_grows_with_bytes_received_and_not_with_declared_count() {
        let mut decoder = decoder();
        let mut out = Batch::default();
        decoder.decode(&header(FrameLimits::default().entries_max).into(), &mut out).expect("allowed");
        assert_eq!(room(&decoder), FrameLimits::ENTRIES_RESERVED_MAX);
        for arrived in 1..=5000 {
            decoder.decode(&vec![0; LENGTH_BYTES].into(), &mut out).expect("an empty entry");
            assert!(room(&decoder) <= FrameLimits::ENTRIES_RESERVED_MAX.max(2 * arrived));
        }
        assert!(out.is_empty());
    }

    #[test]
    fn a_frame_of_one_entry_gets_room_for_one() {
        let mut out = Batch::default();
        let frame = [header(1), vec![0; 2 * LENGTH_BYTES]].concat();
        let decoded = decoder().decode(&frame.into(), &mut out).expect("a whole frame");
        assert_eq!(decoded.consumed, 25);
        assert_eq!((out[0].entries.len(), out[0].entries.capacity()), (1, 1));
    }

    /// A decoder after an append of term 7 up to index 10.
    fn decoder_at_ten() -> MsgAppV2Decoder {
        let append = Message {
            r#type: Some(MessageType::MsgApp as i32),
            term: Some(7),
            index: Some(10),
            ..Message::default()
        };
        let body = prost::Message::encode_to_vec(&append);
        let frame = [&[MSG_APP][..], &(body.len() as u64).to_be_bytes(), &body].concat();
        let mut decoder = decoder();
        let decoded = decoder.decode(&frame.into(), &mut Batch::default()).expect("a whole frame");
        assert_eq!(decoded.screened, 0, "its head is not checked");
        decoder
    }

    #[test]
    fn only_contiguous_entries_are_screened() {
        for (indexes, screened) in [
            (&[11][..], 1),
            (&[10], 0),
            (&[12], 0),
            (&[0], 0),
            (&[11, 12, 13], 1),
            (&[11, 13], 0),
            (&[11, 11], 0),
            (&[12, 13], 0),
        ] {
            let mut frame = header(indexes.len());
            for &index in indexes {
                let entry = Entry { r#type: Some(0), term: Some(7), index: Some(index), data: None };
                let body = prost::Message::encode_to_vec(&entry);
                frame.extend((body.len() as u64).to_be_bytes());
                frame.extend(body);
            }
            frame.extend([0; LENGTH_BYTES]);
            let mut out = Batch::default();
            let decoded = decoder_at_ten().decode(&frame.into(), &mut out).expect("a whole frame");
            assert_eq!(decoded.screened, screened, "{indexes:?}");
            assert_eq!(screen(&out[0], MemberId(1), MemberId(2)).is_ok(), screened == 1, "{indexes:?}");
        }
    }

    #[test]
    fn payloads_are_slices_of_the_input() {
        let entry = b"\x22\x04data";
        let frame = [&header(1), &6u64.to_be_bytes()[..], entry, &[0; 8]].concat();
        let bytes = Bytes::from(frame);
        let mut out = Batch::default();
        decoder().decode(&bytes, &mut out).expect("a whole frame");
        let data = out[0].entries[0].data.clone().expect("data");
        assert_eq!(data.as_ptr(), bytes[19..].as_ptr());
        assert_eq!(data, &b"data"[..]);
    }
}
