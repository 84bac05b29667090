//! What the threads of a process know about all its shards.

use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use super::budget::Budget;
use super::census::LastReports;
use crate::Config;
use crate::error::lock;
use crate::group::view::View;
use crate::pending::Calls;
use crate::wire::report::MemberReport;

pub(crate) struct Board {
    shards: Vec<Mutex<Posted>>,
    pub(super) reports: Mutex<LastReports>,
    pub(crate) budget: Budget,
    /// The calls that other members have relayed to this one.
    pub(super) relayed: Arc<Calls>,
    pub(crate) volume_bytes: u64,
    /// The size of the journal and the own logs, as their thread has last measured it.
    pub(crate) log_bytes: AtomicU64,
    /// The raft threads set it at each turn while the journal hangs, and each report clears it.
    pub(super) journal_hangs: AtomicBool,
    /// A state machine has failed since the start, even if its replica is deleted by now.
    pub(super) has_failure: AtomicBool,
    /// At the end of this member's removal, the shards of which it has no replica and no call left.
    pub(super) drained_shards: AtomicUsize,
    /// The directories of the replicas that are set aside, as the thread of the own logs has last seen them.
    pub(super) set_aside: Mutex<Vec<String>>,
}

/// The replica of one shard.
#[derive(Default)]
pub(crate) struct Posted {
    /// Its id, from before its directory is created until after that is deleted.
    pub(crate) replica: Option<u64>,
    /// All that it says is durable. `None` unless the replica has started.
    pub(crate) view: Option<View>,
    pub(crate) has_failed: bool,
    /// The size of the files of its state machine, as last measured.
    pub(crate) file_bytes: u64,
}

impl Posted {
    /// The id and the view of a replica that runs.
    pub(crate) fn running(&self) -> Option<(u64, &View)> {
        self.replica.zip(self.view.as_ref()).filter(|_| !self.has_failed)
    }

    /// About the size of its next snapshot. A state in a database takes none until another member needs it.
    pub(super) fn state_bytes(&self) -> u64 {
        self.view.as_ref().map_or(0, |view| view.snapshot_bytes).max(self.file_bytes)
    }

    pub(crate) fn votes(&self) -> bool {
        self.running().is_some_and(|(id, view)| view.membership.is_voter(id))
    }
}

impl Board {
    pub(crate) fn new(config: &Config, volume_bytes: u64) -> Self {
        Self {
            shards: (0..config.shards).map(|_| Mutex::default()).collect(),
            reports: Mutex::default(),
            budget: Budget::new(config, volume_bytes),
            relayed: Arc::default(),
            volume_bytes,
            log_bytes: 0.into(),
            journal_hangs: false.into(),
            has_failure: false.into(),
            drained_shards: 0.into(),
            set_aside: Mutex::default(),
        }
    }

    pub(crate) const fn count(&self) -> u16 {
        self.shards.len() as u16
    }

    pub(crate) fn of(&self, shard: u16) -> MutexGuard<'_, Posted> {
        lock(&self.shards[usize::from(shard)])
    }

    pub(crate) fn note_report(&self, member: u64, report: Arc<MemberReport>, now: Duration) {
        lock(&self.reports).insert(member, (now, report));
    }

    pub(super) fn has_report_since(&self, member: u64, time: Duration) -> bool {
        lock(&self.reports).get(&member).is_some_and(|(arrival, _)| *arrival >= time)
    }

    /// The process of this member has ended, so its last report no longer holds.
    pub(crate) fn note_refused(&self, member: u64) {
        lock(&self.reports).remove(&member);
    }
}
