//! The processes of one system with shards, on loopback.
//!
//! Each runs as `PROGRAM shards KIND SHARDS NUMBER ADDRESS...`, and otherwise like those [without shards](super::super::cluster).
//!
//! | request | response |
//! |---|---|
//! | `status` | `led=SHARDS ready=BOOL applied=BYTES`, optionally followed by `about=TEXT` |
//! | `balance` | `moving=SHARDS`, whose leadership it has begun to transfer |
//! | `probe`, optionally with the `NUMBER` of a dead process | `written`, when every shard has taken a write |
//! | `write IN_FLIGHT SIZE WARMUP_US DURATION_US`, for each shard that it leads | as without shards |

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

use crate::member::args::{Load, System};
use crate::member::cluster::{PATIENCE, Process, field, free_address, run_load};
use crate::member::table::Run;

/// A status takes longer with many shards.
const POLL_PAUSE: Duration = Duration::from_millis(50);

/// Before idle processes are measured.
const IDLE_WARMUP: Duration = Duration::from_secs(1);

/// Dropping it kills the processes and deletes their directories.
pub(super) struct Cluster {
    processes: Vec<Process>,
    system: System,
    shards: usize,
    addresses: Vec<String>,
    dir: PathBuf,
    /// The process that was killed last.
    victim: usize,
    /// The version and settings, if the program reports them.
    pub(super) about: Option<String>,
}

/// What one process reports.
#[derive(Clone, Copy, Debug)]
struct Status {
    led: usize,
    is_ready: bool,
    applied: u64,
}

#[derive(Clone, Copy, PartialEq)]
enum Leaders {
    Even,
    Anywhere,
}

impl Cluster {
    /// Starts the processes, and waits until every shard has taken a write.
    pub(super) fn start(system: System, members: usize, shards: usize, dir: PathBuf) -> Result<Self> {
        let addresses = (0..members).map(|_| free_address()).collect::<Result<_>>()?;
        let mut cluster =
            Self { processes: Vec::new(), system, shards, addresses, dir, victim: 0, about: None };
        cluster.start_all()?;
        cluster.settle(Leaders::Anywhere)?;
        Ok(cluster)
    }

    /// Runs a load at all leaders. Its writes in flight are a multiple of the shards.
    pub(super) fn write(&mut self, load: Load, duration: Duration, cores: &[usize]) -> Result<Run> {
        self.settle(Leaders::Even)?;
        self.sync()?;
        self.write_unsynced(load, duration, cores)
    }

    /// Like [`Self::write`], but leaves dirty pages to the kernel.
    pub(super) fn write_unsynced(&mut self, load: Load, duration: Duration, cores: &[usize]) -> Result<Run> {
        let statuses = self.settle(Leaders::Even)?;
        let leaders: Vec<_> = (0..statuses.len()).filter(|number| statuses[*number].led > 0).collect();
        let of_shard = Load { in_flight: load.in_flight / self.shards, ..load };
        run_load(&mut self.processes, &leaders, of_shard, duration, cores)
    }

    /// Returns the means of an idle process: its CPU time in percent of a core, and its resident memory in MiB.
    pub(super) fn idle(&mut self, duration: Duration) -> Result<(f64, f64)> {
        self.settle(Leaders::Even)?;
        thread::sleep(IDLE_WARMUP);
        let (before, began) = (self.cpu_ns()?, Instant::now());
        thread::sleep(duration);
        let cores = self.cpu_ns()?.saturating_sub(before) as f64 / began.elapsed().as_nanos() as f64;
        Ok((100.0 * cores / self.processes.len() as f64, self.mean_of("status", "VmRSS")? / 1024.0))
    }

    /// Kills all processes. Returns the time from their start until every shard has taken a write.
    pub(super) fn restart(&mut self) -> Result<Duration> {
        self.settle(Leaders::Anywhere)?;
        self.processes.clear();
        self.sync()?;
        let began = Instant::now();
        self.start_all()?;
        Ok(began.elapsed())
    }

    /// Kills the next process that leads shards, and later restarts it. Returns the time until every shard has taken a write at a
    /// survivor, and the number of shards that the process led.
    pub(super) fn kill(&mut self) -> Result<(Duration, usize)> {
        let statuses = self.settle(Leaders::Anywhere)?;
        self.sync()?;
        let victim = next_victim(&statuses, self.victim);
        let began = Instant::now();
        drop(self.processes.remove(victim));
        self.probe(&format!("probe {victim}"))?;
        let pause = began.elapsed();
        self.processes.insert(victim, self.start_process(victim)?);
        self.victim = victim;
        Ok((pause, statuses[victim].led))
    }

    /// Returns the bytes that each process has applied, and the mean of those that it has caused to be written to the disk.
    pub(super) fn bytes(&mut self) -> Result<(u64, f64)> {
        Ok((self.settle(Leaders::Anywhere)?[0].applied, self.mean_of("io", "write_bytes")?))
    }

    fn start_all(&mut self) -> Result<()> {
        self.processes =
            (0..self.addresses.len()).map(|number| self.start_process(number)).collect::<Result<_>>()?;
        self.probe("probe")
    }

    fn start_process(&self, number: usize) -> Result<Process> {
        let System { program, kind, .. } = &self.system;
        let mut command = Command::new(program);
        command.args(["shards", kind, &self.shards.to_string(), &number.to_string()]).args(&self.addresses);
        let process = Process::start(command, &self.dir.join(number.to_string()));
        process.with_context(|| format!("cannot start {}", program.display()))
    }

    fn probe(&mut self, request: &str) -> Result<()> {
        let response = self.processes[0].request(request, PATIENCE)?;
        ensure!(response == "written", "unexpected response: {response}");
        Ok(())
    }

    /// Waits until each shard has one leader, and all members have applied the same writes.
    fn settle(&mut self, leaders: Leaders) -> Result<Vec<Status>> {
        let began = Instant::now();
        loop {
            let (mut statuses, mut moving) = (Vec::new(), 0);
            for process in &mut self.processes {
                if leaders == Leaders::Even {
                    moving += field::<usize>(&process.request("balance", PATIENCE)?, "moving")?;
                }
                let line = process.request("status", PATIENCE)?;
                let (led, is_ready) = (field(&line, "led")?, field(&line, "ready")?);
                statuses.push(Status { led, is_ready, applied: field(&line, "applied")? });
                self.about = line.split_once("about=").map(|(_, about)| about.to_owned());
            }
            if moving == 0 && is_settled(&statuses, self.shards, leaders) {
                return Ok(statuses);
            }
            ensure!(began.elapsed() < PATIENCE, "the members do not settle: {statuses:?}");
            thread::sleep(POLL_PAUSE);
        }
    }

    /// Waits until the disk has nothing left to write.
    fn sync(&self) -> Result<()> {
        Ok(rustix::fs::syncfs(File::open(&self.dir)?)?)
    }

    /// The CPU time of all running threads. The ticks of `/proc/PID/stat` are too coarse for idle processes.
    fn cpu_ns(&self) -> Result<u64> {
        let mut total = 0;
        for process in &self.processes {
            let threads = fs::read_dir(format!("/proc/{}/task", process.id()))?.flatten();
            let stats = threads.filter_map(|thread| fs::read_to_string(thread.path().join("schedstat")).ok());
            total += stats.filter_map(|stat| stat.split(' ').next()?.parse::<u64>().ok()).sum::<u64>();
        }
        ensure!(total > 0, "this kernel has no /proc/PID/schedstat: leave idle out of --loads");
        Ok(total)
    }

    /// The mean over the processes of a figure in `/proc/PID/FILE`.
    fn mean_of(&self, file: &str, name: &str) -> Result<f64> {
        let of = |process: &Process| {
            let path = format!("/proc/{}/{file}", process.id());
            let text = fs::read_to_string(&path).with_context(|| format!("cannot read {path}"))?;
            figure_in(&text, name).with_context(|| format!("{path} has no {name}"))
        };
        Ok(self.processes.iter().map(of).sum::<Result<f64>>()? / self.processes.len() as f64)
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.processes.clear();
        let _ = fs::remove_dir_all(&self.dir);
    }
}

fn is_settled(statuses: &[Status], shards: usize, leaders: Leaders) -> bool {
    let even = shards / statuses.len()..=shards.div_ceil(statuses.len());
    statuses.iter().map(|status| status.led).sum::<usize>() == shards
        && statuses.iter().all(|status| status.is_ready && status.applied == statuses[0].applied)
        && (leaders == Leaders::Anywhere || statuses.iter().all(|status| even.contains(&status.led)))
}

/// The first process after `last` that leads a shard.
fn next_victim(statuses: &[Status], last: usize) -> usize {
    let mut others = (1..statuses.len()).map(|step| (last + step) % statuses.len());
    others.find(|number| statuses[*number].led > 0).unwrap_or(last)
}

/// The number in the line `NAME: NUMBER`, which may have a unit.
fn figure_in(text: &str, name: &str) -> Option<f64> {
    let rest = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))?;
    rest.split_whitespace().next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn leading(led: [usize; 3]) -> [Status; 3] {
        led.map(|led| Status { led, is_ready: true, applied: 9 })
    }

    #[test]
    fn a_settled_cluster_has_all_leaders_and_no_member_that_lags() {
        for (led, expected) in [([6, 5, 5], [true; 2]), ([6, 6, 4], [true, false]), ([5, 5, 5], [false; 2])] {
            let found = [Leaders::Anywhere, Leaders::Even].map(|it| is_settled(&leading(led), 16, it));
            assert_eq!(found, expected, "{led:?}");
        }
        let [first, second, third] = leading([1, 1, 1]);
        for third in [Status { applied: 8, ..third }, Status { is_ready: false, ..third }] {
            assert!(!is_settled(&[first, second, third], 3, Leaders::Anywhere), "{third:?}");
        }
    }

    #[test]
    fn victims_rotate_among_the_processes_that_lead() {
        assert_eq!([0, 1, 2].map(|last| next_victim(&leading([1, 1, 1]), last)), [1, 2, 0]);
        assert_eq!([0, 1, 2].map(|last| next_victim(&leading([3, 0, 0]), last)), [0; 3]);
    }

    #[test]
    fn a_figure_is_found_by_its_whole_name() {
        let text = "cancelled_write_bytes: 1\nwrite_bytes: 2\nVmRSS:\t    3 kB\n";
        assert_eq!(
            ["write_bytes", "VmRSS", "Vm"].map(|name| figure_in(text, name)),
            [Some(2.0), Some(3.0), None]
        );
    }
}
