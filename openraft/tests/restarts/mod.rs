//! The file of a `Disk` after a failed sync, after a torn header, and from a release.

mod ext4;

use std::assert_matches;
use std::collections::BTreeMap;
use std::ops::Range;
use std::process::Command;

use openraft::storage::{RaftLogReader, RaftLogStorage, RaftLogStorageExt};
use raftring::{Cores, CoresConfig};
use raftring_openraft::redb::StorageBackend;
use raftring_openraft::{Disk, DiskError};
use raftring_testkit::{mode, set_mode};

use crate::map::Types;
use crate::power_cuts::{SimulatedFile, Survivors, entry};
use crate::{Member, convert};

/// The offsets of the two commit slots in redb's header, and of the transaction id in a slot.
const SLOTS: [usize; 2] = [64, 192];
const TRANSACTION_ID: usize = 104;

fn open(file: &SimulatedFile) -> Disk {
    Disk::with_backend(file.clone()).expect("it can be opened")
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

/// Returns a file with these bytes, all durable, and the number of operations that this took.
fn durable(bytes: &[u8]) -> (SimulatedFile, usize) {
    let file = SimulatedFile::default();
    file.set_len(bytes.len() as u64).expect("it is in memory");
    file.write(0, bytes).and_then(|()| file.sync_data()).expect("it is in memory");
    let operations = file.operations();
    (file, operations)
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
            let (torn, first) = durable(&torn);
            let _repaired = open(&torn);
            let mut states: Vec<_> = (first..=torn.operations())
                .map(|done| bytes(&torn.after_cut(done, Survivors::None)))
                .collect();
            states.dedup();
            for (step, state) in states.iter().enumerate() {
                let kept = entries(&mut open(&durable(state).0)).await;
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
    assert!(matches!(Disk::with_backend(durable(&bytes).0), Err(DiskError::Invalid(_))));
}

#[tokio::test]
async fn a_file_that_is_cut_short_after_a_crash_is_reported_as_invalid() {
    let file = SimulatedFile::default();
    let mut disk = open(&file);
    assert!(append(&mut disk, 0..16).await);
    let crashed = bytes(&file);
    assert_matches!(Disk::with_backend(durable(&crashed[..128 << 10]).0), Err(DiskError::Invalid(_)));
}

/// The example `member_09` of the first release with `Disk` wrote this file, and was killed. Its snapshot has five keys, and
/// its log five more. No file in `fixtures/` may ever change.
#[tokio::test(flavor = "multi_thread")]
async fn the_file_of_a_release_opens_whole() {
    let written = (0..10).map(|n| (format!("key{n}"), format!("value{n}")));
    check_stored("1.redb", [4, 11], written.collect()).await;
}

/// The example `three_processes` of 0.9.0 wrote this file with redb 2.6 and postcard 1, and was killed. Its snapshot has 150 keys,
/// and its log 150 more.
#[tokio::test(flavor = "multi_thread")]
async fn the_file_of_0_9_0_opens_whole() {
    let value = |n: usize| format!("ü{n}").repeat(if n % 100 == 1 { 5000 } else { n % 20 });
    let written = (0..300).map(|n| (format!("key{n}"), value(n)));
    check_stored("0.9.0.redb", [140, 301], written.collect()).await;
}

async fn check_stored(name: &str, [purged, last]: [u64; 2], written: BTreeMap<String, String>) {
    let fixture = format!("{}/tests/fixtures/{name}.gz", env!("CARGO_MANIFEST_DIR"));
    let unpacked = Command::new("gzip").args(["-dc", &fixture]).output().expect("gzip is installed");
    assert!(unpacked.status.success());
    let path = std::env::temp_dir().join(format!("raftring-stored-{}-{name}", std::process::id()));
    std::fs::write(&path, unpacked.stdout).expect("a file");
    set_mode(&path, 0o644);
    let mut disk = Disk::open(&path).expect("it can be opened");
    assert_eq!(mode(&path), 0o600);
    std::fs::remove_file(path).expect("it is ours");

    let log = RaftLogStorage::<Types>::get_log_state(&mut disk).await.expect("it can be read");
    assert_eq!(
        [log.last_purged_log_id, log.last_log_id].map(|id| id.map(|id| id.index)),
        [Some(purged), Some(last)]
    );
    let vote = RaftLogReader::<Types>::read_vote(&mut disk).await.expect("it can be read");
    assert_eq!(vote, Some(openraft::Vote::new_committed(1, 1)));
    let cores = Cores::start(&CoresConfig::unpinned(1)).expect("a core");
    let member = Member::open(1, &cores, disk).await;
    member.has_applied(last).await;
    assert_eq!(member.map.read(|map| map.0.clone()), written);
    member.stop().await;
}
