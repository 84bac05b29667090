//! Three voters and at times a read replica: processes of `server.rs`, each of either release.

use std::collections::HashSet;
use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{self, Child, Command, Stdio};
use std::sync::atomic::{AtomicU8, AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, channel};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use std::{fs, thread};

use raftring_member::raftring::{Cores, CoresConfig, GetOptions, get};
use raftring_member::{Config, restore};
use tempfile::TempDir;

/// Only a failing test waits so long.
const PATIENCE: Duration = Duration::from_secs(120);

/// The position of the read replica, after the voters.
pub(crate) const REPLICA: usize = 3;

pub(crate) struct Backup {
    path: PathBuf,
    /// The writes that were acknowledged before it.
    acked: Vec<String>,
}

/// It gets SIGKILL when it is dropped.
struct Process {
    child: Child,
    replies: Receiver<String>,
    counts: Arc<Counts>,
}

#[derive(Default)]
struct Counts {
    acked: AtomicUsize,
    /// The number of words in the last snapshot that was restored.
    restored: AtomicUsize,
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.child.kill().and_then(|()| self.child.wait());
    }
}

pub(crate) struct Cluster {
    members: [Option<Process>; 4],
    root: TempDir,
    pub(crate) urls: [String; 4],
    starts: usize,
    /// The writes that any process has acknowledged.
    acked: Arc<Mutex<Vec<String>>>,
}

impl Cluster {
    pub(crate) fn start(programs: [&Path; 3]) -> Self {
        let mut cluster = Self::without_members();
        programs.into_iter().enumerate().for_each(|(at, program)| cluster.launch(at, program));
        cluster
    }

    pub(crate) fn without_members() -> Self {
        // Each cluster has its own loopback address, so no port is ever in use.
        static NEXT: AtomicU8 = AtomicU8::new(1);
        let [low, high, ..] = process::id().to_le_bytes();
        let host = format!("127.{}.{low}.{}", high | 128, NEXT.fetch_add(1, Ordering::Relaxed));
        let urls = [0, 1, 2, REPLICA].map(|at| format!("http://{host}:{}", 23_900 + at));
        let root = TempDir::new().expect("a directory");
        Self { members: Default::default(), root, urls, starts: 0, acked: Arc::default() }
    }

    pub(crate) fn launch(&mut self, at: usize, program: &Path) {
        self.starts += 1;
        let mut command = self.command(at, program);
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("it starts");
        let output = BufReader::new(child.stdout.take().expect("a pipe"));
        let (sender, replies) = channel();
        let process = Process { child, replies, counts: Arc::default() };
        let (counts, acked) = (Arc::clone(&process.counts), Arc::clone(&self.acked));
        thread::spawn(move || {
            for line in output.lines().map_while(Result::ok) {
                match line.split_once(' ') {
                    Some(("acked", word)) => {
                        acked.lock().expect("no panic").push(word.to_owned());
                        counts.acked.fetch_add(1, Ordering::SeqCst);
                    }
                    Some(("restored", count)) => {
                        counts.restored.store(count.parse().expect("a number"), Ordering::SeqCst)
                    }
                    Some(("reply", reply)) => drop(sender.send(reply.to_owned())),
                    _ => panic!("unexpected output: {line}"),
                }
            }
        });
        assert!(self.members[at].replace(process).is_none(), "member {at} runs already");
    }

    /// Runs a program that must refuse to start, and returns its message.
    pub(crate) fn failure(&self, at: usize, program: &Path) -> String {
        let output = self.command(at, program).output().expect("it starts");
        assert!(!output.status.success());
        String::from_utf8_lossy(&output.stderr).into_owned()
    }

    pub(crate) fn stop(&mut self, at: usize) {
        let mut process = self.members[at].take().expect("it runs");
        drop(process.child.stdin.take());
        wait_until("it exits", || process.child.try_wait().expect("a status").is_some());
        assert!(process.child.wait().expect("a status").success(), "member {at} has failed");
    }

    pub(crate) fn kill(&mut self, at: usize) {
        let mut process = self.members[at].take().expect("it runs");
        assert_eq!(process.child.try_wait().expect("a status"), None, "member {at} has exited");
    }

    pub(crate) fn lose_disk(&mut self, at: usize) {
        self.kill(at);
        fs::remove_dir_all(self.directory(at)).expect("its data directory");
    }

    /// Removes a member through another one, waits until it has exited, and deletes its data directory.
    pub(crate) fn remove(&mut self, asked: usize, at: usize) {
        assert_eq!(self.ask(asked, &format!("remove {}", self.urls[at])), "done");
        let mut process = self.members[at].take().expect("it runs");
        wait_until("it learns of its removal", || process.child.try_wait().expect("a status").is_some());
        assert_eq!(process.child.wait().expect("a status").code(), Some(1), "`main` returns a failure");
        fs::remove_dir_all(self.directory(at)).expect("its data directory");
    }

    pub(crate) fn transfer(&mut self, asked: usize, to: usize) {
        assert_eq!(self.ask(asked, &format!("transfer {}", self.urls[to])), "done");
    }

    pub(crate) fn backup(&mut self, at: usize) -> Backup {
        let acked = self.acked.lock().expect("no panic").clone();
        let path = self.root.path().join(format!("{}.backup", acked.len()));
        assert_eq!(self.ask(at, &format!("backup {}", path.display())), "done");
        Backup { path, acked }
    }

    /// Replaces the cluster by one that today's crate has restored from a backup.
    pub(crate) fn restore(&mut self, backup: Backup, program: &Path) {
        (0..REPLICA).for_each(|at| self.lose_disk(at));
        self.acked = Arc::new(Mutex::new(backup.acked));
        let config = Config::new("upgrade", &self.urls[0], &self.urls[..REPLICA]);
        restore(self.directory(0), &config, fs::File::open(backup.path).expect("a file")).expect("a backup");
        (0..REPLICA).for_each(|at| self.launch(at, program));
    }

    pub(crate) fn leader(&mut self, asked: usize) -> Option<usize> {
        let url = self.ask(asked, "leader");
        self.urls.iter().position(|known| *known == url)
    }

    /// The protocol that the cluster uses, as a member states it.
    pub(crate) fn protocol(&self, at: usize) -> u32 {
        let cores = Cores::start(&CoresConfig::unpinned(1)).expect("cores");
        let hello =
            get(&cores, &GetOptions::within(PATIENCE), &self.urls[at], "/member").expect("a hello").body;
        let needs = String::from_utf8_lossy(&hello)
            .lines()
            .find_map(|line| line.strip_prefix("needs ")?.parse().ok());
        needs.expect("a version")
    }

    /// The length of the state at a member, by a linearizable read.
    pub(crate) fn length(&mut self, at: usize) -> usize {
        self.ask(at, "read").split_whitespace().count()
    }

    /// The length of the state in the last snapshot that a member has restored.
    pub(crate) fn restored(&self, at: usize) -> usize {
        self.members[at].as_ref().expect("it runs").counts.restored.load(Ordering::SeqCst)
    }

    /// Waits until each running member has acknowledged so many more writes.
    pub(crate) fn wait_for_writes(&mut self, count: usize) {
        let acked = |process: &Process| process.counts.acked.load(Ordering::SeqCst);
        let goals: Vec<_> = self.members.iter().flatten().map(|process| acked(process) + count).collect();
        wait_until("each member acknowledges writes", || {
            for (at, process) in self.members.iter_mut().enumerate() {
                let status = process.as_mut().and_then(|process| process.child.try_wait().expect("a status"));
                assert_eq!(status, None, "member {at} has exited");
            }
            self.members.iter().flatten().zip(&goals).all(|(process, goal)| acked(process) >= *goal)
        });
    }

    /// All members serve writes. Each has every acknowledged write exactly once, and all have the same order.
    pub(crate) fn check(&mut self) {
        self.wait_for_writes(10);
        let mut earlier = String::new();
        for at in 0..REPLICA + usize::from(self.members[REPLICA].is_some()) {
            let acked = self.acked.lock().expect("no panic").clone();
            let state = self.ask(at, "read") + " ";
            assert!(state.starts_with(&earlier), "member {at} has another history:\n{state}\n{earlier}");
            let mut words = HashSet::new();
            for word in state.split_whitespace() {
                assert!(words.insert(word), "member {at} has applied {word} twice");
            }
            let lost: Vec<_> = acked.iter().filter(|word| !words.contains(word.as_str())).collect();
            assert!(lost.is_empty(), "member {at} has lost {lost:?}");
            earlier = state;
        }
    }

    pub(crate) fn ask(&mut self, at: usize, command: &str) -> String {
        let process = self.members[at].as_mut().expect("it runs");
        writeln!(process.child.stdin.as_mut().expect("a pipe"), "{command}").expect("it reads");
        process.replies.recv_timeout(PATIENCE).expect("a reply")
    }

    fn command(&self, at: usize, program: &Path) -> Command {
        let mut command = Command::new(program);
        command.arg(self.starts.to_string()).arg(self.directory(at)).arg(&self.urls[at]);
        command.args(&self.urls[..REPLICA]).envs((at == REPLICA).then_some(("READ_REPLICA", "1")));
        command
    }

    pub(crate) fn directory(&self, at: usize) -> PathBuf {
        self.root.path().join(at.to_string())
    }
}

#[track_caller]
pub(crate) fn wait_until(what: &str, mut holds: impl FnMut() -> bool) {
    let deadline = Instant::now() + PATIENCE;
    while !holds() {
        assert!(Instant::now() < deadline, "timed out waiting until {what}");
        thread::sleep(Duration::from_millis(20));
    }
}
