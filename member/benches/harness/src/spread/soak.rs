//! Five or six members write while they are killed, added, removed and replaced. It fails if a process exceeds a budget.
//!
//! Member 0 runs throughout, so that a leak adds up there. A write may fail when its leader is killed.

use std::io::Write;
use std::num::NonZero;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::{Duration, Instant};
use std::{fs, thread};

use anyhow::{Context, Result, ensure};

use super::cluster::{Shape, SpreadCluster};
use super::{SpreadArgs, print_head, print_row};
use crate::usage::{Disk, MIB, Usage};
use raftring_perf::output::Output;
use raftring_perf::results::table::markdown_row;

const MEMBERS: usize = 5;
const SHARDS: usize = 64;
const STATE_MIB: u64 = 10;
const REPLACE_AFTER: Duration = Duration::from_secs(15);

/// Each member writes at this rate. Few large writes recycle the journal with little CPU time.
const WRITES_PER_SECOND: usize = 40;
const WRITE_BYTES: u64 = 16 << 10;

const DOWNTIME: Duration = Duration::from_secs(3);
const REST: Duration = Duration::from_secs(10);
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);

const RESOURCES: [&str; 5] = ["memory, MiB", "threads", "descriptors", "journal, MiB", "disk, MiB"];

#[derive(Clone, Copy, Debug)]
enum Event {
    Restart,
    Join,
    Remove,
    /// A member dies for good, and is removed after the cluster has replaced its replicas.
    Lose,
}

const EVENTS: [Event; 6] =
    [Event::Restart, Event::Join, Event::Remove, Event::Join, Event::Lose, Event::Restart];

/// Each array is in the order of [`RESOURCES`].
struct Sample {
    member: usize,
    used: [u64; 5],
    budgets: [u64; 5],
}

struct Soak {
    cluster: SpreadCluster,
    downtime: Duration,
    samples: Sender<Sample>,
}

pub(super) fn run(args: &SpreadArgs, minutes: u64, out: &mut Output) -> Result<()> {
    let shards = args.shards(SHARDS);
    let shape = Shape { shards, state_bytes: STATE_MIB * MIB, replace_after: Some(REPLACE_AFTER) };
    let cluster = SpreadCluster::bootstrap(args, MEMBERS, shape)?;
    let (samples, sampled) = channel();
    let mut soak = Soak { cluster, downtime: args.time(DOWNTIME), samples };
    for member in 0..MEMBERS {
        soak.watch(member);
    }
    soak.cluster.fill(1)?;
    for member in 0..MEMBERS {
        soak.cluster.pace(member, WRITES_PER_SECOND, WRITE_BYTES)?;
    }

    writeln!(
        out,
        "\n{shards} shards of {STATE_MIB} MiB. The peak of any member, and in brackets that of member 0"
    )?;
    print_head(out, &[&["at", "event", "even after", "writes", "failed", "p99"][..], &RESOURCES].concat())?;
    let mut all = soak.print_row(["", "Fill", ""].map(str::to_owned), &sampled, out)?;
    let start = Instant::now();
    for (step, event) in
        EVENTS.into_iter().cycle().enumerate().take_while(|_| start.elapsed().as_secs() / 60 < minutes)
    {
        let began = Instant::now();
        soak.cause(event, step)?;
        let columns = [
            format!("{}s", (began - start).as_secs()),
            format!("{event:?}"),
            format!("{:.1?}", began.elapsed()),
        ];
        thread::sleep(args.time(REST));
        all.extend(soak.print_row(columns, &sampled, out)?);
    }
    soak.cluster.verify(out)?;
    check(&all, out)
}

/// The budgets are from the section "Shards" of `member/docs/sizing.md`. The allocator keeps the memory of replicas that have
/// left, so memory counts the most replicas that the process has had.
fn budgets(replicas: u64, most_replicas: u64) -> [u64; 5] {
    let log = 64;
    let cpus = thread::available_parallelism().map_or(1, NonZero::get) as u64;
    // The journal's records, those that wait for it, and unapplied, uncommitted and applied entries.
    let memory = most_replicas * STATE_MIB + 3 * log + log + 2 * log + 64 + 16;
    // Raft, state machines, frozen views, and those whose number is fixed.
    let threads = cpus.div_ceil(4) + (cpus + 64) + 16 + 24;
    // Connections to the other members, snapshots, and those whose number is fixed. An idle shard has none.
    let descriptors = 8 * MEMBERS as u64 + 2 * 16 + 64;
    let journal = 3 * log + 12 * 8;
    // Each replica has a snapshot, and a log that grows to that size before the next snapshot.
    let disk = 7 * log + 2 * replicas * STATE_MIB;
    [memory, threads, descriptors, journal, disk]
}

fn check(samples: &[Sample], out: &mut Output) -> Result<()> {
    print_head(out, &["resource", "closest to its budget", "budget", "member"])?;
    let mut exceeded = Vec::new();
    for (at, resource) in RESOURCES.into_iter().enumerate() {
        let closest = samples.iter().max_by_key(|it| it.used[at] as i64 - it.budgets[at] as i64);
        let Sample { member, used, budgets } = closest.context("/proc cannot be read")?;
        print_row(out, &[&resource, &used[at], &budgets[at], member])?;
        exceeded.extend((used[at] > budgets[at]).then_some(resource));
    }
    ensure!(exceeded.is_empty(), "over budget: {}", exceeded.join("; "));
    Ok(())
}

impl Soak {
    /// Returns when the replicas are even again.
    fn cause(&mut self, event: Event, step: usize) -> Result<()> {
        let others = &self.cluster.processes.members()[1..];
        let victim = others[step % others.len()];
        match event {
            Event::Restart => {
                self.cluster.kill(victim)?;
                thread::sleep(self.downtime);
                self.start(victim)?;
            }
            Event::Join => self.start(MEMBERS + step)?,
            Event::Remove => self.remove(victim)?,
            Event::Lose => {
                self.cluster.kill(victim)?;
                self.cluster.wait_for_replicas()?;
                self.remove(victim)?;
            }
        }
        self.cluster.wait_for_replicas()
    }

    fn start(&mut self, member: usize) -> Result<()> {
        self.cluster.start(member)?;
        self.watch(member);
        self.cluster.pace(member, WRITES_PER_SECOND, WRITE_BYTES)
    }

    fn remove(&mut self, member: usize) -> Result<()> {
        self.cluster.remove(&[member])?;
        Ok(fs::remove_dir_all(self.cluster.data_dir(member))?)
    }

    /// Samples the member's process until it is gone.
    fn watch(&self, member: usize) {
        let pid = self.cluster.processes.pid(member);
        let dir = self.cluster.data_dir(member);
        let samples = self.samples.clone();
        thread::spawn(move || {
            let mut most_replicas = 0;
            while let Ok(Usage { memory, threads, descriptors }) = Usage::of(pid) {
                let disk = Disk::of(&dir);
                most_replicas = disk.replicas.max(most_replicas);
                let used = [memory / MIB, threads, descriptors, disk.journal / MIB, disk.all / MIB];
                let _ = samples.send(Sample { member, used, budgets: budgets(disk.replicas, most_replicas) });
                thread::sleep(SAMPLE_INTERVAL);
            }
        });
    }

    /// Returns the samples since the last row.
    fn print_row(
        &mut self,
        first_columns: [String; 3],
        sampled: &Receiver<Sample>,
        out: &mut Output,
    ) -> Result<Vec<Sample>> {
        let lap = self.cluster.lap()?;
        let samples = Vec::from_iter(sampled.try_iter());
        let peaks = Vec::from_iter((0..RESOURCES.len()).map(|at| {
            let any = samples.iter().map(|it| it.used[at]).max();
            let first = samples.iter().filter(|it| it.member == 0).map(|it| it.used[at]).max();
            format!("{} ({})", any.unwrap_or(0), first.unwrap_or(0))
        }));
        let writes =
            vec![lap.micros.len().to_string(), lap.failed.to_string(), format!("{:.1?}", lap.percentile(99))];
        writeln!(out, "{}", markdown_row(&[first_columns.into(), writes, peaks].concat()))?;
        Ok(samples)
    }
}
