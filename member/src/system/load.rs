//! What the groups of a member have done and have left to do, summed for its metrics.

use std::collections::BTreeMap;

use crate::group::status::view::View;
use crate::stopwatch::WorkDone;

#[derive(Clone, Default)]
pub(crate) struct Load {
    pub(super) done: WorkDone,
    pub(super) unapplied_entries: u64,
    pub(super) unapplied_bytes: u64,
    /// What is left of the snapshots that shards send.
    pub(super) unsent_bytes: u64,
    pub(super) unrestored_bytes: u64,
    /// For each other member, its highest lag in a shard that this member leads.
    pub(super) lags: BTreeMap<u64, u64>,
}

impl Load {
    /// Adds what a group has left to do.
    pub(super) fn add_backlog(&mut self, view: &View) {
        self.unapplied_entries += view.committed.saturating_sub(view.progress.index());
        self.unapplied_bytes += view.unapplied_bytes;
        self.unrestored_bytes += view.progress.unrestored_bytes();
    }

    /// Adds the lags of the followers of a shard.
    pub(super) fn add_lags(&mut self, view: &View) {
        for peer in view.peers.iter().filter(|peer| peer.is_lag_known) {
            if let Some(replica) = view.membership.members.values().find(|replica| replica.url == peer.url) {
                let lag = self.lags.entry(replica.home).or_default();
                *lag = peer.lag.max(*lag);
            }
        }
    }
}
