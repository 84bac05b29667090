//! The liveness of other processes. One heartbeat between two processes replaces the heartbeats of all their
//! quiesced groups.
//!
//! Time is counted in ticks.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::ops::Bound;

use rustc_hash::FxHashMap;

use super::note::{Content, GROUPS_MAX};
use crate::id::GroupId;

/// Limit on the tracked processes. No group quiesces with further processes.
const PROCESSES_MAX: usize = 4_096;

/// How a process is reached: through a group, and that group's replica in the process.
#[derive(Clone, Copy, Debug)]
pub(super) struct Route {
    pub(super) group: GroupId,
    pub(super) replica: u64,
    /// The settings of the group.
    pub(super) heartbeat_ticks: u64,
    pub(super) election_ticks: u64,
}

#[derive(Debug, Default)]
pub(super) struct Processes {
    alive: FxHashMap<u64, Process>,
    now: u64,
    /// How often a message arrived from a process that was not considered alive.
    arrivals: u64,
}

#[derive(Debug)]
struct Process {
    heard_at: u64,
    /// The groups that have quiesced with this process, each with its replica there.
    groups: BTreeMap<GroupId, u64>,
    /// The shortest heartbeat interval and election timeout of these groups.
    heartbeat_ticks: u64,
    election_ticks: u64,
    /// The group that has carried the last heartbeat, in either direction.
    carrier: GroupId,
    /// A heartbeat has arrived since we last sent a heartbeat.
    has_responded: bool,
    /// Groups that the process must not rely on any more, until it confirms them.
    woken: BTreeSet<GroupId>,
    /// The groups that its last heartbeat has reported as woken.
    confirmed: Vec<GroupId>,
}

/// What has to be done at a tick.
#[derive(Debug, Default)]
pub(super) struct Due {
    /// The heartbeats, each with the group that carries it and the replica that gets it.
    pub(super) heartbeats: Vec<(GroupId, u64, Content)>,
    /// Groups that may rely on a process that has fallen silent, each with the process.
    pub(super) lost: Vec<(GroupId, u64)>,
}

impl Processes {
    /// The number of this tick.
    pub(super) const fn now(&self) -> u64 {
        self.now
    }

    /// Changes whenever a process starts or comes back.
    pub(super) const fn arrivals(&self) -> u64 {
        self.arrivals
    }

    /// The ticks since the last message from a process; `None` if it is not alive.
    pub(super) fn silence(&self, process: u64) -> Option<u64> {
        Some(self.now - self.alive.get(&process)?.heard_at)
    }

    /// A note of `process` has arrived by this route.
    pub(super) fn hear(&mut self, process: u64, route: Route) {
        if self.alive.len() >= PROCESSES_MAX && !self.alive.contains_key(&process) {
            return;
        }
        let known = self.alive.entry(process).or_insert_with(|| {
            self.arrivals += 1;
            Process::new(route)
        });
        known.heard_at = self.now;
        known.groups.insert(route.group, route.replica);
        known.heartbeat_ticks = known.heartbeat_ticks.min(route.heartbeat_ticks);
        known.election_ticks = known.election_ticks.min(route.election_ticks);
    }

    /// The note that arrived was a heartbeat with these lists.
    pub(super) fn hear_heartbeat(
        &mut self,
        process: u64,
        carrier: GroupId,
        woken: &[GroupId],
        confirmed: &[GroupId],
    ) {
        let Some(known) = self.alive.get_mut(&process) else { return };
        known.carrier = carrier;
        known.has_responded = true;
        known.confirmed = woken.to_vec();
        for group in confirmed {
            known.woken.remove(group);
        }
    }

    /// Sets whether heartbeats report to `process` that a group has woken here.
    pub(super) fn set_woken(&mut self, process: u64, group: GroupId, is_woken: bool) {
        match self.alive.get_mut(&process) {
            Some(known) if is_woken => known.woken.insert(group),
            Some(known) => known.woken.remove(&group),
            None => false,
        };
    }

    /// A group has no member here any more, so it carries no heartbeats.
    pub(super) fn remove_group(&mut self, group: GroupId) {
        for known in self.alive.values_mut() {
            known.groups.remove(&group);
        }
    }

    /// Counts a tick. All input from before the tick `read_at` has been read: a heartbeat that waits in a
    /// long queue does not count as silence.
    pub(super) fn tick(&mut self, read_at: u64) -> Due {
        self.now += 1;
        let mut due = Due::default();
        self.alive.retain(|process, known| {
            let is_alive = read_at.saturating_sub(known.heard_at) < known.election_ticks;
            if !is_alive {
                due.lost.extend(known.groups.keys().map(|group| (*group, *process)));
            } else if self.now.is_multiple_of(known.heartbeat_ticks) {
                due.heartbeats.extend(known.heartbeat());
            }
            is_alive
        });
        // Process ids are random, and a simulation must be repeatable.
        due.heartbeats.sort_by_key(|(group, replica, _)| (*group, *replica));
        due.lost.sort_by_key(|(group, _)| *group);
        due
    }
}

impl Process {
    fn new(route: Route) -> Self {
        Self {
            heard_at: 0,
            groups: BTreeMap::new(),
            heartbeat_ticks: route.heartbeat_ticks,
            election_ticks: route.election_ticks,
            carrier: route.group,
            has_responded: true,
            woken: BTreeSet::new(),
            confirmed: Vec::new(),
        }
    }

    /// The other process may have lost any group. The group that carried its last heartbeat still exists
    /// there; without a response the next group is tried.
    fn heartbeat(&mut self) -> Option<(GroupId, u64, Content)> {
        let from = if mem::take(&mut self.has_responded) { Bound::Included } else { Bound::Excluded };
        let mut next = self.groups.range((from(self.carrier), Bound::Unbounded)).chain(&self.groups);
        let (&group, &replica) = next.next()?;
        self.carrier = group;
        let woken = self.woken.iter().copied().take(GROUPS_MAX).collect();
        Some((group, replica, Content::Heartbeat { woken, confirmed: mem::take(&mut self.confirmed) }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OTHER: u64 = 9;

    fn with_groups(groups: u64) -> Processes {
        let mut processes = Processes::default();
        for group in (1..=groups).map(GroupId) {
            processes.hear(OTHER, Route { group, replica: 2, heartbeat_ticks: 1, election_ticks: 5 });
        }
        processes
    }

    #[test]
    fn unanswered_heartbeats_try_each_group_until_the_process_is_lost() {
        let mut processes = with_groups(3);
        let carriers: Vec<_> = (0..5).map(|now| processes.tick(now).heartbeats[0].0.0).collect();
        assert_eq!(carriers, [1, 2, 3, 1, 2]);
        assert_eq!(processes.tick(5).lost, [1, 2, 3].map(|group| (GroupId(group), OTHER)));
        assert_eq!(processes.silence(OTHER), None);
    }

    #[test]
    fn mail_that_is_not_read_yet_is_no_silence() {
        let mut processes = with_groups(1);
        assert!((0..100).all(|_| processes.tick(0).lost.is_empty()));
    }

    #[test]
    fn a_group_that_has_woken_is_named_until_it_is_confirmed() {
        let mut processes = with_groups(2);
        let heartbeat =
            |woken: &[GroupId]| Content::Heartbeat { woken: woken.to_vec(), confirmed: Vec::new() };
        processes.set_woken(OTHER, GroupId(2), true);
        assert!((0..3).all(|_| processes.tick(0).heartbeats[0].2 == heartbeat(&[GroupId(2)])));
        processes.hear_heartbeat(OTHER, GroupId(1), &[], &[GroupId(2)]);
        assert_eq!(processes.tick(0).heartbeats, [(GroupId(1), 2, heartbeat(&[]))]);
    }
}
