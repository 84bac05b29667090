//! An in-memory state machine, with its last snapshot in the file. The log has the later entries.

use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::{DiskError, Replaced, SNAPSHOT, Store, blocking, commit, decode, encode, put};

/// The applied state of a member, with one openraft version's types for a log id and a membership. Its
/// encoding is the data of a snapshot.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Applied<L, M, T> {
    /// The last applied entry.
    pub last: Option<L>,
    /// The last membership.
    pub membership: M,
    /// The state of the application.
    pub state: T,
}

/// A durable snapshot.
#[derive(Debug)]
pub struct Snapshot<L, M> {
    /// The last entry in the snapshot.
    pub last: Option<L>,
    /// The last membership in the snapshot.
    pub membership: M,
    /// An encoded [`Applied`].
    pub data: Vec<u8>,
}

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
    /// Loads the last snapshot. `index` returns the index of an entry's id.
    pub fn open(store: Store, index: fn(&L) -> u64) -> Result<Self, DiskError> {
        let empty = || Applied { last: None, membership: M::default(), state: T::default() };
        let applied = store.load(SNAPSHOT)?.unwrap_or_else(empty);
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
            let data = encode(&applied)?;
            this.save(applied.last.as_ref(), &data)?;
            Ok(Snapshot { last: applied.last, membership: applied.membership, data })
        })
        .await
    }

    /// Persists another member's snapshot, and replaces the state with it.
    pub async fn install_snapshot(&self, data: Vec<u8>) -> Result<(), DiskError> {
        let _alone = self.snapshots.lock().await;
        let this = self.clone();
        let installed = blocking(move || {
            let applied: Applied<L, M, T> = decode(&data)?;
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
        blocking(move || {
            let Some(data) = store.bytes(SNAPSHOT)? else { return Ok(None) };
            let (last, membership) = decode(&data)?;
            Ok(Some(Snapshot { last, membership, data }))
        })
        .await
    }
}

fn replaced<L>(last: Option<&L>, index: fn(&L) -> u64) -> Replaced {
    Replaced::Below(last.map_or(0, |last| index(last).saturating_add(1)))
}
