//! `LocalCluster::crash`: it loses what was never synced, and nothing that was.

use std::fs::{self, File};
use std::io::{self, BufRead, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::mpsc::channel;
use std::thread;

use raftring_member::{CALLS_MAX, Config, Entry, Failure, LocalCluster, Refusal, StateMachine};
use raftring_testkit::{Need, PATIENCE, eventually, skip};

use crate::cluster::{Words, words};
use crate::erased::Erased;

/// A few writes make a checkpoint.
pub(crate) fn small_log(_: usize, config: &mut Config) {
    (config.timeout, config.log_bytes) = (PATIENCE, 1 << 10);
}

/// Repeats a test until its crash has lost something: the kernel, or a `sync` of another process, may write pages back at any time.
#[track_caller]
pub(crate) fn until_lost(mut has_lost: impl FnMut() -> bool) {
    let dirtied = || {
        let text = fs::read_to_string("/proc/thread-self/io").unwrap_or_default();
        text.lines().find(|line| line.starts_with("write_bytes")).map(str::to_owned)
    };
    let before = dirtied();
    tempfile::tempfile().and_then(|mut file| file.write_all(b"x")).expect("a file");
    if dirtied() == before {
        return skip(Need::DirtyPages, "the kernel counts no dirty pages in the temporary directory");
    }
    assert!((0..20).any(|_| has_lost()), "no crash has lost anything");
}

/// Crashes and restarts a cluster of one. Returns whether something was lost. Then, and only then, the restart must fail.
#[track_caller]
pub(crate) fn fails_if_lost<S: StateMachine>(mut cluster: LocalCluster<S>) -> bool {
    let has_lost = cluster.crash(0).expect("a crash");
    match cluster.restart(0) {
        Err(Failure::Damaged(text)) => assert!(has_lost && text.contains("but had synced write"), "{text}"),
        other => assert!(!has_lost && other.is_ok(), "{other:?}"),
    }
    has_lost
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Syncs {
    Never,
    WhenAsked,
    /// And then writes to the synced page again.
    AndMarks,
    /// Likewise, in each `apply`.
    EachWrite,
    /// When asked, and it writes on other threads.
    OnOtherThreads,
}

/// The last index and the number of writes, in one page. Another file is never synced.
struct Counter {
    file: File,
    trace: File,
    syncs: Syncs,
    dir: PathBuf,
}

impl Counter {
    fn cluster(syncs: Syncs) -> LocalCluster<Erased> {
        let open = move |dir: &Path| {
            let open = |name| {
                let mut options = File::options();
                options.read(true).write(true).create(true).open(dir.join(name)).expect("a file")
            };
            assert!(!dir.join("closed").exists(), "the state was closed");
            fs::create_dir_all(dir.join("inner")).expect("a directory");
            Erased::new(Self {
                file: open("inner/counter"),
                trace: open("trace"),
                syncs,
                dir: dir.to_owned(),
            })
        };
        LocalCluster::start_with(1, small_log, open).expect("a cluster")
    }

    fn row(&self) -> [u64; 2] {
        let mut row = [[0; 8]; 2];
        self.file.read_at(row.as_flattened_mut(), 0).expect("a read");
        row.map(u64::from_le_bytes)
    }

    fn sync_and_mark(&self) -> io::Result<()> {
        self.file.sync_data()?;
        self.file.write_all_at(b"synced", 16)
    }
}

/// A regular stop would hide that nothing was synced.
impl Drop for Counter {
    fn drop(&mut self) {
        let _ = (self.file.sync_all(), fs::create_dir(self.dir.join("closed")), self.file.set_len(0));
    }
}

impl StateMachine for Counter {
    type Answer = ();

    fn apply(&mut self, write: Entry<'_>) {
        let row = [write.index, self.row()[1] + 1].map(u64::to_le_bytes);
        let store = || {
            self.file.write_all_at(row.as_flattened(), 0).expect("a write");
            self.trace.write_all_at(row.as_flattened(), 0).expect("a write");
        };
        match self.syncs {
            Syncs::OnOtherThreads => thread::scope(|scope| drop(scope.spawn(store))),
            _ => store(),
        }
        if self.syncs == Syncs::EachWrite {
            self.sync_and_mark().expect("a sync");
        }
    }

    fn applied(&self) -> u64 {
        self.row()[0]
    }

    fn sync_applied(&mut self) -> io::Result<bool> {
        match self.syncs {
            Syncs::Never | Syncs::EachWrite => {}
            Syncs::WhenAsked | Syncs::OnOtherThreads => self.file.sync_data()?,
            Syncs::AndMarks => self.sync_and_mark()?,
        }
        Ok(true)
    }

    fn save(&self, to: &mut dyn Write) -> io::Result<()> {
        to.write_all(self.row().map(u64::to_le_bytes).as_flattened())
    }

    fn restore(self, from: &mut dyn BufRead) -> io::Result<Self> {
        let mut row = [0; 16];
        from.read_exact(&mut row)?;
        self.file.write_all_at(&row, 0).map(|()| self)
    }
}

fn write(cluster: &LocalCluster<Erased>, count: u64) {
    (0..count).for_each(|_| cluster.member(0).write("").wait().expect("a write"));
}

fn count(cluster: &LocalCluster<Erased>) -> u64 {
    cluster.member(0).read(|state| state.get::<Counter>().row()[1]).wait().expect("a read")
}

#[test]
fn a_sync_that_does_not_sync_fails_the_restart() {
    until_lost(|| {
        let cluster = Counter::cluster(Syncs::Never);
        write(&cluster, 100);
        fails_if_lost(cluster)
    });
}

#[test]
fn writes_that_needed_no_sync_yet_are_lost_and_applied_again() {
    until_lost(|| {
        let mut cluster = Counter::cluster(Syncs::WhenAsked);
        write(&cluster, 2);
        let has_lost = cluster.crash(0).expect("a crash");
        cluster.restart(0).expect("a member");
        assert_eq!(count(&cluster), 2);
        has_lost
    });
}

#[test]
#[ignore = "long"]
fn a_state_that_syncs_survives_although_all_its_pages_are_dirty_again() {
    for syncs in [Syncs::WhenAsked, Syncs::AndMarks, Syncs::EachWrite, Syncs::OnOtherThreads] {
        let (mut cluster, mut written) = (Counter::cluster(syncs), 0);
        for more in [0, 1, 3, 6, 7, 8, 30] {
            write(&cluster, more);
            written += more;
            cluster.crash(0).expect("a crash");
            cluster.restart(0).expect("a member");
            assert_eq!(count(&cluster), written, "{syncs:?}");
        }
    }
}

#[test]
fn a_leader_that_crashes_under_load_loses_no_answered_write() {
    let patient = |_, config: &mut Config| config.timeout = PATIENCE;
    let mut cluster = LocalCluster::start_with(3, patient, |_| Words::default()).expect("a cluster");
    let old = cluster.leader();
    let writes: Vec<_> = (0..500).map(|number| cluster.member(old).write(number.to_string())).collect();
    eventually(|| cluster.member(old).read_stale(|words| words.0.len()).wait() != Ok(0));
    assert_eq!([cluster.crash(old).ok(), cluster.crash(old).ok()], [Some(false); 2]);
    assert_eq!(cluster.member(old).write("late").wait(), Err(Refusal::Ended.into()));
    let answered = writes.into_iter().filter_map(|write| write.wait().ok()).max().expect("an answer");
    assert_ne!(cluster.leader(), old);
    cluster.restart(old).expect("a member");
    let expected: Vec<_> = (0..answered).map(|number| number.to_string()).collect();
    assert_eq!(words(cluster.member(old))[..answered], expected);
}

#[test]
fn an_overloaded_member_crashes() {
    let mut cluster = Counter::cluster(Syncs::WhenAsked);
    let (member, (release, released)) = (cluster.member(0).clone(), channel::<()>());
    assert_eq!(count(&cluster), 0);
    drop(member.read_stale(move |_| released.recv()));
    (1..CALLS_MAX).for_each(|_| drop(member.read_stale(|_| ())));
    assert_eq!(member.read_stale(|_| ()).wait(), Err(Refusal::Busy.into()));
    thread::scope(|scope| {
        scope.spawn(|| cluster.crash(0).expect("a crash"));
        thread::sleep(std::time::Duration::from_millis(100));
        drop(release);
    });
    cluster.restart(0).expect("the state was not closed");
}

#[test]
fn files_that_are_too_large_fail_only_the_crash() {
    let open = |dir: &Path| {
        File::create(dir.join("sparse")).and_then(|file| file.set_len(1 << 30)).expect("a file");
        Words::default()
    };
    let mut cluster = LocalCluster::start_with(1, small_log, open).expect("a cluster");
    assert_eq!(cluster.member(0).write("a").wait(), Ok(1));
    assert!(cluster.crash(0).is_err_and(|failure| failure.to_string().contains("more than 256 MiB")));
    cluster.restart(0).expect("a member");
    assert_eq!(words(cluster.member(0)), ["a"]);
}
