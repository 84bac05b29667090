//! When a leader transfers its leadership, and to which member.

use std::collections::BTreeMap;
use std::mem;
use std::time::Duration;

use super::replica::{Action, Replica};
use super::warnings::Warning;
use crate::limits::{ELECTION_TICKS, RECENT_TICKS};
use crate::pending::Reply;
use crate::rules::Rule;
use crate::wire::health::{CHECKS_TRANSFERS, Health, NAMES_SUCCESSORS};
use crate::{Error, Refusal};

/// A leader transfers its leadership when another voter has been ahead for so long.
const WAIT: Duration = Duration::from_secs(1);

/// That wait doubles so often, so that members that are slow by turns do not pass the leadership around.
const DOUBLINGS_MAX: u32 = 5;

/// The wait is short again when the state machine has kept up for so long.
const CALM_TIME: Duration = Duration::from_secs(60);

/// A snapshot hangs if it has not grown for so long. That doubles with each transfer that it causes, because a large state may
/// take long before its first byte, at every member.
pub(super) const HANG_TIME: Duration = Duration::from_secs(10);

/// A report of a follower has at least the entries that were committed so many ticks ago, if its state machine keeps up.
const REPORT_TICKS: usize = 3;

/// A call of `Member::transfer_leadership`.
struct TransferCall {
    to: u64,
    /// The tick at which it was called.
    tick: u64,
    deadline: Duration,
    /// A leader has begun the transfer, or may have.
    has_begun: bool,
    reply: Reply<()>,
}

#[derive(Default)]
pub(super) struct Transfers {
    calls: Vec<TransferCall>,
    /// The voter that a caller wants as the leader, and the tick of that request. The transfer begins when the voter responds to a
    /// heartbeat, so that no write waits for a voter that has just died.
    requested: Option<(u64, u64)>,
    /// What this leader's heartbeats say since the last review: see [`NAMES_SUCCESSORS`].
    successors: u64,
    /// For how many ticks in a row each voter has kept up while this leader has not. A transfer empties it.
    ahead_ticks: BTreeMap<u64, usize>,
    /// The transfers that this member has begun because it was stalled, and for how many ticks it has kept up since. The first
    /// returns to 0 after `CALM_TIME`.
    recent: u32,
    calm_ticks: usize,
    /// The transfers since the start that a hanging snapshot or disk read has caused.
    hangs: u32,
}

impl Transfers {
    pub(super) const fn successors(&self) -> u64 {
        self.successors
    }

    /// A bit for each voter, in the order of their ids. It is set for a leader that is heard, and for those that could succeed it.
    pub(super) fn ready_voters(&self, replica: &Replica) -> u64 {
        let leader = replica.raft.raft.leader_id;
        let named =
            if replica.is_leader() { self.successors } else { replica.peers.contact(leader).successors };
        let at = replica.membership.voters().position(|id| id == leader);
        at.filter(|_| replica.peers.has_reported(leader)).map_or(0, |at| named | 1 << at)
    }

    /// The leader has changed.
    pub(super) fn reset(&mut self) {
        self.requested = None;
        self.ahead_ticks.clear();
    }

    pub(super) fn add(&mut self, replica: &Replica, url: &str, reply: Reply<()>, deadline: Duration) {
        match replica.membership.id_at(url) {
            None => reply.send(Err(Refusal::NotAMember.into())),
            Some(id) if !replica.membership.is_voter(id) => reply.send(Err(Refusal::NotAVoter.into())),
            Some(to) => {
                self.calls.push(TransferCall { to, tick: replica.ticks, deadline, has_begun: false, reply })
            }
        }
    }

    /// Answers the calls that are over, and repeats the requests of the others.
    pub(super) fn advance(&mut self, replica: &Replica) -> Vec<Action> {
        let mut actions = Vec::new();
        for mut call in mem::take(&mut self.calls) {
            if call.to == replica.raft.raft.leader_id {
                call.reply.send(Ok(()));
                continue;
            }
            if call.deadline <= replica.now.elapsed {
                self.requested.take_if(|(requested, _)| *requested == call.to);
                let error = if call.has_begun { Error::Unknown } else { obstacle(replica, call.to).into() };
                call.reply.send(Err(error));
                continue;
            }
            if replica.is_leader() {
                actions.extend(self.request(replica, call.to));
            } else if replica.ticks > call.tick && would_transfer(replica, call.to) {
                // By now a heartbeat says whether the voter was alive at the time of the call. A leader of 0.2 would not check that.
                call.has_begun = true;
                actions.push(Action::Transfer(call.to));
            }
            self.calls.push(call);
        }
        actions
    }

    /// At the leader. Writes wait for a transfer, so it begins none that would take long.
    pub(super) fn request(&mut self, replica: &Replica, to: u64) -> Option<Action> {
        if !replica.is_leader() || !can_lead(replica, to) || replica.raft.raft.lead_transferee.is_some() {
            return None;
        }
        let former = self.requested.replace((to, replica.ticks));
        former.is_none_or(|(_, tick)| tick < replica.ticks).then_some(Action::Ping)
    }

    /// This member has responded to a heartbeat.
    pub(super) fn note_response(&mut self, replica: &Replica, from: u64) -> Option<Action> {
        let (_, tick) = self.requested.take_if(|(to, _)| *to == from)?;
        let begins =
            replica.ticks <= tick + RECENT_TICKS as u64 && replica.is_leader() && can_lead(replica, from);
        self.calls.iter_mut().for_each(|call| call.has_begun |= begins && call.to == from);
        begins.then_some(Action::Transfer(from))
    }

    /// Updates the successors for the next heartbeats. Returns true if a transfer goes to a voter that has died since it began.
    pub(super) fn review(&mut self, replica: &Replica) -> bool {
        let voters = replica.membership.voters().enumerate();
        self.successors = voters.map(|(at, id)| u64::from(can_lead(replica, id)) << at).sum();
        replica.raft.raft.lead_transferee.is_some_and(|id| !replica.peers.has_reported(id))
    }

    /// A leader whose state machine hangs would soon accept no writes, or let no member catch up, although the others could.
    /// `hang_ticks` is for how long a follower has waited for it.
    pub(super) fn tick(&mut self, replica: &Replica, own: Health, hang_ticks: u64) -> Option<Action> {
        let hangs = hang_ticks >> self.hangs.min(u64::BITS - 1) >= replica.ticks_in(HANG_TIME) as u64;
        let is_stalled =
            hangs || own.is_behind || own.applied < replica.indexes_ago(ELECTION_TICKS).committed;
        self.calm_ticks = if is_stalled { 0 } else { self.calm_ticks + 1 };
        if self.calm_ticks == replica.ticks_in(CALM_TIME) {
            self.recent = 0;
        }
        let may_transfer = is_stalled && replica.is_leader() && Rule::StalledLeaderTransfers.holds();
        let ahead = replica.membership.voters().filter(|id| may_transfer && can_lead(replica, *id));
        self.ahead_ticks = ahead.map(|id| (id, self.ahead_ticks.get(&id).unwrap_or(&0) + 1)).collect();
        let wait = replica.ticks_in(WAIT) << self.recent.min(DOUBLINGS_MAX);
        let (&next, _) = self.ahead_ticks.iter().find(|(_, ticks)| **ticks >= wait)?;
        let cause = match hangs {
            true => "a follower needs a snapshot or old entries, and this member fails to provide them",
            false if replica.allowance.disk.is_some() => "the disk hangs, is too slow or is nearly full",
            false => "the state machine hangs or is too slow",
        };
        let url = replica.membership.url_of(next);
        replica.warn(Warning::Stalled, || format!("{cause}: transferring the leadership to {url}"));
        self.ahead_ticks.clear();
        self.recent += 1;
        self.hangs += u32::from(hangs);
        Some(Action::Transfer(next))
    }
}

/// At the leader, a responsive voter: one whose state machine keeps up, and then one with the longest log.
pub(super) fn successor(replica: &Replica) -> Option<u64> {
    let successors =
        replica.membership.voters().filter(|id| replica.is_leader() && is_successor(replica, *id));
    successors.max_by_key(|id| (can_lead(replica, *id), replica.matched(*id)))
}

fn is_successor(replica: &Replica, id: u64) -> bool {
    id != replica.id() && replica.membership.is_voter(id) && replica.stays(id, replica.peers.health(id))
}

pub(super) fn can_lead(replica: &Replica, id: u64) -> bool {
    is_successor(replica, id) && replica.has_applied(id, replica.indexes_ago(REPORT_TICKS).committed)
}

/// True if the leader would begin a transfer to this member.
fn would_transfer(replica: &Replica, id: u64) -> bool {
    if replica.is_leader() {
        return can_lead(replica, id);
    }
    let named = replica.peers.contact(replica.raft.raft.leader_id).successors;
    let is_named = replica.membership.voters().position(|it| it == id).is_some_and(|at| named >> at & 1 == 1);
    replica.leader_says(CHECKS_TRANSFERS) && (is_named || !replica.leader_says(NAMES_SUCCESSORS))
}

/// Why no transfer to this member has begun.
fn obstacle(replica: &Replica, to: u64) -> Refusal {
    let leader = replica.raft.raft.leader_id;
    if !replica.peers.has_reported(leader) {
        Refusal::NoLeader
    } else if !replica.is_leader() && !replica.leader_says(CHECKS_TRANSFERS) {
        Refusal::Outdated(replica.membership.url_of(leader).to_owned())
    } else if would_transfer(replica, to) {
        Refusal::Changing
    } else {
        Refusal::CannotLead(replica.membership.url_of(to).to_owned())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::Pending;
    use crate::pending::Calls;

    fn call(transfers: &mut Transfers, replica: &Replica, url: &str) -> Pending<()> {
        let (reply, pending) = Arc::<Calls>::default().begin(0, Refusal::Ended.into());
        transfers.add(replica, url, reply.expect("room"), Duration::from_secs(1));
        pending
    }

    #[test]
    fn a_requested_transfer_begins_when_its_voter_responds_again() {
        let (mut transfers, mut replica) = (Transfers::default(), Replica::leader());
        let [heard, silent, unknown] =
            ["http://m2:1", "http://m3:1", "http://m4:1"].map(|url| call(&mut transfers, &replica, url));
        replica.hear(2, Health::good());
        assert_eq!(transfers.advance(&replica), [Action::Ping]);
        assert_eq!(transfers.advance(&replica), []);
        assert_eq!(transfers.note_response(&replica, 3), None);
        assert_eq!(transfers.note_response(&replica, 2), Some(Action::Transfer(2)));
        replica.pass(ELECTION_TICKS);
        assert_eq!(transfers.advance(&replica), []);
        assert_eq!(heard.wait(), Err(Error::Unknown));
        assert_eq!(silent.wait(), Err(Refusal::CannotLead("http://m3:1".to_owned()).into()));
        assert_eq!(unknown.wait(), Err(Refusal::NotAMember.into()));
    }

    #[test]
    fn a_stalled_leader_waits_twice_as_long_before_each_further_transfer() {
        let (mut transfers, mut replica) = (Transfers::default(), Replica::leader());
        let stalled = Health { is_behind: true, ..Health::good() };
        replica.hear(2, stalled);
        replica.hear(3, Health::good());
        assert_eq!(successor(&replica), Some(3));
        assert!((0..100).all(|_| transfers.tick(&replica, Health::good(), 99).is_none()));
        let ticks: Vec<_> =
            (1..=70).filter(|_| transfers.tick(&replica, stalled, 0) == Some(Action::Transfer(3))).collect();
        assert_eq!(ticks, [10, 30, 70]);
    }
}
