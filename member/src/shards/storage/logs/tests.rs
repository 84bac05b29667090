//! Runs the journal and the own logs together, as their two threads do.

use std::collections::BTreeSet;

use super::*;
use crate::limits::limits;
use crate::shards::storage::files::{self, Files, JOURNAL};
use crate::shards::table::{Placed, RecoveryRecord, Row};
use crate::shards::test_support::{
    LOG_BYTES, after_power_cut, base, config, record, shard_record, truncation,
};
use crate::test_support::SimDir;
use crate::wal::record::Record;
use crate::wal::segments;

const MEMBER: u64 = 0x1d;
const TERM: u64 = 2;

/// The shard that keeps the journal moving.
const BUSY: u16 = 0;

/// The storage of one member. Each new replica begins after entry 1.
struct Storage {
    dir: SimDir,
    journal: Journal<SimDir>,
    logs: ShardLogs<SimDir>,
    registry: ReplicaRegistry,
    /// For each shard, the last entry that was written.
    last_indexes: BTreeMap<u16, u64>,
    /// The shard of each `FlushIsNear`.
    announced: Vec<u16>,
}

impl Storage {
    /// Creates replica 1 of each of these shards.
    fn new(shards: &[u16]) -> Self {
        let mut storage = Self::open(SimDir::default(), None).expect("the disk works");
        for &shard in shards {
            storage.create(shard, 1);
        }
        storage
    }

    fn open(dir: SimDir, member: Option<u64>) -> Result<Self, Failure> {
        let Files { journal, logs, .. } = files::open(&dir, LOG_BYTES, member.map(MemberId))?;
        let registry = ReplicaRegistry::new(&config(), 1 << 40);
        Ok(Self { dir, journal, logs, registry, last_indexes: BTreeMap::new(), announced: Vec::new() })
    }

    fn after_power_cut(&self, seed: u64) -> Self {
        Self::open(after_power_cut(&self.dir, seed), Some(MEMBER)).expect("the files are intact")
    }

    fn create(&mut self, shard: u16, replica: u64) {
        self.logs
            .create(MemberId(MEMBER), vec![(shard, base(shard, replica, 1, 1))])
            .expect("the disk works");
        self.last_indexes.insert(shard, 1);
    }

    fn delete(&mut self, shard: u16, table: &Table) {
        let mut is_deleted = false;
        let notify = &mut |_, report| is_deleted = matches!(report, LogReport::Deleted);
        self.logs.delete(shard, table, notify).expect("the disk works");
        assert!(is_deleted);
    }

    /// Makes a record durable, without filing it.
    fn commit(&mut self, shard: u16, replica: u64, record: Record) -> Commit {
        let record = shard_record(shard, replica, record);
        self.registry.disk().note_queued(record.bytes());
        self.journal.write(vec![record]).expect("the disk works").expect("a record makes a commit")
    }

    fn add_commit(&mut self, commit: Commit) {
        let notify = &mut |shard, report| {
            assert!(matches!(report, LogReport::FlushIsNear));
            self.announced.push(shard);
        };
        self.logs.add_commit(commit, &self.registry, notify).expect("the disk works");
    }

    /// Writes and files the next entry of a shard. Its commit takes one block of the journal.
    fn append(&mut self, shard: u16) {
        let index = self.last_indexes[&shard] + 1;
        self.last_indexes.insert(shard, index);
        let commit =
            self.commit(shard, self.logs.logs[&shard].replica().0, record(TERM, index..index + 1, index));
        self.add_commit(commit);
    }

    /// Takes a checkpoint at the last entry of a shard.
    fn checkpoint(&mut self, shard: u16) {
        let job = truncation(base(shard, 1, self.last_indexes[&shard], TERM), u64::MAX);
        self.logs.serve(shard, LogRequest::Job(job), &self.registry, &mut |_, _| {}).expect("the disk works");
    }

    /// Lets the busy shard write until the journal has written this many generations since the start.
    fn run_until(&mut self, generations: f64) {
        while (self.journal.last_commit().written_bytes as f64) < generations * generation() as f64 {
            self.append(BUSY);
        }
    }

    /// The index of the last entry in the files of a shard's own log.
    fn last_flushed(&self, shard: u16) -> u64 {
        self.logs.logs[&shard].read_last_entry().expect("the log is intact").1
    }

    fn directories(&self) -> BTreeSet<String> {
        self.dir.names().expect("the disk works").into_iter().filter(|name| name != JOURNAL).collect()
    }
}

fn generation() -> u64 {
    generation_bytes(LOG_BYTES)
}

#[test]
fn an_idle_shard_is_notified_once_and_then_flushed_so_that_it_does_not_pin_the_journal() {
    const IDLE: u16 = 4;
    let mut storage = Storage::new(&[BUSY, IDLE]);
    storage.append(IDLE);
    storage.run_until(0.95);
    assert!(storage.announced.is_empty());
    storage.run_until(1.45);
    assert_eq!(storage.announced, [BUSY], "the shards are notified one after another");
    storage.run_until(2.45);
    assert_eq!(storage.announced, [BUSY, IDLE]);
    assert_eq!((storage.last_flushed(IDLE), storage.logs.recycled_index), (1, 0));

    storage.run_until(3.05);
    assert_eq!(storage.last_flushed(IDLE), 2);
    assert!(storage.journal.kept_bytes() < generation());
    assert_eq!(storage.after_power_cut(0).last_flushed(IDLE), 2);
}

#[test]
fn the_journal_stays_within_three_generations_and_reuses_its_segments() {
    let mut storage = Storage::new(&[BUSY]);
    let journal_dir = storage.dir.child(JOURNAL);
    let bytes_max = 3 * generation() + limits().segment_bytes_min;
    while storage.journal.last_commit().written_bytes < 7 * generation() {
        storage.append(BUSY);
        assert!(storage.journal.kept_bytes() <= bytes_max);
    }
    let segments = segments::numbers(&journal_dir).expect("the disk works");
    assert!(segments.len() as u64 <= bytes_max / limits().segment_bytes_min + 1, "{segments:?}");
}

#[test]
fn a_shard_that_takes_a_checkpoint_when_it_is_notified_is_never_flushed() {
    let mut storage = Storage::new(&[BUSY]);
    while storage.journal.last_commit().written_bytes < 5 * generation() {
        storage.append(BUSY);
        if storage.announced.pop().is_some() {
            storage.checkpoint(BUSY);
        }
        assert!(storage.journal.kept_bytes() <= 2 * generation());
    }
    assert_eq!(storage.logs.logs[&BUSY].bytes(), 0);
    assert_eq!(storage.after_power_cut(0).last_flushed(BUSY), storage.last_indexes[&BUSY]);
}

#[test]
fn every_durable_entry_survives_a_power_cut_at_any_stage_of_the_recycling() {
    let mut storage = Storage::new(&[0, 1, 2]);
    for step in 1..=260 {
        storage.append(match step {
            _ if step % 100 == 1 => 2,
            _ if step % 7 == 0 => 1,
            _ => 0,
        });
        if step % 90 == 0 {
            storage.checkpoint(0);
        }
        if step % 32 == 0 {
            let restarted = storage.after_power_cut(step);
            for (&shard, &last) in &storage.last_indexes {
                assert_eq!(restarted.last_flushed(shard), last, "shard {shard} at step {step}");
            }
        }
    }
    assert!(storage.logs.recycled_index > 0);
}

#[test]
fn a_commit_that_never_reached_the_write_buffers_survives_a_later_manifest() {
    let mut storage = Storage::new(&[1]);
    storage.commit(1, 1, record(TERM, 2..4, 1));
    storage.create(2, 1);
    assert_eq!(storage.after_power_cut(0).last_flushed(1), 3);
}

#[test]
#[should_panic(expected = "the journal's commits arrive out of order")]
fn a_skipped_commit_is_a_bug() {
    let mut storage = Storage::new(&[1]);
    storage.commit(1, 1, record(TERM, 2..3, 1));
    let second = storage.commit(1, 1, record(TERM, 3..4, 1));
    storage.add_commit(second);
}

#[test]
fn the_space_for_a_flush_is_reserved_until_the_flush() {
    let mut storage = Storage::new(&[1]);
    storage.append(1);
    assert!(storage.logs.reserved_bytes > limits().segment_bytes_min);
    assert_eq!(storage.registry.disk().free_bytes(), storage.dir.free_bytes().expect("the disk works"));
    storage.logs.log(1).flush().expect("the disk works");
    storage.logs.tick(&storage.registry, &mut |_, _| {}).expect("no file is lost");
    assert_eq!(storage.logs.reserved_bytes, 0);
}

#[test]
fn the_records_of_a_deleted_replica_never_reach_its_successor() {
    let mut storage = Storage::new(&[1]);
    let late = storage.commit(1, 1, record(TERM, 2..9, 8));
    storage.delete(1, &Table::default());
    storage.create(1, 5);
    assert_eq!(storage.directories(), ["shard-1-5".to_owned()].into());

    let restarted = storage.after_power_cut(0);
    assert_eq!((restarted.last_flushed(1), &restarted.logs.deleted), (1, &[(1, 1)].into()));
    storage.add_commit(late);
    assert!(storage.logs.logs[&1].write_buffer().oldest_commit().is_none());
}

#[test]
fn a_recovery_keeps_each_replica_and_sets_it_aside_if_the_survivor_lacked_one_of_its_entries() {
    for (survivor_index, kept) in [(2, "set-aside-shard-0-1"), (3, "replaced-shard-0-1")] {
        let mut storage = Storage::new(&[0]);
        storage.append(0);
        storage.append(0);
        let recovery = RecoveryRecord {
            survivor: Placed { id: ReplicaId(2), home: MemberId(0x2d) },
            next_id: ReplicaId(3),
            last_term: TERM,
            last_index: survivor_index,
            ..RecoveryRecord::default()
        };
        let row = Row { recoveries: vec![recovery], kept_below: ReplicaId(3), ..Row::default() };
        storage.delete(0, &Table { shards: vec![row], ..Table::default() });
        assert_eq!(storage.directories(), BTreeSet::from([kept, "unsaved-shard-0-1"].map(str::to_owned)));
    }
}

#[test]
fn a_start_removes_a_replica_that_the_manifest_does_not_list_unless_it_has_run() {
    let storage = Storage::new(&[0]);
    storage.dir.create_child("shard-1-1").expect("the disk works");
    let has_run = storage.dir.create_child("shard-2-1").expect("the disk works");
    has_run.create_child(STATE).expect("the disk works");
    let restarted = Storage::open(storage.dir, Some(MEMBER)).expect("the files are intact");
    assert_eq!(restarted.directories(), ["shard-0-1", "shard-2-1"].map(str::to_owned).into());
}

#[test]
fn a_start_refuses_a_listed_replica_whose_directory_is_gone() {
    let storage = Storage::new(&[3]);
    storage.dir.remove_child("shard-3-1").expect("the disk works");
    let result = Storage::open(storage.dir, Some(MEMBER));
    assert!(matches!(result, Err(Failure::Damaged(text)) if text.starts_with("shard-3-1: ")));
}
