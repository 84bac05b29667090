//! The one owner of all decisions to move a leadership.
//!
//! Each cause states a [`Wish`], and [`Leadership::decide`] grants it unless a transfer for a higher cause is under way. These are
//! the causes, the highest first:
//!
//! | [`Cause`] | the leader … | stated in | first wait | the transfer |
//! |---|---|---|---|---|
//! | `Stuck` | is clearly more impaired than another voter, and entries have waited for an election timeout or a normal transfer has failed | [`impaired`] | 15 ticks | is forced |
//! | `Stop` | stops, and has finished its calls | [`stop`](super::stop) | none | begins at once |
//! | `Removal` | is to be removed | [`changes`](crate::group::membership::changes), [`conf_change_checks`](crate::group::membership::conf_change_checks) | none | begins at once |
//! | `Stall` | accepts no more writes, or fails to provide a snapshot | [`stall`] | 1 s | begins at once |
//! | `Impairment` | is clearly more impaired than another voter | [`impaired`] | 15 ticks | begins at once |
//! | `Operator` | was asked to transfer, here or at a follower | [`operator`] | none | awaits a response |
//! | `Retirement` | is a replica that the planner has retired | [`placement`](crate::group::membership::placement) | none | awaits a response |
//! | `Preference` | has a lower priority than another voter, or a later place in the table | [`failback`] | 100 ticks | awaits a response |
//!
//! Writes wait during a transfer, and raft-rs gives up on a dead target only after an election timeout. The three lowest causes
//! have a leader that serves well, so they must not risk that: their transfer begins when its target has responded to a further
//! heartbeat and [can lead](successors::can_lead), and never replaces a transfer that has begun, not even a lower one. For the
//! higher causes, staying costs more than that risk.
//!
//! A stuck leader comes first because no other transfer of it could end: the target must first get all entries. A forced
//! transfer is one message, so it is never under way. If a target dies during a stop, `Node::publish` wishes for another one at
//! once.
//!
//! One transfer bypasses this file. A leader that has applied its own removal must step down at once, so `resign_if_removed` in
//! `raftring::raft_rs` tells the target of its transfer, or the voter with the longest log, to campaign.
//!
//! A cause with a first wait may be wrong, so its wait doubles while its transfers follow each other closely ([`backoff`]).
//!
//! The former leader logs each transfer with its cause, at the level `info`. A leadership that moves without such a line has moved
//! by an election: [`election_order`] decides which follower campaigns first after a leader's silence or
//! exit, and [`placement`](crate::group::membership::placement) lets the preferred replica of a shard campaign after its start.

mod backoff;
pub(super) mod election_order;
mod failback;
mod impaired;
mod inherited;
mod operator;
mod stall;
pub(super) mod successors;
pub(super) mod trickle;
pub(super) mod wish;

use std::time::Duration;

use self::failback::Failback;
use self::impaired::Impaired;
use self::operator::TransferCalls;
use self::stall::Stall;
use self::successors::{Successors, can_lead, successor};
use self::wish::{Cause, Wish};
use super::raft_state::RaftState;
use crate::group::health::tracker::NodeHealthTracker;
use crate::group::membership::placement::Target;
use crate::limits::RECENT_TICKS;
use crate::pending::Reply;
use crate::wire::health::NodeHealth;

/// What raft-rs must do for a wish.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Step {
    /// Sends heartbeats now.
    SendHeartbeats,
    /// Begins a transfer to this voter. A follower asks its leader for that.
    Transfer(u64),
    /// Makes this voter campaign although it lacks uncommitted entries of the leader. If it wins, those are lost.
    Force(u64),
}

/// What the followers need of a leader's snapshots and old entries.
#[derive(Clone, Copy)]
pub(super) struct Followers {
    /// How long a follower has waited for those without any progress.
    pub(super) hang_ticks: u64,
    /// True while a follower waits for a snapshot, or receives one or the entries that follow it.
    pub(super) await_snapshot: bool,
}

/// A wish that is granted, and whose transfer begins when the target responds to a heartbeat.
#[derive(Clone, Copy)]
struct Awaited {
    cause: Cause,
    to: u64,
    /// The tick at which the wish was last stated.
    tick: u64,
}

impl Awaited {
    const fn is_recent(self, state: &RaftState) -> bool {
        state.ticks <= self.tick + RECENT_TICKS as u64
    }
}

#[derive(Default)]
pub(super) struct Leadership {
    /// The cause of the last transfer that this leader has begun. raft-rs knows whether that is still under way.
    begun: Option<Cause>,
    awaited: Option<Awaited>,
    successors: Successors,
    calls: TransferCalls,
    stall: Stall,
    impaired: Impaired,
    failback: Failback,
}

impl Leadership {
    /// Grants or ignores a wish. A stop wishes only once, because it ends anyway. Every other cause wishes again while it holds.
    pub(super) fn decide(&mut self, state: &RaftState, Wish { cause, to }: Wish) -> Option<Step> {
        let to = to.or_else(|| successor(state)).filter(|_| state.is_leader())?;
        let under_way = self.begun.filter(|_| state.raft.raft.lead_transferee.is_some());
        let awaited = self.awaited.filter(|awaited| awaited.is_recent(state));
        if under_way.max(awaited.map(|awaited| awaited.cause)) > Some(cause) {
            return None;
        }
        let step = match cause {
            Cause::Stuck => {
                log_transfer(state, cause, to);
                Some(Step::Force(to))
            }
            Cause::Stop | Cause::Removal | Cause::Stall | Cause::Impairment => {
                Some(self.begin(state, cause, to))
            }
            Cause::Operator | Cause::Retirement | Cause::Preference => {
                if under_way.is_some() || !can_lead(state, to) {
                    return None;
                }
                let former = self.awaited.replace(Awaited { cause, to, tick: state.ticks });
                former.is_none_or(|former| former.tick < state.ticks).then_some(Step::SendHeartbeats)
            }
        };
        match cause {
            Cause::Stuck | Cause::Impairment => self.impaired.note_granted(state),
            Cause::Stall => self.stall.note_granted(state, to),
            Cause::Preference => self.failback.note_granted(state),
            Cause::Stop | Cause::Removal | Cause::Operator | Cause::Retirement => {}
        }
        step
    }

    /// Decides on the highest of the wishes that grow with time. `own` is this member's health. Only a shard has a `target`.
    pub(super) fn tick(
        &mut self,
        state: &RaftState,
        own: NodeHealth,
        tracker: &NodeHealthTracker,
        followers: Followers,
        target: Option<&Target>,
    ) -> Option<Step> {
        let wishes = [
            self.stall.tick(state, own, followers.hang_ticks),
            self.impaired.tick(state, own, tracker, followers.await_snapshot),
            self.failback.tick(state, own, target).filter(|_| !self.impaired.carries_its_load()),
        ];
        let highest = wishes.into_iter().flatten().max_by_key(|wish| wish.cause)?;
        self.decide(state, highest)
    }

    /// The member `from` has responded to a heartbeat. Begins the transfer that has awaited this.
    pub(super) fn note_response(&mut self, state: &RaftState, from: u64) -> Option<Step> {
        let awaited = self.awaited.take_if(|awaited| awaited.to == from)?;
        let is_free = state.is_leader() && state.raft.raft.lead_transferee.is_none();
        if !is_free || !awaited.is_recent(state) || !can_lead(state, from) {
            return None;
        }
        self.calls.note_begun(from);
        Some(self.begin(state, awaited.cause, from))
    }

    fn begin(&mut self, state: &RaftState, cause: Cause, to: u64) -> Step {
        if state.raft.raft.lead_transferee != Some(to) {
            log_transfer(state, cause, to);
        }
        self.begun = Some(cause);
        Step::Transfer(to)
    }

    pub(super) fn note_new_leader(&mut self) {
        self.awaited = None;
        self.stall.note_new_leader();
    }

    /// Takes a call of `Member::transfer_leadership`.
    pub(super) fn add_call(&mut self, state: &RaftState, url: &str, reply: Reply<()>, deadline: Duration) {
        self.calls.add(state, url, reply, deadline);
    }

    /// Answers the operator's calls that are over, and states the wishes of the others. A follower passes them to its leader.
    pub(super) fn advance_calls(&mut self, state: &RaftState) -> Vec<Step> {
        let named = self.calls.advance(state);
        self.awaited.take_if(|awaited| named.given_up.contains(&awaited.to));
        let step = |to| {
            if state.is_leader() {
                self.decide(state, Cause::Operator.to(to))
            } else {
                Some(Step::Transfer(to))
            }
        };
        named.wanted.into_iter().filter_map(step).collect()
    }

    /// The successors as of the last review.
    pub(super) const fn successors(&self) -> Successors {
        self.successors
    }

    /// Updates the successors for the next heartbeats. Returns true if a transfer goes to a voter that has died since it began.
    pub(super) fn review(&mut self, state: &RaftState) -> bool {
        self.successors = Successors::of(state);
        state.raft.raft.lead_transferee.is_some_and(|id| !state.contacts.has_reported(id))
    }
}

fn log_transfer(state: &RaftState, cause: Cause, to: u64) {
    let url = state.membership.url_of(to);
    let reason = match cause {
        Cause::Stuck => "is less impaired, and this member cannot send it all entries",
        Cause::Stop => "stays, and this member stops",
        Cause::Removal => "stays, and this member is removed",
        Cause::Stall => "keeps up, and this member does not",
        Cause::Impairment => "is less impaired or closer to a majority",
        Cause::Operator => "was named by an operator",
        Cause::Retirement => "stays, and this replica is retired",
        Cause::Preference => "is preferred",
    };
    if matches!(cause, Cause::Stuck | Cause::Impairment) {
        slog::warn!(state.logger(), "{} {}: transferring the leadership", url, reason);
    } else {
        slog::info!(state.logger(), "{} {}: transferring the leadership", url, reason);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::limits::ELECTION_TICKS;
    use crate::pending::Calls;
    use crate::{Error, Pending, Refusal};

    fn call(leadership: &mut Leadership, state: &RaftState, url: &str) -> Pending<()> {
        let (reply, pending) = Arc::<Calls>::default().begin(0, Refusal::Ended.into());
        leadership.add_call(state, url, reply.expect("room"), Duration::from_secs(1));
        pending
    }

    #[test]
    fn a_requested_transfer_begins_when_its_voter_responds_again() {
        let mut leadership = Leadership::default();
        let mut state = RaftState::leader();
        let [heard, silent, unknown] =
            ["http://m2:1", "http://m3:1", "http://m4:1"].map(|url| call(&mut leadership, &state, url));
        state.hear(2, NodeHealth::good());
        assert_eq!(leadership.advance_calls(&state), [Step::SendHeartbeats]);
        assert_eq!(leadership.advance_calls(&state), []);
        assert_eq!(leadership.note_response(&state, 3), None);
        assert_eq!(leadership.note_response(&state, 2), Some(Step::Transfer(2)));
        state.pass(ELECTION_TICKS);
        assert_eq!(leadership.advance_calls(&state), []);
        assert_eq!(heard.wait(), Err(Error::Unknown));
        assert_eq!(silent.wait(), Err(Refusal::CannotLead("http://m3:1".to_owned()).into()));
        assert_eq!(unknown.wait(), Err(Refusal::NotAMember.into()));
    }

    /// The voter that gets the leadership if both wishes are stated in this order, and all voters then respond.
    fn winner(wishes: [Wish; 2]) -> Option<u64> {
        let mut leadership = Leadership::default();
        let mut state = RaftState::leader();
        state.hear(2, NodeHealth::good());
        state.hear(3, NodeHealth::good());
        let carry_out = |state: &mut RaftState, step| {
            if let Some(Step::Transfer(id)) = step {
                state.raft.transfer_leader(id);
            }
        };
        for wish in wishes {
            let step = leadership.decide(&state, wish);
            carry_out(&mut state, step);
        }
        for id in [2, 3] {
            let step = leadership.note_response(&state, id);
            carry_out(&mut state, step);
        }
        state.raft.raft.lead_transferee
    }

    #[test]
    fn the_higher_cause_wins_whichever_wish_comes_first() {
        use Cause::{Impairment, Operator, Preference, Removal, Retirement, Stall, Stop};
        let causes = [Stop, Removal, Stall, Impairment, Operator, Retirement, Preference];
        for (at, higher) in causes.into_iter().enumerate() {
            for lower in &causes[at + 1..] {
                assert_eq!(winner([higher.to(2), lower.to(3)]), Some(2), "{higher:?} before {lower:?}");
                assert_eq!(winner([lower.to(3), higher.to(2)]), Some(2), "{higher:?} after {lower:?}");
            }
        }
    }

    #[test]
    fn a_stuck_leader_forces_its_transfer_although_another_one_is_under_way() {
        let mut leadership = Leadership::default();
        let mut state = RaftState::leader();
        assert_eq!(leadership.decide(&state, Cause::Stop.to(2)), Some(Step::Transfer(2)));
        state.raft.transfer_leader(2);
        assert_eq!(leadership.decide(&state, Cause::Stuck.to(3)), Some(Step::Force(3)));
    }
}
