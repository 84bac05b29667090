//! An in-memory state machine, with its last snapshot in the file. The log has the later entries.

use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use serde::{Serialize, de::DeserializeOwned};

use super::snapshot::{Applied, Snapshot, is_postcard};
use super::{DiskError, Replaced, SNAPSHOT, Store, blocking, commit, put};

/// Clones share the state.
pub struct Machine<L, M, T> {
    applied: Arc<Mutex<Applied<L, M, T>>>,
    store: Store,
    index: fn(&L) -> u64,
    /// Locked while a snapshot is built or installed. openraft does both concurrently, and the older snapshot
    /// must not be persisted last.
    snapshots: Arc<tokio::sync::Mutex<()>>,
}

impl<L, M, T> Clone for Machine<L, M, T> {
    fn clone(&self) -> Self {
        let (applied, snapshots) = (Arc::clone(&self.applied), Arc::clone(&self.snapshots));
        Self { applied, store: self.store.clone(), index: self.index, snapshots }
    }
}

impl<L, M, T> fmt::Debug for Machine<L, M, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Machine").finish_non_exhaustive()
    }
}

impl<L, M, T> Machine<L, M, T>
where
    L: Clone + Serialize + DeserializeOwned + Send + 'static,
    M: Clone + Default + Serialize + DeserializeOwned + Send + 'static,
    T: Clone + Default + Serialize + DeserializeOwned + Send + 'static,
{
    /// Loads the last snapshot. `index` returns the index of an entry's id, and `E` is the type of the entries.
    pub fn open<E: Serialize + DeserializeOwned>(
        store: Store,
        index: fn(&L) -> u64,
    ) -> Result<Self, DiskError> {
        Applied::<L, M, T>::register_downgrade();
        let mut applied = Applied { last: None, membership: M::default(), state: T::default() };
        if let Some(data) = store.bytes(SNAPSHOT)? {
            applied = Applied::decode(&data)?;
            if is_postcard(&data) {
                drop(data);
                store.migrate::<E>(Some(&applied.clone().encode()?))?;
            }
        }
        store.replaced.send_replace(replaced(applied.last.as_ref(), index));
        Ok(Self { applied: Arc::new(Mutex::new(applied)), store, index, snapshots: Arc::default() })
    }

    /// Reads the state.
    pub fn read<R>(&self, read: impl FnOnce(&T) -> R) -> R {
        read(&self.applied.lock().unwrap_or_else(PoisonError::into_inner).state)
    }

    /// Fails after a panic with the lock held: a write may be half applied, and must not get into a snapshot.
    pub fn lock(&self) -> Result<MutexGuard<'_, Applied<L, M, T>>, DiskError> {
        self.applied.lock().map_err(|_| DiskError::Machine)
    }

    /// Takes and persists a snapshot of the current state.
    pub async fn build_snapshot(&self) -> Result<Snapshot<L, M>, DiskError> {
        let _alone = self.snapshots.lock().await;
        let this = self.clone();
        blocking(move || {
            let applied = this.lock()?.clone();
            let snapshot = Applied::<L, M, T>::snapshot(applied.encode()?)?;
            this.save(snapshot.last.as_ref(), &snapshot.data)?;
            Ok(snapshot)
        })
        .await
    }

    /// Persists another member's snapshot, and replaces the state with it.
    pub async fn install_snapshot(&self, mut data: Vec<u8>) -> Result<(), DiskError> {
        let _alone = self.snapshots.lock().await;
        let this = self.clone();
        let installed = blocking(move || {
            let applied: Applied<L, M, T> = Applied::decode(&data)?;
            if is_postcard(&data) {
                data = applied.clone().encode()?;
            }
            this.save(applied.last.as_ref(), &data)?;
            *this.lock()? = applied;
            Ok(())
        });
        installed.await.inspect_err(|_| _ = self.store.replaced.send_replace(Replaced::Failed))
    }

    fn save(&self, last: Option<&L>, data: &[u8]) -> Result<(), DiskError> {
        commit(&self.store.database, |change| put(change, SNAPSHOT, data))?;
        self.store.replaced.send_replace(replaced(last, self.index));
        Ok(())
    }

    /// Reads the last snapshot.
    pub async fn snapshot(&self) -> Result<Option<Snapshot<L, M>>, DiskError> {
        let store = self.store.clone();
        blocking(move || Ok(store.bytes(SNAPSHOT)?.map(Applied::<L, M, T>::snapshot).transpose()?)).await
    }
}

fn replaced<L>(last: Option<&L>, index: fn(&L) -> u64) -> Replaced {
    Replaced::Below(last.map_or(0, |last| index(last).saturating_add(1)))
}
