//! When a leader transfers its leadership, and to which member.

use std::time::Duration;

use super::node::Node;
use super::warnings::Warning;
use crate::StateMachine;
use crate::limits::{ELECTION_TICKS, RECENT_TICKS};
use crate::rules::Rule;
use crate::wire::health::{CHECKS_TRANSFERS, NAMES_SUCCESSORS};

/// A leader transfers its leadership when another voter has been ahead for so long.
const WAIT: Duration = Duration::from_secs(1);

/// That wait doubles so often, so that members that are slow by turns do not pass the leadership around.
const DOUBLINGS_MAX: u32 = 5;

/// The wait is short again when the state machine has kept up for so long.
const CALM_TIME: Duration = Duration::from_secs(60);

/// A report of a follower has at least the entries that were committed so many ticks ago, if its state machine keeps up.
const REPORT_TICKS: usize = 3;

#[derive(Default)]
pub(super) struct Transfers {
    /// How many this member has begun because of its state machine, and for how many ticks that has kept up since.
    recent: u32,
    calm_ticks: usize,
    /// The voter that a caller wants as the leader, and the tick of that request. The transfer begins when the voter responds to a
    /// heartbeat, so that no write waits for a voter that has just died.
    pub(super) requested: Option<(u64, u64)>,
    /// What this leader's heartbeats say: see [`NAMES_SUCCESSORS`].
    pub(super) successors: u64,
}

impl<S: StateMachine> Node<S> {
    /// Transfers the leadership to a responsive voter: one whose state machine keeps up, and then one with the longest log.
    pub(super) fn transfer_to_successor(&mut self) {
        let next = self.successors().max_by_key(|id| (self.keeps_up(*id), self.matched(*id)));
        if let Some(next) = next.filter(|_| self.is_leader()) {
            self.raft.transfer_leader(next);
        }
    }

    /// At the leader. Writes wait for a transfer, so it begins none that would take long.
    pub(super) fn prepare_transfer(&mut self, id: u64) {
        if self.can_lead(id) && self.raft.raft.lead_transferee.is_none() {
            let former = self.transfers.requested.replace((id, self.ticks));
            if former.is_none_or(|(_, tick)| tick < self.ticks) {
                self.raft.ping();
            }
        }
    }

    /// This member has responded to a heartbeat.
    pub(super) fn begin_requested_transfer(&mut self, id: u64) {
        if let Some((_, tick)) = self.transfers.requested.take_if(|(to, _)| *to == id)
            && self.ticks <= tick + RECENT_TICKS as u64
            && self.is_leader()
            && self.can_lead(id)
        {
            self.raft.transfer_leader(id);
            self.waits.transfer_has_begun(id);
        }
    }

    /// At a follower, passes a request on if the leader would begin the transfer. A leader of 0.2 would begin any.
    pub(super) fn forward_transfer(&mut self, id: u64) -> bool {
        let is_forwarded = self.would_transfer(id);
        if is_forwarded {
            self.raft.transfer_leader(id);
        }
        is_forwarded
    }

    pub(super) fn would_transfer(&self, id: u64) -> bool {
        if self.is_leader() {
            return self.can_lead(id);
        }
        let named = self.contact(self.raft.raft.leader_id).map_or(0, |leader| leader.successors);
        let is_named =
            self.membership.voters().position(|it| it == id).is_some_and(|at| named >> at & 1 == 1);
        self.leader_says(CHECKS_TRANSFERS) && (is_named || !self.leader_says(NAMES_SUCCESSORS))
    }

    /// Updates the successors for the next heartbeats, and gives up a transfer to a voter that has died since it began.
    pub(super) fn review_successors(&mut self) {
        let voters = self.membership.voters().enumerate();
        self.transfers.successors = voters.map(|(at, id)| u64::from(self.can_lead(id)) << at).sum();
        if self.raft.raft.lead_transferee.is_some_and(|id| !self.has_reported(id)) {
            self.raft.raft.abort_leader_transfer();
            if self.stop.has_begun() {
                self.transfer_to_successor();
            }
        }
    }

    /// A leader whose state machine hangs would soon accept no writes, or let no member catch up, although the others could.
    pub(super) fn transfer_if_stalled(&mut self) {
        let catch_up_hangs = self.catch_up_hangs();
        let is_stalled = catch_up_hangs
            || self.is_behind()
            || self.progress.index() < self.indexes_ago(ELECTION_TICKS).committed;
        self.transfers.calm_ticks = if is_stalled { 0 } else { self.transfers.calm_ticks + 1 };
        if self.transfers.calm_ticks == self.ticks_in(CALM_TIME) {
            self.transfers.recent = 0;
        }
        let may_transfer = is_stalled && self.is_leader() && Rule::StalledLeaderTransfers.holds();
        let ahead: Vec<_> = self.successors().filter(|id| may_transfer && self.keeps_up(*id)).collect();
        for (id, peer) in &mut self.peers {
            peer.contact.ahead_ticks = if ahead.contains(id) { peer.contact.ahead_ticks + 1 } else { 0 };
        }
        let wait = self.ticks_in(WAIT) << self.transfers.recent.min(DOUBLINGS_MAX);
        if let Some(next) = ahead.into_iter().find(|id| self.peers[id].contact.ahead_ticks >= wait) {
            let url = &self.membership.members[&next].url;
            let cause = match catch_up_hangs {
                true => "a follower needs a snapshot or old entries, and this member fails to provide them",
                false => "the state machine hangs or is too slow",
            };
            let text = || format!("{cause}: transferring the leadership to {url}");
            self.warnings.log(Warning::Stalled, self.now, text);
            self.peers.values_mut().for_each(|peer| peer.contact.ahead_ticks = 0);
            self.transfers.recent += 1;
            self.checkpoints.hangs += u32::from(catch_up_hangs);
            self.raft.transfer_leader(next);
        }
    }

    fn successors(&self) -> impl Iterator<Item = u64> {
        self.membership.voters().filter(|id| self.is_successor(*id))
    }

    fn is_successor(&self, id: u64) -> bool {
        id != self.id() && self.membership.is_voter(id) && self.has_reported(id) && self.stays(id)
    }

    fn can_lead(&self, id: u64) -> bool {
        self.is_successor(id) && self.keeps_up(id)
    }

    fn keeps_up(&self, id: u64) -> bool {
        self.has_applied(id, self.indexes_ago(REPORT_TICKS).committed)
    }
}
