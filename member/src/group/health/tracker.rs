//! This member's health, and whether the cluster can lose a voter. `own` is always this member's health.

use std::time::Duration;
use std::{io, mem};

use super::disk_probes::DiskProbes;
use super::readiness::Readiness;
use crate::Failure;
use crate::error::lock;
use crate::group::delay::SharedMeter;
use crate::group::delay::unapplied::Unapplied;
use crate::group::raft_state::RaftState;
use crate::group::storage::catch_up;
use crate::group::storage::resource_limits::DiskTrouble;
use crate::group::warnings::Warning;
use crate::limits::{ELECTION_TICKS, RECENT_TICKS};
use crate::rules::Rule;
use crate::wire::health::{CAN_LOSE_VOTER, Delay, Impairment, LeaderFitness, NodeHealth, SHARD_IS_FULL};

/// A voter counts toward a majority if its disk has the entries that were committed this many ticks ago.
const PERSISTED_TICKS: usize = 5;

/// What this member measures now. The delay that it reports may be longer, because a suspicion remembers earlier waits.
#[derive(Clone, Copy, Default)]
pub(crate) struct PresentWaits {
    pub(crate) longest: Duration,
    /// [`DelayMeter::wait_in_any_role`](crate::group::delay::DelayMeter::wait_in_any_role).
    pub(crate) in_any_role: Duration,
}

#[derive(Default)]
struct Measured {
    delay: Delay,
    waits: PresentWaits,
    is_suspect: bool,
    broken_links: u8,
}

pub(crate) struct NodeHealthTracker {
    disk: DiskProbes,
    /// True from the warning about a probe until that probe returns.
    has_warned_of_hang: bool,
    meter: SharedMeter,
    unapplied: Unapplied,
    /// What the meter has said at the last tick.
    measured: Measured,
    /// The unreachable members that the supervisor of a member with shards has last counted, and when that count arrived.
    counted: Option<(u8, Duration)>,
    /// The setting, or what the supervisor of a member with shards has last made of it.
    leader_priority: u8,
    has_tls: bool,
    /// True if, at the last tick, this member was connected to too few voters to elect a leader after the loss of any one of
    /// them. The flag is also true before the first tick.
    is_isolated: bool,
    /// Before this tick, the node's knowledge and the contents of its inbox may date from before a pause of its thread.
    stale_until: u64,
    /// What this member reports. Each review sets the flag, and a pause or a proposed membership change clears it.
    can_lose_voter: bool,
}

impl NodeHealthTracker {
    pub(crate) fn new(tick: Duration, meter: SharedMeter, has_tls: bool, leader_priority: u8) -> Self {
        Self {
            disk: DiskProbes::new(tick),
            has_warned_of_hang: false,
            meter,
            unapplied: Unapplied::default(),
            measured: Measured::default(),
            counted: None,
            leader_priority,
            has_tls,
            is_isolated: true,
            stale_until: 0,
            can_lose_voter: false,
        }
    }

    pub(crate) const fn meter(&self) -> &SharedMeter {
        &self.meter
    }

    /// The node calls this at the end of each turn.
    pub(crate) fn note_commit(&mut self, state: &RaftState) {
        self.unapplied.note_commit(state);
    }

    /// Finds the delay of this member as the leader of this group.
    pub(crate) fn measure(&mut self, state: &RaftState, readiness: Readiness, is_restoring: bool) {
        let mut meter = lock(&self.meter);
        if is_restoring {
            self.unapplied.clear();
        }
        let age = self.unapplied.tick(state, readiness == Readiness::CaughtUp, &mut meter);
        let others = state.membership.voters().filter(|id| *id != state.id());
        let delay = meter.delay_with(others.map(|id| state.membership.home_of(id)), age);
        for receiver in catch_up::snapshot_receivers(state) {
            meter.note_snapshot(state.membership.home_of(receiver));
        }
        self.measured = Measured {
            delay: meter.with_suspicion(delay).rounded(),
            waits: PresentWaits { longest: delay.rounded().excess, in_any_role: meter.wait_in_any_role() },
            is_suspect: meter.is_suspect(),
            broken_links: meter.broken_links().count() as u8,
        };
    }

    /// True if the member with this node is too new to count as quicker than this member.
    pub(crate) fn is_too_new(&self, state: &RaftState, id: u64) -> bool {
        lock(&self.meter).is_too_new(state.membership.home_of(id), state.membership.home_of(state.id()))
    }

    pub(crate) fn has_broken_link(&self, state: &RaftState, id: u64) -> bool {
        lock(&self.meter).broken_links().any(|member| member == state.membership.home_of(id))
    }

    pub(crate) const fn present_waits(&self) -> PresentWaits {
        self.measured.waits
    }

    pub(crate) const fn is_suspect(&self) -> bool {
        self.measured.is_suspect
    }

    pub(crate) const fn is_isolated(&self) -> bool {
        self.is_isolated
    }

    /// For a node with its own disk, whose log has `written` bytes so far. Returns true if a probe of the disk must begin.
    pub(crate) fn tick_disk(&mut self, state: &RaftState, written: u64) -> bool {
        let must_probe = self.disk.tick(state.now.elapsed, written);
        if self.disk.hangs(state.now.elapsed) {
            state.warn(Warning::DiskHangs, || {
                format!(
                    "the disk hangs: a probe has waited for {:.1?}",
                    self.disk.probe_time(state.now.elapsed)
                )
            });
            self.has_warned_of_hang = true;
        }
        must_probe
    }

    /// Followers exchange no messages until an election, so only the transport knows whether they could elect a leader.
    pub(crate) fn check_connections(&mut self, state: &RaftState, is_connected: impl Fn(u64) -> bool) {
        let voters = || state.membership.voters();
        let connected = voters().filter(|id| *id == state.id() || is_connected(*id)).count();
        self.is_isolated = connected <= voters().count() / 2 + 1;
    }

    pub(crate) fn note_probe(&mut self, state: &RaftState, outcome: io::Result<()>) {
        let took = self.disk.finish(state.now.elapsed, outcome.is_ok());
        if mem::take(&mut self.has_warned_of_hang) && outcome.is_ok() {
            state.warn(Warning::DiskIsBack, || format!("the disk responds again, after {took:.1?}"));
        }
        if let Err(error) = outcome {
            state.warn(Warning::ProbeFails, || {
                format!("a probe of the disk has failed: {}", Failure::from(error))
            });
        }
    }

    pub(crate) const fn note_fitness(&mut self, fitness: LeaderFitness, now: Duration) {
        self.counted = Some((fitness.unreachable, now));
        self.leader_priority = fitness.leader_priority;
    }

    fn impairment(&self, state: &RaftState) -> Impairment {
        let unreachable = match self.counted {
            None => self.measured.broken_links,
            // A supervisor that hangs sends no reports, so no other member hears this one.
            Some((_, time)) if state.now.elapsed > time + state.tick * ELECTION_TICKS as u32 => u8::MAX,
            Some((count, _)) => count,
        };
        let is_different =
            state.progress.checks.difference().is_some() && Rule::DifferentReplicaYields.holds();
        Impairment { unreachable, is_different, delay: self.measured.delay }
    }

    /// The raft thread was blocked after this tick, or its process was paused.
    pub(crate) const fn note_pause(&mut self, ticks: u64) {
        self.stale_until = ticks + RECENT_TICKS as u64 + 1;
        self.can_lose_voter = false;
    }

    pub(crate) const fn note_change_proposed(&mut self) {
        self.can_lose_voter = false;
    }

    /// What this member adds to its responses to heartbeats.
    pub(crate) fn health(&self, state: &RaftState, is_behind: bool, is_stopping: bool) -> NodeHealth {
        NodeHealth {
            applied: state.progress.index(),
            is_behind,
            clock: state.now.wall,
            protocol: state.protocol,
            app_version: state.app_version,
            leader_priority: self.leader_priority,
            is_stopping,
            reads_conf_change_results: true,
            is_repeated: false,
            is_disk_broken: self.disk.is_disk_broken(state.now.elapsed),
            is_isolated: self.is_isolated,
            has_tls: self.has_tls,
            is_released: false,
            is_disk_full: is_disk_full(state, state.id()),
            impairment: Some(self.impairment(state)),
        }
    }

    pub(crate) const fn can_lose_voter(&self) -> bool {
        self.can_lose_voter
    }

    /// Updates `can_lose_voter`. The leader decides, and the followers take the result from its heartbeats.
    pub(crate) fn review(&mut self, state: &RaftState, own: NodeHealth) {
        let raft = &state.raft.raft;
        let voters = state.membership.voters().count();
        let can_lose_voter = if state.is_leader() {
            let healthy = state.membership.voters().filter(|id| is_healthy(state, own, *id)).count();
            // If most disks hang, nothing is committed that they could lack, so they would count as healthy.
            let is_stuck = state.is_stuck_for(PERSISTED_TICKS);
            // A pending membership change may change the result.
            healthy > voters / 2 + 1 && !is_stuck && !raft.has_pending_conf()
        } else {
            state.leader_says(CAN_LOSE_VOTER)
                && state.contacts.has_reported(raft.leader_id)
                && is_healthy(state, own, raft.id)
        };
        self.can_lose_voter = can_lose_voter && voters >= 3 && state.ticks >= self.stale_until;
    }
}

fn is_disk_full(state: &RaftState, id: u64) -> bool {
    if id == state.id() {
        matches!(state.limits.disk, Some(DiskTrouble::Full | DiskTrouble::Exhausted))
    } else {
        state.contacts.health(id).is_disk_full
    }
}

/// True if a majority of the voters responds, but not without those whose disks are full. The leader decides, and the followers
/// take the result from its heartbeats.
pub(crate) fn is_shard_full(state: &RaftState) -> bool {
    if !state.is_leader() {
        return state.leader_says(SHARD_IS_FULL);
    }
    let majority = state.membership.voters().count() / 2 + 1;
    let responding = || state.membership.voters().filter(|id| state.contacts.responds(*id));
    responding().filter(|id| !is_disk_full(state, *id)).count() < majority
        && responding().count() >= majority
        && Rule::FullShardTakesChanges.holds()
}

/// At the leader, true if the other voters can commit entries without this member.
pub(crate) fn has_quorum_without(state: &RaftState, own: NodeHealth, id: u64) -> bool {
    let others = || state.membership.voters().filter(|other| *other != id);
    others().filter(|other| persists(state, own, *other)).count() > others().count() / 2
}

/// True if a member runs, is going to stay, and persists new entries.
fn persists(state: &RaftState, own: NodeHealth, id: u64) -> bool {
    let is_own = id == state.id();
    let health = if is_own { own } else { state.contacts.health(id) };
    let persisted = if is_own { state.raft.raft.raft_log.persisted } else { state.matched(id) };
    state.stays(id, health) && persisted >= state.indexes_ago(PERSISTED_TICKS).committed
}

/// True if a member persists new entries, its state machine keeps up, and it could take part in an election.
fn is_healthy(state: &RaftState, own: NodeHealth, id: u64) -> bool {
    let index = state.indexes_ago(ELECTION_TICKS).committed;
    let is_own = id == state.id();
    let is_isolated = if is_own { own.is_isolated } else { state.contacts.health(id).is_isolated };
    let keeps_up = if is_own { !own.is_behind && own.applied >= index } else { state.has_applied(id, index) };
    persists(state, own, id) && keeps_up && !(is_isolated && state.membership.is_voter(id))
}

/// True if a follower hears its leader, or a leader hears a majority.
pub(crate) fn has_leader(state: &RaftState) -> bool {
    let is_reachable = |id: &u64| state.contacts.was_heard_within(*id, RECENT_TICKS);
    if state.is_leader() {
        let voters = || state.membership.voters();
        voters().filter(is_reachable).count() > voters().count() / 2
    } else {
        is_reachable(&state.raft.raft.leader_id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::group::delay::DelayMeter;

    #[test]
    fn a_voter_can_be_lost_while_all_three_are_healthy_and_the_leader_was_not_paused() {
        let mut state = RaftState::leader();
        let good = NodeHealth::good();
        let mut health_tracker = NodeHealthTracker::new(state.tick, DelayMeter::shared(state.tick), false, 0);
        assert!(
            health_tracker.health(&state, false, false).is_isolated,
            "it has not checked its connections yet"
        );
        for (third, can_lose_voter, has_quorum) in [
            (NodeHealth { is_behind: true, ..good }, false, true),
            (NodeHealth { is_isolated: true, ..good }, false, true),
            (NodeHealth { is_stopping: true, ..good }, false, false),
            (good, true, true),
        ] {
            state.hear(2, good);
            state.hear(3, third);
            health_tracker.review(&state, good);
            assert_eq!(
                (health_tracker.can_lose_voter(), has_quorum_without(&state, good, 2)),
                (can_lose_voter, has_quorum)
            );
        }
        health_tracker.note_pause(state.ticks);
        health_tracker.review(&state, good);
        assert!(!health_tracker.can_lose_voter());
    }
}
