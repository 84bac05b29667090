//! Restores and digests of large states.

use std::hash::{DefaultHasher, Hasher};
use std::io::{self, BufRead, Write};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, RwLock};
use std::time::Duration;
use std::{fs, thread};

use raftring_member::{
    Entry, FrozenView, Layout, LocalCluster, Sharded, Shards, StateMachine, restore, split_backup,
};
use raftring_testkit::eventually;

use super::splits::{backup, config};
use super::{Counters, configure, text};
use crate::cluster::Site;
use crate::erased::ErasedShard;

/// What the states of a test share.
#[derive(Default)]
struct Probe {
    restoring: AtomicUsize,
    most_restoring: AtomicUsize,
    synced_restores: AtomicUsize,
    /// The views that have begun. Each waits while the gate is locked.
    views: AtomicUsize,
    gate: RwLock<()>,
}

/// A state like one in a database.
#[derive(Default)]
struct Large {
    counters: Counters,
    is_unsynced_restore: bool,
    probe: Arc<Probe>,
}

impl Large {
    fn erased(probe: &Arc<Probe>) -> ErasedShard {
        ErasedShard::shard(Self { probe: Arc::clone(probe), ..Self::default() })
    }
}

impl StateMachine for Large {
    type Answer = Vec<u8>;

    fn apply(&mut self, write: Entry<'_>) -> Vec<u8> {
        self.counters.apply(write)
    }

    fn save(&self, to: &mut dyn Write) -> io::Result<()> {
        self.counters.save(to)
    }

    fn restore(self, from: &mut dyn BufRead) -> io::Result<Self> {
        Ok(Self { counters: self.counters.restore(from)?, ..self })
    }

    fn applied(&self) -> u64 {
        if self.is_unsynced_restore { u64::MAX } else { 0 }
    }

    fn sync_applied(&mut self) -> io::Result<bool> {
        self.probe.synced_restores.fetch_add(std::mem::take(&mut self.is_unsynced_restore).into(), SeqCst);
        Ok(false)
    }

    fn frozen_view(&self) -> Option<FrozenView> {
        let (counters, probe) = (self.counters.clone(), Arc::clone(&self.probe));
        Some(Box::new(move |to| {
            probe.views.fetch_add(1, SeqCst);
            drop(probe.gate.read());
            counters.save(to)
        }))
    }

    fn digest_hasher(&self) -> Option<Box<dyn Hasher + Send>> {
        // All members of a test are one build.
        Some(Box::new(DefaultHasher::new()))
    }
}

impl Sharded for Large {
    fn query(&self, query: &[u8]) -> Vec<u8> {
        self.counters.query(query)
    }

    fn restore_own(self, from: &mut dyn BufRead, is_own: &dyn Fn(&[u8]) -> bool) -> io::Result<Self> {
        let probe = Arc::clone(&self.probe);
        probe.most_restoring.fetch_max(probe.restoring.fetch_add(1, SeqCst) + 1, SeqCst);
        // The pool of the state machines would grow after two ticks.
        thread::sleep(Duration::from_millis(250));
        let counters = self.counters.restore_own(from, is_own)?;
        probe.restoring.fetch_sub(1, SeqCst);
        Ok(Self { counters, is_unsynced_restore: true, ..self })
    }
}

fn links_of_snapshots(dir: &Path) -> Vec<u64> {
    let replicas = fs::read_dir(dir).expect("a directory").flatten();
    let files = replicas.flat_map(|replica| fs::read_dir(replica.path())).flatten().flatten();
    let snapshots = files.filter(|file| file.path().to_string_lossy().contains("/shard-"));
    snapshots
        .filter(|file| file.file_name().to_string_lossy().ends_with(".snap.db"))
        .map(|file| file.metadata().expect("a file").nlink())
        .collect()
}

#[test]
#[ignore = "long"]
fn split_shards_share_their_files_and_a_few_at_a_time_are_restored_and_synced() {
    let site = Site::new(1);
    let config = config(&site, 0);
    restore(site.dir(0), &config, split_backup(backup(), 32).expect("a multiple")).expect("a backup");
    assert_eq!(links_of_snapshots(&site.dir(0)), [4; 32]);

    let probe = Arc::<Probe>::default();
    let shared = Arc::clone(&probe);
    let open = move |_, _: &Path| Ok(Large::erased(&shared));
    let _member = Shards::open(site.dir(0), config, Layout::spread(32, 3), open).expect("a member");
    eventually(|| probe.synced_restores.load(SeqCst) == 32);
    assert!(probe.most_restoring.load(SeqCst) <= 4, "{:?}", probe.most_restoring);
}

/// Runs `compare` until a view waits at the gate, and then `write`.
fn write_during_check(probe: &Probe, compare: impl FnOnce() + Send, write: impl FnOnce()) {
    thread::scope(|scope| {
        let _gate = probe.gate.write();
        let views = probe.views.load(SeqCst);
        scope.spawn(compare);
        eventually(|| probe.views.load(SeqCst) > views);
        write();
    });
}

#[test]
fn a_shard_serves_while_its_digest_is_computed() {
    let probe = Arc::<Probe>::default();
    let shared = Arc::clone(&probe);
    let open = move |_, _: &Path| Ok(Large::erased(&shared));
    let cluster = LocalCluster::start_sharded(1, Layout::spread(1, 3), |_, config| configure(config), open);
    let cluster = cluster.expect("a cluster");
    let shard = cluster.member(0).of("a");
    write_during_check(
        &probe,
        || cluster.assert_equal_replicas(),
        || {
            assert_eq!(shard.submit("a").wait().map(text), Ok("1".to_owned()));
            assert_eq!(shard.query("").wait().map(text), Ok("a\n".to_owned()));
        },
    );
}

#[test]
fn a_member_serves_while_its_digest_is_computed() {
    let probe = Arc::<Probe>::default();
    let shared = Arc::clone(&probe);
    let cluster =
        LocalCluster::start_with(1, |_, config| configure(config), move |_: &Path| Large::erased(&shared));
    let cluster = cluster.expect("a cluster");
    write_during_check(
        &probe,
        || cluster.assert_equal_replicas(),
        || assert_eq!(cluster.member(0).write("a").wait().map(text), Ok("1".to_owned())),
    );
}
