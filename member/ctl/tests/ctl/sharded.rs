//! Members with shards in this process, whose state machines can fail or wait.

use std::collections::BTreeMap;
use std::io::{self, BufRead, Write};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::time::Duration;
use std::{fs, thread};

use raftring_member::raftring::Transport;
use raftring_member::{Config, Entry, Layout, Sharded, Shards, StateMachine};
use raftring_testkit::{Process, wait_for};
use serde_json::Value;

use crate::fixtures::Site;

/// What a test injects into the state machines of one member.
#[derive(Default)]
pub(crate) struct Faults {
    pub(crate) panics: AtomicBool,
    pub(crate) adds_noise: AtomicBool,
    pub(crate) has_broken_digest: AtomicBool,
    pub(crate) refuses_snapshots: AtomicBool,
    pub(crate) holds_snapshots: AtomicBool,
    pub(crate) holds_queries: AtomicBool,
    /// The snapshots that have begun.
    pub(crate) snapshots: AtomicUsize,
}

/// All writes to one shard, one after the other.
pub(crate) struct Part(pub(crate) Vec<u8>, pub(crate) Arc<Faults>);

impl StateMachine for Part {
    type Answer = Vec<u8>;

    fn apply(&mut self, write: Entry<'_>) -> Vec<u8> {
        let is_poison = write.data.starts_with(b"poison") && self.1.panics.load(SeqCst);
        assert!(!is_poison, "a bad write{}", String::from_utf8_lossy(&write.data["poison".len()..]));
        self.0.extend(write.data);
        self.0.extend(self.1.adds_noise.load(SeqCst).then_some(b'~'));
        Vec::new()
    }

    fn save(&self, to: &mut dyn Write) -> io::Result<()> {
        self.1.snapshots.fetch_add(1, SeqCst);
        wait_for("the snapshot may go on", || (!self.1.holds_snapshots.load(SeqCst)).then_some(()));
        if self.1.refuses_snapshots.load(SeqCst) {
            return Err(io::Error::other("no snapshots today"));
        }
        to.write_all(&self.0)
    }

    fn restore(mut self, from: &mut dyn BufRead) -> io::Result<Self> {
        self.0.clear();
        from.read_to_end(&mut self.0).map(|_| self)
    }

    fn digest(&self) -> Option<u64> {
        assert!(!self.1.has_broken_digest.load(SeqCst), "a damaged page");
        Some(self.0.len() as u64)
    }
}

impl Sharded for Part {
    fn query(&self, query: &[u8]) -> Vec<u8> {
        wait_for("the query may go on", || (!self.1.holds_queries.load(SeqCst)).then_some(()));
        if query == b"nothing" { Vec::new() } else { self.0.clone() }
    }

    /// The whole state is one key.
    fn retain(&mut self, is_own: &dyn Fn(&[u8]) -> bool) -> io::Result<()> {
        if !is_own(&self.0) {
            self.0.clear();
        }
        Ok(())
    }
}

pub(crate) struct Running {
    pub(crate) shards: Shards<Part>,
    pub(crate) faults: Arc<Faults>,
}

impl Running {
    pub(crate) fn write(&self, shard: usize, data: impl Into<Vec<u8>>) {
        self.shards.all().nth(shard).expect("a shard").write(data).wait().expect("a write");
    }

    /// So each shard has another state than its last snapshot.
    pub(crate) fn write_all(&self) {
        let writes =
            Vec::from_iter(self.shards.all().map(|shard| shard.write(format!("{};", shard.number()))));
        writes.into_iter().for_each(|write| drop(write.wait().expect("a write")));
    }

    pub(crate) fn states(&self) -> Vec<Vec<u8>> {
        self.shards.all().map(|shard| shard.query("").wait().expect("a query")).collect()
    }
}

/// The directories are `prefix` and a number.
pub(crate) fn start(site: &Site, prefix: &str, members: usize, shards: u16) -> Vec<Running> {
    start_with(site, prefix, 0..members, Layout::everywhere(shards), |_, _| {})
}

/// The members before these run already.
pub(crate) fn start_with(
    site: &Site,
    prefix: &str,
    members: Range<usize>,
    layout: Layout,
    configure: impl Fn(usize, &mut Config),
) -> Vec<Running> {
    let start = |at: usize| {
        let mut config = site.config(at, if members.start > 0 { members.start } else { members.end });
        configure(at, &mut config);
        let faults = Arc::<Faults>::default();
        let (own, path) = (Arc::clone(&faults), site.path(&format!("{prefix}{at}")));
        let new = move |_, _: &Path| Ok(Part(Vec::new(), Arc::clone(&own)));
        (Shards::start(path, config, layout, new), faults)
    };
    let starts = Vec::from_iter(members.clone().map(start));
    starts
        .into_iter()
        .map(|(start, faults)| Running { shards: start.wait().expect("it starts"), faults })
        .collect()
}

/// Runs `body` while another thread repeats `step`.
pub(crate) fn under_load<T>(step: impl Fn() + Sync, body: impl FnOnce() -> T) -> T {
    struct EndsLoad<'a>(&'a AtomicBool);
    impl Drop for EndsLoad<'_> {
        fn drop(&mut self) {
            self.0.store(true, SeqCst);
        }
    }
    let has_ended = AtomicBool::new(false);
    thread::scope(|scope| {
        let _ends_load = EndsLoad(&has_ended);
        scope.spawn(|| {
            while !has_ended.load(SeqCst) {
                step();
                thread::sleep(Duration::from_millis(10));
            }
        });
        body()
    })
}

/// The sum of this member's samples of a metric whose labels contain `labels`.
pub(crate) fn metric(transport: &Transport, name: &str, labels: &str) -> f64 {
    let text = transport.metrics_text();
    let samples = text
        .lines()
        .filter(|line| line.starts_with(&format!("raftring_member_{name}{{")) && line.contains(labels));
    samples.filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok()).sum()
}

#[track_caller]
pub(crate) fn status_when(site: &Site, is_awaited: impl Fn(&Value) -> bool) -> Value {
    wait_for("the status changes", || Some(site.run("status --json").json()).filter(&is_awaited))
}

/// Starts a backup, and returns when it waits for a snapshot of this member.
pub(crate) fn begin_held_backup(site: &Site, member: &Running) -> Process {
    member.write_all();
    member.faults.snapshots.store(0, SeqCst);
    member.faults.holds_snapshots.store(true, SeqCst);
    let process = Process::spawn(site.command("backup file --json").stdout(Stdio::piped()));
    wait_for("a snapshot begins", || (member.faults.snapshots.load(SeqCst) > 0).then_some(()));
    process
}

pub(crate) fn contents(directory: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let paths = fs::read_dir(directory).expect("a directory").map(|entry| entry.expect("an entry").path());
    let read = |path: PathBuf| match path.is_dir() {
        true => contents(&path),
        false => BTreeMap::from([(path.clone(), fs::read(path).expect("a file"))]),
    };
    paths.flat_map(read).collect()
}
