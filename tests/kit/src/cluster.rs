//! Members in child processes.

use std::array;
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};

use rustix::process::Signal;
use tempfile::TempDir;

use crate::log::Log;
use crate::process::Process;

/// The number of a member is the last digit of its ports.
const MEMBERS_MAX: usize = 10;

/// The URLs, data directories, logs and processes of a cluster on one address. Members are numbered from 0.
///
/// The tests of a package wrap it, and add the command line and the clients of their program.
#[derive(Debug)]
pub struct ProcessCluster {
    // The fields are dropped in this order: the members die, their logs are printed, and their files are deleted.
    processes: BTreeMap<usize, Process>,
    logs: [Log; MEMBERS_MAX],
    root: TempDir,
    host: Ipv4Addr,
}

impl ProcessCluster {
    /// Starts no member. The address is usually that of [`own_host`](crate::own_host).
    pub fn new(host: Ipv4Addr) -> Self {
        let root = TempDir::new().expect("a directory");
        let logs = array::from_fn(|at| Log::new(root.path().join(format!("{at}.log"))));
        Self { processes: BTreeMap::new(), logs, root, host }
    }

    /// Returns the address of all members.
    pub fn host(&self) -> Ipv4Addr {
        self.host
    }

    /// Returns the peer URL of a member.
    pub fn url(&self, at: usize) -> String {
        format!("http://{}:238{at}", self.host)
    }

    /// Returns the directory that is deleted with the cluster.
    pub fn root(&self) -> &Path {
        self.root.path()
    }

    /// Returns a path in [`Self::root`].
    pub fn path(&self, name: &str) -> PathBuf {
        self.root().join(name)
    }

    /// Returns the data directory of a member, which has its number as its name.
    pub fn directory(&self, at: usize) -> PathBuf {
        self.path(&at.to_string())
    }

    /// Returns what a member has logged, over all its restarts.
    pub fn log(&self, at: usize) -> String {
        self.logs[at].text()
    }

    /// Opens the log of a member, for a process that the test starts itself.
    pub fn open_log(&self, at: usize) -> File {
        self.logs[at].open()
    }

    /// Starts a member, whose standard error goes to its log.
    #[track_caller]
    pub fn spawn(&mut self, at: usize, command: &mut Command) -> &mut Process {
        assert!(!self.processes.contains_key(&at), "member {at} runs already");
        let process = Process::spawn(command.stderr(self.open_log(at)));
        self.processes.entry(at).or_insert(process)
    }

    /// Returns the members that were started, and not yet stopped, killed or waited for.
    pub fn running(&self) -> Vec<usize> {
        self.processes.keys().copied().collect()
    }

    /// Returns the process of one of the [`Self::running`] members.
    #[track_caller]
    pub fn process(&mut self, at: usize) -> &mut Process {
        self.processes.get_mut(&at).expect("the member runs")
    }

    /// Checks that a member has not exited by itself.
    #[track_caller]
    pub fn assert_runs(&mut self, at: usize) {
        assert_eq!(self.process(at).exit_status(), None, "member {at} has exited");
    }

    /// Waits until a member exits.
    #[track_caller]
    pub fn wait(&mut self, at: usize) -> ExitStatus {
        self.processes.remove(&at).expect("the member runs").wait()
    }

    /// Stops a member gracefully: at the end of its input if that is a pipe, and otherwise with SIGTERM.
    #[track_caller]
    pub fn stop(&mut self, at: usize) {
        let process = self.process(at);
        if process.stdin.is_some() {
            process.close_input();
        } else {
            process.signal(Signal::TERM);
        }
        assert_eq!(self.wait(at).code(), Some(0), "member {at} has failed");
    }

    /// Sends SIGKILL to a member, which must not have exited by itself.
    #[track_caller]
    pub fn kill(&mut self, at: usize) {
        self.assert_runs(at);
        self.processes.remove(&at);
    }

    /// Kills all members that run.
    #[track_caller]
    pub fn kill_all(&mut self) {
        for at in self.running() {
            self.kill(at);
        }
    }

    /// Kills a member if it runs, and deletes its data directory.
    #[track_caller]
    pub fn lose_disk(&mut self, at: usize) {
        if self.processes.contains_key(&at) {
            self.kill(at);
        }
        fs::remove_dir_all(self.directory(at)).expect("its data directory");
    }
}
