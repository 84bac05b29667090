//! Saves the states of the kept replicas into their directories, one after another.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex};

use rustix::fs::FlockOperation::NonBlockingLockExclusive;

use super::states::States;
use crate::apply::progress::Saving;
use crate::disk::Dir as _;
use crate::error::catching;
use crate::shards::storage::names::{STATE, replica_of};
use crate::shards::storage::replica_keys::PublishedKeys;
use crate::shards::storage::{kept_state, set_aside};
use crate::system::directory::Directory;
use crate::wire::ids::ReplicaId;
use crate::{Config, Failure, Sharded};

/// A save that has failed is repeated when the room has grown by its size divided by this, or the directory has changed.
const RETRY_GROWTH_DIVISOR: u64 = 8;

pub(super) struct Keeper<S> {
    config: Config,
    data: Directory,
    states: Arc<States<S>>,
    keys: PublishedKeys,
    /// By the name of the replica's marker. A round holds the lock.
    failures: Mutex<BTreeMap<String, FailedSave>>,
}

#[derive(Default)]
struct FailedSave {
    room: u64,
    directory_bytes: u64,
}

impl FailedSave {
    /// A directory that is being copied back must keep its size for one round.
    fn is_retry_due(&mut self, room: u64, dir: &Directory) -> bool {
        let directory_bytes = dir.total_bytes();
        if directory_bytes != self.directory_bytes {
            *self = Self { room: 0, directory_bytes };
            return false;
        }
        room - room / RETRY_GROWTH_DIVISOR > self.room
    }
}

impl<S: Sharded> Keeper<S> {
    pub(super) fn new(config: Config, data: Directory, states: Arc<States<S>>, keys: PublishedKeys) -> Self {
        Self { config, data, states, keys, failures: Mutex::default() }
    }

    /// A member that was removed has set its replicas aside, and needs no room for anything else.
    pub(super) fn finish(self: Arc<Self>, failure: Option<&Failure>) {
        if matches!(failure, Some(Failure::Removed)) {
            let _ = self.save_all(|| u64::MAX, &Arc::default());
        }
    }

    /// `room` returns the bytes that a state may take, and `saving` cancels the round. The next round retries after an error.
    pub(super) fn save_all(&self, room: impl Fn() -> u64, saving: &Arc<Saving>) -> io::Result<()> {
        let Ok(mut failures) = self.failures.try_lock() else { return Ok(()) };
        for (shard, id) in set_aside::list_unsaved(&self.data)? {
            let marker = set_aside::unsaved_name(shard, id);
            let Some(name) = set_aside::find_directory(&self.data, shard, id)? else {
                // Without a shared database, the state has left with its directory.
                if self.states.database().is_none() {
                    self.data.remove(&marker)?;
                }
                failures.insert(marker, FailedSave::default());
                continue;
            };
            let room = room();
            let dir = self.data.child(&name);
            if replica_of(&name).is_some()
                || failures.get_mut(&marker).is_some_and(|it| !it.is_retry_due(room, &dir))
            {
                continue;
            }
            let saved = match dir.lock_state(NonBlockingLockExclusive) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => continue,
                _exclusive => catching(|| self.save(&dir, shard, id, room, saving)),
            };
            saving.check()?;
            if let Err(failure) = saved {
                let cause = failure.reason();
                slog::warn!(
                    self.config.logger,
                    "the state of {} is not saved, and stays where it is: {}",
                    name,
                    cause
                );
                failures.insert(marker, FailedSave { room, directory_bytes: dir.total_bytes() });
                continue;
            }
            self.data.remove(&marker)?;
            if failures.remove(&marker).is_some() {
                slog::warn!(
                    self.config.logger,
                    "the state of {} is saved now, and the directory may be moved away",
                    name
                );
            }
        }
        Ok(())
    }

    fn save(
        &self,
        dir: &Directory,
        shard: u16,
        id: ReplicaId,
        room: u64,
        saving: &Arc<Saving>,
    ) -> Result<(), Failure> {
        if room == 0 {
            return Err(io::Error::new(io::ErrorKind::StorageFull, "there is no room for it").into());
        }
        let open = || self.states.open(shard, self.keys.get().of(shard, id), &dir.child(STATE));
        let reserve = dir.free_bytes()?.saturating_sub(room);
        kept_state::save(dir, open, self.config.app_version, reserve, Arc::clone(saving))
    }
}
