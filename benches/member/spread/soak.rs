//! Five or six members write while they are killed, added, removed and replaced. It fails if a process exceeds a budget.
//!
//! Member 0 runs throughout, so that a leak adds up there. A write may fail when its leader is killed.

use std::num::NonZero;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::{Duration, Instant};
use std::{fs, thread};

use crate::cluster::Cluster;
use crate::member::{Request, Shape};
use crate::usage::{Disk, Usage};
use crate::{MIB, Result, print_head};

pub(crate) const MINUTES: u64 = 20;

const SHAPE: Shape =
    Shape { shards: 64, state_bytes: 10 * MIB, replace_after: Some(Duration::from_secs(15)) };
const MEMBERS: usize = 5;

/// At each member. Few large writes recycle the journal with little CPU time.
const PACE: Request = Request::Pace { per_second: 40, bytes: 16 << 10 };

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
    cluster: Cluster,
    samples: Sender<Sample>,
}

pub(crate) fn run(minutes: u64) -> Result<()> {
    let (samples, sampled) = channel();
    let mut soak = Soak { cluster: Cluster::bootstrap(MEMBERS, SHAPE)?, samples };
    (0..MEMBERS).for_each(|at| soak.watch(at));
    soak.cluster.fill(1)?;
    soak.cluster.ask_all::<()>(&PACE)?;

    println!(
        "\n{} shards of {} MiB. The peak of any member, and in brackets that of member 0",
        SHAPE.shards,
        SHAPE.state_bytes / MIB
    );
    print_head(&format!("at | event | even after | writes | failed | p99 | {}", RESOURCES.join(" | ")));
    let mut all = soak.print_row("| Fill |", &sampled)?;
    let start = Instant::now();
    for (step, event) in
        EVENTS.into_iter().cycle().enumerate().take_while(|_| start.elapsed().as_secs() / 60 < minutes)
    {
        let began = Instant::now();
        soak.cause(event, step)?;
        let columns = format!("{}s | {event:?} | {:.1?}", (began - start).as_secs(), began.elapsed());
        thread::sleep(REST);
        all.extend(soak.print_row(&columns, &sampled)?);
    }
    soak.cluster.verify()?;
    check(&all)
}

/// The section "Shards" of `docs/sizing.md`. The allocator keeps the memory of replicas that have
/// left, so memory counts the most replicas that the process has had.
fn budgets(replicas: u64, most_replicas: u64) -> [u64; 5] {
    let log = 64;
    let state = SHAPE.state_bytes / MIB;
    let cpus = thread::available_parallelism().map_or(1, NonZero::get) as u64;
    // The journal's records, those that wait for it, and unapplied, uncommitted and applied entries.
    let memory = most_replicas * state + 3 * log + log + 2 * log + 64 + 16;
    // Raft, state machines, frozen views, and those whose number is fixed.
    let threads = cpus.div_ceil(4) + (cpus + 64) + 16 + 24;
    // Connections to the other members, snapshots, and those whose number is fixed. An idle shard has none.
    let descriptors = 8 * MEMBERS as u64 + 2 * 16 + 64;
    let journal = 3 * log + 12 * 8;
    // Each replica has a snapshot, and a log that grows to that size before the next snapshot.
    let disk = 7 * log + 2 * replicas * state;
    [memory, threads, descriptors, journal, disk]
}

fn check(samples: &[Sample]) -> Result<()> {
    print_head("resource | closest to its budget | budget | member");
    let mut exceeded = Vec::new();
    for (at, resource) in RESOURCES.into_iter().enumerate() {
        let closest = samples.iter().max_by_key(|it| it.used[at] as i64 - it.budgets[at] as i64);
        let Sample { member, used, budgets } = closest.ok_or("/proc cannot be read")?;
        println!("| {resource} | {} | {} | {member} |", used[at], budgets[at]);
        exceeded.extend((used[at] > budgets[at]).then_some(resource));
    }
    if exceeded.is_empty() { Ok(()) } else { Err(format!("over budget: {}", exceeded.join("; ")).into()) }
}

impl Soak {
    /// Returns when the replicas are even again.
    fn cause(&mut self, event: Event, step: usize) -> Result<()> {
        let others = &self.cluster.members()[1..];
        let victim = others[step % others.len()];
        match event {
            Event::Restart => {
                self.cluster.kill(victim)?;
                thread::sleep(DOWNTIME);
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
        self.cluster.ask(member, &PACE)
    }

    fn remove(&mut self, member: usize) -> Result<()> {
        self.cluster.remove(&[member])?;
        Ok(fs::remove_dir_all(self.cluster.dir(member))?)
    }

    /// Samples the member's process until it is gone.
    fn watch(&self, member: usize) {
        let pid = self.cluster.pid(member);
        let dir = self.cluster.dir(member);
        let samples = self.samples.clone();
        thread::spawn(move || {
            let mut most_replicas = 0;
            while let Ok(Usage { memory, threads, descriptors, .. }) = Usage::of(pid) {
                let disk = Disk::of(&dir);
                most_replicas = disk.replicas.max(most_replicas);
                let used = [memory / MIB, threads, descriptors, disk.journal / MIB, disk.all / MIB];
                let _ = samples.send(Sample { member, used, budgets: budgets(disk.replicas, most_replicas) });
                thread::sleep(SAMPLE_INTERVAL);
            }
        });
    }

    /// Returns the samples since the last row.
    fn print_row(&mut self, first_columns: &str, sampled: &Receiver<Sample>) -> Result<Vec<Sample>> {
        let lap = self.cluster.lap()?;
        let samples = Vec::from_iter(sampled.try_iter());
        let peaks = Vec::from_iter((0..RESOURCES.len()).map(|at| {
            let any = samples.iter().map(|it| it.used[at]).max();
            let first = samples.iter().filter(|it| it.member == 0).map(|it| it.used[at]).max();
            format!("{} ({})", any.unwrap_or(0), first.unwrap_or(0))
        }));
        println!(
            "| {first_columns} | {} | {} | {:.1?} | {} |",
            lap.micros.len(),
            lap.failed(),
            lap.percentile(99),
            peaks.join(" | ")
        );
        Ok(samples)
    }
}
