//! The table of a transport's peers. Changes take a lock. Senders read a published copy, and write to no shared cache line.
//!
//! A change copies nothing. A new peer is missing from the copy, and a removal withdraws the copy, so senders then take the lock.
//! After as many such lookups as there are peers, a sender publishes a new copy. So a lookup pays for at most one entry of it.
//!
//! A sender may still find a peer that is being removed or moved. That peer refuses or reports the message, as it does for a sender
//! that has found it a moment earlier.

use std::borrow::Cow;
use std::ops::Deref;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, RwLockReadGuard, RwLockWriteGuard};

use arc_swap::{ArcSwap, Guard};
use rustc_hash::FxHashMap;

use crate::data_path::shared::peer::PeerShared;
use crate::id::MemberId;
use crate::sync::RwLock;

pub(crate) type Peers = FxHashMap<MemberId, Arc<PeerShared>>;

/// A recent copy of the table. It keeps its peers in memory, so hold it only for one run of messages.
pub(crate) type Published = Guard<Arc<Peers>>;

#[derive(Default)]
pub(crate) struct PeerTable {
    locked: RwLock<Peers>,
    published: ArcSwap<Peers>,
    /// How often a peer was found only under the lock, since the last change.
    misses: AtomicUsize,
}

/// The locked table.
pub(crate) struct PeersMut<'a> {
    peers: RwLockWriteGuard<'a, Peers>,
    table: &'a PeerTable,
}

impl PeerTable {
    pub(crate) fn read(&self) -> RwLockReadGuard<'_, Peers> {
        self.locked.read()
    }

    pub(crate) fn write(&self) -> PeersMut<'_> {
        PeersMut { peers: self.locked.write(), table: self }
    }

    #[inline]
    pub(crate) fn published(&self) -> Published {
        self.published.load()
    }

    #[inline]
    pub(crate) fn find<'p>(
        &self,
        published: &'p Published,
        id: MemberId,
    ) -> Option<Cow<'p, Arc<PeerShared>>> {
        published.get(&id).map(Cow::Borrowed).or_else(|| self.find_unpublished(id).map(Cow::Owned))
    }

    #[cold]
    fn find_unpublished(&self, id: MemberId) -> Option<Arc<PeerShared>> {
        let peers = self.read();
        let peer = peers.get(&id)?;
        // The lock is held, so no change comes between the copy and its publication.
        if self.misses.fetch_add(1, Ordering::Relaxed) + 1 == peers.len() {
            self.published.store(Arc::new(peers.clone()));
        }
        Some(Arc::clone(peer))
    }
}

impl Deref for PeersMut<'_> {
    type Target = Peers;

    fn deref(&self) -> &Peers {
        &self.peers
    }
}

impl PeersMut<'_> {
    /// Adds a peer, or replaces the one with its ID.
    pub(crate) fn insert(&mut self, peer: Arc<PeerShared>) {
        let has_replaced = self.peers.insert(peer.id, peer).is_some();
        self.note_change(has_replaced);
    }

    /// Takes out one peer, or all.
    pub(crate) fn take(&mut self, id: Option<MemberId>) -> Vec<Arc<PeerShared>> {
        let taken = match id {
            Some(id) => Vec::from_iter(self.peers.remove(&id)),
            None => Vec::from_iter(std::mem::take(&mut *self.peers).into_values()),
        };
        if !taken.is_empty() {
            self.note_change(true);
        }
        taken
    }

    fn note_change(&self, has_removed: bool) {
        self.table.misses.store(0, Ordering::Relaxed);
        if has_removed && !self.table.published().is_empty() {
            self.table.published.store(Arc::default());
        }
    }
}
