//! Keys with etcd's revisions. Only the newest revision of a key is kept, because this server does not read
//! older revisions.

use std::collections::BTreeMap;
use std::ops::Bound;

use bytes::Bytes;

use super::Refusal;
use super::digest;
use super::leases::Leases;
use crate::etcd::mvccpb::KeyValue;

/// The keys, and the store's revision.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Store {
    pub(super) keys: BTreeMap<Bytes, KeyValue>,
    pub(super) revision: i64,
    /// Reads of older revisions are refused; -1 before the first compaction.
    pub(super) compacted: i64,
    /// The sum of all keys' digests.
    pub(super) digest: u64,
}

/// etcd's first revision: the first write has revision 2.
const FIRST_REVISION: i64 = 1;

impl Store {
    /// An empty store.
    pub(super) fn new(revision: i64, compacted: i64) -> Self {
        // A compaction does not need a write after it, but the revision is never below the compacted
        // revision.
        let revision = revision.max(compacted).max(FIRST_REVISION);
        Self { keys: BTreeMap::new(), revision, compacted, digest: 0 }
    }

    /// A range as in a request: an empty `end` selects only `key`, and a single zero byte all keys from `key`
    /// on.
    pub(super) fn range(&self, key: &[u8], end: &[u8]) -> impl Iterator<Item = &KeyValue> {
        let end = match end {
            [] => Bound::Included(key),
            [0] => Bound::Unbounded,
            // An end before the key is an empty range.
            end => Bound::Excluded(end.max(key)),
        };
        self.keys.range::<[u8], _>((Bound::Included(key), end)).map(|(_, kv)| kv)
    }

    pub(super) fn compact(&mut self, revision: i64) -> Result<(), Refusal> {
        self.check_revision(revision)?;
        if revision == self.compacted {
            return Err(Refusal::RevisionCompacted);
        }
        self.compacted = revision;
        Ok(())
    }

    /// Whether this revision could be read.
    pub(super) fn check_revision(&self, revision: i64) -> Result<(), Refusal> {
        if revision > self.revision {
            return Err(Refusal::RevisionFuture);
        }
        if revision < self.compacted {
            return Err(Refusal::RevisionCompacted);
        }
        Ok(())
    }

    /// Begins a write. Everything that is written until [`Write::end`] has one revision.
    pub(super) fn write<'a>(&'a mut self, leases: &'a mut Leases) -> Write<'a> {
        // Wraps as in Go: a database may hold any revision.
        Write { revision: self.revision.wrapping_add(1), changed: false, store: self, leases }
    }

    /// Adds a key that does not exist yet.
    pub(super) fn insert(&mut self, kv: KeyValue) {
        self.digest = self.digest.wrapping_add(digest::of_key(&kv));
        self.keys.insert(kv.key.clone(), kv);
    }
}

/// A transaction that writes.
pub(super) struct Write<'a> {
    pub(super) store: &'a mut Store,
    leases: &'a mut Leases,
    revision: i64,
    changed: bool,
}

impl Write<'_> {
    pub(super) fn put(&mut self, key: Bytes, value: Bytes, lease: i64) {
        let previous = self.remove(&key);
        let (create_revision, version) =
            previous.map_or((self.revision, 0), |kv| (kv.create_revision, kv.version));
        self.leases.attach(lease, &key);
        self.store.insert(KeyValue {
            key,
            create_revision,
            mod_revision: self.revision,
            version: version.wrapping_add(1),
            value,
            lease,
        });
        self.changed = true;
    }

    /// Deletes the keys of a range, and returns how many there were.
    pub(super) fn delete_range(&mut self, key: &[u8], end: &[u8]) -> u64 {
        let keys: Vec<Bytes> = self.store.range(key, end).map(|kv| kv.key.clone()).collect();
        keys.iter().for_each(|key| drop(self.remove(key)));
        self.changed |= !keys.is_empty();
        keys.len() as u64
    }

    /// Returns the revision after the write, which is incremented if anything was written.
    pub(super) fn end(self) -> i64 {
        if self.changed {
            self.store.revision = self.revision;
        }
        self.store.revision
    }

    fn remove(&mut self, key: &Bytes) -> Option<KeyValue> {
        let kv = self.store.keys.remove(key)?;
        self.store.digest = self.store.digest.wrapping_sub(digest::of_key(&kv));
        self.leases.detach(kv.lease, key);
        Some(kv)
    }
}
