//! The log and the state of one member, in memory. Nothing here concerns the transport.

use std::collections::{BTreeMap, BTreeSet};

use raft::GetEntriesContext;
use raft::prelude::{Entry, RaftState, Snapshot, Storage};
use raft::storage::MemStorage;

/// The addresses are replicated, so a snapshot brings them to a member that has missed a change.
#[derive(Clone, Default, serde::Deserialize, serde::Serialize)]
pub(crate) struct State {
    pub(crate) urls: BTreeMap<u64, String>,
    pub(crate) removed: BTreeSet<u64>,
    pub(crate) words: BTreeSet<String>,
}

#[derive(Default)]
pub(crate) struct Store {
    pub(crate) log: MemStorage,
    pub(crate) state: State,
    pub(crate) applied: u64,
}

impl Store {
    /// The first member begins with a snapshot, so each later one gets a snapshot too.
    pub(crate) fn of_first_member(id: u64, url: String) -> raft::Result<Self> {
        let mut snapshot = Snapshot::default();
        let metadata = snapshot.mut_metadata();
        metadata.index = 1;
        metadata.term = 1;
        metadata.mut_conf_state().voters = vec![id];
        let mut store = Self { applied: 1, ..Self::default() };
        store.state.urls.insert(id, url);
        store.log.wl().apply_snapshot(snapshot)?;
        Ok(store)
    }
}

impl Storage for Store {
    fn initial_state(&self) -> raft::Result<RaftState> {
        self.log.initial_state()
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        bytes_max: impl Into<Option<u64>>,
        context: GetEntriesContext,
    ) -> raft::Result<Vec<Entry>> {
        self.log.entries(low, high, bytes_max, context)
    }

    fn term(&self, index: u64) -> raft::Result<u64> {
        self.log.term(index)
    }

    fn first_index(&self) -> raft::Result<u64> {
        self.log.first_index()
    }

    fn last_index(&self) -> raft::Result<u64> {
        self.log.last_index()
    }

    fn snapshot(&self, _index_min: u64, _to: u64) -> raft::Result<Snapshot> {
        let mut snapshot = Snapshot::default();
        snapshot.set_data(crate::wire::owned(&postcard::to_vec(&self.state).expect("it serializes")));
        let metadata = snapshot.mut_metadata();
        metadata.index = self.applied;
        metadata.term = self.term(self.applied)?;
        metadata.set_conf_state(self.initial_state()?.conf_state);
        Ok(snapshot)
    }
}
