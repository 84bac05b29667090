//! Thousands of raft-rs groups on three processes, over raftring and over gRPC with tonic, which has one connection for each
//! two processes. Only the network differs: both run the same `Members`, with logs in memory.

mod member;
mod network;

use std::net::TcpListener;
use std::process::Command;
use std::time::{Duration, Instant};
use std::{env, fmt, thread};

use anyhow::{Result, ensure};
use clap::Parser;
use raftring_engines::process::{self, Process};
use raftring_engines::rounds::{Figures, Rounds, RoundsArgs};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::member::{Request, Status, Task, Writes};
use crate::network::Kind;

const PROCESSES: u64 = 3;
const TICK: Duration = Duration::from_millis(100);

/// One measurement.
#[derive(Clone, Copy, Deserialize, Serialize)]
struct Case {
    groups: u64,
    /// How many groups write, each as soon as its last write is applied.
    writers: u64,
    heartbeat_ticks: usize,
    /// A process is killed before the measurement.
    loses_one: bool,
}

const IDLE: Case = Case { groups: 10_000, writers: 0, heartbeat_ticks: 1, loses_one: false };

const CASES: [Case; 5] = [
    IDLE,
    Case { loses_one: true, ..IDLE },
    Case { groups: 1_000, writers: 1_000, heartbeat_ticks: 10, ..IDLE },
    Case { groups: 1, writers: 1, heartbeat_ticks: 10, ..IDLE },
    Case { writers: 1, heartbeat_ticks: 10, ..IDLE },
];

const QUICK: Case = Case { groups: 30, writers: 15, ..IDLE };

const NETWORKS: [(&str, Kind); 2] = [("raftring", Kind::Raftring), ("tonic", Kind::Tonic)];

/// Measures thousands of raft-rs groups on raftring and on gRPC
#[derive(Parser)]
struct Arguments {
    #[command(flatten)]
    rounds: RoundsArgs,
    /// Run a few groups briefly, only to check that they work
    #[arg(long)]
    quick: bool,
}

fn main() -> Result<()> {
    if let Some(task) = process::task()? {
        return member::run(&task);
    }
    let (rounds, cases, duration) = match Arguments::parse() {
        Arguments { rounds, quick: true } => {
            (RoundsArgs { rounds: 1, ..rounds }, &[QUICK][..], Duration::from_millis(200))
        }
        Arguments { rounds, .. } => (rounds, &CASES[..], Duration::from_secs(2)),
    };
    let mut rounds = Rounds::begin(rounds);
    for &case in cases {
        rounds.compare(&case.to_string(), &NETWORKS, &[("raftring", "tonic")], |(_, kind)| {
            measure(*kind, case, duration)
        })?;
    }
    Ok(())
}

/// Starts three processes, waits until each leads its share, and measures them.
fn measure(kind: Kind, case: Case, duration: Duration) -> Result<Figures> {
    let free = (0..PROCESSES).map(|_| TcpListener::bind("127.0.0.1:0")).collect::<Result<Vec<_>, _>>()?;
    let addresses = free.into_iter().map(|listener| listener.local_addr()).collect::<Result<Vec<_>, _>>()?;
    let start = |process| {
        let task = Task { process, kind, case, addresses: addresses.clone() };
        Process::start(&mut Command::new(env::current_exe()?), &task)
    };
    let mut processes = (1..=PROCESSES).map(start).collect::<Result<Vec<_>>>()?;
    wait_until_ready(case, &mut processes)?;
    if case.loses_one {
        drop(processes.pop());
        wait_until_ready(case, &mut processes)?;
    }
    ask::<()>(&mut processes, &Request::Begin)?;
    let cpu_seconds = || processes.iter().map(Process::cpu_seconds).sum::<Result<f64>>();
    let (cpu_before, began) = (cpu_seconds()?, Instant::now());
    thread::sleep(duration);
    let took = began.elapsed().as_secs_f64();
    let cpu = cpu_seconds()? - cpu_before;
    let writes: Vec<Writes> = ask(&mut processes, &Request::End)?;
    let memory = processes.iter().map(Process::memory_mib).sum::<Result<f64>>()?;

    let mut figures = Vec::new();
    if case.writers > 0 {
        let count = writes.iter().map(|it| it.count).sum::<usize>() as f64;
        ensure!(count > 0.0, "no write was applied");
        figures.extend([
            ("writes/s", count / took),
            ("CPU us/write", cpu * 1e6 / count),
            ("p50, us", writes.iter().map(|it| it.p50_us).fold(0.0, f64::max)),
            ("p99, us", writes.iter().map(|it| it.p99_us).fold(0.0, f64::max)),
        ]);
    }
    figures.push(("CPU of a process, %", 100.0 * cpu / took / processes.len() as f64));
    figures.push(("memory of a process, MiB", memory / processes.len() as f64));
    Ok(figures)
}

fn wait_until_ready(case: Case, processes: &mut [Process]) -> Result<()> {
    let began = Instant::now();
    while !is_ready(case, &ask(processes, &Request::Status)?) {
        ensure!(began.elapsed() < Duration::from_secs(600), "not every group has a leader, or is idle");
        thread::sleep(10 * TICK);
    }
    // The members have looked at all their nodes for the answer.
    thread::sleep(2 * TICK);
    Ok(())
}

/// Each group has a leader, and the groups that write nothing are quiescent.
fn is_ready(case: Case, statuses: &[Status]) -> bool {
    statuses.iter().map(|status| status.leaders as u64).sum::<u64>() == case.groups
        && statuses.iter().all(|status| status.quiescent as u64 >= case.groups - case.writers)
}

/// Sends the request to all processes before it waits for their responses.
fn ask<T: DeserializeOwned>(processes: &mut [Process], request: &Request) -> Result<Vec<T>> {
    processes.iter_mut().try_for_each(|process| process.send(request))?;
    processes.iter_mut().map(Process::receive).collect()
}

impl fmt::Display for Case {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { groups, writers, heartbeat_ticks, loses_one } = self;
        let interval = TICK * *heartbeat_ticks as u32;
        let dead = if *loses_one { ", one process is dead" } else { "" };
        write!(f, "{groups} groups, {writers} of them write, a heartbeat every {interval:?}{dead}")
    }
}
