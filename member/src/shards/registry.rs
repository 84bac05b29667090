//! What the threads of a member share about its shards. Only the methods here change it, and every thread may read it.
//!
//! | writer | values |
//! |---|---|
//! | the coordinator | the id of a new replica; this member's own report; the time for queries |
//! | the worker of a shard | the replica's view, failure, closing and deletion; a hung journal, until the next report; the end of a drain |
//! | all threads that make writes wait | the samples of the [delay](crate::group::delay) |
//! | the thread of the own logs | the size of the logs; the replicas that are set aside |
//! | the thread that measures the disk | the size of each state machine's files |
//! | the transport | the last report of each other member; the received bytes of a snapshot |

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use crate::error::lock;
use crate::group::delay::{DelayMeter, SharedMeter};
use crate::group::status::view::View;
use crate::metrics::Metrics;
use crate::pending::Calls;
use crate::shards::health::member_reports::{LastReports, MemberReports};
use crate::shards::storage::budget::Budget;
use crate::shards::storage::disk_space::DiskSpace;
use crate::shards::storage::set_aside::KeptReplicas;
use crate::wire::ids::{MemberId, ReplicaId};
use crate::wire::membership::Membership;
use crate::wire::report::MemberReport;
use crate::{Config, Failure};

pub(crate) struct ReplicaRegistry {
    replicas: Vec<Mutex<ReplicaInfo>>,
    reports: Mutex<LastReports>,
    budget: Budget,
    relayed_calls: Arc<Calls>,
    volume_bytes: u64,
    log_bytes: AtomicU64,
    meter: SharedMeter,
    metrics: Arc<Metrics>,
    journal_hangs: AtomicBool,
    /// For each shard, the time for its queries minus the time since this member's start, in microseconds. It is 0 while
    /// that time is not known.
    clock_offsets: Vec<AtomicU64>,
    drained_shards: AtomicUsize,
    kept: Mutex<KeptReplicas>,
}

/// This member's replica of one shard.
pub(crate) struct ReplicaInfo {
    phase: Phase,
    /// The id is set from before the directory is created until the journal's manifest no longer lists the replica.
    id: Option<ReplicaId>,
    /// The last view that has passed the write barrier, so its term is durable. Its commit index
    /// may be ahead of the durable entries.
    view: Option<View>,
    /// The size of the state machine's files, as last measured.
    file_bytes: u64,
    /// The bytes so far of the snapshot that the replica is receiving, or 0.
    received_bytes: u64,
    /// True if the state machine hung when the replica was closed. The deletion waits until its call has returned.
    is_closed_while_hung: bool,
    /// The failure of the shard's last replica here. The failure of an arriving replica outlasts its deletion.
    failure: Option<ReplicaFailure>,
}

/// Why a replica has stopped.
#[derive(Clone)]
pub(crate) struct ReplicaFailure {
    pub(super) replica: ReplicaId,
    /// The failure without advice, in one line.
    pub(crate) cause: String,
    pub(super) kind: FailureKind,
    /// True for the new replica of a move. The planner gives that up, and must not try the same member again.
    pub(super) is_arrival: bool,
}

/// Where the cause of a replica's failure lies.
#[derive(Clone)]
pub(super) enum FailureKind {
    /// In the code of the state machine.
    Program,
    /// In the replica's own files.
    Damage(Failure),
    /// In a lack of threads, descriptors or memory.
    Shortage(Failure),
}

/// The life of a replica at this member. After its deletion the shard may get another replica here.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Phase {
    Absent,
    /// The replica is being created or opened, or it runs.
    Assigned,
    /// The replica has failed. The files stay until the table drops the replica.
    Failed,
    /// The table has dropped the replica, and its directory is being deleted.
    Closed,
}

impl Phase {
    const fn may_follow(self, former: Self) -> bool {
        matches!(
            (former, self),
            (Self::Absent, Self::Assigned)
                | (Self::Assigned | Self::Failed, Self::Failed | Self::Closed)
                | (Self::Closed, Self::Absent)
        )
    }
}

impl ReplicaInfo {
    const ABSENT: Self = Self {
        phase: Phase::Absent,
        id: None,
        view: None,
        file_bytes: 0,
        received_bytes: 0,
        is_closed_while_hung: false,
        failure: None,
    };

    pub(crate) const fn id(&self) -> Option<ReplicaId> {
        self.id
    }

    /// Returns `None` until the replica has started. A replica that has failed keeps its last view.
    pub(crate) const fn view(&self) -> Option<&View> {
        self.view.as_ref()
    }

    /// True if this is the replica with this id, and it has neither failed nor been closed.
    pub(crate) fn is_open(&self, id: ReplicaId) -> bool {
        self.phase == Phase::Assigned && self.id == Some(id)
    }

    pub(crate) fn has_failed(&self) -> bool {
        self.phase == Phase::Failed
    }

    pub(crate) const fn failure(&self) -> Option<&ReplicaFailure> {
        self.failure.as_ref()
    }

    /// The id and the view of a replica that runs.
    pub(crate) fn running(&self) -> Option<(ReplicaId, &View)> {
        self.id.zip(self.view()).filter(|_| !self.has_failed())
    }

    pub(super) fn is_state_hung(&self) -> bool {
        self.is_closed_while_hung || self.running().is_some_and(|(_, view)| view.is_state_hung)
    }

    pub(super) const fn received_bytes(&self) -> u64 {
        self.received_bytes
    }

    /// Like [`Self::state_bytes`], for a state that has grown by all writes since its last snapshot.
    pub(super) fn state_bytes_max(&self) -> u64 {
        self.view().map_or(0, |view| view.snapshot_bytes + view.unsaved_bytes).max(self.file_bytes)
    }

    /// Estimates the size of the next snapshot. A state in a database takes no snapshot until another member needs one.
    pub(crate) fn state_bytes(&self) -> u64 {
        self.view().map_or(0, |view| view.snapshot_bytes).max(self.file_bytes)
    }

    pub(crate) fn votes(&self) -> bool {
        self.running().is_some_and(|(id, view)| view.membership.is_voter(id.0))
    }
}

impl ReplicaRegistry {
    pub(crate) fn new(config: &Config, volume_bytes: u64) -> Self {
        Self {
            replicas: (0..config.shards).map(|_| Mutex::new(ReplicaInfo::ABSENT)).collect(),
            reports: Mutex::default(),
            budget: Budget::new(config, volume_bytes),
            relayed_calls: Arc::default(),
            volume_bytes,
            log_bytes: 0.into(),
            meter: DelayMeter::shared(config.tick()),
            metrics: Arc::default(),
            journal_hangs: false.into(),
            clock_offsets: (0..config.shards).map(|_| 0.into()).collect(),
            drained_shards: 0.into(),
            kept: Mutex::default(),
        }
    }

    /// The number of shards in the cluster.
    pub(crate) const fn count(&self) -> u16 {
        self.replicas.len() as u16
    }

    pub(crate) const fn budget(&self) -> &Budget {
        &self.budget
    }

    pub(crate) const fn disk(&self) -> &DiskSpace {
        self.budget.disk()
    }

    pub(crate) const fn volume_bytes(&self) -> u64 {
        self.volume_bytes
    }

    /// The open calls that other members have relayed to this member.
    pub(super) const fn relayed_calls(&self) -> &Arc<Calls> {
        &self.relayed_calls
    }

    /// Locks a replica for reading. Its worker waits meanwhile.
    pub(crate) fn replica(&self, shard: u16) -> MutexGuard<'_, ReplicaInfo> {
        lock(&self.replicas[usize::from(shard)])
    }

    fn enter(&self, shard: u16, phase: Phase) -> MutexGuard<'_, ReplicaInfo> {
        let mut info = self.replica(shard);
        assert!(phase.may_follow(info.phase), "shard {shard} goes from {:?} to {phase:?}", info.phase);
        info.phase = phase;
        info
    }

    /// Records that this member has, or is about to create, the replica with this id.
    pub(super) fn assign(&self, shard: u16, id: ReplicaId) {
        let mut info = self.enter(shard, Phase::Assigned);
        info.id = Some(id);
        info.failure = None;
    }

    pub(super) fn publish(&self, shard: u16, view: View) {
        let mut info = self.replica(shard);
        assert_eq!(info.phase, Phase::Assigned, "shard {shard} publishes a view");
        info.view = Some(view);
    }

    pub(super) fn mark_failed(&self, shard: u16, cause: String, kind: FailureKind, is_arrival: bool) {
        let mut info = self.enter(shard, Phase::Failed);
        let replica = info.id.expect("only a replica fails");
        info.failure = Some(ReplicaFailure { replica, cause, kind, is_arrival });
    }

    /// The replica keeps its id, so that no other replica of the shard is created before this one is deleted.
    pub(super) fn mark_closed(&self, shard: u16) {
        let mut info = self.enter(shard, Phase::Closed);
        info.failure.take_if(|failure| !failure.is_arrival);
        info.is_closed_while_hung = info.is_state_hung();
        info.view = None;
        info.file_bytes = 0;
    }

    pub(super) fn mark_deleted(&self, shard: u16) {
        let mut info = self.enter(shard, Phase::Absent);
        *info = ReplicaInfo { failure: info.failure.take(), ..ReplicaInfo::ABSENT };
    }

    pub(super) fn publish_query_time(&self, shard: u16, time: u64, now: Duration) {
        self.clock_offsets[usize::from(shard)]
            .store(time.saturating_sub(now.as_micros() as u64).max(1), Relaxed);
    }

    /// The [time for the queries](crate::shards::health::cluster_clock) of a shard, in microseconds since 1970. Returns `None`
    /// until this member has learned it.
    pub(super) fn query_time(&self, shard: u16, now: Duration) -> Option<u64> {
        let offset = self.clock_offsets[usize::from(shard)].load(Relaxed);
        (offset > 0).then(|| offset.saturating_add(now.as_micros() as u64))
    }

    pub(crate) fn publish_file_bytes(&self, shard: u16, bytes: u64) {
        self.replica(shard).file_bytes = bytes;
    }

    pub(crate) fn publish_received_bytes(&self, shard: u16, bytes: u64) {
        self.replica(shard).received_bytes = bytes;
    }

    pub(crate) const fn meter(&self) -> &SharedMeter {
        &self.meter
    }

    pub(crate) const fn metrics(&self) -> &Arc<Metrics> {
        &self.metrics
    }

    /// The size of the journal and the own logs, as last measured.
    pub(super) fn log_bytes(&self) -> u64 {
        self.log_bytes.load(Relaxed)
    }

    pub(super) fn publish_log_bytes(&self, bytes: u64) {
        self.log_bytes.store(bytes, Relaxed);
    }

    /// The directories of the replicas that are set aside, as last listed.
    pub(crate) fn kept(&self) -> KeptReplicas {
        lock(&self.kept).clone()
    }

    pub(super) fn publish_kept(&self, kept: KeptReplicas) {
        *lock(&self.kept) = kept;
    }

    /// A worker calls this at each turn while the journal hangs.
    pub(super) fn note_hung_journal(&self) {
        self.journal_hangs.store(true, Relaxed);
    }

    /// True if the journal has hung since the last call.
    pub(super) fn take_hung_journal(&self) -> bool {
        self.journal_hangs.swap(false, Relaxed)
    }

    /// At the end of this member's removal, each worker reports once that its shards have no replica and no call left.
    pub(super) fn note_drained(&self, shards: usize) {
        let drained = self.drained_shards.fetch_add(shards, Relaxed) + shards;
        assert!(drained <= self.replicas.len(), "a worker has reported its drain twice");
    }

    pub(super) fn is_drained(&self) -> bool {
        self.drained_shards.load(Relaxed) == self.replicas.len()
    }

    pub(crate) fn note_report(&self, member: MemberId, report: Arc<MemberReport>, now: Duration) {
        lock(&self.reports).insert(member, (now, report));
    }

    pub(super) fn has_report_since(&self, member: MemberId, time: Duration) -> bool {
        lock(&self.reports).get(&member).is_some_and(|(arrival, _)| *arrival >= time)
    }

    /// A member that refuses a connection has no process, so its last report no longer holds.
    pub(crate) fn note_refused(&self, member: MemberId) {
        lock(&self.reports).remove(&member);
    }

    /// Forgets the reports of former members, and returns those that are still recent.
    pub(super) fn current_reports(&self, config: &Config, root: &Membership, now: Duration) -> MemberReports {
        let mut reports = lock(&self.reports);
        reports.retain(|member, _| root.has_member(*member));
        MemberReports::new(config, &reports, now)
    }
}
