//! Duties of a leader besides replication: it revokes leases, and transfers leadership to an etcd member when
//! only etcd can help another member.

use std::time::{Duration, Instant};

use raft::ProgressState;

use super::Node;
use super::members::Kind;
use crate::etcd::peer::leases::LeaseClock;
use crate::etcd::request;
use crate::logging;

/// Exists while this member leads and has applied an entry of its term.
pub(super) struct Lead {
    pub(super) leases: LeaseClock,
    next_search: Instant,
}

/// The interval between two searches for an etcd member that could lead.
const SEARCH: Duration = Duration::from_secs(5);

/// Entries that the next leader may lack. It receives them before it takes over.
const BEHIND_MAX: u64 = 1_000;

impl Node {
    pub(super) fn begin_to_lead(&mut self) {
        let now = Instant::now();
        let leases = LeaseClock::start(&self.state, self.election_timeout(), now);
        self.lead = Some(Lead { leases, next_search: now });
        self.next_version_check = now;
    }

    /// Called once a tick.
    pub(super) fn perform_duties(&mut self, now: Instant) {
        let Some(lead) = &mut self.lead else { return };
        for lease in lead.leases.due(now) {
            let id = self.ids.next_id();
            self.propose_own(request::lease_revoke(id, lease));
        }
        self.make_way_for_etcd(now);
    }

    /// Transfers leadership to an etcd member if only etcd can do what is needed.
    fn make_way_for_etcd(&mut self, now: Instant) {
        let stranded = self.raft.store().take_snapshot_requests();
        if self.lead.as_ref().is_none_or(|lead| now < lead.next_search) {
            return;
        }
        // A member that has not responded yet may be a raft server.
        let is_etcd = |id: &u64| matches!(self.kinds.get(id), Some(Kind::Etcd(_)));
        let why = if let Some(id) = stranded.iter().find(|id| is_etcd(id)) {
            format!("member {id:x} needs a snapshot that only an etcd can make")
        } else if self.keeps_too_much() {
            "a member that is away keeps too much of the log".to_owned()
        } else if self.state.downgrade().is_some() {
            "only an etcd can lower the cluster's version, as for `etcdctl downgrade enable`".to_owned()
        } else {
            return;
        };
        if let Some(lead) = &mut self.lead {
            lead.next_search = now + SEARCH;
        }
        match self.successor(|id| is_etcd(&id)) {
            Some(to) => {
                logging::warn(format!("{why}: leadership goes to {to:x}"));
                self.raft.transfer_leader(to);
            }
            None => logging::warn(format!("{why}, and there is none that could lead")),
        }
    }

    /// The other voter with the longest log, if it has nearly caught up.
    pub(super) fn successor(&self, is_wanted: impl Fn(u64) -> bool) -> Option<u64> {
        let raft = &self.raft.raft;
        let last = raft.raft_log.last_index();
        let able = raft.prs().iter().filter(|(id, progress)| {
            let is_voter = raft.prs().conf().voters().contains(**id);
            let is_near = progress.recent_active
                && progress.state == ProgressState::Replicate
                && progress.matched + BEHIND_MAX >= last;
            **id != self.id && is_voter && is_near && is_wanted(**id)
        });
        able.map(|(id, progress)| (progress.matched, *id)).max().map(|(_, id)| id)
    }

    /// The match index of a member, if this member is the leader.
    pub(super) fn matched(&self, id: u64) -> Option<u64> {
        let progress = self.raft.raft.prs().get(id).filter(|_| self.is_leader());
        progress.map(|progress| progress.matched)
    }

    /// At a leader: entries beyond this index are needed by a member that cannot read our snapshots; `None`
    /// if there is no such member.
    pub(super) fn needed_beyond(&self) -> Option<u64> {
        let members = self.raft.raft.prs().iter();
        let readers = |id: &u64| *id == self.id || self.kinds.get(id) == Some(&Kind::Ours);
        members.filter(|(id, _)| !readers(id)).map(|(_, progress)| progress.matched).min()
    }
}
