//! Brings the replicas of a shard to where the table wants them. A group without a target gets no action.
//!
//! The table only states the target, and may be out of date here. The shard's own log decides, and an old target does no harm:
//! replica ids count up, and each id that the table has dropped is marked as removed in that log, even if it was never added.

use std::sync::Arc;

use raft::{INVALID_ID, StateRole};
use raftring::raftpb::ConfChangeType::{ConfChangeAddLearnerNode, ConfChangeRemoveNode};

use crate::group::health::impairment::least_impaired;
use crate::group::health::tracker;
use crate::group::leadership::successors::can_lead;
use crate::group::leadership::wish::Cause;
use crate::group::raft_state::{Action, RaftState};
use crate::limits::{ELECTION_TICKS, MEMBERS_MAX};
use crate::rules::Rule;
use crate::wire::health::NodeHealth;
use crate::wire::membership::{Membership, replica_context};

/// How many ticks a voter that the table has retired gets to learn of that, and to finish its calls.
const RELEASE_TICKS_MAX: u64 = 5 * ELECTION_TICKS as u64;

/// How many recent replica ids get a removal in the log even if they never joined, so that an old table cannot add them. A
/// membership remembers more removals than that.
const MARKED_IDS_MAX: u64 = 256;

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Target {
    /// The replicas that the shard should have, the preferred leader first.
    pub(crate) replicas: Vec<TargetReplica>,
    /// The ids of the retired replicas whose members are gone for good.
    pub(crate) lost: Vec<u64>,
    /// The table has given out the ids below this one.
    pub(crate) next_id: u64,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct TargetReplica {
    pub(crate) id: u64,
    /// The member that has the replica.
    pub(crate) home: u64,
    pub(crate) url: String,
}

impl Target {
    pub(crate) fn ids(&self) -> impl Iterator<Item = u64> {
        self.replicas.iter().map(|replica| replica.id)
    }

    /// False if the table is older than this replica, which then ignores the table. Such a table may list a replica as retired which
    /// a later recovery has made the shard's survivor, and that replica must not be removed.
    const fn knows(&self, id: u64) -> bool {
        id < self.next_id
    }

    fn has(&self, id: u64) -> bool {
        self.ids().any(|listed| listed == id)
    }

    /// A lost voter counts toward the majority that is needed, and never toward the one that responds. So its removal does no harm.
    fn lost_voter(&self, membership: &Membership) -> Option<u64> {
        let lost = self.lost.iter().copied().find(|id| membership.is_voter(*id));
        lost.filter(|_| Rule::LostVoterLeavesFirst.holds())
    }
}

/// The replicas that the table has retired or dropped, and whose removal this membership lacks.
pub(crate) fn unremoved<'a>(
    membership: &'a Membership,
    target: &'a Target,
) -> impl Iterator<Item = u64> + 'a {
    let latest = target.next_id.saturating_sub(MARKED_IDS_MAX).max(1)..target.next_id;
    let members = membership.members.range(..target.next_id).map(|(id, _)| *id);
    members.chain(latest).filter(|id| !target.has(*id) && !membership.removed.contains(id))
}

pub(crate) struct Placement {
    target: Option<Target>,
    /// The term at the start, until this replica hears of a leader or of another term.
    first_term: Option<u64>,
    seen: Option<SeenMembership>,
    /// For how many ticks this leader has had a replica to remove.
    retiring_ticks: u64,
}

/// The membership at the last tick.
struct SeenMembership {
    membership: Arc<Membership>,
    /// An entry at which this membership was in force already.
    index: u64,
}

impl Placement {
    pub(crate) const fn new(term: u64) -> Self {
        Self { target: None, first_term: Some(term), seen: None, retiring_ticks: 0 }
    }

    pub(crate) fn set_target(&mut self, target: Target) {
        self.target = Some(target);
    }

    pub(crate) fn target(&self, state: &RaftState) -> Option<&Target> {
        self.target.as_ref().filter(|target| target.knows(state.id()))
    }

    /// True if the table has retired or dropped this replica.
    pub(crate) fn is_retired(&self, state: &RaftState) -> bool {
        self.target(state).is_some_and(|target| !target.has(state.id()))
    }

    /// True while no learner may be promoted: with one more voter, the shard would need every voter that is not lost.
    pub(crate) fn has_lost_voter(&self, state: &RaftState) -> bool {
        self.target(state).is_some_and(|target| target.lost_voter(&state.membership).is_some())
    }

    /// True at a leader once a majority of voters has applied the current membership. A voter that has not applied it would still
    /// ask removed replicas for votes.
    pub(crate) fn is_settled(&self, state: &RaftState) -> bool {
        let Some(seen) = &self.seen else { return false };
        if !state.is_leader() || !Arc::ptr_eq(&seen.membership, &state.membership) {
            return false;
        }
        let voters = || seen.membership.voters();
        let has_applied = |id: &u64| *id == state.id() || state.contacts.health(*id).applied >= seen.index;
        2 * voters().filter(has_applied).count() > voters().count() || !Rule::ChangeIsSettled.holds()
    }

    /// Returns the next step toward the target. `own` is this replica's health.
    pub(crate) fn tick(&mut self, state: &RaftState, own: NodeHealth) -> Option<Action> {
        let raft = &state.raft.raft;
        if self.first_term != Some(raft.term) || raft.leader_id != INVALID_ID {
            self.first_term = None;
        }
        let target = self.target.as_ref().filter(|target| target.knows(state.id()))?;
        if self.seen.as_ref().is_none_or(|seen| !Arc::ptr_eq(&seen.membership, &state.membership)) {
            self.seen = Some(SeenMembership {
                membership: Arc::clone(&state.membership),
                index: state.applied.index,
            });
        }
        let is_retiring = state.is_leader() && unremoved(&state.membership, target).next().is_some();
        self.retiring_ticks = if is_retiring { self.retiring_ticks + 1 } else { 0 };
        if !state.is_leader() {
            return should_campaign(state, target, self.first_term.is_some()).then_some(Action::Campaign);
        }
        next_change(state, own, target, self.retiring_ticks < RELEASE_TICKS_MAX)
    }
}

/// True if a replica that does not lead should campaign without waiting for its election timeout.
fn should_campaign(state: &RaftState, target: &Target, has_just_started: bool) -> bool {
    // No other replica could lead, as after a recovery.
    if state.membership.voters().eq([state.id()]) {
        return true;
    }
    // The preferred leader campaigns after its start. Replicas that have a leader ignore its pre-votes.
    let raft = &state.raft.raft;
    let is_preferred = target.ids().next() == Some(state.id());
    let may_campaign = raft.promotable() && raft.state != StateRole::Candidate && !raft.prs().is_singleton();
    is_preferred && may_campaign && has_just_started
}

/// At the leader, removes a retired replica, or else adds a new replica as a learner. `changes` promotes
/// learners, as in any group.
fn next_change(state: &RaftState, own: NodeHealth, target: &Target, awaits_release: bool) -> Option<Action> {
    let membership = &state.membership;
    if state.raft.raft.has_pending_conf() {
        return None;
    }
    // A removed replica would not learn the outcome of its calls.
    let may_have_calls = |id| {
        let runs = id != state.id() && !state.contacts.is_silent(id);
        runs && awaits_release
            && !state.contacts.health(id).is_released
            && Rule::RetiredReplicaFinishesCalls.holds()
    };
    let is_spare = |id: &u64| {
        !membership.is_voter(*id) || tracker::has_quorum_without(state, own, *id) && !may_have_calls(*id)
    };
    match target.lost_voter(membership).or_else(|| unremoved(membership, target).find(is_spare)) {
        // The next leader removes this one, and so knows that the removal is committed.
        Some(id) if id == state.id() => {
            let successors = target.ids().filter(|id| can_lead(state, *id));
            return least_impaired(state, successors)
                .map(|id| Action::MoveLeadership(Cause::Retirement.to(id)));
        }
        Some(id) => return Some(Action::Change(ConfChangeRemoveNode, id, String::new())),
        None => {}
    }
    let is_known = |id| membership.members.contains_key(id) || membership.removed.contains(id);
    let new = target.replicas.iter().find(|replica| !is_known(&replica.id))?;
    if membership.members.len() >= MEMBERS_MAX {
        return None;
    }
    Some(Action::Change(ConfChangeAddLearnerNode, new.id, replica_context(&new.url, new.home)))
}
