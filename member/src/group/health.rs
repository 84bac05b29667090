//! How far the other members lag, and whether the cluster can lose one of them.

use super::node::Node;
use super::peers::{PeerState, Reporting};
use super::warnings::Warning;
use crate::limits::{ELECTION_TICKS, RECENT_TICKS};
use crate::rules::Rule;
use crate::wal::segments::Job;
use crate::wire::health::{CAN_LOSE_VOTER, Health};
use crate::{Peer, StateMachine};

/// A voter counts toward a majority if its disk has the entries that were committed so many ticks ago.
const PERSISTED_TICKS: usize = 5;

impl<S: StateMachine> Node<S> {
    pub(super) fn tick_health(&mut self) {
        if self.disk_probes.tick(self.now.elapsed, self.store.usage().written) {
            self.store.submit(Job::Probe);
        }
        if self.disk_probes.is_disk_broken(self.now.elapsed) {
            self.warnings.log(Warning::DiskIsBroken, self.now, || {
                "the disk hangs or refuses writes: check it".to_owned()
            });
        }
        // Followers exchange no messages until an election, so only the transport knows whether they could.
        let voters = || self.membership.voters();
        let connected = voters().filter(|id| *id == self.id() || self.network.is_connected(*id)).count();
        self.is_isolated = connected <= voters().count() / 2 + 1;
    }

    /// What this member adds to its responses to heartbeats.
    pub(super) fn health(&self) -> Health {
        Health {
            applied: self.progress.index(),
            is_behind: self.is_behind(),
            clock: self.now.wall,
            protocol: self.protocol,
            is_stopping: self.stop.is_announced(),
            reads_verdicts: true,
            is_repeated: false,
            is_disk_broken: self.disk_probes.is_disk_broken(self.now.elapsed),
            is_isolated: self.is_isolated,
        }
    }

    /// A member of an earlier release has none of the flags.
    fn health_of(&self, id: u64) -> Health {
        match self.contact(id).map(|contact| contact.status) {
            _ if id == self.id() => self.health(),
            Some(Reporting::Reported(report)) => report,
            _ => Health::default(),
        }
    }

    /// The leader decides, and its heartbeats tell the others.
    pub(super) fn can_lose_voter(&self) -> bool {
        // After a pause of this thread, all that it knows and all that waits in its inbox is old.
        if self.ticks < self.paused_at_tick.map_or(0, |tick| tick + RECENT_TICKS as u64 + 1) {
            return false;
        }
        // The answer for the members after a change may be another, and a heartbeat may be from before it.
        if self.membership.voters().count() < 3 || self.is_leader() && self.raft.raft.has_pending_conf() {
            return false;
        }
        if !self.is_leader() {
            return self.leader_says(CAN_LOSE_VOTER)
                && self.has_reported(self.raft.raft.leader_id)
                && self.is_healthy(self.id());
        }
        let healthy = self.membership.voters().filter(|id| self.is_healthy(*id)).count();
        // If most disks hang, nothing is committed that they could lack.
        let (then, committed) = (self.indexes_ago(PERSISTED_TICKS), self.raft.raft.raft_log.committed);
        let is_stuck = then.committed == committed && then.last > committed;
        healthy > self.membership.voters().count() / 2 + 1 && !is_stuck
    }

    /// At the leader, true if the other voters can commit entries without this member.
    pub(super) fn has_quorum_without(&self, id: u64) -> bool {
        let others = || self.membership.voters().filter(|other| *other != id);
        others().filter(|other| self.persists(*other)).count() > others().count() / 2
    }

    /// True if a member runs, is going to stay, and persists new entries.
    fn persists(&self, id: u64) -> bool {
        let persisted = if id == self.id() { self.raft.raft.raft_log.persisted } else { self.matched(id) };
        self.has_reported(id) && self.stays(id) && persisted >= self.indexes_ago(PERSISTED_TICKS).committed
    }

    /// False for a member that is about to stop or to be removed, or that would hang or stop at its next write.
    pub(super) fn stays(&self, id: u64) -> bool {
        let Health { is_stopping, is_disk_broken, .. } = self.health_of(id);
        let is_ending = is_disk_broken || is_stopping && Rule::StoppingVoterIsNotCounted.holds();
        !is_ending && self.membership.members.get(&id).is_some_and(|member| !member.is_leaving)
    }

    fn is_healthy(&self, id: u64) -> bool {
        let index = self.indexes_ago(ELECTION_TICKS).committed;
        self.persists(id)
            && !(self.health_of(id).is_isolated && self.membership.is_voter(id))
            && match id == self.id() {
                true => !self.is_behind() && self.progress.index() >= index,
                false => self.has_applied(id, index),
            }
    }

    pub(super) fn describe_peers(&self) -> Vec<Peer> {
        let others = self.peers.iter().filter(|(id, _)| self.is_leader() && **id != self.id());
        let describe = |(id, peer): (&u64, &PeerState)| {
            let applied = match peer.contact.status {
                Reporting::Reported(report) => report.applied,
                Reporting::NotReported | Reporting::Unknown => self.matched(*id),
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
