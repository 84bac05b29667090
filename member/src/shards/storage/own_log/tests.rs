use super::*;
use crate::rules::SWITCHED_OFF;
use crate::shards::test_support::{
    LOG_BYTES, SHARDS, after_power_cut, base, indexes, record, shard_record, truncation,
};
use crate::test_support::SimDir;
use crate::wal::record::Record;

const SHARD: u16 = 3;
const REPLICA: u64 = 2;

/// An empty log after entry 1 of term 1.
fn create(dir: &SimDir) -> OwnLog<SimDir> {
    OwnLog::create(SHARD, dir.clone(), LOG_BYTES, base(SHARD, REPLICA, 1, 1)).expect("the disk works").0
}

fn add(log: &mut OwnLog<SimDir>, record: Record) {
    log.add(CommitPosition::default(), shard_record(SHARD, REPLICA, record)).expect("the disk works");
}

fn flush(log: &mut OwnLog<SimDir>) {
    log.flush().expect("the disk works");
}

/// Returns the index with which the log is said to begin.
fn checkpoint(log: &mut OwnLog<SimDir>, index: u64, term: u64, keep_from: u64) -> u64 {
    match log.run(truncation(base(SHARD, REPLICA, index, term), keep_from), SHARDS) {
        Ok(Done::Truncated(first)) => first,
        _ => panic!("the truncation has failed"),
    }
}

fn read(log: &mut OwnLog<SimDir>, index: u64) -> Vec<u64> {
    match log.run(Job::Read { follower: 9, index, chunks: 1 }, SHARDS) {
        Ok(Done::Read { follower: 9, entries }) => indexes(&entries),
        _ => panic!("the read has failed"),
    }
}

fn installed(index: u64, term: u64) -> ShardRecord {
    let installed = Some(Box::new(base(SHARD, REPLICA, index, term)));
    ShardRecord { installed, ..shard_record(SHARD, REPLICA, record(term, 0..0, index)) }
}

fn journal_of(records: impl IntoIterator<Item = Record>) -> Vec<ShardRecord> {
    records.into_iter().map(|record| shard_record(SHARD, REPLICA, record)).collect()
}

/// Opens the log after a power cut, with these records in the journal.
fn reopen(dir: &SimDir, mark: LogMark, journal: &[ShardRecord]) -> Result<UnopenedReplica<SimDir>, Failure> {
    let mut replayed = ReplayedRecords::default();
    for record in journal {
        replayed.add(record.clone());
    }
    Ok(OwnLog::open(SHARD, after_power_cut(dir, 1), LOG_BYTES, mark, replayed)?.1)
}

/// The terms of the entries after the checkpoint.
fn terms(replica: &UnopenedReplica<SimDir>) -> Vec<u64> {
    let (checkpoint, _) = replica.manifest.base.last_entry();
    (checkpoint + 1..=replica.entries.last()).filter_map(|index| replica.entries.term(index)).collect()
}

#[track_caller]
fn assert_damaged(result: Result<UnopenedReplica<SimDir>, Failure>, expected: &str) {
    match result {
        Err(Failure::Damaged(text)) => assert_eq!(text, expected),
        _ => panic!("the damage is not noticed"),
    }
}

#[test]
fn records_reach_the_files_only_with_a_flush() {
    let dir = SimDir::default();
    let mut log = create(&dir);
    add(&mut log, record(2, 2..5, 3));
    assert_eq!((log.bytes(), log.read_last_entry()), (0, Some((1, 1))));
    flush(&mut log);
    assert!(log.write_buffer().oldest_commit().is_none());
    let replica = reopen(&dir, log.mark(), &[]).expect("the log is intact");
    assert_eq!((terms(&replica), replica.manifest.hard_state.commit), (vec![2, 2, 2], 3));
}

#[test]
fn a_replay_gives_the_same_log_however_much_of_it_was_flushed() {
    let records = [record(2, 2..6, 2), record(3, 4..5, 3), record(3, 5..8, 5), record(4, 0..0, 6)];
    for flushed in 0..=records.len() {
        let dir = SimDir::default();
        let mut log = create(&dir);
        let mark = log.mark();
        for record in &records[..flushed] {
            add(&mut log, record.clone());
            flush(&mut log);
        }
        // The journal's manifest may be older than any flush, and the start may be interrupted and repeated.
        for first_replayed in 0..=flushed {
            let journal = journal_of(records[first_replayed..].iter().cloned());
            let once = reopen(&dir, mark, &journal).expect("the log is intact");
            let twice = reopen(&once.dir, mark, &journal).expect("the log is intact");
            for replica in [once, twice] {
                assert_eq!(
                    terms(&replica),
                    [2, 2, 3, 3, 3, 3],
                    "{flushed} flushed, replay from {first_replayed}"
                );
                assert_eq!(replica.manifest.hard_state, records[3].hard_state);
            }
        }
    }
}

#[test]
fn the_entries_before_a_checkpoint_are_never_written() {
    let dir = SimDir::default();
    let mut log = create(&dir);
    add(&mut log, record(2, 2..10, 8));
    assert_eq!(checkpoint(&mut log, 7, 2, u64::MAX), 8);
    assert_eq!((log.bytes(), log.write_buffer().first_index()), (0, Some(8)));
    flush(&mut log);
    let replica = reopen(&dir, log.mark(), &[]).expect("the log is intact");
    assert_eq!((replica.entries.first(), replica.entries.last()), (8, 9));
}

#[test]
fn a_checkpoint_keeps_the_entries_that_a_follower_needs() {
    let mut log = create(&SimDir::default());
    add(&mut log, record(2, 2..10, 8));
    assert_eq!(checkpoint(&mut log, 7, 2, 5), 5);
    assert_eq!(read(&mut log, 5), [5, 6, 7, 8, 9]);
    assert_eq!(read(&mut log, 4), [0_u64; 0]);
}

#[test]
fn a_read_takes_old_entries_from_the_files_and_new_ones_from_the_write_buffer() {
    let mut log = create(&SimDir::default());
    add(&mut log, record(2, 2..5, 4));
    flush(&mut log);
    add(&mut log, record(2, 5..7, 6));
    assert_eq!([read(&mut log, 3), read(&mut log, 5)], [[3, 4], [5, 6]]);
}

#[test]
fn a_checkpoint_leaves_no_replaced_entry_in_the_files() {
    let last_entry_after_restart = || {
        let dir = SimDir::default();
        let mut log = create(&dir);
        add(&mut log, record(2, 2..9, 2));
        flush(&mut log);
        add(&mut log, record(3, 4..7, 6));
        checkpoint(&mut log, 6, 3, u64::MAX);
        let entries = reopen(&dir, log.mark(), &[]).ok()?.entries;
        Some((entries.last(), entries.term(entries.last())?))
    };
    assert_eq!(last_entry_after_restart(), Some((6, 3)));

    SWITCHED_OFF.set(vec![Rule::ReplacementIsFlushed]);
    let without_rule = last_entry_after_restart();
    SWITCHED_OFF.set(Vec::new());
    assert_eq!(without_rule, None);
}

#[test]
fn a_received_snapshot_replaces_the_log_and_makes_an_earlier_checkpoint_obsolete() {
    let mut log = create(&SimDir::default());
    add(&mut log, record(2, 2..5, 4));
    log.add(CommitPosition::default(), installed(50, 3)).expect("the disk works");
    assert!(log.write_buffer().oldest_commit().is_none());
    checkpoint(&mut log, 4, 2, u64::MAX);
    assert_eq!((log.mark().checkpoint, log.read_last_entry()), (50, Some((3, 50))));
}

#[test]
fn a_start_installs_a_snapshot_that_only_the_journal_has() {
    let dir = SimDir::default();
    let mark = create(&dir).mark();
    let mut journal = journal_of([record(2, 2..5, 4), record(3, 51..53, 51)]);
    journal.insert(1, installed(50, 3));
    let replica = reopen(&dir, mark, &journal).expect("the log is intact");
    assert_eq!((replica.manifest.base.last_entry(), terms(&replica)), ((50, 3), vec![3, 3]));
}

#[test]
fn a_start_refuses_files_that_are_older_than_their_mark_or_of_another_replica() {
    let dir = SimDir::default();
    let mut log = create(&dir);
    let old_dir = after_power_cut(&dir, 0);
    let old_mark = log.mark();
    add(&mut log, record(2, 2..5, 4));
    flush(&mut log);
    assert_damaged(reopen(&old_dir, log.mark(), &[]), "the log has lost its end");
    assert_damaged(reopen(&old_dir, LogMark { checkpoint: 4, ..old_mark }, &[]), "the log has lost its end");
    assert_damaged(
        reopen(&dir, LogMark { replica: 7, ..old_mark }, &[]),
        "the log is that of another replica",
    );
}

#[test]
fn a_start_refuses_a_gap_between_the_files_and_the_journal() {
    let dir = SimDir::default();
    let mark = create(&dir).mark();
    for record in [record(2, 3..5, 1), record(2, 0..0, 2)] {
        let result = reopen(&dir, mark, &journal_of([record]));
        assert_damaged(result, "entries are missing between the log and the journal");
    }
}

#[test]
fn a_flush_is_announced_once_until_the_next_flush_or_checkpoint() {
    let mut log = create(&SimDir::default());
    add(&mut log, record(2, 2..5, 4));
    assert_eq!([log.announce_flush(), log.announce_flush()], [true, false]);
    checkpoint(&mut log, 3, 2, u64::MAX);
    assert_eq!([log.announce_flush(), log.announce_flush()], [true, false]);
    flush(&mut log);
    assert!(log.announce_flush());
}
