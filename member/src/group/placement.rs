//! Brings the replicas and the leadership of a shard to where the table wants them. A group without a target gets no action.
//!
//! The table only states the target, and may be out of date here. The shard's own log decides, and an old target does no harm:
//! ids of replicas count up, and each one that the table has dropped is marked as removed in that log, even if it was never added.

use std::collections::BTreeMap;
use std::sync::Arc;

use raft::{INVALID_ID, StateRole};
use raftring::raftpb::ConfChangeType::{ConfChangeAddLearnerNode, ConfChangeRemoveNode};

use super::health;
use super::leadership::can_lead;
use super::raft_state::{Action, RaftState};
use crate::limits::{ELECTION_TICKS, MEMBERS_MAX};
use crate::rules::Rule;
use crate::wire::health::Health;
use crate::wire::membership::{Membership, replica_context};

/// The leadership goes to a preferred replica that has kept up for so long.
pub(crate) const KEEP_UP_TICKS: u64 = 10 * ELECTION_TICKS as u64;

/// That wait doubles so often while the leadership keeps coming back, as from a member that is slow only when it leads.
const DOUBLINGS_MAX: u32 = 5;

/// It is short again after so many waits without such a transfer.
const CALM_WAITS: u64 = 4;

/// A voter that the table has dropped gets so long to learn of that, and to finish its calls.
const RELEASE_TICKS_MAX: u64 = 5 * ELECTION_TICKS as u64;

/// Of the ids that were never added, so many of the latest are marked. A membership remembers more removals than that.
const MARKED_IDS_MAX: u64 = 256;

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Target {
    /// In the order of preference.
    pub(crate) replicas: Vec<TargetReplica>,
    /// The table has given out the ids below this one.
    pub(crate) next_id: u64,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct TargetReplica {
    pub(crate) id: u64,
    /// The member that has it.
    pub(crate) home: u64,
    pub(crate) url: String,
}

impl Target {
    fn has(&self, id: u64) -> bool {
        self.replicas.iter().any(|state| state.id == id)
    }
}

/// The replicas that the table has dropped, and whose removal this membership lacks.
pub(crate) fn unremoved<'a>(
    membership: &'a Membership,
    target: &'a Target,
) -> impl Iterator<Item = u64> + 'a {
    let latest = target.next_id.saturating_sub(MARKED_IDS_MAX).max(1)..target.next_id;
    let members = membership.members.range(..target.next_id).map(|(id, _)| *id);
    members.chain(latest).filter(|id| !target.has(*id) && !membership.removed.contains(id))
}

pub(super) struct Placement {
    target: Option<Target>,
    /// The term at the start, until this replica hears of a leader or of another term.
    first_term: Option<u64>,
    /// At the leader, for how many ticks each replica that is preferred to this one has kept up, less those in which it has lagged.
    kept_up: BTreeMap<u64, u64>,
    /// The transfers to a preferred replica that have followed each other closely, and the tick of the last one.
    transfers: u32,
    transferred_at: u64,
    /// The members at the last tick, and an entry since which they are the same.
    seen: Option<(Arc<Membership>, u64)>,
    /// For how many ticks this leader has had a replica to remove.
    retiring_ticks: u64,
}

impl Placement {
    pub(super) const fn new(term: u64) -> Self {
        Self {
            target: None,
            first_term: Some(term),
            kept_up: BTreeMap::new(),
            transfers: 0,
            transferred_at: 0,
            seen: None,
            retiring_ticks: 0,
        }
    }

    pub(super) fn set_target(&mut self, target: Target) {
        self.target = Some(target);
    }

    /// True if the table has dropped this replica.
    pub(super) fn is_retired(&self, state: &RaftState) -> bool {
        self.target.as_ref().is_some_and(|target| state.id() < target.next_id && !target.has(state.id()))
    }

    /// True at a leader whose members a majority of them has applied. A voter that has not would still ask removed ones for votes.
    pub(super) fn is_settled(&self, state: &RaftState) -> bool {
        let seen = self.seen.as_ref().filter(|(seen, _)| Arc::ptr_eq(seen, &state.membership));
        let Some((membership, index)) = seen.filter(|_| state.is_leader()) else { return false };
        let knows = |id: &u64| *id == state.id() || state.peers.health(*id).applied >= *index;
        2 * membership.voters().filter(knows).count() > membership.voters().count()
            || !Rule::ChangeIsSettled.holds()
    }

    /// `own` is this replica's health.
    pub(super) fn tick(&mut self, state: &RaftState, own: Health) -> Option<Action> {
        let raft = &state.raft.raft;
        self.first_term.take_if(|term| *term != raft.term || raft.leader_id != INVALID_ID);
        // A table from before this replica may drop the survivor of a later recovery, which has taken a retired replica back.
        let is_current = |target: &&Target| state.id() < target.next_id;
        let target = self.target.as_ref().filter(is_current)?;
        if self.seen.as_ref().is_none_or(|(seen, _)| !Arc::ptr_eq(seen, &state.membership)) {
            self.seen = Some((Arc::clone(&state.membership), state.applied.index));
        }
        let is_retiring = state.is_leader() && unremoved(&state.membership, target).next().is_some();
        self.retiring_ticks = if is_retiring { self.retiring_ticks + 1 } else { 0 };
        if !state.is_leader() {
            self.kept_up.clear();
            // As after a recovery. No other replica could lead.
            if state.membership.voters().eq([state.id()]) {
                return Some(Action::Campaign);
            }
            // After a start the first choice does not wait for the election timeout. Replicas that have a leader ignore it.
            let is_first = target.replicas.first().is_some_and(|first| first.id == state.id());
            let may_campaign =
                raft.promotable() && raft.state != StateRole::Candidate && !raft.prs().is_singleton();
            return (is_first && may_campaign && self.first_term.is_some()).then_some(Action::Campaign);
        }
        let preferred = || target.replicas.iter().map(|it| it.id).take_while(|id| *id != state.id());
        let ready: Vec<_> = preferred().filter(|id| can_lead(state, *id)).collect();
        let change = next_change(state, own, target, self.retiring_ticks < RELEASE_TICKS_MAX);
        // Under load each replica lags now and then, so that only takes a tick back.
        let count = |id| {
            let ticks = self.kept_up.get(&id).copied().unwrap_or(0);
            (id, if ready.contains(&id) { ticks + 1 } else { ticks.saturating_sub(1) })
        };
        let runs = |id: &u64| state.peers.responds(*id) && !state.peers.health(*id).is_stopping;
        self.kept_up = preferred().filter(runs).map(count).collect();
        change.or_else(|| self.next_transfer(state.ticks, &ready))
    }

    /// `ready` has the replicas that could lead in place of this one, the best first.
    fn next_transfer(&mut self, ticks: u64, ready: &[u64]) -> Option<Action> {
        let wait = KEEP_UP_TICKS << self.transfers.min(DOUBLINGS_MAX);
        if ticks >= self.transferred_at + CALM_WAITS * wait {
            self.transfers = 0;
        }
        let next = ready
            .first()
            .filter(|id| self.kept_up.get(id) >= Some(&wait) || !Rule::PreferredReplicaWaits.holds())?;
        self.kept_up.clear();
        self.transfers = self.transfers.saturating_add(1);
        self.transferred_at = ticks;
        Some(Action::RequestTransfer(*next))
    }
}

/// At the leader. A learner is promoted like that of any group.
fn next_change(state: &RaftState, own: Health, target: &Target, awaits_release: bool) -> Option<Action> {
    let membership = &state.membership;
    if state.raft.raft.has_pending_conf() {
        return None;
    }
    // A removed replica would not learn the outcome of its calls.
    let may_have_calls = |id| {
        let runs = id != state.id() && !state.peers.is_silent(id);
        runs && awaits_release
            && !state.peers.health(id).is_released
            && Rule::RetiredReplicaFinishesCalls.holds()
    };
    let is_spare = |id: &u64| {
        !membership.is_voter(*id) || health::has_quorum_without(state, own, *id) && !may_have_calls(*id)
    };
    match unremoved(membership, target).find(is_spare) {
        // The next leader removes this one, and so knows that the removal is committed.
        Some(id) if id == state.id() => {
            let mut wanted = target.replicas.iter().map(|it| it.id);
            return wanted.find(|id| can_lead(state, *id)).map(Action::RequestTransfer);
        }
        Some(id) => return Some(Action::Change(ConfChangeRemoveNode, id, String::new())),
        None => {}
    }
    let is_known = |id| membership.members.contains_key(id) || membership.removed.contains(id);
    let new = target
        .replicas
        .iter()
        .find(|it| !is_known(&it.id))
        .filter(|_| membership.members.len() < MEMBERS_MAX)?;
    Some(Action::Change(ConfChangeAddLearnerNode, new.id, replica_context(&new.url, new.home)))
}
