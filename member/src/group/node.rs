//! The raft thread's part of a member or a shard. The node passes inputs and ticks to its parts, and carries
//! out what they decide.
//!
//! This file has the node's life cycle and its turn. The other jobs are:
//!
//! - `rounds`: raftring's `Ready` loop, which steps, sends, persists and applies;
//! - `calls`: writes and reads, from their callers to Raft and to the applier;
//! - `actions`: what the parts decide that Raft must do;
//! - `marks`: what is known about the application's state;
//! - `publish`: what other threads and members learn about this node;
//! - `shard`: what the executor of a shard asks;
//! - `snapshots`: a part with its own state, for checkpoints, snapshot files and backups.

mod actions;
mod calls;
mod marks;
mod publish;
mod rounds;
mod shard;
mod snapshots;

use std::mem;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use raftring::internals::Ticker;
use raftring::raft_rs::{self, Failover, Mail, Saves};

use self::snapshots::Snapshots;
use super::leadership::{Followers, Leadership};
use super::ports::{Executor, Input, Ports};
use super::raft_state::{RaftState, StartLog};
use super::stop::Stop;
use super::time::Now;
use super::warnings::Warning;
use crate::apply::work::{Caller, Report, Work};
use crate::error::lock;
use crate::group::calls::clock::Clock;
use crate::group::calls::shared_reads::SharedReads;
use crate::group::calls::timeouts::Timeouts;
use crate::group::calls::waits::Waits;
use crate::group::calls::window::Window;
use crate::group::calls::writes::Writes;
use crate::group::health::readiness::ReadinessTracker;
use crate::group::health::state_watch::StateWatch;
use crate::group::health::tracker::{self, NodeHealthTracker};
use crate::group::leadership::election_order;
use crate::group::leadership::trickle::Trickle;
use crate::group::membership::app_versions::{AppVersions, Hold};
use crate::group::membership::changes::{self, Admissions};
use crate::group::membership::conf_change_requests::ConfChangeRequests;
use crate::group::membership::placement::Placement;
use crate::group::membership::url_changes::{self, Arrivals};
use crate::group::storage::catch_up;
use crate::limits::RECENT_TICKS;
use crate::rules::Rule;
use crate::wal::segments::{Done, Job};
use crate::wire::hello::Identity;
use crate::wire::ids::ReplicaId;
use crate::wire::version::check_app_version;
use crate::{Config, Failure, Refusal, StateMachine};

pub(crate) struct Node<S: StateMachine> {
    state: RaftState,
    identity: Identity,
    /// True for the root group and the shards of a member with shards.
    has_shards: bool,
    executor: Box<dyn Executor<S>>,
    /// The work that the executor gets next, for the applier. The list is empty between two turns.
    work: Vec<Work<S>>,

    // The calls that wait at this node.
    writes: Writes<S::Answer>,
    window: Window,
    /// For how many ticks in a row the shard has been [full](tracker::is_shard_full).
    full_ticks: usize,
    shared_reads: Arc<Mutex<SharedReads<S>>>,
    /// The term and the index in the last MsgReadIndexResp. The entry with both is committed.
    last_read_index: (u64, u64),
    conf_changes: ConfChangeRequests,
    waits: Waits,
    timeouts: Timeouts,
    /// True if something has happened that may end a wait or a transfer, since those were last advanced.
    must_review_waits: bool,

    // The log.
    snapshots: Snapshots,
    /// The sender of the last snapshot that Raft has accepted.
    snapshot_sender: ReplicaId,
    saves: Saves,
    fetch_size: catch_up::FetchSize,
    /// The commit index on disk at the start. Membership changes up to this index need no fsync when they are applied again.
    committed_at_start: u64,

    // The membership and its health.
    admissions: Admissions,
    app_versions: AppVersions,
    /// [`takes_holds`](crate::group::membership::app_versions::takes_holds) at the last view. It looks at every member, which is too slow for each turn.
    takes_holds: bool,
    arrivals: Arrivals,
    placement: Placement,
    health_tracker: NodeHealthTracker,
    leadership: Leadership,
    trickle: Trickle,
    state_watch: StateWatch,
    readiness: ReadinessTracker,
    failover: Failover,
    /// The last pre-vote since the last tick. Raft ignores one that arrives just before this node notices the leader's exit.
    last_pre_vote: Option<Box<raftring::Message>>,
    /// When a cluster that was recovered from this cluster last sent its notice.
    superseded_at: Option<Duration>,

    // Time and life cycle.
    clock: Clock,
    ticker: Ticker<Duration>,
    has_started: bool,
    stop: Stop,
}

impl<S: StateMachine> Node<S> {
    /// Returns when the executor has the work for all entries that are known to be committed.
    pub(crate) fn start(
        config: &Config,
        mut log: StartLog,
        ports: Ports<S>,
        now: Now,
    ) -> Result<Self, Failure> {
        log.manifest.hard_state.start += 1;
        let identity = log.manifest.base.identity.clone();
        let hard_state = log.manifest.hard_state;
        *lock(&ports.shared_reads) =
            SharedReads::open(config, identity.id, hard_state.start, ports.executor.direct_queue());
        let mut node = Self {
            writes: Writes::new(identity.id, hard_state.start, log.applied.term),
            window: Window::default(),
            full_ticks: 0,
            shared_reads: ports.shared_reads,
            last_read_index: (0, 0),
            state: RaftState::new(config, log, ports.progress, ports.volume_bytes, now)?,
            // A shard shares its raft thread with other shards, so it never fsyncs there, not even a single entry.
            saves: if identity.shard.is_some() { Saves::always_async() } else { Saves::new() },
            identity,
            has_shards: config.shards > 0,
            executor: ports.executor,
            work: Vec::new(),
            conf_changes: ConfChangeRequests::default(),
            waits: Waits::default(),
            timeouts: Timeouts::new(config.timeout),
            must_review_waits: false,
            snapshots: Snapshots::new(config.log_bytes, ports.volume_bytes),
            snapshot_sender: ReplicaId::default(),
            fetch_size: catch_up::FetchSize::default(),
            committed_at_start: hard_state.commit,
            admissions: Admissions::new(config),
            app_versions: AppVersions::default(),
            takes_holds: false,
            arrivals: Arrivals::default(),
            placement: Placement::new(hard_state.term),
            health_tracker: NodeHealthTracker::new(
                config.tick(),
                ports.meter,
                config.tls.is_some(),
                config.leader_priority,
            ),
            leadership: Leadership::default(),
            trickle: Trickle::default(),
            state_watch: StateWatch::default(),
            readiness: ReadinessTracker::default(),
            failover: Failover::default(),
            last_pre_vote: None,
            superseded_at: None,
            clock: Clock::default(),
            ticker: Ticker::new(now.elapsed, config.tick()),
            has_started: false,
            stop: Stop::NotAsked,
        };
        // Commands and reads carry the number of this start. The number is persisted first, so that no later start reuses it.
        raft_rs::Member::save(&mut node, &[], None, true)?;
        node.resume_marks()?;
        node.publish();
        while node.state.raft.has_ready() {
            raft_rs::round(&mut node)?;
        }
        changes::check_settings(config, &node.state)?;
        node.check_app_version()?;
        if node.state.membership.voters().eq([node.identity.id]) {
            // No other member could lead.
            let _ = node.state.raft.campaign();
        }
        node.shared_reads().reads.lose_leader();
        node.has_started = true;
        node.publish();
        Ok(node)
    }

    /// The time at which `turn` must be called even without input.
    pub(crate) const fn next_tick(&self) -> Duration {
        self.ticker.deadline()
    }

    /// True once a graceful stop is complete. The applier may still have writes and reads to answer.
    pub(crate) fn has_stopped(&self) -> bool {
        self.stop == Stop::Transferring && self.state.raft.raft.lead_transferee.is_none()
    }

    /// Handles messages and inputs, and everything that follows from them. After an error the node must be dropped.
    pub(crate) fn turn(&mut self, mut mail: Mail<Input<S>>, now: Now) -> Result<(), Failure> {
        if now.elapsed > self.next_tick() + self.state.tick * RECENT_TICKS as u32 {
            self.health_tracker.note_pause(self.state.ticks);
        }
        self.timeouts.note_turn(now.elapsed, self.next_tick());
        self.state.now = now;

        for (to, status) in &mail.snapshots {
            self.snapshots.note_transfer(&mut self.state, to.0, *status);
        }
        raft_rs::receive(self, &mut mail)?;
        for peer in &mail.refused {
            self.note_refused(peer.0);
        }
        for input in mail.tasks {
            self.handle(input)?;
        }
        let late_by = now.elapsed.saturating_sub(self.next_tick());
        let has_ticked = self.ticker.take_tick(now.elapsed);
        if has_ticked {
            self.update_meter(late_by);
            self.tick()?;
        }
        if mail.closed {
            self.announce_stop();
            self.must_review_waits |= self.stop.begin(self.deadline());
        }

        self.advance();
        while self.state.raft.has_ready() {
            raft_rs::round(self)?;
            self.advance();
        }

        let applied = self.state.applied.index;
        let cached_bytes_max = self.state.limits.bytes.cached;
        self.state.raft.mut_store().entries.evict(applied, cached_bytes_max);
        self.fetch_entries(has_ticked);
        self.health_tracker.note_commit(&self.state);
        self.state.assert_indexes();
        assert!(self.work.is_empty(), "a turn ends with work that the executor has not got");
        Ok(())
    }

    fn handle(&mut self, input: Input<S>) -> Result<(), Failure> {
        let deadline = self.deadline();
        match input {
            Input::Command(..) | Input::Read(_) | Input::ConfChange(..) | Input::HoldAppVersion(..)
                if self.stop.has_begun() =>
            {
                input.refuse(Refusal::Ended)
            }
            Input::Command(_, Some(term), caller) if term != self.state.raft.raft.term => {
                caller.fail(Refusal::Deposed.into())
            }
            Input::Command(mut command, term, caller) => {
                // The leader may apply a switch of the version later than this member.
                if Rule::CallerStampsAppVersion.holds() {
                    command.app_version = command.app_version.max(self.state.membership.app_version);
                }
                self.writes.add(command, term, caller, deadline);
            }
            Input::Read(read) => self.shared_reads().reads.add(read, deadline),
            Input::StaleRead(read) => self.work.push(Work::Read(read)),
            Input::Wait(wait) => {
                self.waits.add(wait);
                self.must_review_waits = true;
            }
            Input::TransferLeadership(url, reply) => {
                self.leadership.add_call(&self.state, &url, reply, deadline);
                self.must_review_waits = true;
            }
            Input::ConfChange(request, url, reply) => {
                self.conf_changes.add(request, url, reply, deadline);
                // The first proposal is made now, so that it keeps its place among the other calls.
                self.advance_conf_changes();
            }
            Input::HoldAppVersion(is_held, reply) => {
                self.app_versions.add(Hold { is_held, reply, deadline });
                self.propose_holds();
            }
            Input::SetDifference(index, reply) => {
                self.state.progress.checks.set_difference(index);
                self.review_marks()?;
                self.publish();
                self.state.raft.ping();
                reply.send(Ok(()));
            }
            Input::AnnounceStop => self.announce_stop(),
            Input::Batch { from, body, respond } => self.serve_batch(from, body, respond),
            Input::Responded { number, outcome } => self.writes.responded(number, outcome),
            Input::SnapshotIsLost(index) => self.snapshots.note_lost_file(&mut self.state, index),
            Input::Join(joiner) => {
                self.app_versions.note_joiner(&self.state, &joiner);
                let action = self.admissions.admit(&self.state, &joiner);
                self.act(action);
            }
            Input::Applier(report) => self.handle_report(report?),
            Input::Store(done) => self.handle_job(done?),
            Input::Place(target) => {
                self.placement.set_target(target);
                self.review_marks()?;
            }
            Input::LeaderFitness(fitness) => {
                self.health_tracker.note_fitness(fitness, self.state.now.elapsed)
            }
            Input::FlushIsNear => self.snapshots.note_flush_is_near(&self.state),
            Input::Reached => self.arrivals.note_reached(),
            Input::Removed => {
                self.conf_changes.answer_own_removal(&self.identity.url);
                return Err(Failure::Removed);
            }
            Input::TwinIsMember => return Err(Failure::Elsewhere(self.identity.url.clone())),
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

    fn handle_report(&mut self, report: Report) {
        let has_restored = matches!(report, Report::Restored);
        self.snapshots.handle_report(&mut self.state, &mut *self.executor, &self.identity, report);
        if has_restored {
            self.publish();
        }
    }

    fn handle_job(&mut self, done: Done) {
        self.snapshots.note_job(&done);
        match done {
            Done::Probed(outcome) => self.health_tracker.note_probe(&self.state, outcome),
            Done::Truncated(first) => self.state.raft.mut_store().entries.truncate_disk(first),
            Done::Read { follower, entries } => {
                self.fetch_size.finish(&self.state, follower);
                let has_entries = self.state.raft.mut_store().finish_fetch(follower, entries);
                let is_follower =
                    self.state.is_leader() && self.state.raft.raft.prs().get(follower).is_some();
                if has_entries && is_follower {
                    self.state.raft.raft.send_append(follower);
                }
            }
        }
    }

    fn tick(&mut self) -> Result<(), Failure> {
        self.review_marks()?;
        let is_suspect = self.health_tracker.is_suspect();
        election_order::adjust_timeout(&mut self.state, is_suspect);
        election_order::stand_back(&mut self.state, is_suspect, self.health_tracker.is_isolated());
        self.failover.before_tick(&mut self.state.raft);
        self.last_pre_vote = None;
        raft_rs::tick(self)?;
        self.state.ticks += 1;
        self.clock.tick(self.state.tick);
        self.full_ticks = if tracker::is_shard_full(&self.state) { self.full_ticks + 1 } else { 0 };
        self.time_out_calls();
        self.state.contacts.tick();
        self.snapshots.tick(&mut self.state, &mut *self.executor);
        self.tick_health();
        self.state_watch.tick(&self.state, self.snapshots.is_restoring());
        self.readiness.tick(&self.state, self.snapshots.is_restoring());
        if self.state_watch.hangs(&self.state) {
            self.snapshots.refuse_unreached_backups(&self.state);
        }

        let hang_ticks = self.snapshots.checkpoints().hang_ticks(&self.state);
        let own = self.health();
        catch_up::note_caught_up(&mut self.state);
        let await_snapshot = self.has_snapshot_to_send() || catch_up::follows_snapshot(&self.state);
        let followers = Followers { hang_ticks, await_snapshot };
        let target = self.placement.target(&self.state);
        let step = self.leadership.tick(&self.state, own, &self.health_tracker, followers, target);
        self.move_leadership(step);
        if !self.placement.has_lost_voter(&self.state) {
            self.act(changes::next_change(&self.state, own));
        }
        self.act(changes::switch_protocol(&self.state));
        if self.identity.shard.is_none() {
            let action = self.app_versions.tick(&self.state);
            self.act(action);
        }
        self.propose_holds();
        let action = self.placement.tick(&self.state, own);
        self.act(action);
        if let Some(arrival) = self.arrivals.tick(&self.state, &self.identity, self.deadline())?
            && !self.stop.has_begun()
        {
            self.writes.add(arrival, None, Caller::Node, self.deadline());
        }

        self.state.record_indexes();
        self.publish();
        Ok(())
    }

    /// Fails if the cluster has switched to a version of the application that this program does not support.
    fn check_app_version(&self) -> Result<(), Failure> {
        check_app_version(self.state.membership.app_version, self.state.app_version)
    }

    /// A member's own group tells the meter whom to measure, and how late its thread is. A shard ticks with its worker.
    fn update_meter(&self, late_by: Duration) {
        if self.identity.shard.is_none() {
            let mut meter = lock(self.health_tracker.meter());
            meter.set_members(self.identity.id, self.writes.start(), &self.state.membership);
            meter.note_late_turn(late_by);
        }
    }

    fn tick_health(&mut self) {
        self.health_tracker.measure(&self.state, self.readiness.readiness(), self.snapshots.is_restoring());
        let silence = |id| lock(self.health_tracker.meter()).silence_of(self.state.membership.home_of(id));
        self.trickle.tick(self.state.tick, silence);
        if self.state.is_leader() {
            let meter = lock(self.health_tracker.meter());
            self.state.contacts.note_distances(|id| meter.distance_of(self.state.membership.home_of(id)));
        }
        if let Some(disk) = self.executor.own_disk()
            && self.health_tracker.tick_disk(&self.state, disk.usage().written)
        {
            disk.begin_probe();
        }
        // While this member changes its URL, the others may be unable to dial it, so its connections do not count.
        let is_arriving = url_changes::is_arriving(&self.state, &self.identity);
        self.health_tracker
            .check_connections(&self.state, |id| !is_arriving && self.executor.is_connected(id));
    }

    /// Moves all calls on as far as they get before the next round.
    fn advance(&mut self) {
        self.advance_conf_changes();
        self.window.release_responses(&self.state);
        self.propose_writes();
        self.request_read_index();
        if mem::take(&mut self.must_review_waits) {
            self.review_waits();
        }
        self.flush_work();
        self.snapshots.request_checkpoint(&self.state, &mut *self.executor, &mut self.work);
        let action =
            self.stop.advance(self.state.now.elapsed, self.has_calls(), self.snapshots.has_backups());
        self.act(action);
        if !self.work.is_empty() {
            self.flush_work();
        }
    }

    /// Begins to read the old entries that followers need from the disk.
    fn fetch_entries(&mut self, has_ticked: bool) {
        let plan = catch_up::plan_fetches(&self.state, &self.fetch_size, self.full_ticks > 0, has_ticked);
        self.state.raft.mut_store().keep_fetched(&plan.in_use);
        for catch_up::Fetch { follower, index } in plan.needed {
            if self.state.raft.mut_store().begin_fetch(follower) {
                let chunks = self.fetch_size.begin(&self.state, follower);
                self.executor.submit(Job::Read { follower, index, chunks });
            }
        }
    }

    fn announce_stop(&mut self) {
        if self.stop.announce() {
            self.publish();
            self.state.raft.ping();
        }
    }

    /// A peer has refused a connection, so its process has probably exited.
    fn note_refused(&mut self, id: u64) {
        let has_reported = self.state.contacts.has_reported(id);
        self.state.contacts.note_refused(id);
        let preferred = Vec::from_iter(election_order::preferred(&self.state));
        let has_forgotten = self.failover.forget_leader_preferring(&mut self.state.raft, id, &preferred);
        if let Some(pre_vote) = self.last_pre_vote.take_if(|_| has_forgotten) {
            // The first step has handled any error of this message.
            let _ = raft_rs::step(&mut self.state.raft, *pre_vote);
        }
        if has_forgotten || has_reported {
            self.publish();
            self.state.raft.ping();
        }
    }
}
