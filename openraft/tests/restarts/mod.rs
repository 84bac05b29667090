//! The file of a `Disk` after a failed sync, and after a torn header.

mod ext4;

use std::assert_matches;
use std::ops::Range;

use openraft::storage::{RaftLogReader, RaftLogStorage, RaftLogStorageExt};
use raftring_openraft::redb::StorageBackend;
use raftring_openraft::{Disk, DiskError};

use crate::both_versions::CLUSTER;
use crate::convert;
use crate::map::Types;
use crate::power_cuts::{SimulatedFile, Survivors, entry};

/// The offsets of the two commit slots in redb's header, and of the transaction id in a slot.
const SLOTS: [usize; 2] = [64, 192];
const TRANSACTION_ID: usize = 104;

fn open(file: &SimulatedFile) -> Disk {
    Disk::with_backend(file.clone(), 1, CLUSTER).expect("it can be opened")
}

async fn append(disk: &mut Disk, indexes: Range<u64>) -> bool {
    let entries: Vec<_> = indexes.map(|index| convert(&entry(1, index))).collect();
    RaftLogStorageExt::<Types>::blocking_append(disk, entries).await.is_ok()
}

async fn entries(disk: &mut Disk) -> u64 {
    RaftLogReader::<Types>::try_get_log_entries(disk, ..).await.expect("they can be read").len() as u64
}

/// The file after a power cut after all operations so far.
fn cut(file: &SimulatedFile) -> SimulatedFile {
    file.after_cut(file.operations(), Survivors::None)
}

fn bytes(file: &SimulatedFile) -> Vec<u8> {
    let mut bytes = vec![0; file.len().expect("it is in memory") as usize];
    file.read(0, &mut bytes).expect("it is in memory");
    bytes
}

#[tokio::test]
async fn a_restart_after_a_failed_sync_does_not_build_on_cached_pages() {
    let file = SimulatedFile::default();
    let mut disk = open(&file);
    assert!(append(&mut disk, 0..10).await);
    file.fail_next_flush();
    assert!(!append(&mut disk, 10..15).await);
    drop(disk);

    let mut disk = open(&file);
    let kept = entries(&mut disk).await;
    assert!(kept >= 10);
    for term in 1..=3 {
        let vote = openraft::Vote::new(term, 1);
        RaftLogStorage::<Types>::save_vote(&mut disk, &vote).await.expect("the disk works again");
    }
    assert_eq!(entries(&mut open(&cut(&file))).await, kept);
}

#[tokio::test]
#[ignore = "long"]
async fn a_torn_header_and_a_crash_during_its_repair_lose_nothing() {
    let file = SimulatedFile::default();
    let mut disk = open(&file);
    assert!(append(&mut disk, 0..1).await && append(&mut disk, 1..2).await);
    // The commits alternate between the slots.
    for acknowledged in [2, 3] {
        let before = bytes(&file);
        assert!(append(&mut disk, acknowledged..acknowledged + 1).await);
        let after = bytes(&file);
        let id = SLOTS.into_iter().map(|slot| slot + TRANSACTION_ID).find(|id| before[*id] != after[*id]);
        let id = id.expect("a new commit");
        // The new id with old roots; all up to the checksum, with the flag that makes the slot the primary.
        for written in [id..id + 24, 0..id + 8] {
            let mut torn = before.clone();
            torn[written.clone()].copy_from_slice(&after[written.clone()]);
            let torn = SimulatedFile::durable(&torn);
            let first = torn.operations();
            let _repaired = open(&torn);
            let mut states: Vec<_> = (first..=torn.operations())
                .map(|done| bytes(&torn.after_cut(done, Survivors::None)))
                .collect();
            states.dedup();
            for (step, state) in states.iter().enumerate() {
                let kept = entries(&mut open(&SimulatedFile::durable(state))).await;
                assert_eq!(kept, acknowledged, "bytes {written:?} are written, step {step} of the repair");
            }
        }
    }
}

#[test]
fn a_corrupt_slot_that_no_power_cut_explains_is_reported() {
    let file = SimulatedFile::default();
    drop(open(&file));
    // Closing is a two-phase commit. The second flag says that the file was opened again.
    let mut bytes = bytes(&file);
    let flags = &mut bytes[9];
    *flags |= 2;
    let primary = SLOTS[usize::from(*flags & 1)];
    bytes[primary + TRANSACTION_ID] ^= 1;
    assert!(matches!(
        Disk::with_backend(SimulatedFile::durable(&bytes), 1, CLUSTER),
        Err(DiskError::Invalid(_))
    ));
}

#[tokio::test]
async fn a_file_that_is_cut_short_after_a_crash_is_reported_as_invalid() {
    let file = SimulatedFile::default();
    let mut disk = open(&file);
    assert!(append(&mut disk, 0..16).await);
    let crashed = bytes(&file);
    assert_matches!(
        Disk::with_backend(SimulatedFile::durable(&crashed[..128 << 10]), 1, CLUSTER),
        Err(DiskError::Invalid(_))
    );
}
