//! A cluster in which each process has a replica of everything: of one Raft group, or of each shard.
//!
//! Without shards a process runs as `PROGRAM KIND NUMBER ADDRESS...`:
//!
//! | request | response |
//! |---|---|
//! | `status` | `leads=BOOL applied=BYTES`, optionally followed by `about=TEXT` |
//! | `write`, `read` or `read+write`, then `IN_FLIGHT SIZE WARMUP_US DURATION_US` | `measuring` after the warm-up, and after the duration `calls=N elapsed_ns=N p50_ns=N p99_ns=N snapshots=N` |
//!
//! With shards it runs as `PROGRAM shards KIND SHARDS NUMBER ADDRESS...`:
//!
//! | request | response |
//! |---|---|
//! | `status` | `led=SHARDS ready=BOOL applied=BYTES`, optionally followed by `about=TEXT` |
//! | `balance` | `moving=SHARDS`, whose leadership it has begun to transfer |
//! | `probe`, optionally with the `NUMBER` of a dead process | `written`, when every shard has taken a write |
//! | `write IN_FLIGHT SIZE WARMUP_US DURATION_US`, for each shard that it leads | as without shards |

use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::Result;

use super::args::{Load, System};
use super::cluster::{Cluster, Response, Settings, is_even};
use super::runs::Run;
use super::usage::{self, Usage};
use raftring_perf::compare::repeat::{STOLEN_PART_MAX, stolen};
use raftring_perf::machine::{Machine, cpu_ns_of};
use raftring_perf::results::origin::OTHERS_PERCENT_MAX;
use raftring_perf::signals;

const WITHOUT_SHARDS: Settings =
    Settings { timeout: Duration::from_secs(30), poll_pause: Duration::from_millis(10), shows_logs: false };

/// A status takes longer with many shards.
const WITH_SHARDS: Settings = Settings { poll_pause: Duration::from_millis(50), ..WITHOUT_SHARDS };

/// The pause before idle processes are measured.
const IDLE_WARMUP: Duration = Duration::from_secs(1);

pub(super) struct ReplicatedCluster {
    cluster: Cluster,
    kind: String,
    members: usize,
    shards: Option<usize>,
    /// The process that was killed last.
    victim: usize,
}

/// What one process reports.
#[derive(Clone, Copy, Debug)]
pub(super) struct Status {
    led: usize,
    is_ready: bool,
    applied: u64,
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Leaders {
    /// Only a cluster with shards can balance its leaders.
    Even,
    Anywhere,
}

impl ReplicatedCluster {
    /// Starts the processes, and does not wait for them.
    pub(super) fn start(
        system: &System,
        members: usize,
        shards: Option<usize>,
        dir: PathBuf,
    ) -> Result<Self> {
        let settings = if shards.is_some() { WITH_SHARDS } else { WITHOUT_SHARDS };
        let cluster = Cluster::new(&system.program, members, dir, settings)?;
        let mut started = Self { cluster, kind: system.name.clone(), members, shards, victim: 0 };
        started.start_all()?;
        Ok(started)
    }

    /// The version and settings, if the program reports them.
    pub(super) fn about(&self) -> Result<Option<String>> {
        Ok(self.cluster.ask(0, "status")?.about())
    }

    /// Waits until each group has one leader, and all members have applied the same writes.
    pub(super) fn settle(&self, leaders: Leaders) -> Result<Vec<Status>> {
        self.cluster.wait_until(
            "the members do not settle",
            || (0..self.members).map(|member| self.status(member, leaders)).collect(),
            |statuses: &Vec<_>| is_settled(statuses, self.groups(), leaders),
        )
    }

    /// Waits until the cluster has settled, and the disk has nothing left to write.
    pub(super) fn rest(&self, leaders: Leaders) -> Result<()> {
        self.settle(leaders)?;
        self.cluster.sync()
    }

    /// Runs a load at all leaders at once. Its calls in flight are a multiple of the shards.
    pub(super) fn measure(&self, load: Load, duration: Duration, cores: &[usize]) -> Result<Run> {
        let statuses = self.settle(if self.shards.is_some() { Leaders::Even } else { Leaders::Anywhere })?;
        let leaders: Vec<_> = (0..self.members).filter(|member| statuses[*member].led > 0).collect();
        let receive = |delay| leaders.iter().map(move |leader| self.cluster.receive(*leader, delay));
        let cpu_ns = || self.cluster.pids().map(cpu_ns_of).sum::<u64>();

        let warmup = duration / 10;
        let in_flight = load.in_flight / self.groups();
        let size = load.size.unwrap_or(0);
        let request =
            format!("{} {in_flight} {size} {} {}", load.mode(), warmup.as_micros(), duration.as_micros());
        for leader in &leaders {
            self.cluster.send(*leader, &request);
        }
        for response in receive(warmup) {
            response?.expect("measuring")?;
        }
        let cpu_before = cpu_ns();
        let stolen_before = stolen();
        let machine = Machine::watch(cores);
        let responses = receive(duration).collect::<Result<Vec<_>>>()?;
        let cpu_ns = cpu_ns().saturating_sub(cpu_before) as f64;
        let stolen = stolen().saturating_sub(stolen_before);
        let all_percent = machine.origin(None).others_percent;

        let run = combine(&responses)?;
        let elapsed_ns = run.samples as f64 * 1e9 / run.calls_per_s;
        // `Machine` counts running children as other programs.
        let cluster_percent = 100.0 * cpu_ns / elapsed_ns / cores.len() as f64;
        let others_percent = all_percent.map(|all| (all - cluster_percent).max(0.0));
        let stolen_part = stolen.as_nanos() as f64 / elapsed_ns;
        Ok(Run {
            cpu_us_per_call: cpu_ns / 1e3 / run.samples as f64,
            others_percent,
            steal_percent: 100.0 * stolen_part,
            is_disturbed: stolen_part >= STOLEN_PART_MAX
                || others_percent.is_some_and(|percent| percent >= OTHERS_PERCENT_MAX),
            ..run
        })
    }

    /// Returns the means of an idle process: its CPU time in percent of a core, and its resident memory in MiB.
    pub(super) fn idle(&self, duration: Duration) -> Result<(f64, f64)> {
        self.settle(Leaders::Even)?;
        signals::sleep(IDLE_WARMUP)?;
        let cpu_before = self.mean(usage::exact_cpu_ns)?;
        let began = Instant::now();
        signals::sleep(duration)?;
        let cores =
            (self.mean(usage::exact_cpu_ns)? - cpu_before).max(0.0) / began.elapsed().as_nanos() as f64;
        let memory = self.mean(|pid| Ok(Usage::of(pid)?.memory))?;
        Ok((100.0 * cores, memory / usage::MIB as f64))
    }

    /// Kills all processes. Returns the time from their start until every shard has taken a write.
    pub(super) fn restart(&mut self) -> Result<Duration> {
        self.settle(Leaders::Anywhere)?;
        for member in 0..self.members {
            self.cluster.kill(member);
        }
        self.cluster.sync()?;
        let began = Instant::now();
        self.start_all()?;
        self.probe()?;
        Ok(began.elapsed())
    }

    /// Kills the next process that leads shards, and later restarts it. Returns the time until every shard has taken a write at a
    /// survivor, and the number of shards that the process led.
    pub(super) fn kill(&mut self) -> Result<(Duration, usize)> {
        let statuses = self.settle(Leaders::Anywhere)?;
        self.cluster.sync()?;
        let victim = next_victim(&statuses, self.victim);
        let survivor = usize::from(victim == 0);
        let began = Instant::now();
        self.cluster.kill(victim);
        self.cluster.ask(survivor, &format!("probe {victim}"))?.expect("written")?;
        let pause = began.elapsed();
        self.start_member(victim)?;
        self.victim = victim;
        Ok((pause, statuses[victim].led))
    }

    /// Returns the bytes that each process has applied, and the mean of the bytes that a process has written to the disk.
    pub(super) fn bytes(&self) -> Result<(u64, f64)> {
        Ok((self.settle(Leaders::Anywhere)?[0].applied, self.mean(usage::written_bytes)?))
    }

    /// Waits until every shard has taken a write.
    pub(super) fn probe(&self) -> Result<()> {
        self.cluster.ask(0, "probe")?.expect("written")
    }

    fn groups(&self) -> usize {
        self.shards.unwrap_or(1)
    }

    fn start_all(&mut self) -> Result<()> {
        (0..self.members).try_for_each(|member| self.start_member(member))
    }

    fn start_member(&mut self, member: usize) -> Result<()> {
        let kind = &self.kind;
        let addresses = self.cluster.addresses(0..self.members);
        let arguments = match self.shards {
            Some(shards) => format!("shards {kind} {shards} {member} {addresses}"),
            None => format!("{kind} {member} {addresses}"),
        };
        self.cluster.start(member, &arguments)
    }

    fn status(&self, member: usize, leaders: Leaders) -> Result<Status> {
        let moving: usize = match leaders {
            Leaders::Even => self.cluster.ask(member, "balance")?.field("moving")?,
            Leaders::Anywhere => 0,
        };
        let status = self.cluster.ask(member, "status")?;
        let applied = status.field("applied")?;
        Ok(match self.shards {
            Some(_) => {
                Status { led: status.field("led")?, is_ready: moving == 0 && status.field("ready")?, applied }
            }
            None => Status { led: status.field::<bool>("leads")?.into(), is_ready: true, applied },
        })
    }

    /// The mean of a figure over the processes.
    fn mean(&self, figure: fn(u32) -> Result<u64>) -> Result<f64> {
        Ok(self.cluster.pids().map(figure).sum::<Result<u64>>()? as f64 / self.members as f64)
    }
}

fn is_settled(statuses: &[Status], groups: usize, leaders: Leaders) -> bool {
    let led = statuses.iter().map(|status| status.led);
    let has_leaders = match leaders {
        Leaders::Even => is_even(led, groups),
        Leaders::Anywhere => led.sum::<usize>() == groups,
    };
    has_leaders && statuses.iter().all(|status| status.is_ready && status.applied == statuses[0].applied)
}

/// The first process after `last` that leads a shard.
fn next_victim(statuses: &[Status], last: usize) -> usize {
    let mut others = (1..statuses.len()).map(|step| (last + step) % statuses.len());
    others.find(|number| statuses[*number].led > 0).unwrap_or(last)
}

/// Adds up the responses of the leaders. The p50 is the mean of theirs, weighted by calls, and the p99 is the highest.
fn combine(responses: &[Response]) -> Result<Run> {
    let mut run = Run::default();
    for response in responses {
        let number = |name| response.field::<f64>(name);
        let calls = number("calls")?;
        run.calls_per_s += calls * 1e9 / number("elapsed_ns")?;
        run.samples += calls as u64;
        run.p50_us += calls * number("p50_ns")? / 1e3;
        run.p99_us = run.p99_us.max(number("p99_ns")? / 1e3);
        run.snapshots += response.field::<u64>("snapshots")?;
    }
    Ok(Run { p50_us: run.p50_us / run.samples as f64, ..run })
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
    fn the_rates_of_several_leaders_add_up() {
        let responses = [
            "calls=300 elapsed_ns=1000000000 p50_ns=1000 p99_ns=9000 snapshots=1",
            "calls=100 elapsed_ns=2000000000 p50_ns=5000 p99_ns=7000 snapshots=2",
        ];
        let run = combine(&responses.map(|line| Response(line.to_owned()))).expect("they have all fields");
        assert_eq!((run.calls_per_s, run.p50_us, run.p99_us), (350.0, 2.0, 9.0));
        assert_eq!((run.samples, run.snapshots), (400, 3));
    }
}
