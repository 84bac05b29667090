//! When a leader transfers its leadership, and to which member.

use std::time::Duration;

use super::warnings::Warning;
use super::{ELECTION_TICKS, Node};
use crate::StateMachine;
use crate::protocol::CHECKS_TRANSFERS;
use crate::rules::Rule;

/// A leader transfers its leadership when another voter has been ahead for so long.
const WAIT: Duration = Duration::from_secs(1);

/// That wait doubles so often, so that members that are slow by turns do not pass the leadership around.
const DOUBLINGS_MAX: u32 = 5;

/// The wait is short again when the state machine has kept up for so long.
const CALM_TIME: Duration = Duration::from_secs(60);

/// A report of a follower has at least the entries that were committed so many ticks ago, if its state machine keeps up.
const REPORT_TICKS: usize = 3;

/// The transfers that this member has begun because of its state machine.
#[derive(Default)]
pub(super) struct Transfers {
    recent: u32,
    calm_ticks: usize,
}

impl<S: StateMachine> Node<S> {
    /// Transfers the leadership to a responsive voter: one whose state machine keeps up, and then one with the longest log.
    pub(super) fn transfer_to_successor(&mut self) {
        let next = self.successors().max_by_key(|id| (self.keeps_up(*id), self.matched(*id)));
        if let Some(next) = next.filter(|_| self.is_leader()) {
            self.raft.transfer_leader(next);
        }
    }

    /// Writes wait for a transfer, so the leader begins none that would take long. A follower forwards the request, unless
    /// the leader is of an earlier release, which would begin any.
    pub(super) fn transfer_to(&mut self, id: u64) {
        let may_begin = match self.is_leader() {
            true => self.successors().any(|other| other == id) && self.keeps_up(id),
            false => self.leader_says(CHECKS_TRANSFERS),
        };
        if may_begin {
            self.raft.transfer_leader(id);
        }
    }

    /// A leader whose state machine hangs would soon accept no writes, or let no member catch up, although the others could.
    pub(super) fn transfer_if_stalled(&mut self) {
        let snapshot_hangs = self.snapshot_hangs();
        let is_stalled = snapshot_hangs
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
            let text =
                || format!("the state machine hangs or is too slow: transferring the leadership to {url}");
            self.warnings.log(Warning::Stalled, self.now, text);
            self.peers.values_mut().for_each(|peer| peer.contact.ahead_ticks = 0);
            self.transfers.recent += 1;
            self.checkpoints.hangs += u32::from(snapshot_hangs);
            self.raft.transfer_leader(next);
        }
    }

    fn successors(&self) -> impl Iterator<Item = u64> {
        let stays =
            |id: &u64| *id != self.id() && self.responds(*id) && !self.membership.members[id].is_leaving;
        self.membership.voters().filter(stays)
    }

    fn keeps_up(&self, id: u64) -> bool {
        self.has_applied(id, self.indexes_ago(REPORT_TICKS).committed)
    }
}
