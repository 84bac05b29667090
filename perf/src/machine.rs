//! What a run notes about the machine: what it is, and who else has used its CPUs.

use std::ops::RangeInclusive;
use std::time::Duration;
use std::{env, fs};

use crate::affinity;
use crate::measure::clock::{Clock, cpu_ns};
use crate::results::origin::{Origin, disturbance};

/// The profile with which cargo has built this program.
pub const BUILD: &str = env!("RAFTRING_PERF_BUILD");

/// The unit of `/proc/stat` on all current Linux systems, in nanoseconds.
const TICK: u64 = 10_000_000;

/// In a shorter run a single tick is more than a few percent.
const RUN_MIN: Duration = Duration::from_millis(500);

/// Fields of a CPU in which no program ran. Interrupts are among them, because loopback causes most of them.
const UNUSED: RangeInclusive<usize> = 4..=7;
const STOLEN: RangeInclusive<usize> = 8..=8;

/// Fields of a process with the time of its children that have ended, and with its own, too.
const CHILDREN: RangeInclusive<usize> = 16..=17;
const WITH_CHILDREN: RangeInclusive<usize> = 14..=17;

/// The CPUs of a run since its start.
pub struct Machine {
    cores: Vec<usize>,
    clock: Clock,
    own: u64,
    unused: Option<u64>,
    used: Option<u64>,
    stolen: Option<u64>,
}

impl Machine {
    /// Starts to watch these CPUs.
    #[must_use]
    pub fn watch(cores: &[usize]) -> Self {
        let (used, unused, stolen) = (used(cores), cpus_ns(cores, UNUSED), cpus_ns(cores, STOLEN));
        Self { cores: cores.to_vec(), clock: Clock::start(), own: own_ns(), unused, used, stolen }
    }

    /// The origin of a run that ends now.
    #[must_use]
    pub fn origin(&self, driver: Option<&str>) -> Origin {
        let system = rustix::system::uname();
        let flags: Vec<_> = env::args_os().skip(1).map(|flag| flag.to_string_lossy().into_owned()).collect();
        let (cpus_online, has_siblings) = affinity::describe(&self.cores);
        Origin {
            date: format!("{:.0}", jiff::Timestamp::now()),
            host: system.nodename().to_string_lossy().into_owned(),
            cpu: model().unwrap_or_else(|| system.machine().to_string_lossy().into_owned()),
            cpus: self.cores.len(),
            cpus_online,
            has_siblings,
            kernel: system.release().to_string_lossy().into_owned(),
            release: env!("CARGO_PKG_VERSION").to_owned(),
            commit: env::var("RAFTRING_PERF_COMMIT").ok().filter(|commit| !commit.is_empty()),
            build: BUILD.to_owned(),
            driver: driver.map(str::to_owned),
            flags: flags.join(" "),
            others_percent: self.others_percent(),
            oversleep_us: 0.0,
        }
    }

    /// Lines on the origin of a run that ends now, and on other programs.
    #[must_use]
    pub fn summary(&self) -> String {
        let origin = self.origin(None);
        let others = origin.others_percent.map_or(String::new(), |percent| disturbance(percent) + "\n");
        format!("{}\n{}\n{others}", origin.software(), origin.machine())
    }

    /// The lower of two upper bounds. The kernel samples the times of CPUs at its tick, so a paced load that is in phase with
    /// that can hide their idle time. The times of processes are exact, but include other CPUs.
    fn others_percent(&self) -> Option<f64> {
        let elapsed = Some(self.clock.now()).filter(|&elapsed| Duration::from_nanos(elapsed) >= RUN_MIN)?;
        let all = elapsed * self.cores.len() as u64;
        let own = own_ns().saturating_sub(self.own);
        let by_cpus = all.saturating_sub(cpus_ns(&self.cores, UNUSED)?.saturating_sub(self.unused?));
        let by_processes = used(&self.cores).zip(self.used).map(|(now, before)| now.saturating_sub(before));
        // Some kernels charge steal time to the process that was running.
        let stolen = cpus_ns(&self.cores, STOLEN)?.saturating_sub(self.stolen?);
        let others = by_cpus.min(by_processes.unwrap_or(all)).saturating_sub(own).max(stolen);
        Some(100.0 * others as f64 / all as f64)
    }
}

/// The CPU time of this process and of its children that have ended, in nanoseconds.
fn own_ns() -> u64 {
    let stat = fs::read_to_string("/proc/self/stat").unwrap_or_default();
    cpu_ns() + process_ns(&stat, CHILDREN)
}

/// The CPU time of a running process and of its children that have ended, in nanoseconds.
pub fn cpu_ns_of(pid: u32) -> u64 {
    process_ns(&fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default(), WITH_CHILDREN)
}

/// The CPU time of all processes, and what other guests took of these CPUs. `None` where processes are hidden, as in a container.
fn used(cores: &[usize]) -> Option<u64> {
    fs::read_to_string("/proc/2/comm").ok().filter(|name| name == "kthreadd\n")?;
    let is_process = |entry: &fs::DirEntry| entry.file_name().to_string_lossy().parse::<u32>().is_ok();
    let processes = fs::read_dir("/proc").ok()?.flatten().filter(is_process);
    let stats = processes.filter_map(|process| fs::read_to_string(process.path().join("stat")).ok());
    Some(stats.map(|stat| process_ns(&stat, WITH_CHILDREN)).sum::<u64>() + cpus_ns(cores, STOLEN)?)
}

/// Adds fields of `/proc/PID/stat`. The second one is the name of the program, which may contain anything.
fn process_ns(stat: &str, wanted: RangeInclusive<usize>) -> u64 {
    let fields = (3..).zip(stat.rsplit(')').next().unwrap_or_default().split_whitespace());
    let fields = fields.filter(|(number, _)| wanted.contains(number));
    fields.filter_map(|(_, ticks)| ticks.parse::<u64>().ok()).sum::<u64>() * TICK
}

fn model() -> Option<String> {
    let info = fs::read_to_string("/proc/cpuinfo").ok()?;
    let (_, name) = info.lines().find(|line| line.starts_with("model name"))?.split_once(':')?;
    Some(name.trim().to_owned())
}

fn cpus_ns(cores: &[usize], wanted: RangeInclusive<usize>) -> Option<u64> {
    cpus_ns_in(&fs::read_to_string("/proc/stat").ok()?, cores, &wanted)
}

/// Adds fields of the lines `cpu0 user nice system idle iowait irq softirq steal`.
fn cpus_ns_in(stat: &str, cores: &[usize], wanted: &RangeInclusive<usize>) -> Option<u64> {
    let of = |core: &usize| {
        let line = stat.lines().find_map(|line| line.strip_prefix(&format!("cpu{core} ")))?;
        let fields = (1..).zip(line.split_whitespace()).filter(|(number, _)| wanted.contains(number));
        fields.map(|(_, ticks)| ticks.parse::<u64>().ok()).sum::<Option<u64>>()
    };
    Some(cores.iter().map(of).sum::<Option<u64>>()? * TICK)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_cpus_of_the_run_count() {
        let stat = "cpu  9 9 9 9 9 9 9 9\ncpu1 1 2 3 40 50 6 7 800\ncpu10 1 1 1 1 1 1 1 1\n";
        assert_eq!(cpus_ns_in(stat, &[1], &UNUSED), Some(103 * TICK));
        assert_eq!(cpus_ns_in(stat, &[1, 10], &UNUSED), Some(107 * TICK));
        assert_eq!(cpus_ns_in(stat, &[1], &STOLEN), Some(800 * TICK));
        assert_eq!(cpus_ns_in(stat, &[2], &UNUSED), None);
    }

    #[test]
    fn the_times_of_a_process_stand_behind_any_name() {
        let stat = "1 (a) b) R 4 5 6 7 8 9 10 11 12 13 14 15 1600 17 18";
        assert_eq!(process_ns(stat, CHILDREN), 1617 * TICK);
        assert_eq!(process_ns(stat, WITH_CHILDREN), 1646 * TICK);
    }
}
