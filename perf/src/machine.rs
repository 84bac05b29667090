//! What a run notes about the machine: what it is, and who else has used its CPUs.

use std::time::Duration;
use std::{env, fs};

use crate::measure::clock::{Clock, cpu_ns};
use crate::results::origin::{Origin, disturbance};

/// The profile with which cargo has built this program.
pub const BUILD: &str = env!("RAFTRING_PERF_BUILD");

/// The unit of `/proc/stat` on all current Linux systems, in nanoseconds.
const TICK: u64 = 10_000_000;

/// In a shorter run a single tick is more than a few percent.
const RUN_MIN: Duration = Duration::from_millis(500);

/// The CPUs of a run since its start.
pub struct Machine {
    cores: Vec<usize>,
    clock: Clock,
    own: u64,
    unused: Option<u64>,
}

impl Machine {
    /// Starts to watch these CPUs.
    #[must_use]
    pub fn watch(cores: &[usize]) -> Self {
        Self { cores: cores.to_vec(), clock: Clock::start(), own: own_ns(), unused: unused(cores) }
    }

    /// The origin of a run that ends now.
    #[must_use]
    pub fn origin(&self, driver: Option<&str>) -> Origin {
        let system = rustix::system::uname();
        let flags: Vec<_> = env::args_os().skip(1).map(|flag| flag.to_string_lossy().into_owned()).collect();
        Origin {
            date: format!("{:.0}", jiff::Timestamp::now()),
            host: system.nodename().to_string_lossy().into_owned(),
            cpu: model().unwrap_or_else(|| system.machine().to_string_lossy().into_owned()),
            cpus: self.cores.len(),
            kernel: system.release().to_string_lossy().into_owned(),
            release: env!("CARGO_PKG_VERSION").to_owned(),
            commit: env::var("RAFTRING_PERF_COMMIT").ok().filter(|commit| !commit.is_empty()),
            build: BUILD.to_owned(),
            driver: driver.map(str::to_owned),
            flags: flags.join(" "),
            others_percent: self.others_percent(),
        }
    }

    /// Lines on the origin of a run that ends now, and on other programs.
    #[must_use]
    pub fn summary(&self) -> String {
        let origin = self.origin(None);
        let others = origin.others_percent.map_or(String::new(), |percent| disturbance(percent) + "\n");
        format!("{}\n{}\n{others}", origin.software(), origin.machine())
    }

    fn others_percent(&self) -> Option<f64> {
        let elapsed = Some(self.clock.now()).filter(|&elapsed| Duration::from_nanos(elapsed) >= RUN_MIN)?;
        let all = elapsed * self.cores.len() as u64;
        let unused = unused(&self.cores)?.saturating_sub(self.unused?);
        Some(100.0 * all.saturating_sub(unused + own_ns().saturating_sub(self.own)) as f64 / all as f64)
    }
}

/// The CPU time of this process and of its children that have ended, in nanoseconds.
fn own_ns() -> u64 {
    let stat = fs::read_to_string("/proc/self/stat").unwrap_or_default();
    cpu_ns() + children_ticks(&stat) * TICK
}

/// Fields 16 and 17. The second one is the name of the program, in which anything may stand.
fn children_ticks(stat: &str) -> u64 {
    let fields = stat.rsplit(')').next().unwrap_or_default().split_whitespace();
    fields.skip(13).take(2).filter_map(|ticks| ticks.parse::<u64>().ok()).sum()
}

fn model() -> Option<String> {
    let info = fs::read_to_string("/proc/cpuinfo").ok()?;
    let (_, name) = info.lines().find(|line| line.starts_with("model name"))?.split_once(':')?;
    Some(name.trim().to_owned())
}

fn unused(cores: &[usize]) -> Option<u64> {
    unused_by(&fs::read_to_string("/proc/stat").ok()?, cores)
}

/// The nanoseconds in which no program ran on these CPUs, from lines `cpu0 user nice system idle iowait irq softirq`.
/// Interrupts are among them, because loopback causes most of them.
fn unused_by(stat: &str, cores: &[usize]) -> Option<u64> {
    let of = |core: &usize| {
        let line = stat.lines().find_map(|line| line.strip_prefix(&format!("cpu{core} ")))?;
        line.split_whitespace().skip(3).take(4).map(|ticks| ticks.parse::<u64>().ok()).sum::<Option<u64>>()
    };
    Some(cores.iter().map(of).sum::<Option<u64>>()? * TICK)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_cpus_of_the_run_count() {
        let stat = "cpu  9 9 9 9 9 9 9 9\ncpu1 1 2 3 40 50 6 7 800\ncpu10 1 1 1 1 1 1 1 1\n";
        assert_eq!(unused_by(stat, &[1]), Some(103 * TICK));
        assert_eq!(unused_by(stat, &[1, 10]), Some(107 * TICK));
        assert_eq!(unused_by(stat, &[2]), None);
    }

    #[test]
    fn children_are_no_other_programs() {
        assert_eq!(children_ticks("1 (a) b) R 4 5 6 7 8 9 10 11 12 13 14 15 1600 17 18"), 1617);
    }
}
