//! The members that should have replicas: their zones, what they have, and their fair shares.

use std::cmp::Reverse;

use crate::shards::table::{Placed, Row, Table};

pub(super) struct Host {
    pub(super) id: u64,
    /// The place of the first host with the same zone.
    pub(super) zone: usize,
    /// Its replicas when the moves that have begun are done, and how many it should have.
    pub(super) load: usize,
    pub(super) quota: usize,
}

pub(super) struct Hosts {
    /// In the order of their ids.
    pub(super) all: Vec<Host>,
    /// The replicas of each shard, and the most of them in one zone. That is a minority if there are enough zones.
    pub(super) replicas: usize,
    pub(super) zone_max: usize,
}

impl Host {
    pub(super) const fn deficit(&self) -> isize {
        self.quota as isize - self.load as isize
    }
}

/// The replicas that a shard has when its move is done.
pub(super) fn staying(row: &Row) -> impl Iterator<Item = &Placed> + Clone {
    row.replicas.iter().filter(|replica| row.joining.is_none_or(|it| it.replaces != Some(replica.id)))
}

impl Hosts {
    pub(super) fn new(table: &Table, shards: u16, replicas: u8) -> Self {
        let ids = Vec::from_iter(table.members.iter().filter(|id| !table.absent.contains(id)));
        let host = |(at, id): (usize, &&u64)| {
            let first = table
                .zones
                .get(id)
                .and_then(|zone| ids.iter().position(|it| table.zones.get(it) == Some(zone)));
            Host { id: **id, zone: first.unwrap_or(at), load: 0, quota: 0 }
        };
        let all = Vec::from_iter(ids.iter().enumerate().map(host));
        let mut sizes = vec![0; all.len()];
        all.iter().for_each(|host| sizes[host.zone] += 1);
        let replicas = all.len().min(replicas.into());
        let is_enough = |most: &usize| sizes.iter().map(|size| *most.min(size)).sum::<usize>() >= replicas;
        let zone_max =
            ((replicas.saturating_sub(1) / 2).max(1)..replicas).find(is_enough).unwrap_or(replicas);
        let mut hosts = Self { all, replicas, zone_max };
        for replica in table.shards.iter().flat_map(staying) {
            hosts.find(replica.home).into_iter().for_each(|at| hosts.all[at].load += 1);
        }
        hosts.share_out(shards.into());
        hosts
    }

    /// Deals the replicas out in rounds. The hosts that have most come first, so that a remainder moves nothing.
    fn share_out(&mut self, shards: usize) {
        let mut order = Vec::from_iter(0..self.all.len());
        order.sort_by_key(|at| Reverse(self.all[*at].load));
        let (mut left, mut in_zone) = (shards * self.replicas, vec![0; self.all.len()]);
        for at in order.iter().cycle().take(shards * order.len()) {
            let host = &mut self.all[*at];
            if left == 0 {
                return;
            }
            if in_zone[host.zone] < shards * self.zone_max {
                (host.quota, in_zone[host.zone], left) = (host.quota + 1, in_zone[host.zone] + 1, left - 1);
            }
        }
    }

    /// The place of a member, unless it is gone, leaving or absent.
    pub(super) fn find(&self, member: u64) -> Option<usize> {
        self.all.binary_search_by_key(&member, |host| host.id).ok()
    }

    /// How many of these replicas a zone has.
    pub(super) fn in_zone<'a>(&self, zone: usize, replicas: impl Iterator<Item = &'a Placed>) -> usize {
        replicas.filter_map(|replica| self.find(replica.home)).filter(|at| self.all[*at].zone == zone).count()
    }

    /// True if this host may have a replica of the shard, in place of the one with this id.
    pub(super) fn fits(&self, at: usize, row: &Row, replaces: Option<u64>) -> bool {
        let others = row.replicas.iter().filter(|replica| Some(replica.id) != replaces);
        !row.is_at(self.all[at].id) && self.in_zone(self.all[at].zone, others) < self.zone_max
    }
}

/// Breaks ties differently for each shard, so that all members share the work when one fails.
pub(super) fn lot(shard: u16, member: u64) -> u32 {
    let mixed =
        (member ^ u64::from(shard).wrapping_mul(0x9e37_79b9_7f4a_7c15)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    ((mixed ^ mixed >> 29).wrapping_mul(0x94d0_49bb_1331_11eb) >> 32) as u32
}
