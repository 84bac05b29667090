//! The snapshots that a transport is receiving, and the received parts of interrupted transfers that can be
//! resumed.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use super::OwnedFile;
use super::files::HeldSink;
use crate::id::MemberId;
use crate::proto::snapshot::{Hasher, SnapshotIdentity};
use crate::sync::Mutex;

/// The number of parts that are kept. Each holds a file and its sink.
const PARTS_MAX: usize = 2;

/// The progress of a snapshot that is being received: `Transport::receiving_snapshots`.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub struct SnapshotProgress {
    /// The sender.
    pub peer: MemberId,
    /// The index of the snapshot, or 0 for the file of an engine.
    pub index: u64,
    /// Bytes of the database received so far.
    pub bytes: u64,
    /// The size of the database. Only raftring members send it in advance.
    pub size: Option<u64>,
}

#[derive(Default)]
pub(crate) struct Incoming {
    under_way: Mutex<Vec<Arc<Receiving>>>,
    parts: Mutex<Vec<PartialSnapshot>>,
}

pub(crate) struct Receiving {
    pub(crate) peer: MemberId,
    pub(crate) index: u64,
    pub(crate) size: Option<u64>,
    pub(crate) bytes: AtomicU64,
}

/// The received part of an interrupted snapshot.
pub(crate) struct PartialSnapshot {
    pub(crate) from: MemberId,
    pub(crate) index: u64,
    pub(crate) term: u64,
    /// The result of `Checksum::identify_part`.
    pub(crate) identity: SnapshotIdentity,
    pub(crate) sink: HeldSink,
    /// Has hashed the bytes of the part.
    pub(crate) hasher: Hasher,
    /// What the sink writes, if this is the file of an engine.
    pub(crate) file: Option<OwnedFile>,
    pub(crate) bytes: u64,
    pub(crate) until: Instant,
}

impl PartialSnapshot {
    /// Waits until the part takes no more space.
    pub(crate) async fn remove(self) {
        self.sink.release().await;
        if let Some(file) = self.file {
            file.removal.release().await;
        }
    }
}

impl Incoming {
    pub(crate) fn progress(&self) -> Vec<SnapshotProgress> {
        let progress = |receiving: &Arc<Receiving>| {
            let Receiving { peer, index, size, ref bytes } = **receiving;
            SnapshotProgress { peer, index, bytes: bytes.load(Ordering::Relaxed), size }
        };
        self.under_way.lock().iter().map(progress).collect()
    }

    pub(crate) fn begin(&self, receiving: Receiving) -> Arc<Receiving> {
        let receiving = Arc::new(receiving);
        self.under_way.lock().push(Arc::clone(&receiving));
        receiving
    }

    pub(crate) fn end(&self, receiving: &Arc<Receiving>) {
        self.under_way.lock().retain(|other| !Arc::ptr_eq(other, receiving));
    }

    /// Returns how many bytes of this snapshot from this member are kept.
    pub(crate) fn offset_of(&self, from: MemberId, identity: SnapshotIdentity) -> u64 {
        let parts = self.parts.lock();
        let kept = parts.iter().find(|part| part.from == from && part.identity == identity);
        kept.map_or(0, |part| part.bytes)
    }

    /// Keeps a part. Drops the oldest if there are too many.
    pub(crate) fn keep(&self, part: PartialSnapshot) {
        let mut parts = self.parts.lock();
        parts.retain(|other| other.from != part.from);
        if parts.len() >= PARTS_MAX {
            parts.remove(0);
        }
        parts.push(part);
    }

    /// Takes the part from this member. Its next transfer either resumes that part, or makes it needless.
    pub(crate) fn take(&self, from: MemberId) -> Option<PartialSnapshot> {
        self.parts.lock().extract_if(.., |part| part.from == from).next()
    }

    pub(crate) fn forget_before(&self, now: Instant) {
        self.parts.lock().retain(|part| part.until > now);
    }

    pub(crate) fn take_all(&self) -> Vec<PartialSnapshot> {
        std::mem::take(&mut self.parts.lock())
    }
}
