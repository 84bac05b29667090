//! Leases and their attached keys. The leader decides by its clock when a lease expires
//! (`crate::etcd::peer::leases`); here the expiry is an entry.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::Refusal;
use crate::etcd::mvccpb;

/// A lease that was granted and not revoked.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(crate) struct Lease {
    /// Seconds.
    pub(crate) ttl_s: i64,
    /// Seconds that were left at a leader's last checkpoint; 0 if there was none since the last renewal.
    pub(crate) remaining_s: i64,
    pub(crate) keys: BTreeSet<Bytes>,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) struct Leases {
    pub(super) by_id: BTreeMap<i64, Lease>,
    /// Shorter TTLs are extended to this.
    ttl_s_min: i64,
}

/// etcd's limit, 285 years.
const TTL_S_MAX: i64 = 9_000_000_000;

/// With etcd's default election timeout: see `Settings::lease_ttl_s_min`.
const TTL_S_MIN: i64 = 2;

impl Default for Leases {
    fn default() -> Self {
        Self { by_id: BTreeMap::new(), ttl_s_min: TTL_S_MIN }
    }
}

impl Leases {
    /// Also extends the existing leases, as an etcd member does at startup.
    pub(super) fn set_ttl_min(&mut self, ttl_s: i64) {
        self.ttl_s_min = ttl_s;
        self.by_id.values_mut().for_each(|lease| lease.ttl_s = lease.ttl_s.max(ttl_s));
    }

    /// Returns the seconds that are granted.
    pub(super) fn grant(&mut self, id: i64, ttl_s: i64) -> Result<i64, Refusal> {
        if id == 0 {
            return Err(Refusal::LeaseNotFound);
        }
        if ttl_s > TTL_S_MAX {
            return Err(Refusal::LeaseTtlTooLarge);
        }
        if self.by_id.contains_key(&id) {
            return Err(Refusal::LeaseExists);
        }
        let ttl_s = ttl_s.max(self.ttl_s_min);
        self.by_id.insert(id, Lease { ttl_s, ..Lease::default() });
        Ok(ttl_s)
    }

    /// Restores a lease from a snapshot.
    pub(super) fn restore(&mut self, lease: mvccpb::Lease) {
        let (ttl_s, remaining_s) = (lease.ttl, lease.remaining_ttl);
        self.by_id.insert(lease.id, Lease { ttl_s, remaining_s, keys: BTreeSet::new() });
    }

    pub(super) fn attach(&mut self, id: i64, key: &Bytes) {
        if let Some(lease) = self.by_id.get_mut(&id) {
            lease.keys.insert(key.clone());
        }
    }

    pub(super) fn detach(&mut self, id: i64, key: &Bytes) {
        if let Some(lease) = self.by_id.get_mut(&id) {
            lease.keys.remove(key);
        }
    }
}
