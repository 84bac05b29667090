//! What other threads see of a node.

use std::sync::Arc;
use std::time::Duration;

use raft::StateRole;

use super::node::Node;
use crate::StateMachine;
use crate::apply::progress::Progress;
use crate::limits::{ELECTION_TICKS, RECENT_TICKS};
use crate::rules::Rule;
use crate::wire::membership::Membership;

/// A cluster counts as superseded for so long after the last notice of a recovered one.
const SUPERSEDED_TIME: Duration = Duration::from_secs(60);

/// Another member, as the leader sees it.
#[derive(Clone, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub struct Peer {
    /// Its URL.
    pub url: String,
    /// The committed entries of raft that it has not reported as applied. An entry may have several writes.
    pub lag: u64,
    /// The time since its last message, or since the election, in whole heartbeat intervals.
    pub silence: Duration,
}

#[derive(Clone, Default)]
pub(crate) struct View {
    pub(crate) membership: Membership,
    pub(crate) role: StateRole,
    pub(crate) leader: u64,
    pub(crate) term: u64,
    pub(crate) committed: u64,
    /// [`Position::shift`](crate::apply::progress::Position::shift) of the last applied entry.
    pub(crate) shift: u64,
    /// The state machine restores a received snapshot, so another one would be dropped.
    pub(crate) is_restoring: bool,
    /// The size of the log on disk.
    pub(crate) log_bytes: u64,
    /// The size of the last snapshot, or 0 if this process has seen none.
    pub(crate) snapshot_bytes: u64,
    /// Until then the membership may be an earlier one, and the start may fail.
    pub(crate) has_started: bool,
    pub(crate) has_stopped: bool,
    pub(crate) progress: Arc<Progress>,
    pub(crate) can_lose_voter: bool,
    pub(crate) is_superseded: bool,
    pub(crate) peers: Vec<Peer>,
    /// When the node published it. The next view follows within a tick.
    pub(crate) time: Duration,
    pub(crate) tick: Duration,
}

impl View {
    /// What still holds at this time. A thread that hangs cannot report that itself.
    pub(crate) fn at(mut self, now: Duration) -> Self {
        let is_older =
            |ticks: usize| now > self.time + self.tick * ticks as u32 && Rule::OldViewExpires.holds();
        let (is_late, is_outdated) = (is_older(RECENT_TICKS + 1), is_older(ELECTION_TICKS));
        self.can_lose_voter &= !is_late;
        if is_outdated {
            self.leader = raft::INVALID_ID;
            self.peers.clear();
        }
        self
    }
}

impl<S: StateMachine> Node<S> {
    pub(super) fn publish(&mut self) {
        self.waits.is_due = true;
        self.can_lose_voter = self.can_lose_voter();
        self.review_successors();
        let raft = &self.raft.raft;
        self.network.publish(View {
            membership: self.membership.clone(),
            role: raft.state,
            leader: raft.leader_id,
            term: raft.term,
            committed: raft.raft_log.committed,
            shift: self.applied.shift,
            is_restoring: self.is_restoring,
            log_bytes: self.store.usage().kept,
            snapshot_bytes: self.raft.store().file_bytes.unwrap_or(self.checkpoints.state_bytes),
            has_started: self.has_started,
            has_stopped: false,
            progress: Arc::clone(&self.progress),
            can_lose_voter: self.can_lose_voter,
            is_superseded: self.superseded_at.is_some_and(|time| self.now.elapsed < time + SUPERSEDED_TIME),
            peers: self.describe_peers(),
            time: self.now.elapsed,
            tick: self.tick,
        });
    }
}
