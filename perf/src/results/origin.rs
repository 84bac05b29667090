//! Where, when and with what a result was measured.

use serde::{Deserialize, Serialize};

/// From this share of the CPU time on, other programs change the figures.
pub const OTHERS_PERCENT_MAX: f64 = 10.0;

/// A longer pause of the thread that keeps the schedule is a pause of the machine, and not of the transport.
pub const OVERSLEEP_US_MAX: f64 = 5_000.0;

/// The heading of a table names the allocator, because rates differ by up to 40 % with another one.
pub const ALLOCATOR_NOTE: &str = "All Rust programs use mimalloc.";

/// What a reader needs to know to compare a result with another one.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default)]
pub struct Origin {
    /// The end of the run in UTC: `2026-12-25T18:21:36Z`.
    pub date: String,
    /// The name of the machine.
    pub host: String,
    /// The model of its processor.
    pub cpu: String,
    /// The number of CPUs on which the run took place.
    pub cpus: usize,
    /// The number of CPUs that the machine has; 0 if it is not known.
    pub cpus_online: usize,
    /// Some CPUs of the run are threads of one core.
    pub has_siblings: bool,
    /// The release of Linux.
    pub kernel: String,
    /// The release of raftring.
    pub release: String,
    /// The commit of the checkout from which `perf/run.sh` was called.
    pub commit: Option<String>,
    /// The profile with which cargo has built the program; empty for other programs.
    pub build: String,
    /// `io_uring` or `epoll`; `None` for programs without raftring's cores.
    pub driver: Option<String>,
    /// The command line.
    pub flags: String,
    /// The share of the CPUs' time that other programs, and other guests of the host, took during the run.
    pub others_percent: Option<f64>,
    /// The longest time by which the thread that keeps the schedule woke too late.
    pub oversleep_us: f64,
}

impl Origin {
    /// One line about the program and the day.
    #[must_use]
    pub fn software(&self) -> String {
        let commit = self.commit.as_ref().map_or(String::new(), |commit| format!(" ({commit})"));
        let driver = self.driver.as_ref().map_or(String::new(), |driver| format!(", {driver}"));
        let day = self.date.split('T').next().unwrap_or_default();
        let build =
            if self.build.is_empty() { String::new() } else { format!(", {} build, mimalloc", self.build) };
        format!("raftring {}{commit}{build}{driver}, {day}", self.release)
    }

    /// One line about the machine.
    #[must_use]
    pub fn machine(&self) -> String {
        let cpus = match (self.cpus, self.cpus_online) {
            (1, 0 | 1) => "1 CPU".to_owned(),
            (used, 0) => format!("{used} CPUs"),
            (used, online) => format!("{used} of {online} CPUs"),
        };
        let siblings = if self.has_siblings { " with sibling threads" } else { "" };
        format!("{cpus}{siblings}, {}, Linux {}", self.cpu, self.kernel)
    }
}

/// The sentence of [`disturbance`] if a measurement was disturbed.
#[must_use]
pub fn warning(others_percent: Option<f64>) -> Option<String> {
    others_percent.filter(|percent| *percent >= OTHERS_PERCENT_MAX).map(disturbance)
}

/// A sentence on whether a measurement was disturbed.
#[must_use]
pub fn disturbance(others_percent: f64) -> String {
    let advice = if others_percent >= OTHERS_PERCENT_MAX { "measure again" } else { "the machine was quiet" };
    format!("Other programs took {others_percent:.0} % of the CPU time: {advice}.")
}
