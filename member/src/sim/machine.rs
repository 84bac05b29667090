//! One machine: its disk, its process, and what is wrong with them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::SimDir;
use super::cluster::Cluster;
use super::network::Completion;
use super::process::Process;
use super::threads::GroupThread;
use super::world::EPOCH;
use crate::Config;
use crate::cluster::admission::Admission;
use crate::cluster::discovery::Discovery;
use crate::disk::reserve;
use crate::group::time::Now;
use crate::test_support::volume_bytes;

pub(super) struct Machine<C: Cluster> {
    pub(super) config: Config,
    /// The data directory.
    pub(super) dir: SimDir,
    pub(super) app: C::App,
    /// The id of the last member that has run from this directory.
    pub(super) id: Option<u64>,
    /// The highest index that the member's own group has ever had in its log here.
    pub(super) highest_index: u64,

    // The process.
    /// This number changes when a process ends.
    pub(super) life: u64,
    /// No process starts. One that runs goes on.
    pub(super) is_off: bool,
    pub(super) was_started: bool,
    /// A process runs, though it may still be looking for its cluster.
    pub(super) is_up: bool,
    /// Set while the process looks for a cluster.
    pub(super) discovery: Option<Discovery>,
    /// Set from when the process has a cluster until it has joined that.
    pub(super) admission: Option<Admission>,
    /// The member's own group, once the process has a cluster.
    pub(super) process: Option<Process<C::State>>,
    /// The threads of that group whose next step is scheduled.
    pub(super) due: BTreeSet<GroupThread>,
    /// The transport's open requests, by number.
    pub(super) requests: BTreeMap<u64, Completion<C>>,

    // The clock.
    clock_error: u64,
    pub(super) clock_jump: i64,

    // Faults of the network.
    /// The machine refuses dials, as with a firewall, or a certificate for another host.
    pub(super) refuses_dials: bool,
    /// Requests fail at once, as behind a proxy that passes only etcd's streams.
    pub(super) no_link_until: u64,
    pub(super) deaf_until: u64,
    pub(super) mute_until: u64,

    // Faults of the threads. Apart from the pause they concern the member's own group.
    pub(super) paused_until: u64,
    pub(super) raft_thread_until: u64,
    pub(super) applier_until: u64,
    /// The time that the state machine takes for a write.
    pub(super) apply_time: u64,
    /// The time that the state machine of a shard takes for a query.
    pub(super) query_time: u64,
    /// A frozen view that is due before this time is never saved.
    pub(super) copy_until: u64,
    /// Only the thread that reads and truncates the log hangs.
    pub(super) jobs_until: u64,
    /// For how long a fault of the disk delays the present job of the log.
    pub(super) job_disk_wait: u64,

    // Faults of the disk.
    pub(super) disk_until: u64,
    /// Each fsync of a log takes this much longer, until this time.
    pub(super) slow_syncs: (u64, u64),
    /// Other data fills the volume until this time.
    pub(super) crowded_until: u64,
}

impl<C: Cluster> Machine<C> {
    pub(super) fn new(config: Config, app: C::App, life: u64, clock_error: u64) -> Self {
        Self {
            config,
            dir: SimDir::default(),
            app,
            id: None,
            highest_index: 0,
            life,
            is_off: false,
            was_started: false,
            is_up: false,
            discovery: None,
            admission: None,
            process: None,
            due: BTreeSet::new(),
            requests: BTreeMap::new(),
            clock_error,
            clock_jump: 0,
            refuses_dials: false,
            no_link_until: 0,
            deaf_until: 0,
            mute_until: 0,
            paused_until: 0,
            raft_thread_until: 0,
            applier_until: 0,
            apply_time: 0,
            query_time: 0,
            copy_until: 0,
            jobs_until: 0,
            job_disk_wait: 0,
            disk_until: 0,
            slow_syncs: (0, 0),
            crowded_until: 0,
        }
    }

    pub(super) fn group_dir(&self) -> SimDir {
        C::group_dir(&self.dir)
    }

    pub(super) fn reserve(&self) -> u64 {
        reserve(self.config.log_bytes, volume_bytes())
    }

    pub(super) const fn clocks(&self, now: u64) -> Now {
        let wall = (EPOCH + now + self.clock_error).saturating_add_signed(self.clock_jump);
        Now { elapsed: Duration::from_micros(now), wall }
    }

    pub(super) const fn sync_delay(&self, now: u64) -> u64 {
        let (delay, until) = self.slow_syncs;
        if now < until { delay } else { 0 }
    }

    /// The time until which the other members do not hear this one, or it does not hear them.
    pub(super) fn unreachable_until(&self) -> u64 {
        self.deaf_until.max(self.mute_until).max(self.paused_until)
    }

    /// No packet from or to this machine passes until this time.
    pub(super) const fn cut_off(&mut self, until: u64) {
        self.deaf_until = until;
        self.mute_until = until;
    }

    /// Other data leaves only `free_bytes` on the volume, until this time.
    pub(super) fn crowd(&mut self, free_bytes: u64, until: u64) {
        self.dir.capacity.set(Some(self.dir.used_bytes() + free_bytes));
        self.crowded_until = self.crowded_until.max(until);
    }

    /// Ends the faults that have no duration.
    pub(super) fn disarm(&mut self) {
        self.dir.disk.fail_after(None);
        self.dir.changes_until_kill.set(None);
        self.dir.is_full.set(false);
        self.dir.fails_sync.set(false);
        self.clock_jump = 0;
    }

    /// Ends the faults that have a duration. A thread of the own group that already hangs goes on only at its former time.
    pub(super) fn heal(&mut self) {
        self.cut_off(0);
        self.no_link_until = 0;
        self.paused_until = 0;
        self.applier_until = 0;
        self.apply_time = 0;
        self.copy_until = 0;
        self.disk_until = 0;
        self.slow_syncs = (0, 0);
        self.crowded_until = 0;
    }
}
