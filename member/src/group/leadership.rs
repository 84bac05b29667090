//! When a leader transfers its leadership, and to which member.

use std::collections::BTreeMap;
use std::mem;
use std::time::Duration;

use super::impairment::{is_more_impaired, least_impaired};
use super::raft_state::{Action, RaftState};
use super::warnings::Warning;
use crate::limits::{ELECTION_TICKS, RECENT_TICKS};
use crate::pending::Reply;
use crate::rules::Rule;
use crate::wire::health::{CHECKS_TRANSFERS, Health, NAMES_SUCCESSORS};
use crate::{Error, Refusal};

/// A stalled leader transfers its leadership when another voter has been ahead of it for this time.
const WAIT: Duration = Duration::from_secs(1);

/// How many times further transfers double that wait. The backoff keeps members that are slow in turn from passing the
/// leadership around.
const DOUBLINGS_MAX: u32 = 5;

/// The backoff resets when this member has not stalled for this time.
const CALM_TIME: Duration = Duration::from_secs(60);

/// A snapshot hangs if it has not grown for this time. The time doubles with each transfer that a hang causes, because a large
/// state may take long before its first byte, at every member.
pub(super) const HANG_TIME: Duration = Duration::from_secs(10);

/// A report of a follower has at least the entries that were committed this many ticks ago, if its state machine keeps up.
const REPORT_TICKS: usize = 3;

/// A call of `Member::transfer_leadership`.
struct TransferCall {
    to: u64,
    /// The tick at which the call arrived.
    tick: u64,
    deadline: Duration,
    /// True if a leader has begun the transfer, or may have.
    has_begun: bool,
    reply: Reply<()>,
}

/// A transfer that begins when its target responds to a heartbeat, so that no write waits for a voter that has just died.
struct RequestedTransfer {
    to: u64,
    /// The tick of the last request.
    tick: u64,
}

#[derive(Default)]
pub(super) struct Transfers {
    calls: Vec<TransferCall>,
    requested: Option<RequestedTransfer>,
    /// The successors that this leader's heartbeats name since the last review: see [`NAMES_SUCCESSORS`].
    successors: u64,
    /// Likewise, the [preferred successors](preferred_successors).
    preferred_successors: u64,
    /// For how many ticks in a row each voter has kept up while this leader has not. A transfer clears the counts.
    ahead_ticks: BTreeMap<u64, usize>,
    /// The transfers that this member has begun because it was stalled. The count returns to 0 after `CALM_TIME`.
    recent: u32,
    /// The ticks since this member was last stalled.
    calm_ticks: usize,
    /// The transfers since the start that a hanging snapshot or disk read has caused.
    hangs: u32,
}

impl Transfers {
    pub(super) const fn successors(&self) -> u64 {
        self.successors
    }

    pub(super) const fn preferred_successors(&self) -> u64 {
        self.preferred_successors
    }

    /// A bit for each voter, in the order of their ids. The bit is set for a leader that is heard, and for its
    /// possible successors.
    pub(super) fn ready_voters(&self, state: &RaftState) -> u64 {
        let leader = state.raft.raft.leader_id;
        let named = if state.is_leader() { self.successors } else { state.peers.contact(leader).successors };
        match state.membership.voters().position(|id| id == leader) {
            Some(at) if state.peers.has_reported(leader) => named | 1 << at,
            _ => 0,
        }
    }

    /// The leader has changed.
    pub(super) fn reset(&mut self) {
        self.requested = None;
        self.ahead_ticks.clear();
    }

    pub(super) fn add(&mut self, state: &RaftState, url: &str, reply: Reply<()>, deadline: Duration) {
        match state.membership.id_at(url) {
            None => reply.send(Err(Refusal::NotAMember.into())),
            Some(id) if !state.membership.is_voter(id) => reply.send(Err(Refusal::NotAVoter.into())),
            Some(to) => {
                self.calls.push(TransferCall { to, tick: state.ticks, deadline, has_begun: false, reply })
            }
        }
    }

    /// Answers the calls that are over, and repeats the requests of the others.
    pub(super) fn advance(&mut self, state: &RaftState) -> Vec<Action> {
        let mut actions = Vec::new();
        for mut call in mem::take(&mut self.calls) {
            if call.to == state.raft.raft.leader_id {
                call.reply.send(Ok(()));
                continue;
            }
            if call.deadline <= state.now.elapsed {
                self.requested.take_if(|requested| requested.to == call.to);
                let error = if call.has_begun { Error::Unknown } else { obstacle(state, call.to).into() };
                call.reply.send(Err(error));
                continue;
            }
            if state.is_leader() {
                actions.extend(self.request(state, call.to));
            } else if state.ticks > call.tick && would_transfer(state, call.to) {
                // By now a heartbeat says whether the voter was alive at the time of the call. A leader of 0.2
                // would not check that.
                call.has_begun = true;
                actions.push(Action::Transfer(call.to));
            }
            self.calls.push(call);
        }
        actions
    }

    /// At the leader, requests a transfer. Writes wait during a transfer, so the leader ignores a request that would take long.
    pub(super) fn request(&mut self, state: &RaftState, to: u64) -> Option<Action> {
        if !state.is_leader() || !can_lead(state, to) || state.raft.raft.lead_transferee.is_some() {
            return None;
        }
        let former = self.requested.replace(RequestedTransfer { to, tick: state.ticks });
        former.is_none_or(|former| former.tick < state.ticks).then_some(Action::Ping)
    }

    /// The member `from` has responded to a heartbeat. Begins the transfer to that member, if one was requested recently.
    pub(super) fn note_response(&mut self, state: &RaftState, from: u64) -> Option<Action> {
        let requested = self.requested.take_if(|requested| requested.to == from)?;
        let is_recent = state.ticks <= requested.tick + RECENT_TICKS as u64;
        if !is_recent || !state.is_leader() || !can_lead(state, from) {
            return None;
        }
        for call in self.calls.iter_mut().filter(|call| call.to == from) {
            call.has_begun = true;
        }
        Some(Action::Transfer(from))
    }

    /// Updates the successors for the next heartbeats. Returns true if a transfer goes to a voter that has died since it began.
    pub(super) fn review(&mut self, state: &RaftState) -> bool {
        let preferred = preferred_successors(state);
        self.successors = voter_bits(state, |id| can_lead(state, id));
        self.preferred_successors = voter_bits(state, |id| preferred.contains(&id));
        state.raft.raft.lead_transferee.is_some_and(|id| !state.peers.has_reported(id))
    }

    /// Transfers the leadership away from a stalled leader, which would soon accept no writes or let no member catch up, although
    /// another voter could. `hang_ticks` is how long a follower has waited for a snapshot or for old entries.
    pub(super) fn tick(&mut self, state: &RaftState, own: Health, hang_ticks: u64) -> Option<Action> {
        let hangs = hang_ticks >> self.hangs.min(u64::BITS - 1) >= state.ticks_in(HANG_TIME) as u64;
        let is_stalled = hangs || own.is_behind || own.applied < state.indexes_ago(ELECTION_TICKS).committed;
        self.calm_ticks = if is_stalled { 0 } else { self.calm_ticks + 1 };
        if self.calm_ticks == state.ticks_in(CALM_TIME) {
            self.recent = 0;
        }
        let may_transfer = is_stalled && state.is_leader() && Rule::StalledLeaderTransfers.holds();
        let ahead = state.membership.voters().filter(|id| may_transfer && can_lead(state, *id));
        self.ahead_ticks = ahead.map(|id| (id, self.ahead_ticks.get(&id).unwrap_or(&0) + 1)).collect();
        let wait = state.ticks_in(WAIT) << self.recent.min(DOUBLINGS_MAX);
        let due = self.ahead_ticks.iter().filter(|(_, ticks)| **ticks >= wait);
        let next = least_impaired(state, due.map(|(id, _)| *id))?;
        let cause = if hangs {
            "a follower needs a snapshot or old entries, and this member fails to provide them"
        } else if state.limits.disk.is_some() {
            "the disk hangs, is too slow or is nearly full"
        } else {
            "the state machine hangs or is too slow"
        };
        let url = state.membership.url_of(next);
        state.warn(Warning::Stalled, || format!("{cause}: transferring the leadership to {url}"));
        self.ahead_ticks.clear();
        self.recent += 1;
        self.hangs += u32::from(hangs);
        Some(Action::Transfer(next))
    }
}

/// A bit for each voter, in the order of their ids.
fn voter_bits(state: &RaftState, is_set: impl Fn(u64) -> bool) -> u64 {
    state.membership.voters().enumerate().map(|(at, id)| u64::from(is_set(id)) << at).sum()
}

/// At the leader, the voters with the highest priority, of those that can lead and are not impaired. The list is empty while all
/// successors have the same priority.
fn preferred_successors(state: &RaftState) -> Vec<u64> {
    let priority = |id: u64| state.peers.health(id).leader_priority;
    let successors = || state.membership.voters().filter(|id| is_successor(state, *id));
    let are_equal = successors().map(priority).min() == successors().map(priority).max();
    if are_equal || !Rule::SuccessorFollowsPriority.holds() {
        return Vec::new();
    }
    let able = || successors().filter(|id| can_lead(state, *id));
    let Some(best) = least_impaired(state, able()) else { return Vec::new() };
    able().filter(|id| priority(*id) == priority(best) && !is_more_impaired(state, *id, best)).collect()
}

/// At the leader, the best responsive voter. A state machine that keeps up counts first, the priority next, and then the length of
/// the log.
pub(super) fn successor(state: &RaftState) -> Option<u64> {
    let preferred = preferred_successors(state);
    let successors = state.membership.voters().filter(|id| state.is_leader() && is_successor(state, *id));
    successors.max_by_key(|id| (can_lead(state, *id), preferred.contains(id), state.matched(*id)))
}

pub(super) fn is_successor(state: &RaftState, id: u64) -> bool {
    id != state.id() && state.membership.is_voter(id) && state.stays(id, state.peers.health(id))
}

/// At the leader, true for another voter that responds, is going to stay, and whose state machine keeps up.
pub(super) fn can_lead(state: &RaftState, id: u64) -> bool {
    is_successor(state, id) && state.has_applied(id, state.indexes_ago(REPORT_TICKS).committed)
}

/// True if the leader would begin a transfer to this member.
fn would_transfer(state: &RaftState, id: u64) -> bool {
    if state.is_leader() {
        return can_lead(state, id);
    }
    let named = state.peers.contact(state.raft.raft.leader_id).successors;
    let position = state.membership.voters().position(|voter| voter == id);
    let is_named = position.is_some_and(|at| named >> at & 1 == 1);
    state.leader_says(CHECKS_TRANSFERS) && (is_named || !state.leader_says(NAMES_SUCCESSORS))
}

/// Why no transfer to this member has begun.
fn obstacle(state: &RaftState, to: u64) -> Refusal {
    let leader = state.raft.raft.leader_id;
    if !state.peers.has_reported(leader) {
        Refusal::NoLeader
    } else if !state.is_leader() && !state.leader_says(CHECKS_TRANSFERS) {
        Refusal::Outdated(state.membership.url_of(leader).to_owned())
    } else if would_transfer(state, to) {
        Refusal::Changing
    } else {
        Refusal::CannotLead(state.membership.url_of(to).to_owned())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::Pending;
    use crate::group::impairment::tests::impairment;
    use crate::pending::Calls;

    fn call(transfers: &mut Transfers, state: &RaftState, url: &str) -> Pending<()> {
        let (reply, pending) = Arc::<Calls>::default().begin(0, Refusal::Ended.into());
        transfers.add(state, url, reply.expect("room"), Duration::from_secs(1));
        pending
    }

    #[test]
    fn a_requested_transfer_begins_when_its_voter_responds_again() {
        let mut transfers = Transfers::default();
        let mut state = RaftState::leader();
        let [heard, silent, unknown] =
            ["http://m2:1", "http://m3:1", "http://m4:1"].map(|url| call(&mut transfers, &state, url));
        state.hear(2, Health::good());
        assert_eq!(transfers.advance(&state), [Action::Ping]);
        assert_eq!(transfers.advance(&state), []);
        assert_eq!(transfers.note_response(&state, 3), None);
        assert_eq!(transfers.note_response(&state, 2), Some(Action::Transfer(2)));
        state.pass(ELECTION_TICKS);
        assert_eq!(transfers.advance(&state), []);
        assert_eq!(heard.wait(), Err(Error::Unknown));
        assert_eq!(silent.wait(), Err(Refusal::CannotLead("http://m3:1".to_owned()).into()));
        assert_eq!(unknown.wait(), Err(Refusal::NotAMember.into()));
    }

    #[test]
    fn the_successor_has_the_highest_priority_unless_it_lags_or_is_impaired() {
        let plain = Health { impairment: impairment(0, 10), ..Health::good() };
        let preferred = Health { leader_priority: 1, ..plain };
        for (second, third, expected_bits, expected) in [
            (preferred, plain, 0b010, 2),
            (plain, preferred, 0b100, 3),
            (Health { is_behind: true, ..preferred }, plain, 0b100, 3),
            (Health { impairment: impairment(0, 400), ..preferred }, plain, 0b100, 3),
            (Health { is_stopping: true, ..preferred }, plain, 0, 3),
            (preferred, preferred, 0, 3),
        ] {
            let mut transfers = Transfers::default();
            let mut state = RaftState::leader();
            state.hear(2, second);
            state.hear(3, third);
            transfers.review(&state);
            assert_eq!(
                (transfers.preferred_successors(), successor(&state)),
                (expected_bits, Some(expected))
            );
        }
    }

    #[test]
    fn a_stalled_leader_waits_twice_as_long_before_each_further_transfer() {
        let mut transfers = Transfers::default();
        let mut state = RaftState::leader();
        let stalled = Health { is_behind: true, ..Health::good() };
        state.hear(2, stalled);
        state.hear(3, Health::good());
        assert_eq!(successor(&state), Some(3));
        assert!((0..100).all(|_| transfers.tick(&state, Health::good(), 99).is_none()));
        let ticks: Vec<_> =
            (1..=70).filter(|_| transfers.tick(&state, stalled, 0) == Some(Action::Transfer(3))).collect();
        assert_eq!(ticks, [10, 30, 70]);
    }
}
