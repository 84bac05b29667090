use super::*;
use crate::shards::test_support::{LOG_BYTES, after_power_cut, base, record, shard_record};
use crate::test_support::SimDir;
use crate::wal::scan::scan;
use crate::wal::segments::Keep;

fn create(dir: &SimDir) -> Journal<SimDir> {
    Journal::create(dir, LOG_BYTES, Replicas::default()).expect("the journal is created")
}

/// Returns the journal, and the records that it has replayed.
fn open(dir: &SimDir) -> Result<(Journal<SimDir>, Vec<ShardRecord>), Failure> {
    let log = scan::<JournalBase>(dir, LOG_BYTES)?.expect("the directory has a journal");
    let mut replayed = Vec::new();
    let journal = Journal::open(dir, log, LOG_BYTES, |record| replayed.push(record))?;
    Ok((journal, replayed))
}

fn write(journal: &mut Journal<SimDir>, records: &[ShardRecord]) -> Commit {
    journal.write(records.to_vec()).expect("the disk works").expect("records make a commit")
}

fn some_record(index: u64) -> ShardRecord {
    shard_record(index as u16 % 3, 1, record(2, index..index + 1, 1))
}

#[test]
fn each_write_is_one_commit_that_survives_a_power_cut() {
    let dir = SimDir::default();
    let mut journal = create(&dir);
    let installed = ShardRecord {
        installed: Some(Box::new(base(1, 1, 50, 3))),
        ..shard_record(1, 1, record(3, 0..0, 50))
    };
    let records = [some_record(2), some_record(3), installed];
    let first = write(&mut journal, &records[..2]);
    let second = write(&mut journal, &records[2..]);
    assert_eq!((first.position.index, second.position.index), (1, 2));
    assert!(first.position.written_bytes < second.position.written_bytes);
    assert_eq!([first.records, second.records].concat(), records);

    for seed in 0..8 {
        let (mut journal, replayed) = open(&after_power_cut(&dir, seed)).expect("the journal is intact");
        assert_eq!(replayed, records, "seed {seed}");
        assert_eq!(write(&mut journal, &records).position.index, 3);
    }
}

#[test]
fn a_write_without_records_makes_no_commit() {
    let dir = SimDir::default();
    let mut journal = create(&dir);
    assert!(journal.write(Vec::new()).expect("a probe never fails").is_none());
    assert_eq!((journal.last_commit().index, journal.kept_bytes()), (0, 0));
    assert_eq!(write(&mut journal, &[some_record(2)]).position.index, 1);
}

#[test]
fn a_start_replays_only_the_commits_after_the_index_in_the_manifest() {
    for index in [0, 17, 30] {
        let dir = SimDir::default();
        let mut journal = create(&dir);
        for index in 1..=30 {
            write(&mut journal, &[some_record(index)]);
        }
        let base = Box::new(JournalBase { index, replicas: Replicas::default() });
        let keep = Keep { from: u64::MAX, bytes_min: 0, bytes_max: 0 };
        journal.segments().run(Job::Truncate(base, keep)).expect("the disk works");

        let (journal, replayed) = open(&after_power_cut(&dir, index)).expect("the journal is intact");
        assert_eq!(replayed, Vec::from_iter((index + 1..=30).map(some_record)));
        assert_eq!(journal.last_commit().index, 30);
    }
}

#[test]
fn an_entry_that_has_no_records_in_it_is_reported_as_damage() {
    let dir = SimDir::default();
    let mut journal = create(&dir);
    let entry = StoredEntry { index: 1, term: 0, is_change: false, data: Bytes::from_static(b"\xff") };
    let hard_state = HardState { commit: 1, ..HardState::default() };
    journal.writer.write(&Record { hard_state, entries: vec![entry] }).expect("the disk works");
    assert!(matches!(open(&dir), Err(Failure::Damaged(text)) if text == "entry 1 is damaged"));
}
