//! The plan of a run, fixed before the first message is sent.

use std::fmt;
use std::iter::StepBy;
use std::ops::Range;
use std::time::Duration;

use anyhow::{Result, ensure};
use raftring::{Driver, Spin};
use serde::{Deserialize, Serialize};

use crate::followers::{FOLLOWERS_MAX, Ports};
pub use crate::results::result_line::RATE_MAX;
use crate::results::result_line::SYNTHETIC_LEADER;
pub use crate::results::saved::short_name;

/// Maximum number of messages for one follower in one `send` while the load is limited by the window.
///
/// A raft server sends the messages of one round of its loop. A constant keeps the batches equal for every
/// implementation; otherwise one that returns credit in small pieces would also get smaller batches.
pub const BATCH_MAX: usize = 64;

/// Maximum number of bursts in flight to one follower under `--rate`; further ones are skipped and counted as
/// dropped. This bounds the memory of the send stamps (16 bytes each).
pub const RATED_BURSTS_MAX: usize = 1 << 16;

/// The default of `--proposals-per-call`, so that a delayed load does not send its whole backlog at once.
pub const PROPOSALS_PER_CALL: usize = 16;

/// The default of `--window`.
pub const WINDOW: usize = 1024;

/// Limits of the proposals of `load` in flight to one follower. A follower that lags further gets no more, and they count
/// as dropped.
const PROPOSALS_MAX: usize = 1 << 18;
/// All followers together.
const PROPOSED_BYTES_MAX: usize = 512 << 20;

/// Without `--window`, the limits of the proposals of `load` that a quorum has not acked. Further ones wait, as they do in a raft leader, so an
/// overloaded transport goes on at its highest rate. Both are within the default limits of raftring's queues.
const UNCOMMITTED_MAX: usize = 2048;
const UNCOMMITTED_BYTES_MAX: usize = 16 << 20;

/// A saturated leader waits for a follower that lacks so many windows, so no follower is starved.
const LAG_WINDOWS_MAX: usize = 4;

/// No program sustains so many messages per second to all followers without batching most of them.
const BATCHED_RATE_MIN: u64 = 3_000_000;

/// Frames stay below the size limits of both ends.
const MESSAGE_BYTES_MAX: usize = 64 << 20;

/// What is measured.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub enum Mode {
    /// One-way messages, limited by the window or by a rate.
    Push,
    /// Round trips with one message between the leader and each follower.
    Rtt,
    /// Proposals on a schedule. Followers answer them, and latencies count from the scheduled time.
    Load,
}

/// Where the application (the raft server) runs.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize, clap::ValueEnum)]
pub enum Host {
    /// On the transport's I/O threads (cores).
    Core,
    /// On an ordinary thread that is not pinned.
    Thread,
}

/// How the leader sends its messages in push mode.
#[derive(Clone, Copy, Debug, Eq, PartialEq, clap::ValueEnum)]
pub enum Sending {
    /// Zero-copy: by reference, with `Transport::send_slice`.
    Lent,
    /// As owned values, with `Transport::send`.
    Owned,
}

/// How a follower gets its messages in push mode.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize, clap::ValueEnum)]
pub enum Receive {
    /// Zero-copy: by reference, through `Raft::process_ref`.
    Lent,
    /// As owned values, through `Raft::process`.
    Owned,
}

/// What makes the appends of `load`.
#[derive(Clone, Copy, Debug, Eq, PartialEq, clap::ValueEnum)]
pub enum LeaderKind {
    /// The load itself: one append for each proposal, and no log.
    Synthetic,
    /// A `RawNode` of raft-rs with a log in memory: one append for the proposals of a call. It steps every ack.
    RaftRs,
}

/// A fixed schedule instead of a window.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Pace {
    /// Messages per second, per follower.
    pub rate: u64,
    /// Messages per burst, per follower.
    pub burst: usize,
}

impl Pace {
    /// When burst number `n` is due, in nanoseconds after the first.
    #[must_use]
    pub fn due(&self, n: u64) -> u64 {
        let messages = u128::from(n) * self.burst as u128;
        (messages * 1_000_000_000 / u128::from(self.rate)) as u64
    }

    /// The number of bursts that are due less than `nanos` after the first.
    #[must_use]
    pub fn bursts_before(&self, nanos: u64) -> u64 {
        (u128::from(nanos) * u128::from(self.rate)).div_ceil(self.burst as u128 * 1_000_000_000) as u64
    }
}

/// Everything that is fixed before the first message is sent.
#[derive(Clone, Debug, PartialEq)]
pub struct Plan {
    /// What is measured.
    pub mode: Mode,
    /// Where the application runs.
    pub host: Host,
    /// Whether connections are encrypted.
    pub tls: bool,
    /// How cores wait for sockets.
    pub driver: Driver,
    /// How many followers the leader has.
    pub followers: usize,
    /// The other processes that have the followers; empty if all are in this one.
    pub remote: Vec<Ports>,
    /// Bytes of data in one entry.
    pub entry_size: usize,
    /// Entries in one MsgApp.
    pub entries_per_message: usize,
    /// Messages in flight to one follower, when no pace is set.
    pub window: usize,
    /// Proposals of `load` that may wait for a quorum, if that is not the default.
    pub proposal_window: Option<usize>,
    /// The schedule, unless the load is limited only by the window.
    pub pace: Option<Pace>,
    /// How long is measured.
    pub duration: Duration,
    /// How long the load runs before.
    pub warmup: Duration,
    /// Whether an idle core spins before it parks.
    pub spin: Spin,
    /// The cores to run on; the leader gets the first.
    pub cores: Vec<usize>,
    /// The most bursts that a late load sends in one call.
    pub proposals_per_call: usize,
    /// So many of the first cores are the leader's, and each sends to its own followers.
    pub leader_cores: usize,
    /// How the leader sends its messages in push mode.
    pub send: Sending,
    /// How followers get their messages in push mode.
    pub receive: Receive,
    /// What makes the appends of `load`.
    pub leader: LeaderKind,
    /// The followers of `load` only check and ack: see [`crate::measure::ack_only`].
    pub ack_only: bool,
}

impl Plan {
    /// Returns an error if the plan cannot be measured.
    pub fn check(&self) -> Result<()> {
        ensure!(self.followers > 0, "--followers 0 leaves no receiver: give at least 1");
        ensure!(
            self.followers <= FOLLOWERS_MAX,
            "--followers {} is too many for one process: give at most {FOLLOWERS_MAX}",
            self.followers
        );
        ensure!(
            self.entries_per_message > 0,
            "--entries-per-message 0 has no index to follow: give at least 1"
        );
        ensure!(self.proposals_per_call > 0, "--proposals-per-call 0 never sends: give at least 1");
        let leader_cores_max = if self.host == Host::Core { self.cores.len().min(self.followers) } else { 1 };
        ensure!(
            (1..=leader_cores_max.max(1)).contains(&self.leader_cores),
            "--leader-cores {} needs --host core, and at least 1 and at most as many as --cores and --followers",
            self.leader_cores
        );
        ensure!(
            self.window > 0 && self.proposal_window != Some(0),
            "--window 0 never lets a message go: give at least 1"
        );
        ensure!(
            self.proposal_window <= Some(PROPOSALS_MAX),
            "this --window is more than load can track: give at most {PROPOSALS_MAX}"
        );
        ensure!(!self.duration.is_zero(), "--duration 0 measures nothing: give a time such as 4s");
        let bytes = self.entry_size.saturating_mul(self.entries_per_message);
        ensure!(
            bytes <= MESSAGE_BYTES_MAX,
            "a message of {bytes} bytes is too big: keep --entry-size times --entries-per-message within {MESSAGE_BYTES_MAX}"
        );
        ensure!(self.mode != Mode::Load || self.pace.is_some(), "load needs a schedule: give a --rate");
        if let Some(pace) = self.pace {
            ensure!(pace.rate > 0, "--rate 0 never sends: give the messages per second, or leave it out");
            ensure!(pace.burst > 0, "--burst 0 never sends: give at least 1");
            ensure!(self.mode != Mode::Rtt, "--rate belongs to push: rtt has one message in flight");
        }
        if self.leader == LeaderKind::RaftRs {
            ensure!(
                cfg!(feature = "raft-rs"),
                "this build has no raft-rs: use perf/run.sh, or the feature raftring-perf/raft-rs"
            );
            ensure!(self.leader_cores == 1, "a raft-rs leader has one core: leave --leader-cores out");
            ensure!(self.send == Sending::Lent, "raft-rs makes its own messages: leave --send out");
        }
        if self.ack_only {
            ensure!(!self.tls, "followers that only ack have no TLS: leave --tls or --ack-only out");
            ensure!(
                self.remote.is_empty(),
                "followers that only ack are in this process: give a number of --followers"
            );
        }
        Ok(())
    }

    /// Messages for one follower that travel in one batch and share one send stamp.
    #[must_use]
    pub fn batch(&self) -> usize {
        match (self.mode, self.pace) {
            (Mode::Rtt, _) => 1,
            (_, Some(pace)) => pace.burst,
            // Half of the window, so that the next batch can be made while one is in flight.
            (_, None) => BATCH_MAX.min(self.window / 2).max(1),
        }
    }

    /// Messages that may be in flight to one follower.
    #[must_use]
    pub fn in_flight_max(&self) -> usize {
        match (self.mode, self.pace) {
            (Mode::Rtt, _) => 1,
            (Mode::Load, Some(pace)) => {
                let bytes = self.entry_size * self.entries_per_message * self.followers;
                let least = pace.burst + self.proposal_window.map_or(0, |window| window - 1);
                (PROPOSED_BYTES_MAX / bytes.max(1)).min(PROPOSALS_MAX).max(least)
            }
            (_, Some(pace)) => pace.burst * RATED_BURSTS_MAX,
            (_, None) => self.window,
        }
    }

    /// Proposals of `load` that may wait for a quorum at the same time.
    #[must_use]
    pub fn uncommitted_max(&self) -> usize {
        let bytes = self.entry_size * self.entries_per_message;
        let default = (UNCOMMITTED_BYTES_MAX / bytes.max(1)).clamp(2, UNCOMMITTED_MAX);
        self.proposal_window.unwrap_or(default).min(self.in_flight_max())
    }

    /// Proposals of `load` by which a follower may lag. A saturated leader then waits for it, and any other leaves it out.
    #[must_use]
    pub fn lag_max(&self) -> usize {
        let windows = if self.is_saturated() { LAG_WINDOWS_MAX * self.uncommitted_max() } else { usize::MAX };
        windows.min(self.in_flight_max())
    }

    /// The followers (0..) to which this core of the leader sends.
    pub(crate) fn followers_of(&self, core: usize) -> StepBy<Range<usize>> {
        (core..self.followers).step_by(self.leader_cores)
    }

    /// True for `load --rate max`, which has no schedule to keep: it proposes whenever the window has room.
    #[must_use]
    pub fn is_saturated(&self) -> bool {
        self.mode == Mode::Load && self.pace.is_some_and(|pace| pace.rate >= RATE_MAX)
    }

    /// True if the load is so high that its rate matters more than its latency. A baseline may tune itself for that.
    #[must_use]
    pub fn is_batched(&self) -> bool {
        let is_high = |pace: Pace| pace.rate.saturating_mul(self.followers as u64) >= BATCHED_RATE_MIN;
        self.pace.map_or(self.mode == Mode::Push, is_high)
    }

    /// The core of a member (0 is the leader), as an index into [`Plan::cores`].
    ///
    /// In push mode followers and leader are on different cores, so that both work at the same time. With
    /// several round trips both ends of each share a core, so that none wakes another core; a single one
    /// crosses cores, like between two machines.
    #[must_use]
    pub fn core_of(&self, member: usize) -> usize {
        let cores = self.cores.len();
        match member {
            0 => 0,
            follower if cores == self.leader_cores => (follower - 1) % cores,
            follower if self.is_in_pairs() => (follower - 1) % cores,
            follower => self.leader_cores + (follower - 1) % (cores - self.leader_cores),
        }
    }

    /// The core of the leader's end of this follower's connections.
    #[must_use]
    pub fn leaders_core(&self, follower: usize) -> usize {
        if self.is_in_pairs() { self.core_of(follower) } else { (follower - 1) % self.leader_cores }
    }

    fn is_in_pairs(&self) -> bool {
        self.mode == Mode::Rtt && self.followers > 1
    }

    /// The flags that a `RESULT` line does not show, as far as they are not the defaults.
    #[must_use]
    pub fn hidden_flags(&self, default_window: usize) -> String {
        let pushed = self.pace.filter(|_| self.mode == Mode::Push);
        let burst = self.pace.map_or(1, |pace| pace.burst);
        let flags = [
            self.has_window(default_window).then(|| format!(" --window {}", self.window)),
            self.proposal_window.map(|window| format!(" --window {window}")),
            pushed.map(|pace| format!(" --rate {}", pace.rate)),
            (burst != 1).then(|| format!(" --burst {burst}")),
            (self.proposals_per_call != PROPOSALS_PER_CALL)
                .then(|| format!(" --proposals-per-call {}", self.proposals_per_call)),
            (self.leader_cores != 1).then(|| format!(" --leader-cores {}", self.leader_cores)),
            (self.send == Sending::Owned).then(|| " --send owned".to_owned()),
            (self.receive == Receive::Owned).then(|| " --receive owned".to_owned()),
            match self.spin {
                Spin::Never => Some(" --spin 0".to_owned()),
                Spin::Adaptive(_) => None,
                Spin::Always(_) => Some(format!(" --spin {}", spin_name(self.spin))),
            },
            match self.driver {
                Driver::IoUring => Some(" --driver io_uring".to_owned()),
                Driver::Epoll => Some(" --driver epoll".to_owned()),
                _ => None,
            },
            (self.cores != [0, 1]).then(|| format!(" --cores {}", self.cores_by(","))),
            (!self.remote.is_empty()).then(|| " (remote followers)".to_owned()),
        ];
        flags.into_iter().flatten().collect()
    }

    /// A short name for files, different for plans that measure different things.
    #[must_use]
    pub fn label(&self) -> String {
        let mut label = format!(
            "{}-{}-f{}-e{}x{}-spin-{}",
            self.mode,
            self.host,
            self.followers,
            self.entry_size,
            self.entries_per_message,
            spin_name(self.spin)
        );
        if let Some(pace) = self.pace {
            label += &format!("-{pace}");
        }
        if self.proposals_per_call != PROPOSALS_PER_CALL {
            label += &format!("-p{}", self.proposals_per_call);
        }
        if self.leader_cores != 1 {
            label += &format!("-l{}", self.leader_cores);
        }
        if self.leader != LeaderKind::Synthetic {
            label += &format!("-{}", self.leader);
        }
        if self.ack_only {
            label += "-ack-only";
        }
        if !self.remote.is_empty() {
            label += "-remote";
        }
        if self.send == Sending::Owned {
            label += "-sent-owned";
        }
        if self.receive == Receive::Owned {
            label += "-owned";
        }
        if self.tls {
            label += "-tls";
        }
        if self.driver == Driver::Epoll {
            label += "-epoll";
        }
        short_name(label + &self.label_end(WINDOW))
    }

    /// The window and the cores for the name of a file, if they are not the defaults.
    pub(crate) fn label_end(&self, default_window: usize) -> String {
        let window = self.has_window(default_window).then_some(self.window).or(self.proposal_window);
        let window = window.map(|window| format!("-w{window}"));
        let cores = (self.cores != [0, 1]).then(|| format!("-c{}", self.cores_by(".")));
        [window, cores].into_iter().flatten().collect()
    }

    fn has_window(&self, default: usize) -> bool {
        self.mode == Mode::Push && self.pace.is_none() && self.window != default
    }

    fn cores_by(&self, separator: &str) -> String {
        self.cores.iter().map(ToString::to_string).collect::<Vec<_>>().join(separator)
    }
}

fn spin_name(spin: Spin) -> String {
    match spin {
        Spin::Never => "never".to_owned(),
        Spin::Adaptive(_) => "adaptive".to_owned(),
        Spin::Always(time) => format!("{}us", time.as_micros()),
    }
}

impl fmt::Display for Mode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Push => "push",
            Self::Rtt => "rtt",
            Self::Load => "load",
        })
    }
}

impl fmt::Display for LeaderKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Synthetic => SYNTHETIC_LEADER,
            Self::RaftRs => "raft-rs",
        })
    }
}

impl fmt::Display for Pace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "r{}b{}", self.rate, self.burst)
    }
}

impl fmt::Display for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Core => "core",
            Self::Thread => "thread",
        })
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub(crate) fn push() -> Plan {
        Plan {
            mode: Mode::Push,
            host: Host::Thread,
            tls: false,
            driver: Driver::Auto,
            followers: 2,
            remote: Vec::new(),
            entry_size: 64,
            entries_per_message: 3,
            window: 256,
            proposal_window: None,
            pace: None,
            duration: Duration::from_millis(50),
            warmup: Duration::from_millis(10),
            spin: Spin::Never,
            cores: vec![0],
            proposals_per_call: PROPOSALS_PER_CALL,
            leader_cores: 1,
            send: Sending::Lent,
            receive: Receive::Lent,
            leader: LeaderKind::Synthetic,
            ack_only: false,
        }
    }

    /// A `load` with three followers, and one entry in each proposal.
    pub(crate) fn proposals(rate: u64) -> Plan {
        let pace = Some(Pace { rate, burst: 1 });
        Plan { mode: Mode::Load, pace, followers: 3, entries_per_message: 1, ..push() }
    }

    #[test]
    fn a_batch_leaves_room_for_another_in_the_window() {
        let batch = |window| Plan { window, ..push() }.batch();
        assert_eq!([batch(1), batch(2), batch(100), batch(1024)], [1, 1, 50, 64]);
    }

    #[test]
    fn circles_stay_on_their_cores_and_a_push_uses_them_all() {
        let cores = |mode, followers, cores| {
            let plan = Plan { mode, followers, cores, ..push() };
            (1..=followers).map(|f| (plan.leaders_core(f), plan.core_of(f))).collect::<Vec<_>>()
        };
        assert_eq!(cores(Mode::Rtt, 1, vec![4, 5]), [(0, 1)]);
        assert_eq!(cores(Mode::Rtt, 1, vec![5]), [(0, 0)]);
        assert_eq!(cores(Mode::Rtt, 3, vec![4, 5]), [(0, 0), (1, 1), (0, 0)]);
        assert_eq!(cores(Mode::Push, 3, vec![4, 5, 6]), [(0, 1), (0, 2), (0, 1)]);
    }

    #[test]
    fn the_schedule_does_not_drift() {
        let pace = Pace { rate: 200_000, burst: 64 };
        assert_eq!(pace.due(0), 0);
        assert_eq!(pace.due(1), 320_000);
        assert_eq!(pace.due(3_125 * 3600), 3_600_000_000_000);
        assert_eq!([0, 1, 320_000, 320_001].map(|nanos| pace.bursts_before(nanos)), [0, 1, 1, 2]);
    }

    #[test]
    fn proposals_in_flight_are_limited_in_number_and_size() {
        let in_flight = |entry_size, followers, burst| {
            let pace = Some(Pace { rate: 1_000, burst });
            Plan { mode: Mode::Load, entry_size, entries_per_message: 1, followers, pace, ..push() }
                .in_flight_max()
        };
        assert_eq!([in_flight(0, 1, 1), in_flight(64, 3, 1)], [PROPOSALS_MAX; 2]);
        assert_eq!([in_flight(1 << 20, 16, 1), in_flight(1 << 20, 16, 64)], [32, 64]);
    }

    #[test]
    fn flags_that_are_not_the_defaults_are_named() {
        let spin = raftring::CoresConfig::default().spin;
        let plain = Plan { window: WINDOW, spin, cores: vec![0, 1], ..push() };
        assert_eq!(plain.hidden_flags(WINDOW), "");
        let other = Plan { window: 4, spin: Spin::Never, driver: Driver::Epoll, cores: vec![2], ..push() };
        assert_eq!(other.hidden_flags(WINDOW), " --window 4 --spin 0 --driver epoll --cores 2");
        let pace = Some(Pace { rate: 5, burst: 2 });
        assert_eq!(Plan { pace, ..plain.clone() }.hidden_flags(WINDOW), " --rate 5 --burst 2");
        // The rate of `load` is in the line.
        assert_eq!(Plan { mode: Mode::Load, pace, ..plain }.hidden_flags(WINDOW), " --burst 2");
    }

    #[test]
    fn files_of_different_plans_have_different_names() {
        let plain = Plan { window: WINDOW, cores: vec![0, 1], ..push() };
        assert_eq!(plain.label(), "push-thread-f2-e64x3-spin-never");
        let other = |window, cores| Plan { window, cores, ..plain.clone() }.label();
        assert_eq!(other(4, vec![2, 3]), "push-thread-f2-e64x3-spin-never-w4-c2.3");
        let long = [other(4, (0..200).collect()), other(4, (0..201).collect())];
        assert!(long[0] != long[1] && long.iter().all(|name| name.len() < 200), "{long:?}");
    }

    #[test]
    fn what_cannot_be_measured_is_refused() {
        let refused = |plan: Plan| plan.check().expect_err("must be refused").to_string();
        assert!(push().check().is_ok());
        assert!(refused(Plan { followers: 0, ..push() }).contains("--followers"));
        assert!(refused(Plan { ack_only: true, tls: true, ..proposals(1) }).contains("--ack-only"));
        let owned = Plan { leader: LeaderKind::RaftRs, send: Sending::Owned, ..proposals(1) };
        assert!(refused(owned).contains("raft-rs"));
        assert!(refused(Plan { window: 0, ..push() }).contains("--window"));
        assert!(refused(Plan { entry_size: usize::MAX, ..push() }).contains("--entry-size"));
        assert!(refused(Plan { pace: Some(Pace { rate: 0, burst: 1 }), ..push() }).contains("--rate"));
        assert!(refused(Plan { mode: Mode::Load, ..push() }).contains("--rate"));
        assert!(
            refused(Plan { mode: Mode::Rtt, pace: Some(Pace { rate: 1, burst: 1 }), ..push() })
                .contains("rtt")
        );
    }
}
