//! Reads a log of format 1, which is a single file. The first start migrates such a log to segments.
//!
//! ```text
//!   header | frame | frame | frame | zeros
//!   frame:   length of the record (8) | its CRC-32 (4) | CRC-32 of these two, the offset and the owner's id (4) | record
//! ```
//!
//! The first record holds the base, and its checksum uses 0 as the owner's id. A torn last frame is ignored.

use bytes::Bytes;
use prost::Message as _;

use super::entries::Entries;
use super::manifest::{Base, Manifest, NAME};
use super::record::Record;
use crate::Failure;
use crate::disk::{Dir, HEADER_BYTES};

const FRAME_HEAD_BYTES: usize = 16;

/// The field that the first record has in addition to the fields of a `Record`.
#[derive(Clone, PartialEq, prost::Message)]
struct FirstRecord {
    #[prost(bytes = "bytes", optional, tag = "1")]
    base: Option<Bytes>,
}

pub(super) fn read<B: Base>(dir: &impl Dir, bytes: &Bytes) -> Result<(Manifest<B>, Entries), Failure> {
    let damaged = |at: usize| Failure::Damaged(format!("{NAME} is damaged at byte {at}"));
    let first = record_at(bytes, HEADER_BYTES, 0).and_then(|first| FirstRecord::decode(first).ok()?.base);
    let base = B::from_format_1(dir, first.ok_or_else(|| damaged(HEADER_BYTES))?)?;
    let (index, term) = base.last_entry();
    let mut all = Record::default();
    let mut end = HEADER_BYTES;
    let mut id = 0;
    while let Some(record) = record_at(bytes, end, id) {
        let length = record.len();
        all.extend(Record::decode(record).map_err(|_| damaged(end))?);
        id = base.id();
        end += FRAME_HEAD_BYTES + length;
    }
    let has_gap = all.entries.iter().zip(index + 1..).any(|(entry, index)| entry.index != index);
    // A valid frame after the first invalid one means damage: a crash can tear only the last frame.
    if has_gap || (end + 1..bytes.len()).any(|offset| record_at(bytes, offset, id).is_some()) {
        return Err(damaged(end));
    }
    let mut entries = Entries::after(index, term);
    for entry in all.entries {
        entries.append(entry);
    }
    Ok((Manifest::new(base, all.hard_state), entries))
}

/// Returns the record of the frame at `offset`, or `None` if no intact frame is there.
fn record_at(bytes: &Bytes, offset: usize, id: u64) -> Option<Bytes> {
    let (head, rest) = bytes.get(offset..)?.split_first_chunk::<FRAME_HEAD_BYTES>()?;
    let length =
        usize::try_from(u64::from_le_bytes(*head.first_chunk()?)).ok().filter(|length| *length > 0)?;
    let body = rest.get(..length)?;
    let is_whole =
        head[12..] == head_checksum(head, offset, id) && head[8..12] == crc32fast::hash(body).to_le_bytes();
    is_whole.then(|| bytes.slice_ref(body))
}

fn head_checksum(head: &[u8], offset: usize, id: u64) -> [u8; 4] {
    crc32fast::hash(&[&head[..12], &(offset as u64).to_le_bytes(), &id.to_le_bytes()].concat()).to_le_bytes()
}

#[cfg(test)]
pub(crate) use tests::encode;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::header;
    use crate::snapshot::base::MemberBase;
    use crate::test_support::SimDir;
    use crate::wal::manifest;
    use crate::wal::record::{HardState, StoredEntry};

    /// Encodes a log of format 1 with this base and these records.
    pub(crate) fn encode(base: &MemberBase, hard_state: HardState, records: &[Record]) -> Vec<u8> {
        let MemberBase { identity, checkpoint } = base;
        let mut fields = Vec::new();
        prost::encoding::message::encode(1, identity, &mut fields);
        prost::encoding::message::encode(2, &checkpoint.snapshot, &mut fields);
        let empty = Record { hard_state, entries: Vec::new() };
        let first =
            [FirstRecord { base: Some(fields.into()) }.encode_to_vec(), empty.encode_to_vec()].concat();
        let later = records.iter().map(|record| (record.encode_to_vec(), identity.id));
        let mut bytes = header(manifest::MAGIC, 1);
        for (body, id) in [(first, 0)].into_iter().chain(later) {
            let head =
                [&(body.len() as u64).to_le_bytes()[..], &crc32fast::hash(&body).to_le_bytes()].concat();
            bytes.extend([&head[..], &head_checksum(&head, bytes.len(), id), &body].concat());
        }
        bytes
    }

    #[test]
    fn a_changed_byte_is_damage_unless_it_is_in_the_last_frame() {
        let entries =
            (1..=3).map(|index| StoredEntry { index, term: 1, is_change: false, data: "data".into() });
        let records: Vec<_> =
            entries.map(|entry| Record { entries: vec![entry], ..Record::default() }).collect();
        let [bytes, before_last] =
            [3, 2].map(|count| encode(&MemberBase::default(), HardState::default(), &records[..count]));
        for at in HEADER_BYTES..bytes.len() {
            let mut changed = bytes.clone();
            changed[at] ^= 0x10;
            let last = read::<MemberBase>(&SimDir::default(), &changed.into())
                .ok()
                .map(|(_, entries)| entries.last());
            assert_eq!(last, (at >= before_last.len()).then_some(2), "{at}");
        }
    }
}
