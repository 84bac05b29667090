//! Entries and the metadata of snapshots, as raft-engine stores them.

use anyhow::{Context, Result};
use protobuf::Message as _;
use protobuf::well_known_types::BytesValue;
use raft::eraftpb::{Entry, SnapshotMetadata};
use raft_engine::MessageExt;

/// An entry is stored as bytes, after its index.
#[derive(Clone)]
pub(super) struct Record;

const INDEX_BYTES: usize = 8;

impl MessageExt for Record {
    type Entry = BytesValue;

    fn index(record: &BytesValue) -> u64 {
        let index = record.value.first_chunk::<INDEX_BYTES>();
        index.map_or(0, |bytes| u64::from_be_bytes(*bytes))
    }
}

pub(super) fn encode(entry: &Entry) -> Result<BytesValue> {
    let mut record = BytesValue::new();
    record.value.extend_from_slice(&entry.index.to_be_bytes());
    record.value.extend(entry.write_to_bytes()?);
    Ok(record)
}

pub(super) fn decode(record: &BytesValue) -> Result<Entry> {
    let bytes = record.value.get(INDEX_BYTES..).context("a record of the log is too short")?;
    let mut entry = Entry::default();
    entry.merge_from_bytes(bytes).context("a record of the log is not an entry")?;
    Ok(entry)
}

/// The data format packs the lists of members. raft-rs's codec reads that, but does not write it.
#[derive(prost::Message)]
struct PackedConfState {
    #[prost(uint64, repeated, tag = "1")]
    voters: Vec<u64>,
    #[prost(uint64, repeated, tag = "2")]
    learners: Vec<u64>,
    #[prost(uint64, repeated, tag = "3")]
    voters_outgoing: Vec<u64>,
    #[prost(uint64, repeated, tag = "4")]
    learners_next: Vec<u64>,
    #[prost(bool, tag = "5")]
    auto_leave: bool,
}

#[derive(prost::Message)]
struct PackedMetadata {
    #[prost(message, optional, tag = "1")]
    conf_state: Option<PackedConfState>,
    #[prost(uint64, tag = "2")]
    index: u64,
    #[prost(uint64, tag = "3")]
    term: u64,
}

pub(super) fn encode_metadata(metadata: &SnapshotMetadata) -> Vec<u8> {
    let conf_state = metadata.conf_state.as_ref().map(|state| PackedConfState {
        voters: state.voters.clone(),
        learners: state.learners.clone(),
        voters_outgoing: state.voters_outgoing.clone(),
        learners_next: state.learners_next.clone(),
        auto_leave: state.auto_leave,
    });
    prost::Message::encode_to_vec(&PackedMetadata { conf_state, index: metadata.index, term: metadata.term })
}

/// These are the bytes that the releases with raft-rs's prost codec write.
#[cfg(test)]
mod released {
    use raft::eraftpb::{ConfState, EntryType, HardState};

    use super::*;

    #[test]
    fn an_entry_keeps_its_bytes() {
        let entry = Entry {
            entry_type: EntryType::EntryConfChange,
            term: 3,
            index: 300,
            data: "ab".into(),
            context: "c".into(),
            ..Entry::default()
        };
        let record = encode(&entry).expect("a record");
        assert_eq!(record.value, b"\0\0\0\0\0\0\x01\x2c\x08\x01\x10\x03\x18\xac\x02\x22\x02ab\x32\x01c");
        assert_eq!(decode(&record).expect("an entry"), entry);
    }

    #[test]
    fn the_hard_state_keeps_its_bytes() {
        let state = HardState { term: 3, vote: 7, commit: 300, ..HardState::default() };
        assert_eq!(state.write_to_bytes().expect("bytes"), b"\x08\x03\x10\x07\x18\xac\x02");
    }

    #[test]
    fn the_metadata_of_a_snapshot_keep_their_bytes() {
        let mut metadata = SnapshotMetadata { index: 300, term: 3, ..SnapshotMetadata::default() };
        metadata.set_conf_state(ConfState::from(([1, 2, 3], [4])));
        let bytes = encode_metadata(&metadata);
        assert_eq!(bytes, b"\x0a\x08\x0a\x03\x01\x02\x03\x12\x01\x04\x10\xac\x02\x18\x03");
        assert_eq!(SnapshotMetadata::parse_from_bytes(&bytes).expect("metadata"), metadata);
    }
}
