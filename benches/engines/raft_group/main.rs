//! Writes a second of a raft-rs group in which only the transport differs: raftring, gRPC with tonic, plain TCP on
//! tokio, and none at all.
//!
//! One leader and its followers are in this process, on two CPUs. A fixed number of clients write 64 bytes each, wait
//! until the leader has applied them, and write again. With the log in memory, members run on the threads that
//! receive their messages. A log on disk blocks, so there each member has its own thread.

mod log;
mod member;
mod transport;

use std::time::{Duration, Instant};

use anyhow::Result;
use clap::Parser;
use raftring_engines::table::{self, Figures};
use raftring_perf::results::ratio::ROUNDS_MIN;
use regex_lite::Regex;

use log::Medium;
use member::Group;
use transport::TRANSPORTS;

/// So often each client writes in one iteration.
const WRITES_PER_CLIENT: u64 = 4;

const RUN_TIME_MIN: Duration = Duration::from_secs(1);

/// A run with fewer iterations continues up to [`RUN_TIME_MAX`].
const ITERATIONS_MIN: u64 = 100;
const RUN_TIME_MAX: Duration = Duration::from_secs(2);

/// Each load has a number of followers and a number of clients.
const LOADS: [(usize, usize); 5] = [(2, 64), (15, 64), (63, 64), (2, 1024), (15, 1024)];

/// Measures the writes of a raft-rs group on raftring and on its baselines
#[derive(Parser)]
struct Arguments {
    /// A regular expression that selects runs by names such as `on_disk::2 followers, 64 clients, tonic`
    #[arg(default_value = "")]
    filter: Regex,
    /// Each round runs each transport for one or two seconds
    #[arg(long, default_value_t = ROUNDS_MIN)]
    rounds: usize,
    /// Run one iteration of each load, only to check that it works
    #[arg(long)]
    quick: bool,
}

fn main() -> Result<()> {
    let Arguments { filter, rounds, quick } = Arguments::parse();
    let rounds = if quick { 1 } else { rounds };
    let pairs = TRANSPORTS.map(|(name, _)| ("raftring", name));
    table::print_notes(rounds);
    for (name, medium) in [("in_memory", Medium::Memory), ("on_disk", Medium::Disk)] {
        for (followers, clients) in LOADS {
            let title = format!("{name}::{followers} followers, {clients} clients");
            let mut transports = TRANSPORTS.to_vec();
            transports.retain(|(name, _)| filter.is_match(&format!("{title}, {name}")));
            table::compare(&title, rounds, &transports, &pairs[1..], |(_, start)| {
                measure(Group::start(followers, clients, *start, medium)?, clients, quick)
            })?;
        }
    }
    Ok(())
}

fn measure(group: Group, clients: usize, quick: bool) -> Result<Figures> {
    let writes = WRITES_PER_CLIENT * clients as u64;
    let (began, mut iterations) = (Instant::now(), 0);
    let took = loop {
        group.wait_for(writes);
        iterations += 1;
        let took = began.elapsed();
        if quick || took >= RUN_TIME_MAX || (took >= RUN_TIME_MIN && iterations >= ITERATIONS_MIN) {
            break took;
        }
    };
    group.stop(!quick)?;
    Ok(vec![("thousand writes/s", (iterations * writes) as f64 / took.as_secs_f64() / 1e3)])
}
