//! The way of calls through a node: writes to the leader's log, reads to their read index, and both to the applier.

use std::mem;
use std::sync::MutexGuard;
use std::time::Duration;

use bytes::Bytes;
use raft::INVALID_ID;

use super::Node;
use crate::apply::work::{Caller, Work};
use crate::error::lock;
use crate::group::calls::shared_reads::{Request, SharedReads};
use crate::group::calls::window::Respond;
use crate::group::health::tracker;
use crate::group::membership::app_versions::Hold;
use crate::group::membership::conf_change_checks;
use crate::group::ports::Executor;
use crate::group::storage::resource_limits::DiskTrouble;
use crate::group::warnings::Warning;
use crate::limits::{ELECTION_TICKS, limits};
use crate::rules::{Rule, mutant};
use crate::wire::batch::{ForwardedWrites, unreadable_batch};
use crate::wire::command::{Command, Kind};
use crate::wire::version::PROTOCOL_OF_PACKS;
use crate::{Refusal, StateMachine};

fn frees_space<S: StateMachine>(executor: &dyn Executor<S>, command: &Command) -> bool {
    command.is_write() && executor.frees_space(&command.data)
}

impl<S: StateMachine> Node<S> {
    /// The deadline of a call that begins now.
    pub(super) fn deadline(&self) -> Duration {
        self.timeouts.deadline(self.state.now.elapsed)
    }

    pub(super) fn has_calls(&self) -> bool {
        self.has_writes() || self.shared_reads().reads.has_callers() || !self.conf_changes.is_empty()
    }

    /// No code of the application may run while the guard lives, because that code may begin a read.
    pub(super) fn shared_reads(&self) -> MutexGuard<'_, SharedReads<S>> {
        lock(&self.shared_reads)
    }

    pub(super) fn advance_conf_changes(&mut self) {
        let deadline = self.deadline();
        let propose = |request, term, caller| self.writes.add(request, term, caller, deadline);
        self.conf_changes.advance(&self.state, self.stop.has_begun(), propose);
    }

    pub(super) fn propose_holds(&mut self) {
        for Hold { is_held, reply, .. } in self.app_versions.take_ready(&self.state) {
            let command = Command { number: is_held.into(), ..Command::new(Kind::AppHold, "") };
            self.writes.add(command, None, Caller::Members(reply), self.deadline());
        }
    }

    /// Ends the waits for the leadership and the calls for its transfer that are over.
    pub(super) fn review_waits(&mut self) {
        let term = self.state.raft.raft.term;
        for reply in self.waits.advance(&self.state, self.stop.has_begun()) {
            // The caller learns of the leadership when the state machine has applied the entries of earlier leaders.
            self.work.push(Work::Read(Box::new(move |_| reply.send(Ok(term)))));
        }
        let steps = self.leadership.advance_calls(&self.state);
        self.move_leadership(steps);
    }

    /// Appends the commands that no leader has, or forwards them to the leader.
    pub(super) fn propose_writes(&mut self) {
        // The applier would withhold the answers. A write that no leader has can still be refused, and go to another replica.
        if self.state.progress.checks.withholds_answers() {
            self.writes.refuse_unless(|command| !command.is_write(), &Refusal::DifferentReplica);
        }
        let term = self.state.raft.raft.term;
        let leader = self.state.raft.raft.leader_id;
        mutant!(LossIsCertain, { _ = self.writes.reach_term(term) });
        if leader == INVALID_ID {
            self.shared_reads().reads.lose_leader();
            return;
        }
        if term != self.writes.term() || self.refuses_writes() {
            return;
        }
        if self.only_frees_space() {
            let refusal = self.state.limits.disk.map_or(Refusal::ShardIsFull, DiskTrouble::refusal);
            self.writes.refuse_unless(|command| frees_space(&*self.executor, command), &refusal);
        }
        // A leader does not look into a pack for writes that free space.
        let may_pack = self.state.membership.protocol() >= PROTOCOL_OF_PACKS && !self.only_frees_space();
        if self.state.is_leader() {
            self.append_own_writes(may_pack);
        } else if self.shared_reads().reads.is_lagging() {
            if !self.writes.is_empty() {
                self.shared_reads().reads.catch_up(self.state.now.elapsed, self.deadline());
            }
        } else if let Some((number, batch)) = self.writes.next_request(may_pack) {
            self.executor.forward(leader, number, batch);
        }
    }

    fn refuses_writes(&self) -> bool {
        (self.is_behind() || self.full_ticks > 0) && !self.only_frees_space()
    }

    /// True if the shard has been full for a while, and this node still has room for the writes that free space.
    fn only_frees_space(&self) -> bool {
        self.full_ticks > ELECTION_TICKS
            && matches!(self.state.limits.disk, None | Some(DiskTrouble::Full))
            && !self.snapshots.checkpoints().is_state_behind(&self.state)
            && Rule::FullShardFreesSpace.holds()
    }

    fn append_own_writes(&mut self, may_pack: bool) {
        while self.writes.has_unproposed() && self.accepts_proposals() {
            // Like each follower, this member may always have one batch in flight.
            let room_min = if self.writes.has_proposed() { 0 } else { limits().append_bytes };
            let room = self.window.room(&self.state).max(room_min);
            let commands = self.writes.next_commands(may_pack, room);
            let count = commands.iter().map(Command::count).sum::<u64>() as usize;
            if count == 0 || !self.append(commands) {
                return;
            }
            self.writes.appended(count);
        }
    }

    /// Handles a batch that a follower has forwarded. Dropping `respond` refuses the batch, and the follower sends it again.
    pub(super) fn serve_batch(&mut self, from: u64, body: Bytes, respond: Respond) {
        let Some(batch) = ForwardedWrites::decode(body) else {
            respond(unreadable_batch().into());
            return;
        };
        match self.accept_batch(from, batch) {
            Some("") => self.window.confirm(&self.state, from, respond),
            Some(cause) => respond(cause.into()),
            None => {}
        }
    }

    /// Returns the response, which is empty if this leader has the batch in its log, from this request or an earlier one.
    fn accept_batch(&mut self, from: u64, batch: ForwardedWrites) -> Option<&'static str> {
        let takes_space = || !batch.commands.iter().all(|command| frees_space(&*self.executor, command));
        let is_behind = self.refuses_writes() || self.only_frees_space() && takes_space();
        let is_for_this_term =
            batch.id.term == self.state.raft.raft.term || !Rule::BatchBelongsToTerm.holds();
        let is_from_member = self.state.membership.members.contains_key(&from);
        if !self.state.is_leader() || !is_for_this_term || !is_from_member {
            return None;
        }
        if let Some(response) = self.state.contacts.screen_batch(from, batch.id, is_behind) {
            return Some(response);
        }
        // A batch without commands is a probe, which asks whether the batch has arrived.
        if batch.commands.is_empty() || is_behind || !self.append(batch.commands) {
            return None;
        }
        self.state.contacts.note_accepted(from, batch.id);
        self.saves.tell_when_committed(from, self.state.raft.raft.raft_log.last_index());
        Some("")
    }

    fn accepts_proposals(&self) -> bool {
        let is_transferring = self.state.raft.raft.lead_transferee.is_some();
        let has_room = self.footprint().uncommitted < self.state.limits.bytes.uncommitted;
        self.state.membership.is_bootstrapped() && !self.refuses_writes() && !is_transferring && has_room
    }

    /// Stamps the commands of callers with the time and the version, decides their membership requests, and appends all or none.
    fn append(&mut self, mut commands: Vec<Command>) -> bool {
        if !self.accepts_proposals() {
            return false;
        }
        let Some(time) = self.clock.next_stamp(&self.state) else { return false };
        let action = conf_change_checks::decide_requests(&self.state, self.health(), &mut commands);
        let agreed = self.state.membership.app_version;
        let stamp =
            |command: Command| Command { time, app_version: command.app_version.max(agreed), ..command };
        let is_appended = self.propose(commands.into_iter().map(stamp));
        if is_appended {
            self.act(action);
        }
        is_appended
    }

    /// Asks for a read index if reads wait for one: with a read round at a leader, and otherwise through raft-rs.
    pub(super) fn request_read_index(&mut self) {
        self.publish_for_reads();
        let mut reads = lock(&self.shared_reads);
        let request = reads.next_request(self.state.now.elapsed);
        if reads.take_new_round() {
            self.saves.note_read();
        }
        drop(reads);
        match request {
            Some(Request::Heartbeats(heartbeats)) => self.executor.send(&mut self.state.raft, heartbeats),
            Some(Request::ReadIndex(context)) => self.state.raft.read_index(context),
            None => {}
        }
    }

    /// Passes the work to the applier, and after it the reads that have waited for its entries.
    pub(super) fn flush_work(&mut self) {
        if !self.work.is_empty() {
            self.publish_for_reads();
            self.executor.queue_work(mem::take(&mut self.work));
        }
        let released = self.shared_reads().note_queued(self.state.applied.index);
        if !released.reads.is_empty() {
            self.executor.queue_work(released.reads);
        }
        for (reply, wanted) in released.backups {
            self.snapshots.add_backup(&self.state, reply, wanted);
        }
    }

    /// Fails the calls whose time is over, each with its cause.
    pub(super) fn time_out_calls(&mut self) {
        let now = self.state.now.elapsed;
        let mut cause = self.timeout_cause();
        let expired = self.shared_reads().reads.take_expired(now, &cause);
        for (read, refusal) in expired {
            read.fail(refusal);
        }
        if self.full_ticks > 0 && cause != Refusal::FullDisk {
            cause = Refusal::ShardIsFull;
        } else if cause == Refusal::NoCommit {
            let overload = self.writes.is_moving().then_some(Refusal::Overloaded);
            cause = self.writes.obstacle().or(overload).unwrap_or(cause);
        }
        self.refuse_early(&cause);
        let has_failed = self.writes.tick(now, &cause);
        match cause {
            // A follower that catches up is behind by nature, so it warns only if a write has failed.
            Refusal::Behind | Refusal::Snapshot(_) | Refusal::SlowDisk | Refusal::FullDisk
                if has_failed || self.state.is_leader() =>
            {
                self.state.warn(Warning::Behind, || self.state.vocabulary.describe_refusal(&cause))
            }
            Refusal::NoLink if has_failed => self.state.warn(Warning::NoLink, || cause.to_string()),
            _ => {}
        }
        self.conf_changes.retry();
    }

    /// Refuses the writes that no leader has, and that would only wait for a refusal or end with an unknown outcome.
    fn refuse_early(&mut self, cause: &Refusal) {
        // A burst of writes can make a small disk count as full for a moment.
        if self.full_ticks > ELECTION_TICKS && !self.only_frees_space() {
            self.writes.refuse_unproposed(Duration::MAX, cause);
        } else if self.writes.is_moving() && Rule::LateWriteIsRefused.holds() {
            self.writes.refuse_unproposed(self.timeouts.last_chance(self.state.now.elapsed), cause);
        }
    }

    /// The most likely reason why a call that times out now has not been served.
    fn timeout_cause(&self) -> Refusal {
        let raft = &self.state.raft.raft;
        let lags = raft.raft_log.last_term() < raft.term
            || self.shared_reads().reads.is_lagging() && self.writes.term() == raft.term;
        match self.snapshots.checkpoints().obstacle(&self.state) {
            Some(obstacle) => obstacle,
            None if !tracker::has_leader(&self.state) => Refusal::NoLeader,
            None if lags => Refusal::CatchingUp,
            None if self.timeouts.is_after_pause(self.state.now.elapsed) => Refusal::Changing,
            None => Refusal::NoCommit,
        }
    }
}
