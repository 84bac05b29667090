//! Divides time into periods in which this member hears no leader of the same groups.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::Status;
use crate::group::status::shard_list::{counted, short_list};
use crate::group::time::Now;

/// The groups without a leader, from one change of them to the next.
#[derive(Clone)]
pub(super) struct Outage {
    /// True if the member's own group is among them. With shards that is the root group, so nothing can be recorded meanwhile.
    pub(super) has_own_group: bool,
    shards: Vec<u16>,
    pub(super) began: Now,
}

#[derive(Default)]
pub(super) struct Outages {
    /// Since when each shard has been without a leader. `None` is the member's own group.
    leaderless: BTreeMap<Option<u16>, Now>,
    present: Option<Outage>,
}

impl Outage {
    /// Names the groups, such as "the root group and 5 shards (0-3, 7)".
    pub(super) fn groups(&self) -> String {
        let shards = format!("{} ({})", counted(self.shards.len()), short_list(&self.shards));
        match (self.has_own_group, self.shards.is_empty()) {
            (true, true) => "the root group".to_owned(),
            (true, false) => format!("the root group and {shards}"),
            (false, _) => shards,
        }
    }
}

impl Outages {
    pub(super) const fn present(&self) -> Option<&Outage> {
        self.present.as_ref()
    }

    /// Returns the outage that has just ended. A group counts after `patience`, so that an ordinary election is no outage.
    pub(super) fn review(&mut self, status: &Status, patience: Duration, now: Now) -> Option<Outage> {
        let own_group = status.leader.is_none().then_some(None);
        let shards = status.shards.iter().flat_map(|health| &health.leaderless).copied().map(Some);
        let since = |group| (group, self.leaderless.get(&group).copied().unwrap_or(now));
        self.leaderless = own_group.into_iter().chain(shards).map(since).collect();

        let lasting = || self.leaderless.iter().filter(|(_, since)| now.elapsed >= since.elapsed + patience);
        let has_own_group = lasting().any(|(group, _)| group.is_none());
        let shards = Vec::from_iter(lasting().filter_map(|(group, _)| *group));
        if self.present.as_ref().is_some_and(|it| it.has_own_group == has_own_group && it.shards == shards) {
            return None;
        }
        let ended = self.present.take();
        let earliest = lasting().map(|(_, since)| *since).min_by_key(|since| since.elapsed);
        self.present = earliest.map(|earliest| {
            let began = if ended.is_some() { now } else { earliest };
            Outage { has_own_group, shards, began }
        });
        ended
    }
}
