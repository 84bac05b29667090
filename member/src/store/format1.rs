//! Reads a log of format 1, which is one file. The first start migrates it.
//!
//! ```text
//!   header | frame | frame | frame | zeros
//!   frame:   length of the record (8) | its CRC-32 (4) | CRC-32 of these two, the offset and the member's id (4) | record
//! ```
//!
//! The first record has the base, and is checked with id 0. A torn last frame is ignored.

use bytes::Bytes;
use prost::Message as _;

use super::entries::Entries;
use super::manifest::{Manifest, NAME};
use super::record::{Checkpoint, Identity, Record, Snapshot};
use super::scan::Contents;
use super::{Dir, HEADER_BYTES, snapshot_file};
use crate::Failure;

const FRAME_HEAD_BYTES: usize = 16;

/// The field that the first record has besides those of a `Record`.
#[derive(Clone, PartialEq, prost::Message)]
struct First {
    #[prost(message, optional, tag = "1")]
    base: Option<Base>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct Base {
    #[prost(message, required, tag = "1")]
    identity: Identity,
    #[prost(message, required, tag = "2")]
    snapshot: Snapshot,
}

pub(super) fn read(dir: &impl Dir, bytes: &Bytes) -> Result<Contents, Failure> {
    let damaged = |at: usize| Failure::Damaged(format!("{NAME} is damaged at byte {at}"));
    let first = record_at(bytes, HEADER_BYTES, 0).and_then(|first| First::decode(first).ok()?.base);
    let Base { identity, snapshot } = first.ok_or_else(|| damaged(HEADER_BYTES))?;
    let (mut all, mut end, mut id) = (Record::default(), HEADER_BYTES, 0);
    while let Some(record) = record_at(bytes, end, id) {
        let length = record.len();
        all.extend(Record::decode(record).map_err(|_| damaged(end))?);
        id = identity.id;
        end += FRAME_HEAD_BYTES + length;
    }
    let has_gap = all.entries.iter().zip(snapshot.index + 1..).any(|(entry, index)| entry.index != index);
    if has_gap || (end + 1..bytes.len()).any(|offset| record_at(bytes, offset, id).is_some()) {
        return Err(damaged(end));
    }
    let mut entries = Entries::after(snapshot.index, snapshot.term);
    all.entries.into_iter().for_each(|entry| entries.append(entry));
    let checkpoint = match snapshot.index {
        0 => Checkpoint::default(),
        index => {
            snapshot_file::verify(dir, index)?;
            snapshot_file::checkpoint(dir, snapshot)?
        }
    };
    Ok(Contents { manifest: Manifest::new(identity, checkpoint, all.hard_state), entries })
}

/// The record of the frame at `offset`, if a whole one is there.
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

/// The file that format 1 has for this manifest and these records.
#[cfg(test)]
pub(crate) fn encode(manifest: &Manifest, records: &[Record]) -> Vec<u8> {
    let base = Base { identity: manifest.identity.clone(), snapshot: manifest.checkpoint.snapshot.clone() };
    let empty = Record { hard_state: manifest.hard_state, entries: Vec::new() };
    let first = [First { base: Some(base) }.encode_to_vec(), empty.encode_to_vec()].concat();
    let later = records.iter().map(|record| (record.encode_to_vec(), manifest.identity.id));
    let mut bytes = super::header(super::manifest::MAGIC, 1);
    for (body, id) in [(first, 0)].into_iter().chain(later) {
        let head = [&(body.len() as u64).to_le_bytes()[..], &crc32fast::hash(&body).to_le_bytes()].concat();
        bytes.extend([&head[..], &head_checksum(&head, bytes.len(), id), &body].concat());
    }
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sim::SimDir;
    use crate::store::record::StoredEntry;

    #[test]
    fn a_changed_byte_is_damage_unless_it_is_in_the_last_frame() {
        let entries =
            (1..=3).map(|index| StoredEntry { index, term: 1, is_change: false, data: "data".into() });
        let records: Vec<_> =
            entries.map(|entry| Record { entries: vec![entry], ..Record::default() }).collect();
        let [bytes, before_last] = [3, 2].map(|count| encode(&Manifest::default(), &records[..count]));
        for at in HEADER_BYTES..bytes.len() {
            let mut changed = bytes.clone();
            changed[at] ^= 0x10;
            let last = read(&SimDir::default(), &changed.into()).ok().map(|contents| contents.entries.last());
            assert_eq!(last, (at >= before_last.len()).then_some(2), "{at}");
        }
    }
}
