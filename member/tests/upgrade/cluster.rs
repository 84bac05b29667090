//! Processes of the program in `server/`, each of either release, which write without end.

use std::array;
use std::collections::{BTreeMap, HashSet};
use std::fs::File;
use std::ops::{Deref, DerefMut};
use std::process::{Command, Stdio};
use std::sync::atomic::Ordering;

use raftring_member::raftring::{Cores, CoresConfig, GetOptions, get};
use raftring_member::{Config, restore};
use raftring_testkit::release::Build;
use raftring_testkit::{Ctl, PATIENCE, ProcessCluster, TOKEN, own_host, wait_until};

use crate::output::{Acked, Output};

/// Without shards, the member after the three voters is a read replica.
pub(crate) const REPLICA: usize = 3;

/// With four members and spread shards, each member has three replicas and relays its calls to one shard.
pub(crate) const SHARDS: usize = 4;

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Kind {
    WithoutShards,
    Everywhere,
    /// Each shard has three replicas.
    Spread,
}

pub(crate) struct Backup {
    pub(crate) path: String,
    /// The writes that were acknowledged before it.
    acked: Vec<String>,
}

pub(crate) struct Cluster {
    local: ProcessCluster,
    kind: Kind,
    pub(crate) urls: [String; 6],
    /// The number of initial members.
    pub(crate) initial: usize,
    /// The version of the application for the next starts. Only members with shards read it.
    pub(crate) app_version: u16,
    starts: usize,
    outputs: BTreeMap<usize, Output>,
    acked: Acked,
}

impl Cluster {
    /// Bootstraps a cluster with one member for each build. With shards it returns when they have settled.
    pub(crate) fn start(kind: Kind, builds: &[&Build]) -> Self {
        let mut cluster = Self::without_members(kind, builds.len());
        for (at, build) in builds.iter().enumerate() {
            cluster.launch(at, build);
        }
        if kind != Kind::WithoutShards {
            cluster.settle();
        }
        cluster
    }

    fn without_members(kind: Kind, initial: usize) -> Self {
        let local = ProcessCluster::new(own_host());
        let urls = array::from_fn(|at| local.url(at));
        let acked = Acked::default();
        Self { local, kind, urls, initial, app_version: 1, starts: 0, outputs: BTreeMap::new(), acked }
    }

    /// A cluster of three at other URLs, for a restore. It must have all writes that this one has acknowledged so far.
    pub(crate) fn successor(&self) -> Self {
        let acked = Acked::of(self.acked.since(0));
        // The backup may have writes of this cluster's processes, so their prefixes are not used again.
        Self { acked, starts: self.starts, ..Self::without_members(self.kind, 3) }
    }

    /// The command for the next start.
    fn command(&self, at: usize, build: &Build) -> Command {
        let mut command = Command::new(&build.server);
        command.arg((self.starts + 1).to_string()).arg(self.directory(at)).arg(&self.urls[at]);
        command.args(&self.urls[..self.initial]);
        command.env("RAFTRING_TOKEN", TOKEN).env("APP_VERSION", self.app_version.to_string());
        command.env("RAFTRING_COMPRESSION", "all");
        match self.kind {
            Kind::WithoutShards => command.envs((at == REPLICA).then_some(("READ_REPLICA", "1"))),
            Kind::Everywhere => command.env("SHARDS", SHARDS.to_string()),
            Kind::Spread => command.env("SHARDS", SHARDS.to_string()).env("REPLICAS", "3"),
        };
        command
    }

    pub(crate) fn launch(&mut self, at: usize, build: &Build) {
        let mut command = self.command(at, build);
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let lines = self.local.spawn(at, &mut command).take_lines();
        self.starts += 1;
        self.outputs.insert(at, Output::read(lines, self.starts, self.acked.clone()));
    }

    /// Starts all initial members.
    pub(crate) fn launch_all(&mut self, build: &Build) {
        for at in 0..self.initial {
            self.launch(at, build);
        }
    }

    /// Restarts a member with its data directory. Even members stop gracefully, and odd ones are killed.
    pub(crate) fn restart(&mut self, at: usize, build: &Build) {
        if at.is_multiple_of(2) {
            self.stop(at);
        } else {
            self.kill(at);
        }
        self.launch(at, build);
    }

    #[track_caller]
    pub(crate) fn ask(&mut self, at: usize, command: &str) -> String {
        self.process(at).tell(command).expect("it reads");
        let reply = self.outputs[&at].replies.recv_timeout(PATIENCE);
        assert!(reply.is_ok(), "no reply to `{command}` from member {at}");
        reply.unwrap_or_default()
    }

    /// The `raftring-ctl` of a build, with member 0 as its endpoint.
    pub(crate) fn ctl(&self, build: &Build) -> Ctl {
        Ctl::new(&build.ctl, self, 0)
    }

    /// Removes a member through another one, waits until it has exited, and deletes its data directory.
    pub(crate) fn remove(&mut self, asked: usize, at: usize) {
        assert_eq!(self.ask(asked, &format!("remove {}", self.urls[at])), "done");
        self.wait_for_removal(at);
    }

    /// Waits until a removed member has exited, and deletes its data directory.
    pub(crate) fn wait_for_removal(&mut self, at: usize) {
        assert_eq!(self.wait(at).code(), Some(1), "`main` returns a failure");
        self.lose_disk(at);
    }

    pub(crate) fn transfer(&mut self, asked: usize, to: usize) {
        assert_eq!(self.ask(asked, &format!("transfer {}", self.urls[to])), "done");
    }

    /// A path that is deleted with the cluster, as an argument of a command.
    pub(crate) fn file(&self, name: &str) -> String {
        self.path(name).to_str().expect("UTF-8").to_owned()
    }

    /// Names a backup that the caller takes next.
    pub(crate) fn next_backup(&self) -> Backup {
        let acked = self.acked.since(0);
        Backup { path: self.file(&format!("{}.backup", acked.len())), acked }
    }

    pub(crate) fn backup(&mut self, at: usize) -> Backup {
        let backup = self.next_backup();
        assert_eq!(self.ask(at, &format!("backup {}", backup.path)), "done");
        backup
    }

    /// Replaces the cluster by one that today's crate has restored from a backup.
    pub(crate) fn restore(&mut self, backup: Backup, build: &Build) {
        for at in 0..self.initial {
            self.lose_disk(at);
        }
        self.acked = Acked::of(backup.acked);
        restore(self.directory(0), &self.config(0), File::open(backup.path).expect("a file"))
            .expect("a backup");
        self.launch_all(build);
    }

    /// The settings of an initial member.
    fn config(&self, at: usize) -> Config {
        Config::new("upgrade", &self.urls[at], &self.urls[..self.initial])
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

    /// The length of the state in the last snapshot that a member has begun to restore.
    pub(crate) fn restored(&self, at: usize) -> usize {
        self.outputs[&at].restored.load(Ordering::SeqCst)
    }

    /// Waits until the running members are the voters, have all replicas between them, and see nothing to move or repair.
    #[track_caller]
    pub(crate) fn settle(&mut self) {
        let running = self.running();
        let voters = Vec::from_iter(running.iter().map(|at| self.urls[*at].as_str())).join(" ");
        let replicas = if self.kind == Kind::Spread { 3 } else { running.len() };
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

    /// For each shard or for the only state: the command that reads it, and the start of its words.
    fn states(&self) -> Vec<(String, String)> {
        if self.kind == Kind::WithoutShards {
            return vec![("read".to_owned(), String::new())];
        }
        (0..SHARDS).map(|shard| (format!("read {shard}"), format!("{shard}/"))).collect()
    }

    /// Waits until each running member has acknowledged so many more writes, to each shard if it has shards.
    #[track_caller]
    pub(crate) fn wait_for_writes(&mut self, count: usize) {
        let before = self.acked.count();
        let states = self.states();
        wait_until("each member acknowledges writes", || {
            let acked = self.acked.since(before);
            let has_enough =
                |start: &str| acked.iter().filter(|word| word.starts_with(start)).count() >= count;
            let running = self.running();
            for &at in &running {
                self.assert_runs(at);
            }
            let mut prefixes = running.iter().map(|at| self.outputs[at].prefix);
            prefixes.all(|prefix| states.iter().all(|(_, start)| has_enough(&format!("{start}{prefix}-"))))
        });
    }

    /// Waits until all logs have been compacted, so that each data directory has snapshots and a log after them.
    #[track_caller]
    pub(crate) fn wait_for_snapshots(&mut self) {
        self.wait_for_writes(if self.kind == Kind::WithoutShards { 100 } else { 12 });
    }

    /// All members serve writes. Each reads every acknowledged write exactly once, and all in the same order.
    #[track_caller]
    pub(crate) fn check(&mut self) {
        self.wait_for_writes(if self.kind == Kind::WithoutShards { 10 } else { 2 });
        for (read, start) in self.states() {
            let mut earlier = String::new();
            for at in self.running() {
                let mut acked = self.acked.since(0);
                acked.retain(|word| word.starts_with(&start));
                let state = self.ask(at, &read);
                check_state(at, &state, &earlier, &acked);
                let stray = state.split(' ').find(|word| !word.starts_with(&start));
                assert_eq!(stray, None, "`{read}` at member {at} has the write of another shard");
                earlier = state;
            }
        }
    }
}

impl Deref for Cluster {
    type Target = ProcessCluster;

    fn deref(&self) -> &ProcessCluster {
        &self.local
    }
}

impl DerefMut for Cluster {
    fn deref_mut(&mut self) -> &mut ProcessCluster {
        &mut self.local
    }
}

/// Checks that the state of member `at` continues an `earlier` one of any member, and has each of the `acked` writes exactly once.
#[track_caller]
fn check_state(at: usize, state: &str, earlier: &str, acked: &[String]) {
    let history = Vec::from_iter(state.split_whitespace());
    let continues = history.starts_with(&Vec::from_iter(earlier.split_whitespace()));
    assert!(continues, "member {at} has another history:\n{state}\n{earlier}");
    let mut words = HashSet::new();
    for word in history {
        assert!(words.insert(word), "member {at} has applied {word} twice");
    }
    let lost: Vec<_> = acked.iter().filter(|word| !words.contains(word.as_str())).collect();
    assert!(lost.is_empty(), "member {at} has lost {lost:?}");
}
