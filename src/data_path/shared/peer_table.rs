//! The table of a transport's peers. Changes take a lock. Senders read a published copy, and write to no shared cache line.
//!
//! A sender may still find a peer that is being removed or moved. That peer refuses or reports the message, as it does for a sender
//! that has found it a moment earlier.

use std::borrow::Cow;
use std::ops::{Deref, DerefMut};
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
}

/// The locked table. Dropping this publishes its changes.
pub(crate) struct PeersMut<'a> {
    peers: RwLockWriteGuard<'a, Peers>,
    published: &'a ArcSwap<Peers>,
    is_changed: bool,
}

impl PeerTable {
    pub(crate) fn read(&self) -> RwLockReadGuard<'_, Peers> {
        self.locked.read()
    }

    pub(crate) fn write(&self) -> PeersMut<'_> {
        PeersMut { peers: self.locked.write(), published: &self.published, is_changed: false }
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

    /// A core may start a peer, and the application may answer it, before `add_peer` has published it.
    #[cold]
    fn find_unpublished(&self, id: MemberId) -> Option<Arc<PeerShared>> {
        self.read().get(&id).cloned()
    }
}

impl Deref for PeersMut<'_> {
    type Target = Peers;

    fn deref(&self) -> &Peers {
        &self.peers
    }
}

impl DerefMut for PeersMut<'_> {
    fn deref_mut(&mut self) -> &mut Peers {
        self.is_changed = true;
        &mut self.peers
    }
}

impl PeersMut<'_> {
    /// Publishes the changes now. Call this before anything reports them, so that a later send finds them.
    pub(crate) fn publish(&mut self) {
        if std::mem::take(&mut self.is_changed) {
            self.published.store(Arc::new(self.peers.clone()));
        }
    }
}

impl Drop for PeersMut<'_> {
    fn drop(&mut self) {
        self.publish();
    }
}
