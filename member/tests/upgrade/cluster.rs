//! Three voters and at times a read replica: processes of `server.rs`, each of either release.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use raftring_member::raftring::{Cores, CoresConfig, GetOptions, get};
use raftring_member::{Config, restore};
use raftring_testkit::{PATIENCE, wait_until};
use tempfile::TempDir;

use crate::ctl::Ctl;
use crate::process::{Acked, Server, TOKEN, check_state, loopback_urls};

/// The position of the read replica, after the voters.
pub(crate) const REPLICA: usize = 3;

pub(crate) struct Backup {
    path: PathBuf,
    /// The writes that were acknowledged before it.
    acked: Vec<String>,
}

pub(crate) struct Cluster {
    members: [Option<Server>; 4],
    root: TempDir,
    pub(crate) urls: [String; 4],
    starts: usize,
    acked: Acked,
}

impl Cluster {
    pub(crate) fn start(programs: [&Path; 3]) -> Self {
        let mut cluster = Self::without_members();
        programs.into_iter().enumerate().for_each(|(at, program)| cluster.launch(at, program));
        cluster
    }

    pub(crate) fn without_members() -> Self {
        let urls = loopback_urls();
        let root = TempDir::new().expect("a directory");
        Self { members: Default::default(), root, urls, starts: 0, acked: Acked::default() }
    }

    pub(crate) fn launch(&mut self, at: usize, program: &Path) {
        self.starts += 1;
        let process = Server::spawn(self.command(at, program), &self.acked);
        assert!(self.members[at].replace(process).is_none(), "member {at} runs already");
    }

    /// Runs a program that must refuse to start, and returns its message.
    pub(crate) fn failure(&self, at: usize, program: &Path) -> String {
        let output = self.command(at, program).output().expect("it starts");
        assert!(!output.status.success());
        String::from_utf8_lossy(&output.stderr).into_owned()
    }

    pub(crate) fn stop(&mut self, at: usize) {
        self.members[at].take().expect("it runs").stop();
    }

    pub(crate) fn kill(&mut self, at: usize) {
        self.members[at].take().expect("it runs").kill();
    }

    pub(crate) fn lose_disk(&mut self, at: usize) {
        self.kill(at);
        fs::remove_dir_all(self.directory(at)).expect("its data directory");
    }

    /// Removes a member through another one, waits until it has exited, and deletes its data directory.
    pub(crate) fn remove(&mut self, asked: usize, at: usize) {
        assert_eq!(self.ask(asked, &format!("remove {}", self.urls[at])), "done");
        self.wait_for_removal(at);
    }

    /// Waits until a removed member has exited, and deletes its data directory.
    pub(crate) fn wait_for_removal(&mut self, at: usize) {
        self.members[at].take().expect("it runs").wait_for_removal();
        fs::remove_dir_all(self.directory(at)).expect("its data directory");
    }

    pub(crate) fn transfer(&mut self, asked: usize, to: usize) {
        assert_eq!(self.ask(asked, &format!("transfer {}", self.urls[to])), "done");
    }

    pub(crate) fn backup(&mut self, at: usize) -> Backup {
        let acked = self.acked.since(0);
        let path = self.root.path().join(format!("{}.backup", acked.len()));
        assert_eq!(self.ask(at, &format!("backup {}", path.display())), "done");
        Backup { path, acked }
    }

    /// Like `backup`, by a `raftring-ctl`.
    pub(crate) fn backup_with(&self, ctl: &Ctl) -> Backup {
        let acked = self.acked.since(0);
        let path = self.root.path().join(format!("{}.backup", acked.len()));
        ctl.until_done(&["backup", path.to_str().expect("UTF-8")]);
        Backup { path, acked }
    }

    /// Replaces the cluster by one that today's crate has restored from a backup.
    pub(crate) fn restore(&mut self, backup: Backup, program: &Path) {
        (0..REPLICA).for_each(|at| self.lose_disk(at));
        self.acked = Acked::of(backup.acked);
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
        self.members[at].as_ref().expect("it runs").restored()
    }

    /// Waits until each running member has acknowledged so many more writes.
    pub(crate) fn wait_for_writes(&mut self, count: usize) {
        let goals: Vec<_> = self.members.iter().flatten().map(|process| process.acked() + count).collect();
        wait_until("each member acknowledges writes", || {
            for process in self.members.iter_mut().flatten() {
                process.assert_runs();
            }
            self.members.iter().flatten().zip(&goals).all(|(process, goal)| process.acked() >= *goal)
        });
    }

    /// All members serve writes. Each has every acknowledged write exactly once, and all have the same order.
    pub(crate) fn check(&mut self) {
        self.wait_for_writes(10);
        let mut earlier = String::new();
        for at in 0..REPLICA + usize::from(self.members[REPLICA].is_some()) {
            let acked = self.acked.since(0);
            let state = self.ask(at, "read");
            check_state(at, &state, &earlier, &acked);
            earlier = state;
        }
    }

    pub(crate) fn ask(&mut self, at: usize, command: &str) -> String {
        self.members[at].as_mut().expect("it runs").ask(command)
    }

    fn command(&self, at: usize, program: &Path) -> Command {
        let mut command = Command::new(program);
        command.arg(self.starts.to_string()).arg(self.directory(at)).arg(&self.urls[at]);
        command.args(&self.urls[..REPLICA]).envs((at == REPLICA).then_some(("READ_REPLICA", "1")));
        command.env("RAFTRING_TOKEN", TOKEN);
        command
    }

    pub(crate) fn directory(&self, at: usize) -> PathBuf {
        self.root.path().join(at.to_string())
    }
}
