//! Frees space in a shared database and measures its replicas, in rounds on a separate thread.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use super::database::Database;
use super::pool::{Pool, PoolSize, Task};
use crate::error::{catching, lock};
use crate::shards::router::Router;
use crate::shards::storage::replica_keys::PublishedKeys;
use crate::{Failure, ReplicaKey, Sharded};

pub(super) struct Sweeper<S: Sharded> {
    database: Arc<Database<S>>,
    router: Arc<Router<S>>,
    keys: PublishedKeys,
    thread: Arc<Pool>,
    is_in_round: AtomicBool,
    /// The member stops, so a round ends early.
    is_closed: AtomicBool,
    /// True if the last round has failed, so that only the first failure is logged.
    has_failed: AtomicBool,
    sizes: Mutex<BTreeMap<ReplicaKey, u64>>,
}

impl<S: Sharded> Sweeper<S> {
    pub(super) fn new(
        database: &Arc<Database<S>>,
        router: &Arc<Router<S>>,
        keys: PublishedKeys,
    ) -> Arc<Self> {
        Arc::new(Self {
            database: Arc::clone(database),
            router: Arc::clone(router),
            keys,
            thread: Pool::new("raft-sweep", PoolSize { usual: 1, most: 1 }),
            is_in_round: false.into(),
            is_closed: false.into(),
            has_failed: false.into(),
            sizes: Mutex::default(),
        })
    }

    /// Does nothing while the last round runs. `open` has the keys of the replicas that run.
    pub(super) fn begin_round(self: &Arc<Self>, open: Vec<ReplicaKey>) {
        // The pool tries again if the system had no thread for it.
        self.thread.tick();
        if !self.is_in_round.swap(true, SeqCst) {
            let this = Arc::clone(self);
            self.thread.run([Box::new(move || this.run_round(&open)) as Task]);
        }
    }

    /// Returns when the present round has ended.
    pub(super) fn finish(&self, tick: Duration) {
        self.is_closed.store(true, SeqCst);
        self.thread.finish_all(tick);
    }

    /// The bytes of a replica's rows at the last round, if the database tells them.
    pub(super) fn size_of(&self, key: ReplicaKey) -> Option<u64> {
        lock(&self.sizes).get(&key).copied()
    }

    fn run_round(&self, open: &[ReplicaKey]) {
        let measure = || Ok(open.iter().filter_map(|key| Some((*key, self.database.size(*key)?))).collect());
        let sizes = catching(measure).unwrap_or_default();
        *lock(&self.sizes) = sizes;
        let deleted = catching(|| self.delete_former_replicas());
        let freed = catching(|| self.keep_room());
        let had_failed = self.has_failed.swap(deleted.is_err() || freed.is_err(), SeqCst);
        let logger = &self.router.config().logger;
        match (deleted, freed) {
            (Err(failure), _) if !had_failed => slog::warn!(
                logger,
                "the rows of former replicas cannot be deleted from the database, and keep their space: {}",
                failure.reason()
            ),
            (_, Err(failure)) if !had_failed => {
                slog::warn!(logger, "the database cannot free its space: {}", failure.reason());
            }
            _ => {}
        }
        self.is_in_round.store(false, SeqCst);
    }

    fn delete_former_replicas(&self) -> Result<(), Failure> {
        let is_stopping = || self.is_closed.load(SeqCst);
        Ok(self.database.sweep(self.keys.get(), &self.router.config().logger, is_stopping)?)
    }

    fn keep_room(&self) -> Result<(), Failure> {
        let disk = self.router.registry().disk();
        disk.publish_database_room(self.database.room_needed());
        if disk.is_short() && !self.is_closed.load(SeqCst) {
            self.database.free_space()?;
        }
        Ok(())
    }
}
