//! How far the other members lag, and whether the cluster can lose one of them.

use super::peers::Status;
use super::{ELECTION_TICKS, Node, RECENT_TICKS};
use crate::protocol::CAN_LOSE_VOTER;
use crate::{Peer, StateMachine};

impl<S: StateMachine> Node<S> {
    /// The leader decides, and its heartbeats tell the others.
    pub(super) fn can_lose_voter(&self) -> bool {
        let leader = self.raft.raft.leader_id;
        if !self.is_leader() {
            return self.leader_says(CAN_LOSE_VOTER)
                && self.was_heard_within(leader, RECENT_TICKS)
                && self.is_healthy(self.id());
        }
        let healthy = self.membership.voters().filter(|id| self.is_healthy(*id)).count();
        healthy > self.membership.voters().count() / 2 + 1
    }

    fn is_healthy(&self, id: u64) -> bool {
        let index = self.indexes_ago(ELECTION_TICKS).committed;
        match id == self.id() {
            true => !self.stop.has_begun() && !self.is_behind() && self.progress.index() >= index,
            false => self.was_heard_within(id, RECENT_TICKS) && self.has_applied(id, index),
        }
    }

    pub(super) fn describe_peers(&self) -> Vec<Peer> {
        let others = self.peers.iter().filter(|(id, _)| self.is_leader() && **id != self.id());
        let describe = |(id, peer): (&u64, &super::peers::Peer)| {
            let applied = match peer.contact.status {
                Status::Reported { applied, .. } => applied,
                Status::NotReported | Status::Unknown => self.matched(*id),
            };
            Some(Peer {
                url: self.membership.members.get(id)?.url.clone(),
                // Its report is from the last heartbeat.
                lag: self.indexes_ago(2).committed.saturating_sub(applied),
                // The tick that is under way is counted already.
                silence: self.tick.saturating_mul(peer.contact.silent_ticks.saturating_sub(1) as u32),
            })
        };
        let mut peers: Vec<_> = others.filter_map(describe).collect();
        peers.sort_by(|one, other| one.url.cmp(&other.url));
        peers
    }
}
