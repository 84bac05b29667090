//! Writes a second of a raft-rs group in which only the transport differs: raftring, gRPC with tonic, plain and tuned
//! TCP on tokio, and none at all.
//!
//! One leader and its followers are in this process, on two CPUs. A fixed number of clients write 64 bytes each, wait
//! until the leader has applied them, and write again. With the log in memory, members run on the threads that
//! receive their messages. A log on disk blocks, so there each member has its own thread.

mod log;
mod member;
mod transport;

use std::thread;
use std::time::{Duration, Instant};

use anyhow::Result;
use clap::Parser;
use raftring_engines::latency::percentiles_us;
use raftring_engines::rounds::{Figures, Rounds, RoundsArgs};
use raftring_perf::clock::cpu_ns;
use regex_lite::Regex;

use log::Medium;
use member::Group;
use transport::TRANSPORTS;

const RUN_TIME: Duration = Duration::from_secs(1);

/// Each load has a number of followers and a number of clients.
const LOADS: [(usize, usize); 5] = [(2, 64), (15, 64), (63, 64), (2, 1024), (15, 1024)];

/// Measures the writes of a raft-rs group on raftring and on its baselines
#[derive(Parser)]
struct Arguments {
    /// A regular expression that selects runs by names such as `on_disk::2 followers, 64 clients, tonic`
    #[arg(default_value = "")]
    filter: Regex,
    #[command(flatten)]
    rounds: RoundsArgs,
    /// Start each load, only to check that it works
    #[arg(long)]
    quick: bool,
}

fn main() -> Result<()> {
    let Arguments { filter, rounds, quick } = Arguments::parse();
    let mut rounds = Rounds::begin(if quick { RoundsArgs { rounds: 1, ..rounds } } else { rounds });
    let pairs = TRANSPORTS.map(|(name, _)| ("raftring", name));
    for (name, medium) in [("in_memory", Medium::Memory), ("on_disk", Medium::Disk)] {
        for (followers, clients) in LOADS {
            let title = format!("{name}::{followers} followers, {clients} clients");
            let mut transports = TRANSPORTS.to_vec();
            transports.retain(|(name, _)| filter.is_match(&format!("{title}, {name}")));
            rounds.compare(&title, &transports, &pairs, |(_, start)| {
                measure(Group::start(followers, clients, *start, medium)?, quick)
            })?;
        }
    }
    Ok(())
}

/// This thread sleeps during the run, because each wake-up would take a CPU from a member.
fn measure(group: Group, quick: bool) -> Result<Figures> {
    group.take_latencies();
    let (began, cpu_before, before) = (Instant::now(), cpu_ns(), group.writes());
    if !quick {
        thread::sleep(RUN_TIME);
    }
    let writes = (group.writes() - before) as f64;
    let rate = writes / began.elapsed().as_secs_f64();
    let cpu_us = (cpu_ns() - cpu_before) as f64 / 1e3;
    let [p99_us] = percentiles_us(&mut group.take_latencies(), [99]);
    group.stop(!quick)?;
    Ok(vec![
        ("thousand writes/s", rate / 1e3),
        ("CPU us/write", cpu_us / writes.max(1.0)),
        ("p99, us", p99_us),
    ])
}
