//! The raft thread's part of a member. It passes inputs and ticks to the parts, and carries out what they decide.

use std::mem;
use std::sync::mpsc::Sender;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use prost::Message as _;
use raft::{INVALID_ID, RawNode};
use raftring::metrics::MemberMetrics;
use raftring::raft_rs::{self, Failover, Mail, Saves, Ticker};
use raftring::raftpb::ConfChangeType;

use super::backups::Backups;
use super::changes::{self, Admissions};
use super::checkpoints::{Checkpoints, Mark};
use super::clock::Clock;
use super::conf_change_requests::ConfChangeRequests;
use super::health::{self, HealthTracker};
use super::leadership::{self, Transfers};
use super::moves::{self, Arrivals};
use super::placement::Placement;
use super::ports::{Input, Network, Ports, Store};
use super::raft_state::{Action, RaftState, StartLog};
use super::read_rounds::PublishedState;
use super::shared_reads::{Request, SharedReads};
use super::stop::Stop;
use super::time::Now;
use super::view::{self, View};
use super::waits::Waits;
use super::warnings::Warning;
use super::writes::Writes;
use super::{catch_up, conf_change_checks};
use crate::apply::saving::FREEZE_COPY;
use crate::apply::work::{Caller, Report, WithFile, Work};
use crate::error::lock;
use crate::limits::RECENT_TICKS;
use crate::rules::{Rule, mutant};
use crate::snapshot::base::MemberBase;
use crate::snapshot::checkpoint::Checkpoint;
use crate::wal::segments::{Done, Job};
use crate::wire::batch::{Batch, unreadable_batch};
use crate::wire::command::{Command, Kind};
use crate::wire::health::{
    CAN_LOSE_VOTER, CHECKS_TRANSFERS, Health, HeartbeatMarks, NAMES_SUCCESSORS, TAKES_MOVES,
};
use crate::wire::hello::Identity;
use crate::wire::membership::change_of;
use crate::wire::version::{PROTOCOL_OF_MOVES, PROTOCOL_OF_PACKS};
use crate::{Config, Failure, Refusal, StateMachine};

/// The snapshot file is looked for every so many ticks, because the member could not start again without it.
const FILE_CHECK_TICKS: u64 = 10;

/// A cluster counts as superseded for so long after the last notice of a recovered one.
const SUPERSEDED_TIME: Duration = Duration::from_secs(60);

/// The fields that are not private are for [`rounds`](super::rounds).
pub(crate) struct Node<S: StateMachine> {
    pub(super) state: RaftState,
    pub(super) identity: Identity,
    timeout: Duration,

    pub(super) network: Box<dyn Network>,
    pub(super) store: Box<dyn Store>,
    applier: Sender<Vec<Work<S>>>,
    /// The next message to the applier. It is empty between two turns.
    pub(super) work: Vec<Work<S>>,

    pub(super) writes: Writes<S::Answer>,
    shared_reads: Arc<Mutex<SharedReads<S>>>,
    pub(super) orders: ConfChangeRequests,
    pub(super) transfers: Transfers,
    pub(super) checkpoints: Checkpoints,
    pub(super) health_tracker: HealthTracker,
    pub(super) clock: Clock,
    pub(super) saves: Saves,
    pub(super) waits: Waits,
    pub(super) backups: Backups,
    admissions: Admissions,
    arrivals: Arrivals,
    pub(super) placement: Placement,
    stop: Stop,
    ticker: Ticker<Duration>,
    failover: Failover,

    /// Since the waits and the transfers were last advanced, something has happened that may end one.
    pub(super) has_news: bool,
    /// From the installation of a snapshot until the state machine has restored it.
    pub(super) is_restoring: bool,
    /// The commit index on disk at the start. Membership changes up to it need no fsync when they are applied again.
    pub(super) committed_at_start: u64,
    has_started: bool,
    /// When a cluster that was recovered from this one has last sent its notice.
    superseded_at: Option<Duration>,
    /// A call that times out before this time has waited through a long pause of this member.
    pause_counts_until: Duration,
}

impl<S: StateMachine> Node<S> {
    /// Returns when all entries that are known to be committed are in the applier's queue.
    pub(crate) fn start(
        config: &Config,
        mut log: StartLog,
        ports: Ports<S>,
        now: Now,
    ) -> Result<Self, Failure> {
        log.manifest.hard_state.start += 1;
        let (identity, hard_state) = (log.manifest.base.identity.clone(), log.manifest.hard_state);
        *lock(&ports.shared_reads) =
            SharedReads::open(config, identity.id, hard_state.start, ports.applier.clone());
        let mut node = Self {
            writes: Writes::new(identity.id, hard_state.start, log.applied.term),
            shared_reads: ports.shared_reads,
            state: RaftState::new(config, log, ports.progress, ports.volume_bytes, now)?,
            saves: if identity.shard.is_some() { Saves::always_async() } else { Saves::new() },
            identity,
            timeout: config.timeout,
            network: ports.network,
            store: ports.store,
            applier: ports.applier,
            work: Vec::new(),
            orders: ConfChangeRequests::default(),
            transfers: Transfers::default(),
            checkpoints: Checkpoints::new(config.log_bytes, ports.volume_bytes),
            health_tracker: HealthTracker::new(config.tick(), config.tls.is_some()),
            clock: Clock::default(),
            waits: Waits::default(),
            backups: Backups::default(),
            admissions: Admissions::new(config),
            arrivals: Arrivals::default(),
            placement: Placement::new(hard_state.term),
            stop: Stop::NotAsked,
            ticker: Ticker::new(now.elapsed, config.tick()),
            failover: Failover::default(),
            has_news: false,
            is_restoring: false,
            committed_at_start: hard_state.commit,
            has_started: false,
            superseded_at: None,
            pause_counts_until: Duration::ZERO,
        };
        // The number of this start is in its commands and reads, so no later start may have it again.
        raft_rs::Member::save(&mut node, &[], None, true)?;
        node.publish();
        while node.state.raft.has_ready() {
            raft_rs::round(&mut node)?;
        }
        changes::check_settings(config, &node.state)?;
        if node.state.membership.voters().eq([node.identity.id]) {
            // No other member could lead.
            let _ = node.state.raft.campaign();
        }
        node.shared_reads().reads.lose_leader();
        node.has_started = true;
        node.publish();
        Ok(node)
    }

    /// When `turn` must be called even without input.
    pub(crate) const fn next_tick(&self) -> Duration {
        self.ticker.deadline()
    }

    /// The applier may still have writes and reads to answer.
    pub(crate) fn has_stopped(&self) -> bool {
        self.stop == Stop::Transferring && self.state.raft.raft.lead_transferee.is_none()
    }

    /// Handles messages and inputs, and everything that follows from them. After an error the node must be dropped.
    pub(crate) fn turn(&mut self, mut mail: Mail<Input<S>>, now: Now) -> Result<(), Failure> {
        if now.elapsed > self.next_tick() + self.state.tick * RECENT_TICKS as u32 {
            self.health_tracker.note_pause(self.state.ticks);
        }
        if now.elapsed > self.next_tick() + self.timeout / 2 {
            self.pause_counts_until = now.elapsed + self.timeout;
        }
        self.state.now = now;
        mail.snapshots.iter().for_each(|(to, status)| self.note_snapshot(to.0, *status));
        raft_rs::receive(self, &mut mail)?;
        mail.refused.iter().for_each(|gone| self.note_refused(gone.0));
        mail.tasks.into_iter().try_for_each(|input| self.handle(input))?;
        let has_ticked = self.ticker.take_tick(now.elapsed);
        if has_ticked {
            self.tick()?;
        }
        if mail.closed {
            self.announce_stop();
            self.has_news |= self.stop.begin(self.deadline());
        }
        self.advance();
        while self.state.raft.has_ready() {
            raft_rs::round(self)?;
            self.advance();
        }
        let (applied, cached) = (self.state.applied.index, self.state.allowance.bytes.cached);
        self.state.raft.mut_store().entries.evict(applied, cached);
        self.fetch_entries(has_ticked);
        self.state.assert_indexes();
        Ok(())
    }

    fn handle(&mut self, input: Input<S>) -> Result<(), Failure> {
        let (deadline, is_stopping) = (self.deadline(), self.stop.has_begun());
        match input {
            Input::Command(..) | Input::Read(_) | Input::ConfChange(..) if is_stopping => {
                input.refuse(Refusal::Ended)
            }
            Input::Command(_, Some(term), caller) if term != self.state.raft.raft.term => {
                caller.fail(Refusal::Deposed.into())
            }
            Input::Command(command, term, caller) => self.writes.add(command, term, caller, deadline),
            Input::Read(read) => self.shared_reads().reads.add(read, deadline),
            Input::StaleRead(read) => self.work.push(Work::Read(read)),
            Input::Wait(wait) => {
                self.waits.add(wait);
                self.has_news = true;
            }
            Input::Transfer(url, reply) => {
                self.transfers.add(&self.state, &url, reply, deadline);
                self.has_news = true;
            }
            Input::ConfChange(order, url, reply) => {
                self.orders.add(order, url, reply, deadline);
                // Its first request keeps its place among the other calls.
                self.advance_orders();
            }
            Input::AnnounceStop => self.announce_stop(),
            Input::Batch { from, body, respond } => match Batch::decode(body) {
                Some(batch) => self.accept_batch(from, batch).map_or((), |response| respond(response.into())),
                None => respond(unreadable_batch().into()),
            },
            Input::Responded { number, outcome } => self.writes.responded(number, outcome),
            Input::SnapshotIsLost(index) => self.lose_snapshot(index),
            Input::Join(joiner) => {
                let action = self.admissions.admit(&self.state, &joiner);
                self.act(action);
            }
            Input::Applier(report) => self.handle_report(report?),
            Input::Store(done) => self.handle_job(done?),
            Input::Place(target) => self.placement.set_target(target),
            Input::FlushIsNear => self.checkpoints.note_flush_is_near(&self.state),
            Input::Reached => self.arrivals.note_reached(),
            Input::Removed => {
                self.orders.answer_own(&self.identity.url);
                return Err(Failure::Removed);
            }
            Input::Superseded(url) => {
                self.superseded_at = Some(self.state.now.elapsed);
                let cure = "stop this one for good, unless that recovery is a trial";
                self.state.warn(Warning::Superseded, || {
                    format!("this cluster was recovered at {url}, so two clusters may serve: {cure}")
                });
            }
        }
        Ok(())
    }

    fn tick(&mut self) -> Result<(), Failure> {
        self.failover.before_tick(&mut self.state.raft);
        raft_rs::tick(self)?;
        self.state.ticks += 1;
        self.clock.tick(self.state.tick);
        self.time_out_calls();
        self.state.peers.tick();
        self.withhold_snapshots();
        self.tick_disk();
        let action =
            self.transfers.tick(&self.state, self.health(), self.checkpoints.hang_ticks(&self.state));
        self.act(action);
        self.act(changes::next_change(&self.state, self.health()));
        self.act(self.admissions.upgrade(&self.state));
        let action = self.placement.tick(&self.state, self.health());
        self.act(action);
        let arrival = self.arrivals.tick(&self.state, &self.identity, self.deadline())?;
        if let Some(command) = arrival.filter(|_| !self.stop.has_begun()) {
            self.writes.add(command, None, Caller::Node, self.deadline());
        }
        self.state.record_indexes();
        self.publish();
        Ok(())
    }

    /// Moves all calls on as far as they get before the next round.
    fn advance(&mut self) {
        let now = self.state.now.elapsed;
        self.advance_orders();
        self.propose_writes();
        self.request_read_index();
        if mem::take(&mut self.has_news) {
            let term = self.state.raft.raft.term;
            for reply in self.waits.advance(&self.state, self.stop.has_begun()) {
                self.work.push(Work::Read(Box::new(move |_| reply.send(Ok(term)))));
            }
            let actions = self.transfers.advance(&self.state);
            self.act(actions);
        }
        self.flush_work();
        self.request_checkpoint();
        let action = self.stop.advance(now, self.has_calls(), !self.backups.is_empty());
        self.act(action);
        self.flush_work();
    }

    pub(super) fn act(&mut self, actions: impl IntoIterator<Item = Action>) {
        for action in actions {
            let RaftState { raft, membership, .. } = &mut self.state;
            let about = |kind, id| Command::new(kind, membership.url_of(id).to_owned());
            match action {
                Action::Ping => raft.ping(),
                Action::Transfer(id) => raft.transfer_leader(id),
                Action::RequestTransfer(id) => {
                    let action = self.transfers.request(&self.state, id);
                    self.act(action);
                }
                Action::Campaign => _ = raft.campaign(),
                Action::StepDown => self.act(leadership::successor(&self.state).map(Action::Transfer)),
                Action::Change(kind, id, context) => _ = self.propose_change(kind, id, &context),
                Action::Remove(id) => {
                    // No member has the URL after the change, so this only takes an `allow` back.
                    let command = about(Kind::Remove, id);
                    let _ = self.propose_change(ConfChangeType::ConfChangeRemoveNode, id, "")
                        && self.propose([command]);
                }
                Action::AllowAgain(id) => {
                    let command = about(Kind::Allow, id);
                    let is_proposed = self.propose([command]);
                    self.state.peers.set_new(id, !is_proposed);
                }
                Action::Upgrade => {
                    let command =
                        Command { number: PROTOCOL_OF_PACKS.into(), ..Command::new(Kind::Upgrade, "") };
                    // No member is admitted until the switch is applied.
                    let then = self.propose([command]).then_some(Action::HoldChanges);
                    self.act(then);
                }
                // raft-rs gives a new leader the same limit.
                Action::HoldChanges => raft.raft.pending_conf_index = raft.raft.raft_log.last_index(),
            }
        }
    }

    /// Appends all commands to the log of this leader, or none.
    fn propose(&mut self, commands: impl IntoIterator<Item = Command>) -> bool {
        let entries = commands.into_iter().map(|command| command.encode_to_vec());
        raft_rs::propose_all(&mut self.state.raft, entries).is_ok()
    }

    /// Returns false while another change is under way.
    fn propose_change(&mut self, kind: ConfChangeType, id: u64, context: &str) -> bool {
        let proposed = raft_rs::propose_conf_change(&mut self.state.raft, change_of(kind, id, context));
        proposed.inspect(|_| self.health_tracker.note_change_proposed()).is_ok()
    }

    pub(super) fn publish(&mut self) {
        self.has_news = true;
        self.shared_reads().set_voters(self.state.membership.voters());
        self.health_tracker.review(&self.state, self.health());
        if self.transfers.review(&self.state) {
            self.state.raft.raft.abort_leader_transfer();
            self.act(self.stop.has_begun().then_some(Action::StepDown));
        }
        let (state, raft) = (&self.state, &self.state.raft.raft);
        self.network.publish(View {
            membership: Arc::clone(&state.membership),
            role: raft.state,
            leader: raft.leader_id,
            term: raft.term,
            committed: raft.raft_log.committed,
            shift: state.applied.shift,
            is_restoring: self.is_restoring,
            log_bytes: self.store.usage().kept,
            snapshot_bytes: self.checkpoints.snapshot_bytes(state),
            has_started: self.has_started,
            has_stopped: false,
            progress: state.progress.clone(),
            can_lose_voter: self.health_tracker.can_lose_voter(),
            ready_voters: self.transfers.ready_voters(state),
            is_settled: self.placement.is_settled(state),
            has_failed_snapshot: self.checkpoints.has_failed(),
            last_durable_entry: self.last_durable_entry(),
            shards: None,
            health_time: Duration::ZERO,
            shard_room: None,
            is_superseded: self.superseded_at.is_some_and(|time| state.now.elapsed < time + SUPERSEDED_TIME),
            peers: view::describe_peers(state),
            time: state.now.elapsed,
            tick: state.tick,
        });
    }

    pub(super) fn is_behind(&self) -> bool {
        self.checkpoints.is_behind(&self.state)
    }

    pub(super) fn health(&self) -> Health {
        let health = self.health_tracker.health(&self.state, self.is_behind(), self.stop.is_announced());
        Health { is_released: self.placement.is_retired(&self.state) && !self.has_calls(), ..health }
    }

    fn announce_stop(&mut self) {
        if self.stop.announce() {
            self.publish();
            self.state.raft.ping();
        }
    }

    fn note_refused(&mut self, id: u64) {
        let has_reported = self.state.peers.has_reported(id);
        self.state.peers.note_refused(id);
        if self.failover.forget_leader(&mut self.state.raft, id) || has_reported {
            self.publish();
            self.state.raft.ping();
        }
    }

    // Calls.

    /// Of a call that begins now.
    fn deadline(&self) -> Duration {
        self.state.now.elapsed + self.timeout
    }

    fn advance_orders(&mut self) {
        let deadline = self.deadline();
        let propose = |request, term, caller| self.writes.add(request, term, caller, deadline);
        self.orders.advance(&self.state, self.stop.has_begun(), propose);
    }

    /// Appends the commands that no leader has, or forwards them to the leader.
    fn propose_writes(&mut self) {
        let (term, leader) = (self.state.raft.raft.term, self.state.raft.raft.leader_id);
        mutant!(LossIsCertain, { _ = self.writes.reach_term(term) });
        if leader == INVALID_ID {
            return self.shared_reads().reads.lose_leader();
        }
        if term != self.writes.term() || self.is_behind() {
            return;
        }
        let may_pack = self.state.membership.protocol() >= PROTOCOL_OF_PACKS;
        if self.state.is_leader() {
            while self.is_open() {
                let commands = self.writes.next_commands(may_pack);
                let count = commands.iter().map(Command::count).sum::<u64>() as usize;
                if count == 0 || !self.append(commands) {
                    return;
                }
                self.writes.appended(count);
            }
        } else if self.shared_reads().reads.is_lagging() {
            if !self.writes.is_empty() {
                self.shared_reads().reads.catch_up(self.state.now.elapsed, self.deadline());
            }
        } else if let Some((number, batch)) = self.writes.next_request(may_pack) {
            self.network.forward(leader, number, batch);
        }
    }

    /// Returns the response, which is empty if this leader has the batch in its log, from this request or an earlier one.
    fn accept_batch(&mut self, from: u64, batch: Batch) -> Option<&'static str> {
        let (is_behind, state) = (self.is_behind(), &mut self.state);
        let is_for_this_term = batch.id.term == state.raft.raft.term || !Rule::BatchBelongsToTerm.holds();
        if !state.is_leader() || !is_for_this_term || !state.membership.members.contains_key(&from) {
            return None;
        }
        state.peers.screen_batch(from, batch.id, is_behind).or_else(|| {
            (!batch.commands.is_empty() && self.append(batch.commands)).then(|| {
                self.state.peers.note_accepted(from, batch.id);
                self.saves.tell_when_committed(from, self.state.raft.raft.raft_log.last_index());
                ""
            })
        })
    }

    fn is_open(&self) -> bool {
        let is_transferring = self.state.raft.raft.lead_transferee.is_some();
        let has_room = self.footprint().uncommitted < self.state.allowance.bytes.uncommitted;
        self.state.membership.is_bootstrapped() && !self.is_behind() && !is_transferring && has_room
    }

    /// Stamps and judges the commands of callers, and appends all or none.
    fn append(&mut self, mut commands: Vec<Command>) -> bool {
        let Some(time) = self.is_open().then(|| self.clock.next_stamp(&self.state)).flatten() else {
            return false;
        };
        let action = conf_change_checks::judge(&self.state, self.health(), &mut commands);
        let is_appended = self.propose(commands.into_iter().map(|command| Command { time, ..command }));
        self.act(action.filter(|_| is_appended));
        is_appended
    }

    /// No code of the application may run while the guard lives, because that code may begin a read.
    pub(super) fn shared_reads(&self) -> MutexGuard<'_, SharedReads<S>> {
        lock(&self.shared_reads)
    }

    /// Must precede whatever reveals the term or the commit index.
    pub(super) fn publish_for_reads(&self) {
        // The simulator's wrong variant publishes only at a tick.
        mutant!(StateIsPublishedFirst, {
            if self.next_tick() < self.state.now.elapsed + self.state.tick * 9 / 10 {
                return;
            }
        });
        let RaftState { raft: RawNode { raft, .. }, applied, now, .. } = &self.state;
        let is_settled = applied.term == raft.term || !Rule::RoundNeedsCommitInTerm.holds();
        self.shared_reads().publish(PublishedState {
            term: raft.term,
            committed: raft.raft_log.committed,
            // A stop waits for its reads, so the raft thread must learn when they end.
            may_confirm: self.state.is_leader() && is_settled && !self.stop.has_begun(),
            marks: self.heartbeat_marks(),
            time: now.elapsed,
        });
    }

    pub(super) fn heartbeat_marks(&self) -> HeartbeatMarks {
        let health = if self.health_tracker.can_lose_voter() { CAN_LOSE_VOTER } else { 0 };
        let moves = if self.state.protocol >= PROTOCOL_OF_MOVES { TAKES_MOVES } else { 0 };
        let flags = CHECKS_TRANSFERS | NAMES_SUCCESSORS | health | moves;
        HeartbeatMarks { flags, successors: self.transfers.successors() }
    }

    fn request_read_index(&mut self) {
        self.publish_for_reads();
        let mut reads = lock(&self.shared_reads);
        let request = reads.next_request(self.state.now.elapsed);
        if reads.take_new_round() {
            self.saves.note_read();
        }
        drop(reads);
        match request {
            Some(Request::Heartbeats(heartbeats)) => self.network.send(&mut self.state.raft, heartbeats),
            Some(Request::ReadIndex(context)) => self.state.raft.read_index(context),
            None => {}
        }
    }

    /// Passes the work to the applier, and after it the reads that have waited for its entries.
    pub(super) fn flush_work(&mut self) {
        if !self.work.is_empty() {
            self.publish_for_reads();
            // An applier that has exited reports why.
            let _ = self.applier.send(mem::take(&mut self.work));
        }
        let backups = self.shared_reads().note_queued(self.state.applied.index);
        backups.into_iter().for_each(|reply| self.backups.add(reply));
    }

    /// Fails the calls whose time is over, each with its cause.
    fn time_out_calls(&mut self) {
        let (state, raft) = (&self.state, &self.state.raft.raft);
        let lags = raft.raft_log.last_term() < raft.term
            || self.shared_reads().reads.is_lagging() && self.writes.term() == raft.term;
        let obstacle = match self.checkpoints.obstacle(state) {
            Some(obstacle) => obstacle,
            None if !health::has_leader(state) => Refusal::NoLeader,
            None if lags => Refusal::CatchingUp,
            None if state.now.elapsed < self.pause_counts_until => Refusal::Changing,
            None => Refusal::NoCommit,
        };
        let expired = self.shared_reads().reads.take_expired(state.now.elapsed, &obstacle);
        expired.into_iter().for_each(|(read, cause)| read.fail(cause));
        let obstacle = self.writes.obstacle().filter(|_| obstacle == Refusal::NoCommit).unwrap_or(obstacle);
        let has_failed = self.writes.tick(state.now.elapsed, &obstacle);
        match obstacle {
            // A member that catches up is behind by nature.
            Refusal::Behind | Refusal::Snapshot(_) | Refusal::SlowDisk | Refusal::FullDisk
                if has_failed || state.is_leader() =>
            {
                state.warn(Warning::Behind, || obstacle.to_string())
            }
            Refusal::NoLink if has_failed => state.warn(Warning::NoLink, || obstacle.to_string()),
            _ => {}
        }
        self.orders.retry();
    }

    // The disk.

    fn tick_disk(&mut self) {
        let written = self.store.usage().written;
        let has_less_free = |bytes| self.store.free_bytes().is_ok_and(|free| free < bytes);
        self.checkpoints.tick(&self.state, written, has_less_free);
        let (log, is_due) = (self.state.log(), self.state.ticks.is_multiple_of(FILE_CHECK_TICKS));
        if is_due
            && log.file_bytes().is_some()
            && self.store.has_snapshot(log.snapshot_index()).is_ok_and(|has| !has)
        {
            self.lose_snapshot(log.snapshot_index());
        }
        if self.store.cancel_backups(self.checkpoints.reserve()) {
            let text = "a backup is cancelled, because writes need its space: make room on the disk";
            self.state.warn(Warning::BackupIsCancelled, || text.to_owned());
        }
        // The cluster does not count on a member that it may be unable to dial.
        let is_arriving = moves::is_arriving(&self.state, &self.identity);
        if self.health_tracker.tick(&self.state, written, |id| !is_arriving && self.network.is_connected(id))
        {
            self.store.submit(Job::Probe);
        }
    }

    fn request_checkpoint(&mut self) {
        if self.checkpoints.await_applier(&self.state) {
            self.work.push(Work::Notify);
        }
        let written = || self.store.usage().written;
        if let Some(request) = self.checkpoints.request(&self.state, self.backups.is_waiting(), written) {
            if request.file == WithFile::Always {
                self.backups.begin();
            }
            self.work.push(Work::Checkpoint(request));
        }
    }

    fn handle_report(&mut self, report: Report) {
        match report {
            Report::Checkpoint(checkpoint) => self.finish_checkpoint(*checkpoint),
            Report::NotSynced => self.checkpoints.note_declined(),
            Report::Notified => self.checkpoints.note_applier_done(),
            Report::SnapshotFailed(cause) => {
                self.state.warn(Warning::SnapshotFails, || format!("a snapshot has failed: {cause}"));
                self.network.metrics().into_iter().for_each(MemberMetrics::count_snapshot_failure);
                self.backups.refuse(&cause);
                self.checkpoints.note_failed(cause, self.state.now.elapsed);
            }
            Report::CopyIsNotFrozen => {
                let problem =
                    "writes have changed the copy of the state, so they wait for each snapshot from now on";
                self.state.warn(Warning::CopyIsNotFrozen, || format!("{problem}: {FREEZE_COPY}"));
                self.checkpoints.note_unfrozen_copy();
                self.backups.retry();
            }
            Report::Restored => {
                self.is_restoring = false;
                self.publish();
            }
        }
    }

    /// The checkpoint counts unless a later snapshot was installed meanwhile.
    fn finish_checkpoint(&mut self, checkpoint: Checkpoint) {
        let (mark, index) = (self.checkpoints.note_finished(&checkpoint), checkpoint.snapshot.index);
        if let Some(bytes) = checkpoint.file_bytes {
            let (logger, took) = (&self.state.warnings.logger, self.state.now.elapsed - mark.time);
            slog::info!(logger, "snapshot {} has {} bytes, and took {:.1?}", index, bytes, took);
            self.network.metrics().into_iter().for_each(|metrics| metrics.observe_snapshot(took, bytes));
        }
        if index < self.state.log().snapshot_index() {
            return self.backups.retry();
        }
        self.backups.answer(&self.identity, &checkpoint, || self.store.open_snapshot(index));
        self.state.raft.mut_store().set_checkpoint(&checkpoint);
        self.truncate_log(checkpoint, mark);
        // The file must be open for its transfer before the next checkpoint can remove it.
        let waiting: Vec<_> = catch_up::beyond_log(&self.state).collect();
        waiting.into_iter().for_each(|id| self.state.raft.raft.send_append(id));
    }

    /// Has the log's new checkpoint written to the manifest, and the files before it removed.
    pub(super) fn truncate_log(&mut self, checkpoint: Checkpoint, mark: Mark) {
        let base = Box::new(MemberBase { identity: self.identity.clone(), checkpoint });
        self.store.submit(Job::Truncate(base, self.checkpoints.truncate(&self.state, mark)));
    }

    fn handle_job(&mut self, done: Done) {
        self.checkpoints.note_job(&done);
        let (is_leader, raft) = (self.state.is_leader(), &mut self.state.raft);
        match done {
            Done::Probed(outcome) => self.health_tracker.note_probe(&self.state, outcome),
            Done::Truncated(first) => raft.mut_store().entries.truncate_disk(first),
            Done::Read { follower, entries } => {
                let has_entries = raft.mut_store().finish_fetch(follower, entries);
                if has_entries && is_leader && raft.raft.prs().get(follower).is_some() {
                    raft.raft.send_append(follower);
                }
            }
        }
    }
}
