//! Limits the memory of a message before prost decodes it.
//!
//! Two bytes on the wire can become an empty response of 232 bytes in memory, and one byte of a packed list
//! becomes eight: 512 MiB of them would take gigabytes. So before prost decodes an unusual message, its
//! repeated fields are counted here, without allocating memory.
//!
//! ```text
//!   Message.entries                                             one entry
//!   Message.responses                                           one message, with its contents
//!   Message.snapshot                                            one snapshot
//!   Message.snapshot.metadata.conf_state. 1 to 4                an id; packed: at most an id per byte
//! ```
//!
//! Only these paths are followed. Invalid protobuf ends the count silently, because prost fails at the same
//! place and reports the error.

use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};

use super::limits::{DecodeError, FrameLimits};
use crate::raftpb::{Message, Snapshot};

/// prost's `RECURSION_LIMIT`: it rejects deeper messages.
const DEPTH_MAX: u32 = 100;

pub(super) fn check(bytes: &[u8], limits: &FrameLimits) -> Result<(), DecodeError> {
    DecodedSize { limits: *limits, entries: 0, extras: 0 }.count(bytes, Part::Message, DEPTH_MAX)
}

/// True if a decoder with these limits accepts the number of the message's parts. A sender checks that.
#[inline]
#[cfg(feature = "io")]
pub(crate) fn fits_decoder(message: &Message, limits: &FrameLimits) -> bool {
    if message.snapshot.is_none() && message.responses.is_empty() {
        return message.entries.len() <= limits.entries_max;
    }
    DecodedSize { limits: *limits, entries: 0, extras: 0 }.count_decoded(message, DEPTH_MAX).is_ok()
}

#[derive(Clone, Copy)]
enum Part {
    Message,
    Snapshot,
    Metadata,
    ConfState,
}

struct DecodedSize {
    limits: FrameLimits,
    entries: u64,
    extras: usize,
}

impl DecodedSize {
    fn count(&mut self, mut bytes: &[u8], part: Part, depth: u32) -> Result<(), DecodeError> {
        while depth > 0
            && let Ok((tag, wire_type)) = decode_key(&mut bytes)
        {
            if wire_type != WireType::LengthDelimited {
                if matches!((part, tag), (Part::ConfState, 1..=4)) {
                    self.add_extra(size_of::<u64>())?;
                }
                if skip_field(wire_type, tag, &mut bytes, DecodeContext::default()).is_err() {
                    break;
                }
                continue;
            }
            let Some(inside) = take_delimited(&mut bytes) else { break };
            let (extra, inner) = match (part, tag) {
                (Part::Message, 7) => {
                    self.entries += 1;
                    self.limits.check_entries(self.entries)?;
                    continue;
                }
                (Part::Message, 9) => (size_of::<Snapshot>(), Part::Snapshot),
                (Part::Message, 14) => (size_of::<Message>(), Part::Message),
                (Part::Snapshot, 2) => (0, Part::Metadata),
                (Part::Metadata, 1) => (0, Part::ConfState),
                (Part::ConfState, 1..=4) => {
                    self.add_extra(inside.len().saturating_mul(size_of::<u64>()))?;
                    continue;
                }
                _ => continue,
            };
            self.add_extra(extra)?;
            self.count(inside, inner, depth - 1)?;
        }
        Ok(())
    }

    /// Counts as [`DecodedSize::count`] would count the message's encoding.
    #[cfg(feature = "io")]
    fn count_decoded(&mut self, message: &Message, depth: u32) -> Result<(), DecodeError> {
        // A snapshot, its metadata and its members take three more levels.
        let depth = depth.checked_sub(1).filter(|depth| *depth >= 3).ok_or(DecodeError::ExtrasOverLimit)?;
        self.entries += message.entries.len() as u64;
        self.limits.check_entries(self.entries)?;
        if let Some(snapshot) = &message.snapshot {
            let state = snapshot.metadata.iter().flat_map(|metadata| &metadata.conf_state);
            let lists =
                state.flat_map(|it| [&it.voters, &it.learners, &it.voters_outgoing, &it.learners_next]);
            self.add_extra(size_of::<Snapshot>() + lists.map(|ids| size_of_val(&ids[..])).sum::<usize>())?;
        }
        for response in &message.responses {
            self.add_extra(size_of::<Message>())?;
            self.count_decoded(response, depth)?;
        }
        Ok(())
    }

    fn add_extra(&mut self, bytes: usize) -> Result<(), DecodeError> {
        self.extras = self.extras.saturating_add(bytes);
        if self.extras > FrameLimits::EXTRAS_BYTES_MAX {
            return Err(DecodeError::ExtrasOverLimit);
        }
        Ok(())
    }
}

fn take_delimited<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    let len = usize::try_from(decode_varint(bytes).ok()?).ok()?;
    bytes.split_off(..len)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check_small(bytes: &[u8]) -> Result<(), DecodeError> {
        check(bytes, &FrameLimits { entries_max: 3, ..FrameLimits::default() })
    }

    fn nested(key: u8, inside: &[u8]) -> Vec<u8> {
        let mut bytes = vec![key];
        prost::encoding::encode_varint(inside.len() as u64, &mut bytes);
        bytes.extend_from_slice(inside);
        bytes
    }

    #[test]
    fn entries_count_at_every_level() {
        assert_eq!(check_small(&[0x3a, 0, 0x3a, 0, 0x3a, 0]), Ok(()));
        let four = [&[0x3a, 0, 0x3a, 0][..], &nested(0x72, &[0x3a, 0, 0x3a, 0])].concat();
        assert_eq!(check_small(&four), Err(DecodeError::EntriesOverLimit { count: 4, max: 3 }));
    }

    #[test]
    fn many_responses_are_rejected() {
        let most = FrameLimits::EXTRAS_BYTES_MAX / size_of::<Message>();
        assert_eq!(check_small(&[0x72, 0].repeat(most)), Ok(()));
        assert_eq!(check_small(&[0x72, 0].repeat(most + 1)), Err(DecodeError::ExtrasOverLimit));
        // An unknown group before them must not hide them.
        let hidden = [&[0xa3, 0x06, 0xa4, 0x06][..], &[0x72, 0].repeat(most + 1)].concat();
        assert_eq!(check_small(&hidden), Err(DecodeError::ExtrasOverLimit));
    }

    #[test]
    fn many_members_are_rejected_packed_or_not() {
        let most = FrameLimits::EXTRAS_BYTES_MAX / size_of::<u64>();
        for ids in [nested(0x0a, &vec![1; most]), [0x10, 1].repeat(most)] {
            let snapshot = nested(0x4a, &nested(0x12, &nested(0x0a, &ids)));
            assert_eq!(check_small(&snapshot), Err(DecodeError::ExtrasOverLimit));
        }
    }
}
