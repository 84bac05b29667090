//! One machine: its disk, its process, and what is wrong with them.

use std::time::Duration;

use super::SimDir;
use super::clients::Call;
use super::history::{List, Step};
use super::moves::Move;
use super::network::Request;
use super::process::{Process, volume_bytes};
use super::world::EPOCH;
use crate::cluster::admission::Admission;
use crate::cluster::discovery::Discovery;
use crate::disk::reserve;
use crate::group::time::Now;
use crate::{Config, Refusal};

pub(super) struct Machine {
    pub(super) config: Config,
    pub(super) dir: SimDir,
    /// What the next start gets.
    pub(super) state: List,
    pub(super) process: Option<Process>,
    pub(super) calls: Vec<Call>,
    /// Changes when a process ends.
    pub(super) life: u64,
    pub(super) was_started: bool,
    /// Its process looks for a cluster.
    pub(super) discovery: Option<Discovery>,
    /// Its process has a cluster, and `Member::open` has not returned.
    pub(super) admission: Option<Admission>,
    pub(super) moving: Option<Move>,
    /// As with a firewall, or a certificate for another host.
    pub(super) refuses_dials: bool,
    /// Whether a `Turn`, an `Apply`, a `WriteLog` and a `RunJob` are scheduled.
    pub(super) due: [bool; 4],
    pub(super) highest_index: u64,
    /// The numbers of its last write and its last read that have succeeded, and the causes of the refused calls.
    pub(super) served: [u64; 2],
    pub(super) refusals: Vec<Refusal>,
    /// It waits for the response to this.
    pub(super) request: Option<Request>,
    clock_error: u64,
    pub(super) clock_jump: i64,
    /// Its process does not start.
    pub(super) is_off: bool,
    pub(super) fails: Option<Step>,
    /// The time that its state machine takes for a write.
    pub(super) apply_time: u64,
    pub(super) copy_until: u64,
    pub(super) no_link_until: u64,
    pub(super) deaf_until: u64,
    pub(super) mute_until: u64,
    pub(super) paused_until: u64,
    /// Only the raft thread pauses.
    pub(super) raft_thread_until: u64,
    pub(super) applier_until: u64,
    pub(super) disk_until: u64,
    /// Only the thread that reads and truncates the log hangs.
    pub(super) jobs_until: u64,
    pub(super) crowded_until: u64,
    /// Since when the cluster cannot count on it.
    pub(super) unwell_since: Option<u64>,
}

impl Machine {
    pub(super) fn new(config: Config, state: List, life: u64, clock_error: u64) -> Self {
        Self {
            config,
            dir: SimDir::default(),
            state,
            process: None,
            calls: Vec::new(),
            life,
            was_started: false,
            discovery: None,
            admission: None,
            moving: None,
            refuses_dials: false,
            due: [false; 4],
            highest_index: 0,
            served: [0; 2],
            refusals: Vec::new(),
            request: None,
            clock_error,
            clock_jump: 0,
            is_off: false,
            fails: None,
            apply_time: 0,
            copy_until: 0,
            no_link_until: 0,
            deaf_until: 0,
            mute_until: 0,
            paused_until: 0,
            raft_thread_until: 0,
            applier_until: 0,
            disk_until: 0,
            jobs_until: 0,
            crowded_until: 0,
            unwell_since: None,
        }
    }

    pub(super) fn reserve(&self) -> u64 {
        reserve(self.config.log_bytes, volume_bytes())
    }

    pub(super) const fn clocks(&self, now: u64) -> Now {
        let wall = (EPOCH + now + self.clock_error).saturating_add_signed(self.clock_jump);
        Now { elapsed: Duration::from_micros(now), wall }
    }
}
