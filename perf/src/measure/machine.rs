//! What a run notes about the machine: what it is, and who else has used its CPUs.

use std::time::Duration;
use std::{env, fs};

use super::clock::{Clock, cpu_ns};
use crate::results::origin::Origin;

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
        Self { cores: cores.to_vec(), clock: Clock::start(), own: cpu_ns(), unused: unused(cores) }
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

    fn others_percent(&self) -> Option<f64> {
        let elapsed = Some(self.clock.now()).filter(|&elapsed| Duration::from_nanos(elapsed) >= RUN_MIN)?;
        let all = elapsed * self.cores.len() as u64;
        let unused = unused(&self.cores)?.saturating_sub(self.unused?);
        Some(100.0 * all.saturating_sub(unused + cpu_ns() - self.own) as f64 / all as f64)
    }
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
}
