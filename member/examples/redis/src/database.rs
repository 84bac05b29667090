//! The database of a member: one tree for each replica, with shared caches, one budget for memtables, and two threads that flush
//! and compact.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, Weak};
use std::thread::{self, JoinHandle, Thread};
use std::time::{Duration, Instant};
use std::{fs, io};

use raftring_member::{ReplicaKey, SharedDatabase};

use crate::rows::Rows;
use crate::store::Store;
use crate::tree::{Shared, Tree};
use crate::{free_bytes, lock, migration};

/// The trees share this much memory for their memtables. As much again may wait for its flush.
const MEMTABLES_BYTES: u64 = 32 << 20;

/// A tree is rewritten when its size divided by the first number is garbage. On a disk that is filling, the second one counts.
const GARBAGE_DIVISOR: u64 = 2;
const GARBAGE_DIVISOR_IF_FILLING: u64 = 8;

/// A tree is not rewritten for less than this.
const GARBAGE_BYTES_MIN: u64 = 128 << 10;

/// The time between two searches for garbage.
const GARBAGE_INTERVAL: Duration = Duration::from_secs(10);

/// `free_space` begins no further compaction after this time, because a stop waits for it.
const FREEING_TIME_MAX: Duration = Duration::from_secs(5);

/// The pause while a deletion waits for a flush or a compaction of its tree.
const DELETION_PAUSE: Duration = Duration::from_millis(10);

pub(crate) struct Database {
    forest: Arc<Forest>,
    flusher: Thread,
    threads: Vec<JoinHandle<()>>,
}

/// The open trees.
struct Forest {
    dir: PathBuf,
    shared: Shared,
    trees: Mutex<BTreeMap<ReplicaKey, Arc<Tree>>>,
    /// The size at which each tree seals its memtable.
    memtable_bytes: Arc<AtomicU64>,
    is_closed: AtomicBool,
}

impl Database {
    pub(crate) fn open(dir: &Path) -> io::Result<Self> {
        let forest = Arc::new(Forest {
            dir: dir.join("trees"),
            shared: Shared::new(),
            trees: Mutex::default(),
            memtable_bytes: Arc::new(MEMTABLES_BYTES.into()),
            is_closed: false.into(),
        });
        let compactor = spawn("compact", &forest, Forest::keep_compact)?;
        let to_wake = compactor.thread().clone();
        let flusher = spawn("flush", &forest, move |forest| forest.keep_flushed(&to_wake))?;
        let database = Self { forest, flusher: flusher.thread().clone(), threads: vec![flusher, compactor] };
        migration::prepare(dir, &database.forest.dir, |key| database.rows(key))?;
        Ok(database)
    }

    fn rows(&self, key: ReplicaKey) -> io::Result<Rows> {
        let memtable_bytes = Arc::clone(&self.forest.memtable_bytes);
        Ok(Rows::new(self.forest.tree(key)?, memtable_bytes, self.flusher.clone()))
    }
}

fn spawn(
    name: &str,
    forest: &Arc<Forest>,
    work: impl FnOnce(&Forest) + Send + 'static,
) -> io::Result<JoinHandle<()>> {
    let forest = Arc::clone(forest);
    thread::Builder::new().name(name.to_owned()).spawn(move || work(&forest))
}

impl Drop for Database {
    fn drop(&mut self) {
        self.forest.is_closed.store(true, Relaxed);
        for thread in self.threads.drain(..) {
            thread.thread().unpark();
            let _ = thread.join();
        }
    }
}

impl SharedDatabase for Database {
    type State = Store;

    fn open(&self, _shard: u16, key: ReplicaKey) -> io::Result<Store> {
        self.rows(key).map(Store::new)
    }

    fn replicas(&self) -> io::Result<Vec<ReplicaKey>> {
        let mut keys = Vec::new();
        for entry in fs::read_dir(&self.forest.dir)? {
            let number = u64::from_str_radix(&entry?.file_name().to_string_lossy(), 16);
            keys.extend(number.map(|number| ReplicaKey(number.to_be_bytes())));
        }
        Ok(keys)
    }

    fn delete(&self, key: ReplicaKey) -> io::Result<()> {
        let mut tree = self.forest.change_trees(|trees| trees.remove(&key));
        // Once the tree is unwrapped, no other thread can get it again.
        while let Some(Err(in_use)) = tree.map(Arc::try_unwrap) {
            tree = Some(in_use);
            thread::sleep(DELETION_PAUSE);
        }
        fs::remove_dir_all(self.forest.dir.join(key.to_string()))
    }

    fn size(&self, key: ReplicaKey) -> Option<u64> {
        lock(&self.forest.trees).get(&key).map(|tree| tree.live_bytes())
    }

    fn room_needed(&self) -> u64 {
        let largest = self.forest.each_tree().map(|tree| tree.table_bytes()).max().unwrap_or(0);
        largest + self.forest.each_tree().map(|tree| tree.memtable_bytes()).sum::<u64>()
    }

    fn free_space(&self) -> io::Result<()> {
        let began = Instant::now();
        // At a start no tree is open yet. Opening one deletes the files of an interrupted compaction.
        let mut trees = Vec::from_iter(self.replicas()?.into_iter().flat_map(|key| self.forest.tree(key)));
        trees.sort_by_cached_key(|tree| Reverse(tree.garbage_bytes()));
        for tree in trees.iter().take_while(|_| began.elapsed() < FREEING_TIME_MAX) {
            self.forest.collect_garbage(tree, GARBAGE_DIVISOR_IF_FILLING);
        }
        Ok(())
    }
}

impl Forest {
    /// Opens or creates the tree of a replica.
    fn tree(&self, key: ReplicaKey) -> io::Result<Arc<Tree>> {
        self.change_trees(|trees| {
            if let Some(tree) = trees.get(&key) {
                return Ok(Arc::clone(tree));
            }
            let tree = Tree::open(&self.dir.join(key.to_string()), &self.shared).map_err(io::Error::other)?;
            fs::File::open(&self.dir)?.sync_all()?;
            Ok(Arc::clone(trees.entry(key).or_insert_with(|| Arc::new(tree))))
        })
    }

    fn change_trees<T>(&self, change: impl FnOnce(&mut BTreeMap<ReplicaKey, Arc<Tree>>) -> T) -> T {
        let mut trees = lock(&self.trees);
        let result = change(&mut trees);
        self.memtable_bytes.store(MEMTABLES_BYTES / trees.len().max(1) as u64, Relaxed);
        result
    }

    /// The iterator keeps one tree at a time alive, and ends early when the database is closed.
    fn each_tree(&self) -> impl Iterator<Item = Arc<Tree>> {
        let trees = Vec::from_iter(lock(&self.trees).values().map(Arc::downgrade));
        trees
            .into_iter()
            .take_while(|_| !self.is_closed.load(Relaxed))
            .filter_map(|tree| Weak::upgrade(&tree))
    }

    /// A writer wakes this thread when it has sealed a memtable.
    fn keep_flushed(&self, compactor: &Thread) {
        while !self.is_closed.load(Relaxed) {
            self.each_tree().for_each(|tree| tree.flush());
            compactor.unpark();
            thread::park();
        }
    }

    fn keep_compact(&self) {
        let mut next_search = Instant::now();
        while !self.is_closed.load(Relaxed) {
            let mut has_worked = false;
            for tree in self.each_tree() {
                has_worked |= self.has_room(tree.table_bytes()) && tree.compact();
            }
            if Instant::now() >= next_search {
                for tree in self.each_tree() {
                    self.collect_garbage(&tree, GARBAGE_DIVISOR);
                }
                next_search = Instant::now() + GARBAGE_INTERVAL;
            }
            if !has_worked {
                thread::park_timeout(GARBAGE_INTERVAL);
            }
        }
    }

    /// Rewrites the tree if that frees a large enough share of it, and the disk has room for the rest.
    fn collect_garbage(&self, tree: &Tree, divisor: u64) {
        tree.recount_if_due();
        let rest = tree.live_bytes() + tree.memtable_bytes() + GARBAGE_BYTES_MIN;
        if tree.garbage_bytes() > GARBAGE_BYTES_MIN.max(tree.table_bytes() / divisor) && self.has_room(rest) {
            tree.compact_fully();
        }
    }

    fn has_room(&self, bytes: u64) -> bool {
        free_bytes(&self.dir).is_ok_and(|free| free > bytes)
    }
}
