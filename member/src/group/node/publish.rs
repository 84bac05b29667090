//! What a node reports about itself: its view and its read state to other threads, and its health to other members.

use std::sync::Arc;
use std::time::Duration;

use super::Node;
use crate::error::lock;
use crate::group::calls::read_rounds::PublishedState;
use crate::group::health::slow_members;
use crate::group::leadership::wish::Cause;
use crate::group::membership::app_versions;
use crate::group::raft_state::Action;
use crate::group::status::problem::Problems;
use crate::group::status::view::{self, View};
use crate::group::storage::catch_up;
use crate::group::storage::resource_limits::DiskTrouble;
use crate::rules::{Rule, mutant};
use crate::wire::health::{
    CAN_LOSE_VOTER, CHECKS_TRANSFERS, HeartbeatMarks, LEADER_DIFFERS, NAMES_SUCCESSORS, NodeHealth,
    SHARD_IS_FULL, TAKES_HOLDS, TAKES_MOVES,
};
use crate::{Problem, StateMachine};

/// How long a cluster counts as superseded after the last notice from a recovered cluster.
const SUPERSEDED_TIME: Duration = Duration::from_secs(60);

impl<S: StateMachine> Node<S> {
    /// Reviews everything that depends on the members, the leader or their health, and publishes a new view.
    pub(super) fn publish(&mut self) {
        self.must_review_waits = true;
        self.state.progress.publish_app_version(self.state.membership.app_version);
        self.shared_reads().set_voters(self.state.membership.voters());
        self.takes_holds = self.identity.shard.is_none() && app_versions::takes_holds(&self.state);
        let own = self.health();
        self.health_tracker.review(&self.state, own);
        let is_transferee_dead = self.leadership.review(&self.state);
        if is_transferee_dead {
            self.state.raft.raft.abort_leader_transfer();
            if self.stop.has_begun() {
                self.act([Action::MoveLeadership(Cause::Stop.to_successor())]);
            }
        }
        // The view of a shard has no size of its log, because the registry has the sum of all logs.
        let log_bytes = self.executor.own_disk().map_or(0, |disk| disk.usage().kept);
        let view = self.view(log_bytes);
        self.executor.publish(view);
    }

    fn view(&self, log_bytes: u64) -> View {
        let state = &self.state;
        let raft = &state.raft.raft;
        let log = &raft.raft_log;
        let checkpoints = self.snapshots.checkpoints();
        let footprint = checkpoints.footprint(state);
        let is_state_hung = self.state_watch.hangs(state);
        // The coordinator of a member with shards finds its slow members and broken links.
        let mut problems = if self.has_shards {
            Problems::default()
        } else {
            slow_members::problems(state, &lock(self.health_tracker.meter()))
        };
        if is_state_hung {
            problems.list.push(Problem::HungStateMachine(state.membership.url_of(state.id()).to_owned()));
        }
        problems.list.extend(self.difference_problems());
        View {
            membership: Arc::clone(&state.membership),
            role: raft.state,
            leader: raft.leader_id,
            term: raft.term,
            committed: log.committed,
            shift: state.applied.shift,
            is_restoring: self.snapshots.is_restoring(),
            log_bytes,
            snapshot_bytes: checkpoints.snapshot_bytes(state),
            has_started: self.has_started,
            has_stopped: false,
            progress: state.progress.clone(),
            can_lose_voter: self.health_tracker.can_lose_voter(),
            ready_voters: self.leadership.successors().ready_voters(state),
            is_settled: self.placement.is_settled(state),
            has_failed_snapshot: checkpoints.has_failed(),
            unsaved_bytes: footprint.logged,
            unapplied_bytes: footprint.unapplied,
            is_shard_full: self.full_ticks > 0,
            catch_up: catch_up::describe(state),
            is_state_hung,
            readiness: self.readiness.readiness(),
            is_hung: false,
            unready_shards: None,
            problems: problems.list,
            details: problems.details,
            last_durable_entry: (log.term(log.persisted).unwrap_or(0), log.persisted),
            shards: None,
            health_time: Duration::ZERO,
            shard_room: None,
            is_superseded: self.superseded_at.is_some_and(|time| state.now.elapsed < time + SUPERSEDED_TIME),
            next_stamp: self.identity.shard.and_then(|_| self.clock.preview(state)),
            peers: view::describe_peers(state),
            time: state.now.elapsed,
            tick: state.tick,
        }
    }

    /// Publishes the state that read rounds rely on. This must precede every output that reveals the term or the commit index.
    pub(super) fn publish_for_reads(&self) {
        // The deliberate bug publishes only at a tick.
        mutant!(StateIsPublishedFirst, {
            if self.next_tick() < self.state.now.elapsed + self.state.tick * 9 / 10 {
                return;
            }
        });
        let raft = &self.state.raft.raft;
        let has_commit_in_term =
            self.state.applied.term == raft.term || !Rule::RoundNeedsCommitInTerm.holds();
        self.shared_reads().publish(PublishedState {
            term: raft.term,
            committed: raft.raft_log.committed,
            // A stop waits for its reads, so the raft thread must learn when they end.
            may_confirm: self.state.is_leader() && has_commit_in_term && !self.stop.has_begun(),
            marks: self.heartbeat_marks(),
            time: self.state.now.elapsed,
        });
    }

    /// True if this node accepts no more writes, because of its state machine, its log or its disk.
    pub(super) fn is_behind(&self) -> bool {
        self.snapshots.checkpoints().is_behind(&self.state)
    }

    /// True if this follower accepts appends. With a full disk it does so only while the shard is full. The log then
    /// grows only by the uncommitted entries, the writes that free space, and the membership changes that move the replica away.
    pub(super) fn takes_entries(&self) -> bool {
        match self.state.limits.disk {
            Some(DiskTrouble::Full) => {
                self.state.leader_says(SHARD_IS_FULL)
                    && !self.snapshots.checkpoints().is_state_behind(&self.state)
            }
            _ => !self.is_behind(),
        }
    }

    /// What this node adds to its heartbeat responses.
    pub(super) fn health(&self) -> NodeHealth {
        let health = self.health_tracker.health(&self.state, self.is_behind(), self.stop.is_announced());
        NodeHealth { is_released: self.placement.is_retired(&self.state) && !self.has_calls(), ..health }
    }

    /// What this node adds to its heartbeats.
    pub(super) fn heartbeat_marks(&self) -> HeartbeatMarks {
        let mut flags = CHECKS_TRANSFERS | NAMES_SUCCESSORS | TAKES_MOVES;
        if self.health_tracker.can_lose_voter() {
            flags |= CAN_LOSE_VOTER;
        }
        if self.takes_holds {
            flags |= TAKES_HOLDS;
        }
        if self.full_ticks > 0 {
            flags |= SHARD_IS_FULL;
        }
        if self.state.log().is_different() {
            flags |= LEADER_DIFFERS;
        }
        HeartbeatMarks {
            flags,
            successors: self.leadership.successors().able,
            preferred_successors: self.leadership.successors().preferred,
            committed: self.state.raft.raft.raft_log.committed,
        }
    }
}
