use std::fs::{self, OpenOptions};
use std::path::PathBuf;

use tempfile::TempDir;

use super::*;

fn entry(index: u64, term: u64, data: &str) -> Entry {
    Entry { index, term, data: data.to_owned().into(), ..Entry::default() }
}

fn state(term: u64, commit: u64) -> HardState {
    HardState { term, vote: 7, commit, ..HardState::default() }
}

fn metadata(index: u64, term: u64) -> SnapshotMetadata {
    let conf_state = ConfState { voters: vec![1, 2, 3], ..ConfState::default() };
    SnapshotMetadata { index, term, conf_state: Some(conf_state).into(), ..SnapshotMetadata::default() }
}

fn open(dir: &TempDir) -> Log {
    reopen(dir.path()).expect("a log")
}

/// Opens a log that this process may have had open a moment ago.
///
/// The engine's lock is released with the last descriptor of its file, and a process that another test has
/// just forked holds all descriptors until it calls `exec`.
pub(crate) fn reopen(folder: &Path) -> Result<Log> {
    let file = fs::File::create(folder.join("LOCK"))?;
    file.lock()?;
    // Unlock explicitly: this descriptor may have been inherited too.
    file.unlock()?;
    Log::open(folder)
}

/// A log with entries 1 to `last` of term 1.
fn filled(dir: &TempDir, last: u64) -> Log {
    let mut log = open(dir);
    log.begin(b"me".to_vec()).expect("begun");
    for index in 1..=last {
        log.append(&[entry(index, 1, &index.to_string())], Some(&state(1, index - 1)), true)
            .expect("written");
    }
    log
}

fn all(log: &mut Log) -> Vec<(u64, u64, String)> {
    read_all(log).expect("entries")
}

/// All entries, read on a separate thread: the engine caches reads by thread and file position, and would
/// return another engine's data.
fn read_all(log: &mut Log) -> Option<Vec<(u64, u64, String)>> {
    let (first, last) = (log.first_index().expect("first"), log.last_index().expect("last"));
    let read = move || log.entries(first, last + 1, None, GetEntriesContext::empty(false)).ok();
    let entries = std::thread::scope(|scope| scope.spawn(read).join().expect("no panic"))?;
    let text = |entry: Entry| (entry.index, entry.term, String::from_utf8(entry.data.into()).expect("text"));
    Some(entries.into_iter().map(text).collect())
}

/// The file the engine writes to.
fn newest_file(dir: &TempDir) -> PathBuf {
    let files = fs::read_dir(dir.path()).expect("a folder").map(|file| file.expect("a file").path());
    files.filter(|path| path.extension().is_some_and(|e| e == "raftlog")).max().expect("a log file")
}

/// The end of the written bytes, without the preallocated space.
fn written_bytes(path: &PathBuf) -> u64 {
    let bytes = fs::read(path).expect("read");
    bytes.iter().rposition(|byte| *byte != 0).expect("not empty") as u64 + 1
}

/// The commit index of the snapshot names entries that are still being written.
#[test]
fn every_other_write_waits_for_the_saves_in_the_background() {
    let dir = TempDir::new().expect("a folder");
    let mut log = filled(&dir, 1);
    log.start_saving(|| std::thread::sleep(std::time::Duration::from_millis(20))).expect("a thread");
    for index in 2..=9 {
        log.begin_append(&[entry(index, 1, "x")], Some(&state(1, index))).expect("begun");
        assert_eq!(log.term(index).ok(), Some(1), "it can be read at once");
    }
    log.set_snapshot(metadata(9, 1), 0).expect("written");
    assert_eq!(log.saved(false).ok(), Some(8));
    drop(log);
    assert_eq!(all(&mut open(&dir)).len(), 9);
}

/// After a restart the older entries are only on disk, and the newest ones only in memory.
#[test]
fn a_read_reaches_from_the_disk_to_entries_that_are_being_saved() {
    let dir = TempDir::new().expect("a folder");
    drop(filled(&dir, 3));
    let mut log = open(&dir);
    // The thread of the log stops after its first write, until this is dropped.
    let (_hold, held) = std::sync::mpsc::channel::<()>();
    log.start_saving(move || held.recv().unwrap_or_default()).expect("a thread");
    log.begin_append(&[entry(4, 1, "4")], None).expect("begun");
    log.saved(true).expect("written");
    log.begin_append(&[entry(5, 1, "5"), entry(6, 1, "6")], None).expect("begun");
    let read = |bytes_max: Option<u64>| {
        let entries = log.entries(3, 7, bytes_max, GetEntriesContext::empty(false)).expect("read");
        entries.iter().map(|entry| entry.index).collect::<Vec<_>>()
    };
    assert_eq!(read(None), [3, 4, 5, 6]);
    assert_eq!(read(Some(0)), [3]);
}

#[test]
fn what_was_written_is_there_after_a_restart() {
    let dir = TempDir::new().expect("a folder");
    assert!(open(&dir).identity().is_none());
    drop(filled(&dir, 5));
    let mut log = open(&dir);
    assert!(log.identity().is_some());
    assert_eq!(log.identity().as_deref(), Some(&b"me"[..]));
    assert_eq!(all(&mut log).len(), 5);
    let raft = log.initial_state().expect("a state");
    assert_eq!((raft.hard_state.term, raft.hard_state.vote, raft.hard_state.commit), (1, 7, 4));
    assert!(raft.conf_state.voters.is_empty(), "they are in the first entries");
    assert_eq!(log.term(5).expect("a term"), 1);
}

#[test]
fn a_torn_tail_is_cut_off_and_what_was_before_it_stays() {
    let dir = TempDir::new().expect("a folder");
    drop(filled(&dir, 3));
    let whole = all(&mut open(&dir));
    let file = newest_file(&dir);
    let before = written_bytes(&file);
    let mut log = open(&dir);
    log.append(&[entry(4, 1, &"x".repeat(5_000))], Some(&state(1, 3)), true).expect("written");
    drop(log);
    let after = written_bytes(&file);
    assert!(after > before + 5_000, "the last batch lies at the end");
    for cut in [after - 1, after - 100, after - 2_500, before + 1] {
        let file = OpenOptions::new().write(true).open(&file).expect("opened");
        file.set_len(cut).expect("cut");
        drop(file);
        let mut log = open(&dir);
        assert_eq!(all(&mut log), whole, "cut at {cut} of {after}");
        log.append(&[entry(4, 1, &"y".repeat(5_000))], None, true).expect("written again");
        assert_eq!(log.last_index().expect("last"), 4);
        drop(log);
        let mut log = open(&dir);
        assert_eq!(all(&mut log).len(), 4);
        // The next round tears it again.
        log.append(&[entry(4, 1, &"x".repeat(5_000))], None, true).expect("written");
        drop(log);
        break_tail(&dir, &whole);
    }
}

/// Damages the last batch of the newest file in its middle, and sees that nothing else is lost.
fn break_tail(dir: &TempDir, whole: &[(u64, u64, String)]) {
    let path = newest_file(dir);
    let end = written_bytes(&path);
    let mut bytes = fs::read(&path).expect("read");
    bytes[end as usize - 2_000] ^= 0x55;
    fs::write(&path, bytes).expect("written");
    let mut log = open(dir);
    assert_eq!(&all(&mut log)[..3], whole);
}

/// Goal: no acknowledged entry is mistaken for a torn tail, wherever the disk has damaged the log.
///
/// Method: flips one bit of each byte. Either the log is refused, and the file stays as it is; or only the
/// last write is gone, which a crash could have torn; or reading an entry fails, on which the server exits.
#[test]
fn damage_is_refused_or_found_and_costs_no_entry_but_the_last() {
    let dir = TempDir::new().expect("a folder");
    drop(filled(&dir, 3));
    let whole = all(&mut open(&dir));
    let path = newest_file(&dir);
    let sound = fs::read(&path).expect("read");
    let (mut refused, mut unread, mut torn) = (0, 0, 0);
    for at in 0..written_bytes(&path) as usize {
        let mut damaged = sound.clone();
        damaged[at] ^= 1;
        fs::write(&path, &damaged).expect("written");
        match reopen(dir.path()) {
            Err(error) => {
                assert!(error.to_string().contains("whole records follow"), "{error:#}");
                assert_eq!(fs::read(&path).expect("read"), damaged, "it was changed");
                refused += 1;
            }
            Ok(mut log) => match read_all(&mut log) {
                None => unread += 1,
                // How a record without entries is compressed.
                Some(entries) if entries == whole => assert_eq!(log.identity().as_deref(), Some(&b"me"[..])),
                Some(entries) => {
                    assert_eq!(entries, whole[..2], "byte {at}");
                    torn += 1;
                }
            },
        }
    }
    println!("{refused} damaged logs were refused, {unread} could not be read, {torn} lost their last write");
    assert!(refused > 0 && unread > 0 && torn > 0);
}

#[test]
fn a_conflict_replaces_the_end_also_on_disk() {
    let dir = TempDir::new().expect("a folder");
    let mut log = filled(&dir, 5);
    log.append(&[entry(3, 2, "new")], Some(&state(2, 2)), true).expect("written");
    let expected = [(1, 1, "1".to_owned()), (2, 1, "2".to_owned()), (3, 2, "new".to_owned())];
    assert_eq!(all(&mut log), expected);
    drop(log);
    let mut log = open(&dir);
    assert_eq!(all(&mut log), expected);
    assert_eq!(log.term(3).expect("a term"), 2);
    assert!(log.term(4).is_err());
}

/// Goal: a member whose disk was full for a moment is not refused permanently.
///
/// Method: a directory blocks the path of the engine's second file, until the log is closed.
#[test]
fn a_write_that_failed_leaves_nothing_behind_when_the_log_is_closed() {
    let dir = TempDir::new().expect("a folder");
    let mut log = filled(&dir, 3);
    let large = "x".repeat(FILE_BYTES as usize);
    log.append(&[entry(4, 1, &large)], Some(&state(1, 3)), true).expect("the first file is full now");
    let second = dir.path().join("0000000000000002.raftlog");
    fs::create_dir(&second).expect("a folder");
    assert!(log.append(&[entry(5, 1, "5")], Some(&state(1, 5)), true).is_err());
    fs::remove_dir(&second).expect("removed");
    drop(log);
    let log = open(&dir);
    assert_eq!((log.last_index().expect("last"), log.hard_state.commit), (4, 3));
}

#[test]
fn compaction_keeps_the_term_before_the_first_entry() {
    let dir = TempDir::new().expect("a folder");
    let mut log = filled(&dir, 9);
    log.set_commit(9);
    log.set_snapshot(metadata(8, 1), 6).expect("compacted");
    log.purge().run().expect("purged");
    for mut log in [log, open_after(&dir)] {
        assert_eq!((log.first_index().expect("first"), log.last_index().expect("last")), (7, 9));
        assert_eq!(log.term(6).expect("a term"), 1);
        assert_eq!(log.term(5), Err(raft::Error::Store(StorageError::Compacted)));
        assert_eq!(all(&mut log).len(), 3);
        assert_eq!(log.snapshot_metadata().index, 8);
    }
}

/// Goal: entries are found while another thread moves them to other files.
///
/// Method: the log exceeds the purge threshold, and few entries are left in its first files, because files
/// with many entries would stay. The entries are read repeatedly until the purge is over.
#[test]
fn entries_are_read_while_the_log_is_purged() {
    let dir = TempDir::new().expect("a folder");
    let mut log = filled(&dir, 1);
    let large = "x".repeat(1 << 20);
    let last = 3 * PURGE_BYTES / 2 / large.len() as u64;
    for index in 2..=last {
        log.append(&[entry(index, 1, &large)], None, false).expect("written");
    }
    log.set_commit(last);
    let kept = last * 3 / 4;
    log.set_snapshot(metadata(last, 1), kept).expect("compacted");
    let (before, purge) = (log.bytes(), log.purge());
    let purging = std::thread::spawn(move || purge.run());
    while !purging.is_finished() {
        let read = log.read(kept + 1, kept + 10, u64::MAX).expect("they are there");
        assert!(read.iter().all(|entry| entry.data.len() == large.len()));
    }
    purging.join().expect("no panic").expect("purged");
    assert!(log.bytes() < before, "files were given back");
}

/// The log as a new process finds it while this process still has it open.
fn open_after(dir: &TempDir) -> Log {
    let copy = TempDir::new().expect("a folder");
    for file in fs::read_dir(dir.path()).expect("a folder") {
        let file = file.expect("a file");
        if file.path().extension().is_some_and(|extension| extension == "raftlog") {
            fs::copy(file.path(), copy.path().join(file.file_name())).expect("copied");
        }
    }
    Log::open(&copy.keep()).expect("a log")
}

#[test]
fn a_snapshot_replaces_a_log_that_is_shorter_and_one_that_is_longer() {
    for index in [20, 3] {
        let dir = TempDir::new().expect("a folder");
        let mut log = filled(&dir, 9);
        log.install(metadata(index, 5), Some(&state(5, index))).expect("installed");
        assert_eq!(log.first_index().expect("first"), index + 1);
        assert_eq!(log.last_index().expect("last"), index);
        assert_eq!(log.term(index).expect("a term"), 5);
        log.append(&[entry(index + 1, 6, "next")], None, true).expect("written");
        drop(log);
        let mut log = open(&dir);
        assert_eq!(all(&mut log), [(index + 1, 6, "next".to_owned())]);
        assert_eq!(log.initial_state().expect("a state").hard_state.commit, index);
    }
}

#[test]
fn entries_that_left_memory_are_read_from_disk() {
    let dir = TempDir::new().expect("a folder");
    drop(filled(&dir, 9));
    let log = open(&dir);
    assert!(log.cache.first().is_none(), "nothing is in memory after a restart");
    let two = log.entries(2, 9, 70, GetEntriesContext::empty(false)).expect("entries");
    assert!((1..7).contains(&two.len()) && two[0].index == 2);
    assert_eq!(log.entries(2, 9, 0, GetEntriesContext::empty(false)).expect("entries").len(), 1);
    assert!(!log.has_failed());
}

#[test]
fn a_snapshot_is_given_to_those_who_can_read_it() {
    let dir = TempDir::new().expect("a folder");
    let mut log = filled(&dir, 9);
    log.set_commit(9);
    log.set_snapshot(metadata(8, 1), 8).expect("compacted");
    log.set_readers(HashSet::from([2]));
    let snapshot = log.snapshot(0, 2).expect("a snapshot");
    assert_eq!((snapshot.get_metadata().index, &*snapshot.data), (8, SNAPSHOT_MARK));
    assert!(log.snapshot(9, 2).is_err(), "there is none of that index yet");
    assert!(log.snapshot(0, 3).is_err(), "an etcd member cannot read it");
    assert_eq!(log.take_snapshot_requests().into_iter().collect::<Vec<_>>(), [3]);
    assert!(log.take_snapshot_requests().is_empty());
}
