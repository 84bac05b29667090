//! A source or a received part changes: the receiver gets one whole version, or nothing.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpListener};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{Sender, channel};

use raftring::{Event, FileSource, SinkFailure, SnapshotError, SnapshotSource, SnapshotStatus};
use raftring_testkit::{PATIENCE, wait_until};

use super::fixtures::{Bits, Saver, Saves, Two, database, snapshot};
use super::receive::{answer, body, chunked, connect, head};
use super::resume::{Proxy, behind_a_proxy, offset_of_second};
use crate::common::NEVER;

const LEN: usize = 4 << 20;
const CUT: u64 = 2 << 20;

/// What another program may do to a part that waits.
pub(super) const DAMAGES: [fn(&Path) -> io::Result<()>; 4] = [
    |part| overwrite_unnoticed(part, &[9]),
    |part| File::options().write(true).open(part)?.set_len(9),
    |part| fs::rename(part, part.with_file_name("moved")),
    |part| {
        let copy = part.with_file_name("copy");
        fs::copy(part, &copy)?;
        fs::rename(part, part.with_file_name("moved"))?;
        fs::rename(copy, part)
    },
];

/// Changes the bytes at these offsets and keeps the modification time, as a write through a memory map may.
fn overwrite_unnoticed(path: &Path, offsets: &[u64]) -> io::Result<()> {
    let file = File::options().write(true).open(path)?;
    let modified = file.metadata()?.modified()?;
    offsets.iter().try_for_each(|&offset| file.write_all_at(b"changed", offset))?;
    file.set_modified(modified)
}

/// The path of the only part in a directory.
pub(super) fn part_in(directory: &Path) -> PathBuf {
    let paths = fs::read_dir(directory).expect("a directory").map(|entry| entry.expect("an entry").path());
    let mut parts = paths.filter(|path| path.extension().is_some_and(|extension| extension == "part"));
    parts.next().expect("a part is kept")
}

/// A file whose tag misses all changes. Its start and its end are overwritten in the middle of an attempt.
struct ChangingFile {
    file: FileSource,
    path: Arc<Path>,
    sender: Arc<Saver>,
    /// The attempts count from 1.
    changes_in_attempt: usize,
}

impl SnapshotSource for ChangingFile {
    fn size(&self) -> u64 {
        self.file.size()
    }

    fn read_at(&mut self, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        let attempt = self.sender.count(|event| matches!(event, Event::SnapshotSendBegan { .. }));
        if attempt == self.changes_in_attempt && offset > CUT {
            overwrite_unnoticed(&self.path, &[0, LEN as u64 - 10])?;
        }
        self.file.read_at(offset, buffer)
    }

    fn tag(&self) -> Option<Vec<u8>> {
        Some(b"always the same".to_vec())
    }
}

/// Sends a snapshot, and waits until the receiver has ended its side of the attempt too.
fn attempt(two: &Two, source: impl SnapshotSource) -> Result<(), SnapshotError> {
    let ended = || two.receiver.count(|event| matches!(event, Event::SnapshotReceiveEnded { .. }));
    let ended_before = ended();
    let handle = two.one.transport().send_snapshot(snapshot(1, 2, 1), source);
    let outcome = handle.wait(PATIENCE).expect("an outcome");
    wait_until("the receiver has noticed", || ended() > ended_before);
    // The receiver's core frees the slot right after that event.
    for core in 0..two.cores.count() {
        let (report, has_run) = channel();
        two.cores.spawn(core, move || async move { report.send(()).unwrap_or_default() }).expect("a core");
        has_run.recv_timeout(PATIENCE).expect("the core runs");
    }
    outcome
}

fn interrupt(two: &Two, proxy: &Proxy, source: impl SnapshotSource) {
    proxy.cut_after(CUT);
    assert!(attempt(two, source).is_err());
    proxy.cut_after(u64::MAX);
    assert_eq!(two.receiver.files(), 1, "a part is kept");
}

/// Returns a function that opens a new [`ChangingFile`], and the path of that file.
fn changing_file(two: &Two, changes_in_attempt: usize) -> (impl Fn() -> ChangingFile, Arc<Path>) {
    let path = Arc::<Path>::from(two.sender.folder.file(1));
    fs::write(&path, database(LEN)).expect("it is written");
    let opened = Arc::clone(&path);
    let open = move || ChangingFile {
        file: FileSource::open(&opened).expect("a file"),
        path: Arc::clone(&opened),
        sender: Arc::clone(&two.sender),
        changes_in_attempt,
    };
    (open, path)
}

/// The sender finds this change itself, so it protects etcd and 0.10.0 too.
#[test]
fn a_file_that_changes_during_an_attempt_is_not_delivered() {
    let two = Two::start();
    let (open, path) = changing_file(&two, 1);
    let changed = SnapshotError::Source("it has changed while it was sent".to_owned());
    assert_eq!(attempt(&two, open()), Err(changed));
    assert_eq!(two.receiver.database(1), None);
    assert_eq!(attempt(&two, open()), Ok(()));
    two.assert_arrived(1, &fs::read(path).expect("a file"));
    two.assert_over(1, &[SnapshotStatus::Failure, SnapshotStatus::Finish]);
}

#[test]
fn a_file_that_changes_between_two_attempts_is_sent_from_its_start() {
    let (two, proxy) = behind_a_proxy(NEVER);
    let (open, path) = changing_file(&two, usize::MAX);
    interrupt(&two, &proxy, open());
    overwrite_unnoticed(&path, &[0]).expect("it is written");
    assert_eq!(attempt(&two, open()), Ok(()));
    two.assert_arrived(1, &fs::read(path).expect("a file"));
    assert_eq!(offset_of_second(&two), 0);
}

#[test]
fn a_file_that_changes_during_a_resumed_attempt_is_not_delivered() {
    let (two, proxy) = behind_a_proxy(NEVER);
    let (open, _) = changing_file(&two, 2);
    interrupt(&two, &proxy, open());
    let error = attempt(&two, open()).expect_err("it has changed");
    assert!(error.to_string().contains("a checksum does not match"), "{error}");
    assert!(offset_of_second(&two) > 0);
    two.assert_over(0, &[SnapshotStatus::Failure; 2]);
}

#[test]
fn a_part_of_another_version_is_not_completed() {
    let two = Two::start();
    let (open, path) = changing_file(&two, 1);
    assert!(attempt(&two, open()).is_err());
    fs::write(&path, database(LEN)).expect("the change is undone");
    let unchanging = || ChangingFile { changes_in_attempt: usize::MAX, ..open() };
    assert!(attempt(&two, unchanging()).is_err());
    assert!(offset_of_second(&two) > 0 && two.receiver.database(1).is_none());
    assert_eq!(attempt(&two, unchanging()), Ok(()));
    two.assert_arrived(1, &database(LEN));
}

#[test]
fn a_snapshot_whose_part_was_damaged_fails_once_and_is_then_sent_whole() {
    for damage in DAMAGES {
        let (two, proxy) = behind_a_proxy(NEVER);
        interrupt(&two, &proxy, Bits::tagged(LEN));
        damage(&part_in(two.receiver.folder.file(1).parent().expect("a directory"))).expect("a file");
        let error = attempt(&two, Bits::tagged(LEN)).expect_err("the part is damaged");
        // The proxy may close the connection before it has forwarded an early response.
        let is_noticed = matches!(error.sink_failure(), Some(SinkFailure::Write(_)));
        assert!(is_noticed || matches!(error, SnapshotError::Connection(_)), "{error:?}");
        assert_eq!(two.receiver.database(1), None);
        assert_eq!(attempt(&two, Bits::tagged(LEN)), Ok(()));
        two.assert_arrived(1, &database(LEN));
    }
}

/// A member of 0.10.0 sends such requests.
#[test]
fn no_part_is_kept_of_a_snapshot_without_a_checksum() {
    let two = Two::start();
    let identity = format!("X-Raftring-Snapshot: {LEN:x}-{}\r\n", "ab".repeat(20));
    let head = head(&format!("Transfer-Encoding: chunked\r\n{identity}"));
    let request = [head.as_bytes(), &chunked(&body(&snapshot(1, 2, 1), &database(LEN)))].concat();
    let post = |bytes: &[u8]| {
        let mut stream = connect(two.two.address());
        stream.write_all(bytes).expect("it is sent");
        stream.shutdown(Shutdown::Write).expect("it is open");
        answer(&mut stream)
    };
    assert!(post(&request[..CUT as usize]).starts_with("HTTP/1.1 500"));
    two.assert_over(0, &[]);
    assert!(post(&request).starts_with("HTTP/1.1 204"));
    two.assert_arrived(1, &database(LEN));
}

/// A member of 0.10.0 keeps a part under the identity in the POST, and would complete it without a check.
#[test]
fn a_receiver_that_ignores_the_checksum_is_not_asked_for_its_part() {
    let two = Two::start();
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let url = format!("http://{}", listener.local_addr().expect("bound"));
    let (report, identities) = channel();
    std::thread::spawn(move || {
        for client in listener.incoming().map_while(Result::ok) {
            let mut start = [0; 1024];
            let count = (&client).read(&mut start).unwrap_or(0);
            let start = String::from_utf8_lossy(&start[..count]);
            if let Some(identity) = start.lines().find_map(|line| line.strip_prefix("X-Raftring-Snapshot: "))
            {
                let _ = report.send(identity.to_owned());
            }
            if start.starts_with("POST /raft/snapshot") {
                let _ = io::copy(&mut client.take(CUT), &mut io::sink());
            }
        }
    });
    two.one.transport().update_peer(2, [url]).expect("a valid URL");
    for _ in 0..2 {
        assert!(two.send(1, Bits::tagged(LEN)).wait(PATIENCE).expect("an outcome").is_err());
    }
    let [posted, asked, posted_again] =
        [(); 3].map(|()| identities.recv_timeout(PATIENCE).expect("a request"));
    assert_ne!(asked, posted);
    assert_eq!(posted_again, posted);
}

#[test]
fn no_receiver_waits_while_the_checksum_is_computed_and_a_cancel_ends_that_read() {
    /// Reports its first read, which then blocks.
    struct Blocked(Bits, Sender<()>);

    impl SnapshotSource for Blocked {
        fn size(&self) -> u64 {
            self.0.size()
        }

        fn read_at(&mut self, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
            let _ = self.1.send(());
            self.0.read_at(offset, buffer)
        }

        fn tag(&self) -> Option<Vec<u8>> {
            Some(Vec::new())
        }
    }

    let two = Two::start();
    let bits = Bits { waits_at: 0, ..Bits::new(LEN) };
    let (report, reads) = channel();
    let handle = two.one.transport().send_snapshot(snapshot(1, 2, 1), Blocked(bits.clone(), report));
    reads.recv_timeout(PATIENCE).expect("a read");
    handle.cancel();
    assert_eq!(handle.wait(PATIENCE), Some(Err(SnapshotError::Cancelled)));
    bits.release.store(true, Ordering::SeqCst);
    assert_eq!(two.sender.count(|event| matches!(event, Event::SnapshotSendBegan { .. })), 0);
}

#[test]
fn a_retry_after_a_refusal_reads_its_source_only_once() {
    let two = Two::start();
    two.receiver.set(Saves::Nothing);
    assert!(attempt(&two, Bits::tagged(1000)).is_err());
    two.receiver.set(Saves::File);
    let bits = Bits::tagged(1000);
    assert_eq!(attempt(&two, bits.clone()), Ok(()));
    assert_eq!(bits.read.load(Ordering::SeqCst), 1000);
}
