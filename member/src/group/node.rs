//! The raft thread's part of a member. It does no I/O itself: the network and the log file are behind traits, the state
//! machine is behind a queue, and the time is an argument.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::mpsc::Sender;
use std::time::Duration;
use std::{io, mem};

use bytes::Bytes;
use raft::eraftpb::Message;
use raft::{RawNode, StateRole};
use raftring::metrics::MemberMetrics;
use raftring::raft_rs::{self, Mail, Saves, Ticker};

use super::backups::Backups;
use super::checkpoints::Checkpoints;
use super::clock::Clock;
use super::disk_probes::DiskProbes;
use super::leadership::Transfers;
use super::log::Log;
use super::peers::PeerState;
use super::reads::{Reader, Reads};
use super::removals::{Order, Removals};
use super::stop::Stop;
use super::view::View;
use super::waits::{Wait, Waits};
use super::warnings::{Warning, Warnings};
use super::writes::{Forwarded, Writes};
use crate::apply::progress::{Position, Progress};
use crate::apply::work::{Caller, Read, Report, Work};
use crate::limits::{ELECTION_TICKS, RECENT_TICKS};
use crate::pending::Reply;
use crate::snapshot::base::MemberBase;
use crate::snapshot::checkpoint::{Checkpoint, SnapshotMeta};
use crate::wal::entries::{Entries, tail_bytes};
use crate::wal::manifest::Manifest;
use crate::wal::record::Record;
use crate::wal::segments::{Done, Job, Usage};
use crate::wire::batch::{Batch, unreadable_batch};
use crate::wire::command::Command;
use crate::wire::hello::{Identity, Joiner};
use crate::wire::membership::Membership;
use crate::{Config, Failure, Refusal, StateMachine};

/// Limits the entries of a leader that are not committed.
const UNCOMMITTED_BYTES_MAX: u64 = 64 << 20;

pub(crate) trait Network {
    /// Sends each MsgSnap with its snapshot file. An [`Input::SnapshotIsLost`] follows if that cannot be read.
    fn send(&mut self, raft: &mut RawNode<Log>, messages: Vec<Message>);
    /// Sends a batch of commands to the leader. An [`Input::Responded`] follows, whatever happens.
    fn forward(&mut self, leader: u64, number: u64, batch: Bytes);
    /// Called when the members or the leader have changed, and at each tick.
    fn publish(&mut self, view: View);
    /// True if the transport has a connection with this member.
    fn is_connected(&self, id: u64) -> bool;
    fn metrics(&self) -> Option<&MemberMetrics> {
        None
    }
}

pub(crate) trait Store {
    /// Returns when this record and all earlier records survive a crash.
    fn persist(&mut self, record: &Record) -> io::Result<()>;
    /// Persists a record in the background.
    fn begin_persist(&mut self, record: Record) -> io::Result<()>;
    /// How many records of `begin_persist` survive a crash. With `all`, waits until all do.
    fn persisted(&mut self, all: bool) -> io::Result<u64>;
    /// Describes the file of a received snapshot.
    fn read_checkpoint(&self, snapshot: SnapshotMeta) -> Result<Checkpoint, Failure>;
    /// Replaces the log by an empty one after this checkpoint, when all earlier records and jobs are done.
    fn install(&mut self, manifest: Manifest<MemberBase>) -> Result<(), Failure>;
    /// Runs a job in the background. An [`Input::Store`] follows.
    fn submit(&mut self, job: Job<MemberBase>);
    fn usage(&self) -> Usage;
    fn free_bytes(&self) -> io::Result<u64>;
    fn has_snapshot(&self, index: u64) -> io::Result<bool>;
    fn open_snapshot(&mut self, index: u64) -> io::Result<Box<dyn io::Read + Send>>;
    /// If less than the reserve is free, fails the readers of `open_snapshot` that keep more. Returns true if there was one.
    fn cancel_backups(&mut self, reserve: u64) -> bool;
    fn remove_snapshot(&mut self, index: u64) -> io::Result<()>;
}

/// Everything around a node.
pub(crate) struct Ports<S: StateMachine> {
    pub(crate) network: Box<dyn Network>,
    pub(crate) store: Box<dyn Store>,
    pub(crate) applier: Sender<Vec<Work<S>>>,
    pub(crate) progress: Arc<Progress>,
    /// The size of the volume with the data directory.
    pub(crate) volume_bytes: u64,
}

/// What a node starts from.
pub(crate) struct StartLog {
    pub(crate) manifest: Manifest<MemberBase>,
    pub(crate) entries: Entries,
    /// The last entry that the state machine has, and the members after it.
    pub(crate) applied: Position,
    pub(crate) membership: Membership,
}

#[derive(Clone, Copy, Default)]
pub(crate) struct Now {
    /// Since any fixed moment.
    pub(crate) elapsed: Duration,
    /// Microseconds since 1970.
    pub(crate) wall: u64,
}

/// What arrives at a node besides raft's messages.
pub(crate) enum Input<S: StateMachine> {
    /// With a term, it is applied in that term or never.
    Command(Command, Option<u64>, Caller<S::Answer>),
    Read(Reader<S>),
    StaleRead(Read<S>),
    Wait(Wait),
    /// About the member at a URL.
    Removal(Order, String, Reply<()>),
    AnnounceStop,
    /// Makes the member at a URL the leader.
    Transfer(String, Reply<()>),
    /// Commands of another member. The response is empty if they are in the log. Otherwise it is the cause, or there is
    /// none.
    Batch {
        from: u64,
        body: Bytes,
        respond: Box<dyn FnOnce(Bytes) + Send>,
    },
    Responded {
        number: u64,
        outcome: Forwarded,
    },
    /// The file of the snapshot at this index is missing or damaged.
    SnapshotIsLost(u64),
    Join(Joiner),
    Applier(Result<Report, Failure>),
    Store(Result<Done, Failure>),
    /// Another member has applied the removal of this one.
    Removed,
    /// The member at this URL leads a cluster that was recovered from this one.
    Superseded(String),
}

/// How far the log and the state machine were at a tick.
#[derive(Clone, Copy)]
pub(super) struct Indexes {
    pub(super) last: u64,
    pub(super) committed: u64,
    pub(super) applied: u64,
}

pub(crate) struct Node<S: StateMachine> {
    pub(super) raft: RawNode<Log>,
    pub(super) network: Box<dyn Network>,
    pub(super) store: Box<dyn Store>,
    pub(super) applier: Sender<Vec<Work<S>>>,
    pub(super) progress: Arc<Progress>,
    pub(super) warnings: Warnings,
    pub(super) identity: Identity,
    pub(super) timeout: Duration,
    pub(super) log_bytes: u64,
    pub(super) volume_bytes: u64,
    pub(super) require_allow: bool,
    pub(super) lists_no_other: bool,
    pub(super) protocol: u32,

    pub(super) now: Now,
    pub(super) ticker: Ticker<Duration>,
    pub(super) tick: Duration,
    pub(super) ticks: u64,
    /// The tick that came late, because this thread was blocked or its process was paused.
    pub(super) paused_at_tick: Option<u64>,
    /// At the ticks of the last election timeout, the latest first. It is never empty.
    pub(super) history: VecDeque<Indexes>,
    pub(super) clock: Clock,
    pub(super) failover: raft_rs::Failover,
    pub(super) transfers: Transfers,
    pub(super) has_started: bool,
    pub(super) stop: Stop,
    /// The last result of the function of this name.
    pub(super) can_lose_voter: bool,
    /// At the last tick this member had connections with too few voters to elect a leader without any one of them.
    pub(super) is_isolated: bool,

    pub(super) writes: Writes<S::Answer>,
    pub(super) reads: Reads<S>,
    /// This member was without a leader, and has since applied neither a later term nor the index of a read. Has the deadline
    /// of that read.
    pub(super) lagging: Option<Duration>,
    pub(super) waits: Waits,
    pub(super) backups: Backups,
    /// The last entry that was passed to the state machine's queue.
    pub(super) applied: Position,
    /// The next message to the applier.
    pub(super) work: Vec<Work<S>>,

    pub(super) membership: Membership,
    pub(super) peers: BTreeMap<u64, PeerState>,
    pub(super) removals: Removals,
    /// When a recovered cluster has last announced itself.
    pub(super) superseded_at: Option<Duration>,
    pub(super) committed_at_start: u64,
    /// The cluster keeps its protocol until then, because a member of an earlier release has asked to join.
    pub(super) upgrade_after: Duration,

    pub(super) saves: Saves,
    pub(super) checkpoints: Checkpoints,
    pub(super) disk_probes: DiskProbes,
    pub(super) is_restoring: bool,
}

impl<S: StateMachine> Node<S> {
    /// Returns when all entries that are known to be committed are in the applier's queue.
    pub(crate) fn start(config: &Config, log: StartLog, ports: Ports<S>, now: Now) -> Result<Self, Failure> {
        let StartLog { mut manifest, entries, applied, membership } = log;
        let Position { index, term, .. } = applied;
        manifest.hard_state.start += 1;
        let (id, hard_state) = (manifest.base.identity.id, manifest.hard_state);
        let settings = raft::Config {
            applied: index,
            election_tick: ELECTION_TICKS,
            heartbeat_tick: 1,
            check_quorum: true,
            pre_vote: true,
            skip_bcast_commit: true,
            max_size_per_msg: 1 << 20,
            max_inflight_msgs: 512,
            max_uncommitted_size: UNCOMMITTED_BYTES_MAX,
            ..raft::Config::new(id)
        };
        let raft = RawNode::new(
            &settings,
            Log::new(manifest.clone(), entries, membership.conf_state()),
            &config.logger,
        );
        let mut node = Self {
            raft: raft.map_err(|error| Failure::Damaged(format!("raft refuses the log ({error})")))?,
            network: ports.network,
            store: ports.store,
            applier: ports.applier,
            progress: ports.progress,
            warnings: Warnings::new(config.logger.clone()),
            timeout: config.timeout,
            log_bytes: config.log_bytes,
            volume_bytes: ports.volume_bytes,
            require_allow: config.require_allow,
            lists_no_other: config.lists_no_other(),
            protocol: config.protocol,
            now,
            ticker: Ticker::new(now.elapsed, config.tick()),
            tick: config.tick(),
            ticks: 0,
            paused_at_tick: None,
            history: [Indexes { last: hard_state.commit, committed: hard_state.commit, applied: index }]
                .into(),
            clock: Clock::default(),
            failover: raft_rs::Failover::default(),
            transfers: Transfers::default(),
            has_started: false,
            stop: Stop::NotAsked,
            can_lose_voter: false,
            is_isolated: false,
            lagging: None,
            waits: Waits::default(),
            backups: Backups::default(),
            identity: manifest.base.identity,
            writes: Writes::new(id, hard_state.start, term),
            reads: Reads::new(id, hard_state.start),
            applied,
            work: Vec::new(),
            membership,
            peers: BTreeMap::new(),
            removals: Removals::default(),
            superseded_at: None,
            committed_at_start: hard_state.commit,
            upgrade_after: Duration::ZERO,
            saves: Saves::new(),
            checkpoints: Checkpoints::default(),
            disk_probes: DiskProbes::new(config.tick()),
            is_restoring: false,
        };
        // The number of this start is in its commands and reads, so no later start may have it again.
        node.persist(&Record { hard_state, ..Record::default() })?;
        node.membership_changed();
        while node.raft.has_ready() {
            raft_rs::round(&mut node)?;
        }
        let other = node.membership.members.values().find(|member| member.url != config.url);
        if let Some(other) = other.filter(|_| node.lists_no_other) {
            let advice = format!(
                "this member lists no other, and would bootstrap a second cluster if it lost its disk: add {}",
                other.url
            );
            return Err(Failure::Config { setting: "members", advice });
        }
        if node.membership.members.get(&id).is_some_and(|own| own.is_replica == config.votes) {
            let advice = match config.votes {
                true => {
                    "this member has joined as a read replica: set `false`, or delete its data directory to join as a voter"
                }
                false => {
                    "this member is a voter, as is a recovered one: set `true`, or remove it from the cluster first"
                }
            };
            return Err(Failure::Config { setting: "votes", advice: advice.to_owned() });
        }
        if node.membership.voters().eq([id]) {
            // No other member could lead.
            let _ = node.raft.campaign();
        }
        node.lagging = Some(Duration::ZERO);
        node.has_started = true;
        node.publish();
        Ok(node)
    }

    /// When `turn` must be called even without input.
    pub(crate) const fn next_tick(&self) -> Duration {
        self.ticker.deadline()
    }

    /// Handles messages and inputs, and everything that follows from them. After an error the node must be dropped.
    pub(crate) fn turn(&mut self, mut mail: Mail<Input<S>>, now: Now) -> Result<(), Failure> {
        if now.elapsed > self.next_tick() + self.tick * RECENT_TICKS as u32 {
            self.paused_at_tick = Some(self.ticks);
            self.can_lose_voter = false;
        }
        self.now = now;
        mail.snapshots.iter().for_each(|(to, status)| self.note_transfer(to.0, *status));
        raft_rs::receive(self, &mut mail)?;
        mail.refused.iter().for_each(|gone| self.note_refused(gone.0));
        mail.tasks.into_iter().try_for_each(|input| self.handle(input))?;
        let has_ticked = self.ticker.take_tick(now.elapsed);
        if has_ticked {
            self.tick()?;
        }
        if mail.closed {
            self.begin_stop();
        }
        loop {
            self.advance_removals();
            self.propose_writes();
            if let Some(context) = self.reads.next_request(now.elapsed) {
                self.raft.read_index(context);
            }
            self.answer_waits();
            self.release_reads();
            self.checkpoint_if_due();
            self.continue_stop();
            self.flush_work();
            if !self.raft.has_ready() {
                self.raft.mut_store().entries.evict(self.applied.index, tail_bytes(self.log_bytes));
                self.fetch_entries(has_ticked);
                self.assert_indexes();
                return Ok(());
            }
            raft_rs::round(self)?;
        }
    }

    /// A member has refused a connection, so its process has probably exited.
    pub(super) fn note_refused(&mut self, id: u64) {
        let has_reported = self.has_reported(id);
        self.peers.entry(id).and_modify(|peer| peer.contact.reported_at = None);
        if self.failover.forget_leader(&mut self.raft, id) || has_reported {
            self.publish();
            self.raft.ping();
        }
    }

    pub(super) fn assert_indexes(&self) {
        let log = &self.raft.raft.raft_log;
        assert!(
            self.raft.store().snapshot_index() <= self.applied.index,
            "the snapshot is ahead of the state"
        );
        assert!(self.applied.index <= log.committed, "an applied entry is not committed");
        assert!(log.committed <= log.last_index(), "a committed entry is not in the log");
        assert!(log.persisted <= log.last_index(), "a persisted entry is not in the log");
    }

    pub(super) fn handle(&mut self, input: Input<S>) -> Result<(), Failure> {
        let deadline = self.now.elapsed + self.timeout;
        match input {
            Input::Command(_, _, caller) if self.stop.has_begun() => caller.fail(Refusal::Ended.into()),
            Input::Read(read) if self.stop.has_begun() => read.fail(Refusal::Ended),
            Input::Removal(_, _, reply) if self.stop.has_begun() => reply.send(Err(Refusal::Ended.into())),
            Input::Command(_, Some(term), caller) if term != self.raft.raft.term => {
                caller.fail(Refusal::Deposed.into())
            }
            Input::Command(command, term, caller) => self.writes.add(command, term, caller, deadline),
            Input::StaleRead(read) => self.work.push(Work::Read(read)),
            Input::Wait(wait) => self.waits.add(wait),
            Input::Removal(order, url, reply) => {
                self.removals.add(order, url, reply, deadline);
                // Its first request keeps its place among the other calls.
                self.advance_removals();
            }
            Input::AnnounceStop => self.announce_stop(),
            Input::Transfer(url, reply) => self.request_transfer(&url, reply, deadline),
            Input::Read(read) => self.reads.add(read, deadline),
            Input::Batch { from, body, respond } => {
                match Batch::decode(body).map(|batch| self.accept_batch(from, batch)) {
                    Some(Some(response)) => respond(response.into()),
                    Some(None) => {}
                    None => respond(unreadable_batch().into()),
                }
            }
            Input::Responded { number, outcome } => self.writes.responded(number, outcome),
            Input::SnapshotIsLost(index) => self.lose_snapshot(index),
            Input::Join(joiner) => self.admit(&joiner),
            Input::Applier(report) => match report? {
                Report::Checkpoint(checkpoint) => self.finish_checkpoint(checkpoint),
                Report::NotSynced => self.sync_was_declined(),
                Report::SnapshotFailed(cause) => self.snapshot_has_failed(cause),
                Report::Notified => self.checkpoints.is_applier_awaited = false,
                Report::CopyIsNotFrozen => self.stop_copying(),
                Report::Restored => {
                    self.is_restoring = false;
                    self.publish();
                }
            },
            Input::Store(done) => {
                self.checkpoints.job_ticks = 0;
                match done? {
                    Done::Probed(has_worked) => self.disk_probes.finish(has_worked),
                    Done::Truncated(first) => self.finish_truncation(first),
                    Done::Read { follower, entries } => self.send_fetched(follower, entries),
                }
            }
            Input::Removed => {
                self.removals.answer_own(&self.identity.url);
                return Err(Failure::Removed);
            }
            Input::Superseded(url) => {
                self.superseded_at = Some(self.now.elapsed);
                self.warnings.log(Warning::Superseded, self.now, || {
                    format!(
                        "this cluster was recovered at {url}, so two clusters may serve: stop this one for good, unless \
                         that recovery is a trial"
                    )
                });
            }
        }
        Ok(())
    }

    pub(super) fn tick(&mut self) -> Result<(), Failure> {
        self.failover.before_tick(&mut self.raft);
        raft_rs::tick(self)?;
        self.ticks += 1;
        self.clock.tick(self.tick);
        self.time_out_calls();
        self.peers.values_mut().for_each(|peer| peer.contact.silent_ticks += 1);
        self.tick_checkpoints();
        self.tick_snapshots();
        self.tick_backups();
        self.tick_health();
        self.transfer_if_stalled();
        self.propose_next_change();
        self.upgrade_if_due();
        self.history.truncate(ELECTION_TICKS - 1);
        self.history.push_front(Indexes {
            last: self.raft.raft.raft_log.last_index(),
            committed: self.raft.raft.raft_log.committed,
            applied: self.progress.index(),
        });
        self.publish();
        Ok(())
    }

    /// Fails the calls whose time is over, each with its cause.
    pub(super) fn time_out_calls(&mut self) {
        let obstacle = self.obstacle();
        let write_obstacle = self
            .writes
            .obstacle()
            .filter(|_| obstacle == Refusal::NoCommit)
            .unwrap_or_else(|| obstacle.clone());
        let has_failed = self.writes.tick(self.now.elapsed, &write_obstacle);
        match write_obstacle {
            // A member that catches up is behind by nature.
            Refusal::Behind | Refusal::Snapshot(_) if has_failed || self.is_leader() => {
                self.warnings.log(Warning::Behind, self.now, || write_obstacle.to_string())
            }
            Refusal::NoLink if has_failed => {
                self.warnings.log(Warning::NoLink, self.now, || write_obstacle.to_string())
            }
            _ => {}
        }
        self.reads.tick(self.now.elapsed, &obstacle);
        self.removals.retry();
    }

    /// At most an election timeout ago. At a tick, 1 is the tick before.
    pub(super) fn indexes_ago(&self, ticks: usize) -> Indexes {
        self.history[ticks.min(self.history.len()) - 1]
    }

    /// For waits that do not depend on the election timeout.
    pub(super) const fn ticks_in(&self, time: Duration) -> usize {
        time.as_nanos().div_ceil(self.tick.as_nanos()) as usize
    }

    pub(super) fn id(&self) -> u64 {
        self.raft.raft.id
    }

    pub(super) fn is_leader(&self) -> bool {
        self.raft.raft.state == StateRole::Leader
    }

    /// Lets the reads go on whose entries are in the applier's queue.
    pub(super) fn release_reads(&mut self) {
        for reader in self.reads.take_ready(self.applied.index) {
            match reader {
                Reader::State(read) => self.work.push(Work::Read(read)),
                Reader::Backup(reply) => self.backups.waiting.push(reply),
                Reader::CatchUp => self.lagging = None,
            }
        }
    }

    /// Passes what has been gathered to the applier.
    pub(super) fn flush_work(&mut self) {
        if !self.work.is_empty() {
            // An applier that has exited reports why.
            let _ = self.applier.send(mem::take(&mut self.work));
        }
    }
}
