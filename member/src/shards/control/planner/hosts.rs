//! The hosts are the members that can have replicas: those that are neither leaving nor absent. This computes
//! their zones and quotas.
//!
//! The planner refers to a host by its index in [`Hosts::all`].

use std::cmp::Reverse;

use crate::shards::table::{Placed, Row, Table};
use crate::wire::ids::{MemberId, ReplicaId};

pub(super) struct Host {
    pub(super) id: MemberId,
    /// The index of the first host in the same zone. A host without a zone counts as a zone by itself.
    pub(super) zone: usize,
    /// How many replicas the host has once the replica moves that have begun are done.
    pub(super) load: usize,
    /// How many replicas the host should have.
    quota: usize,
}

pub(super) struct Hosts {
    /// The hosts in the order of their ids.
    pub(super) all: Vec<Host>,
    /// The number of replicas of each shard: the replication factor, or the number of hosts if that is less.
    pub(super) replicas: usize,
    /// The most replicas of one shard in one zone. That is a minority if there are enough zones.
    pub(super) zone_max: usize,
}

impl Host {
    /// How many replicas the host lacks. The deficit is negative if the host is above its quota.
    pub(super) const fn deficit(&self) -> isize {
        self.quota as isize - self.load as isize
    }
}

impl Hosts {
    /// The quota of a host for which `is_tight` returns true is at most its load, so the other hosts share the rest.
    pub(super) fn new(table: &Table, shards: u16, replicas: u8, is_tight: impl Fn(MemberId) -> bool) -> Self {
        let ids = Vec::from_iter(table.members.iter().copied().filter(|id| !table.absent.contains(id)));
        assert!(ids.is_sorted(), "the hosts are searched by id, but are not in order");
        let mut all = Vec::new();
        let mut zone_sizes = vec![0; ids.len()];
        for (at, &id) in ids.iter().enumerate() {
            let first_in_zone = |zone| ids.iter().position(|other| table.zones.get(other) == Some(zone));
            let zone = table.zones.get(&id).and_then(first_in_zone).unwrap_or(at);
            zone_sizes[zone] += 1;
            all.push(Host { id, zone, load: 0, quota: 0 });
        }
        let replicas = all.len().min(replicas.into());
        let mut hosts = Self { all, replicas, zone_max: zone_max(&zone_sizes, replicas) };
        for replica in table.shards.iter().flat_map(Row::staying) {
            if let Some(at) = hosts.find(replica.home) {
                hosts.all[at].load += 1;
            }
        }
        hosts.assign_quotas(shards.into(), is_tight);
        hosts
    }

    /// Deals the replicas out in rounds. The hosts with the highest load come first, so that a remainder causes no replica move.
    fn assign_quotas(&mut self, shards: usize, is_tight: impl Fn(MemberId) -> bool) {
        // A host without replicas keeps its quota, so that its lack of room shows as an obstacle.
        let quota_max = |host: &Host| if host.load > 0 && is_tight(host.id) { host.load } else { shards };
        let quotas_max = Vec::from_iter(self.all.iter().map(quota_max));
        let mut order = Vec::from_iter(0..self.all.len());
        order.sort_by_key(|at| Reverse(self.all[*at].load));
        let mut unassigned = shards * self.replicas;
        let mut zone_quotas = vec![0; self.all.len()];
        for at in order.iter().cycle().take(shards * order.len()) {
            if unassigned == 0 {
                return;
            }
            let host = &mut self.all[*at];
            if zone_quotas[host.zone] < shards * self.zone_max && host.quota < quotas_max[*at] {
                host.quota += 1;
                zone_quotas[host.zone] += 1;
                unassigned -= 1;
            }
        }
    }

    /// The index of a member, unless the member is gone, leaving or absent.
    pub(super) fn find(&self, member: MemberId) -> Option<usize> {
        self.all.binary_search_by_key(&member, |host| host.id).ok()
    }

    /// How many of these replicas a zone has.
    pub(super) fn in_zone<'a>(&self, zone: usize, replicas: impl Iterator<Item = &'a Placed>) -> usize {
        replicas.filter_map(|replica| self.find(replica.home)).filter(|at| self.all[*at].zone == zone).count()
    }

    /// True if the host at this index may get a replica of the shard, in place of the replica with the id `replaces`.
    pub(super) fn fits(&self, at: usize, row: &Row, replaces: Option<ReplicaId>) -> bool {
        let others = row.replicas.iter().filter(|replica| Some(replica.id) != replaces);
        !row.is_at(self.all[at].id) && self.in_zone(self.all[at].zone, others) < self.zone_max
    }
}

/// The lowest limit for one zone with which all replicas of a shard find a host. The search begins at the largest minority.
fn zone_max(zone_sizes: &[usize], replicas: usize) -> usize {
    let minority = (replicas.saturating_sub(1) / 2).max(1);
    let capacity = |limit: usize| zone_sizes.iter().map(|size| limit.min(*size)).sum::<usize>();
    (minority..replicas).find(|limit| capacity(*limit) >= replicas).unwrap_or(replicas)
}

/// A hash that breaks ties differently for each shard, so that all members share the work when one fails.
pub(super) fn tie_breaker(shard: u16, member: MemberId) -> u32 {
    let mixed =
        (member.0 ^ u64::from(shard).wrapping_mul(0x9e37_79b9_7f4a_7c15)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    ((mixed ^ mixed >> 29).wrapping_mul(0x94d0_49bb_1331_11eb) >> 32) as u32
}
