//! Members with shards: processes of `server_shards.rs`, each of either release.

use std::fs;
use std::path::Path;
use std::process::Command;

use raftring_member::Config;
use raftring_testkit::wait_until;
use tempfile::TempDir;

use crate::process::{Acked, Server, TOKEN, check_state, loopback_urls};

/// With four members and spread shards, each member has three replicas and relays its calls to one shard.
pub(crate) const SHARDS: usize = 4;

const MEMBERS_MAX: usize = 6;

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Placement {
    Everywhere,
    /// Each shard has three replicas.
    Spread,
}

struct Running {
    process: Server,
    /// Each start has another prefix for its writes.
    prefix: usize,
}

pub(crate) struct ShardedCluster {
    members: [Option<Running>; MEMBERS_MAX],
    root: TempDir,
    pub(crate) urls: [String; MEMBERS_MAX],
    placement: Placement,
    /// The number of initial members.
    pub(crate) initial: usize,
    /// The version of the application for the next starts. Only programs with the API of 0.5.0 read it.
    pub(crate) app_version: u16,
    starts: usize,
    acked: Acked,
}

impl ShardedCluster {
    /// Bootstraps a cluster with one member for each program, and returns when it has settled.
    pub(crate) fn start(placement: Placement, programs: &[&Path]) -> Self {
        let mut cluster = Self::without_members(placement, programs.len());
        for (at, program) in programs.iter().enumerate() {
            cluster.launch(at, program);
        }
        cluster.settle();
        cluster
    }

    fn without_members(placement: Placement, initial: usize) -> Self {
        Self {
            members: Default::default(),
            root: TempDir::new().expect("a directory"),
            urls: loopback_urls(),
            placement,
            initial,
            app_version: 1,
            starts: 0,
            acked: Acked::default(),
        }
    }

    /// A cluster of three at other URLs, for a restore. It must have all writes that this one has acknowledged so far.
    pub(crate) fn successor(&self) -> Self {
        let acked = Acked::of(self.acked.since(0));
        // The backup may have writes of this cluster's processes, so their prefixes are not used again.
        Self { acked, starts: self.starts, ..Self::without_members(self.placement, 3) }
    }

    pub(crate) fn launch(&mut self, at: usize, program: &Path) {
        self.spawn(at, self.command(at, program));
    }

    /// Runs a program that must refuse to start, and returns its message.
    pub(crate) fn failure(&self, at: usize, program: &Path) -> String {
        let output = self.command(at, program).output().expect("it starts");
        assert!(!output.status.success());
        String::from_utf8_lossy(&output.stderr).into_owned()
    }

    /// Starts a member at which no move of a replica ends.
    pub(crate) fn launch_with_held_moves(&mut self, at: usize, program: &Path) {
        let mut command = self.command(at, program);
        command.env("HOLD_RESTORES", "1");
        self.spawn(at, command);
    }

    /// Starts all initial members.
    pub(crate) fn launch_all(&mut self, program: &Path) {
        for at in 0..self.initial {
            self.launch(at, program);
        }
    }

    pub(crate) fn stop(&mut self, at: usize) {
        self.take(at).stop();
    }

    pub(crate) fn kill(&mut self, at: usize) {
        self.take(at).kill();
    }

    pub(crate) fn lose_disk(&mut self, at: usize) {
        self.kill(at);
        fs::remove_dir_all(self.directory(at)).expect("its data directory");
    }

    /// Removes a member through another one, and waits until it has exited.
    pub(crate) fn remove(&mut self, asked: usize, at: usize) {
        assert_eq!(self.ask(asked, &format!("remove {}", self.urls[at])), "done");
        self.wait_for_removal(at);
    }

    pub(crate) fn wait_for_removal(&mut self, at: usize) {
        self.take(at).wait_for_removal();
    }

    /// The length of the state in the last snapshot that a member has begun to restore.
    pub(crate) fn restored(&self, at: usize) -> usize {
        self.members[at].as_ref().expect("it runs").process.restored()
    }

    /// Waits until the running members are the voters, have all replicas between them, and see nothing to move or repair.
    #[track_caller]
    pub(crate) fn settle(&mut self) {
        let running = self.running();
        let voters = Vec::from_iter(running.iter().map(|at| self.urls[*at].as_str())).join(" ");
        let replicas = if self.placement == Placement::Spread { 3 } else { running.len() };
        let has_all_replicas = |cluster: &mut Self, at, shard| {
            let homes = cluster.ask(at, &format!("voters {shard}"));
            homes.split(' ').filter(|home| voters.split(' ').any(|url| url == *home)).count() == replicas
        };
        wait_until("the shards settle", || {
            running.iter().all(|&at| {
                self.ask(at, "voters") == voters
                    && (0..SHARDS).all(|shard| has_all_replicas(self, at, shard))
                    && self.ask(at, "is_settled") == "true"
            })
        });
    }

    /// Waits until each running member has acknowledged so many more writes to each shard.
    #[track_caller]
    pub(crate) fn wait_for_writes(&mut self, count: usize) {
        let before = self.acked.count();
        wait_until("each member acknowledges writes to each shard", || {
            let acked = self.acked.since(before);
            let has_written = |prefix, shard| {
                let start = format!("{shard}/{prefix}-");
                acked.iter().filter(|word| word.starts_with(&start)).count() >= count
            };
            for member in self.members.iter_mut().flatten() {
                member.process.assert_runs();
            }
            self.members.iter().flatten().all(|it| (0..SHARDS).all(|shard| has_written(it.prefix, shard)))
        });
    }

    /// All members serve writes to all shards. Each reads every acknowledged write exactly once, and all in the same order.
    #[track_caller]
    pub(crate) fn check(&mut self) {
        self.wait_for_writes(2);
        for shard in 0..SHARDS {
            let start = format!("{shard}/");
            let mut earlier = String::new();
            for at in self.running() {
                let mut acked = self.acked.since(0);
                acked.retain(|word| word.starts_with(&start));
                let state = self.ask(at, &format!("read {shard}"));
                check_state(at, &state, &earlier, &acked);
                let stray = state.split(' ').find(|word| !word.starts_with(&start));
                assert_eq!(stray, None, "shard {shard} at member {at} has the write of another shard");
                earlier = state;
            }
        }
    }

    #[track_caller]
    pub(crate) fn ask(&mut self, at: usize, command: &str) -> String {
        self.members[at].as_mut().expect("it runs").process.ask(command)
    }

    /// The settings for a restore at an initial member.
    pub(crate) fn config(&self, at: usize) -> Config {
        Config::new("upgrade", &self.urls[at], &self.urls[..self.initial])
    }

    pub(crate) fn directory(&self, at: usize) -> String {
        self.path(&at.to_string())
    }

    /// A path that is deleted with the cluster.
    pub(crate) fn path(&self, name: &str) -> String {
        let path = self.root.path().join(name);
        path.to_str().expect("UTF-8").to_owned()
    }

    /// The command for the next start.
    fn command(&self, at: usize, program: &Path) -> Command {
        let mut command = Command::new(program);
        command.arg((self.starts + 1).to_string()).arg(self.directory(at)).arg(&self.urls[at]);
        command.args(&self.urls[..self.initial]);
        command.env("SHARDS", SHARDS.to_string()).env("RAFTRING_TOKEN", TOKEN);
        command.env("APP_VERSION", self.app_version.to_string());
        if self.placement == Placement::Spread {
            command.env("REPLICAS", "3");
        }
        command
    }

    fn spawn(&mut self, at: usize, command: Command) {
        self.starts += 1;
        let running = Running { process: Server::spawn(command, &self.acked), prefix: self.starts };
        assert!(self.members[at].replace(running).is_none(), "member {at} runs already");
    }

    fn take(&mut self, at: usize) -> Server {
        self.members[at].take().expect("it runs").process
    }

    /// The members that run, with a replica of this shard and without one.
    pub(crate) fn homes(&mut self, shard: usize) -> (Vec<usize>, Vec<usize>) {
        let running = self.running();
        let has_replica = |at: &usize| self.ask(*at, "local").split(' ').any(|it| it == shard.to_string());
        running.into_iter().partition(has_replica)
    }

    fn running(&self) -> Vec<usize> {
        (0..MEMBERS_MAX).filter(|at| self.members[*at].is_some()).collect()
    }
}
