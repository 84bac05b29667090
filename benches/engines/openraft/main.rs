//! Measures writes through openraft on raftring, on tonic, on tuned TCP, and without a network, interleaved,
//! with three members in this process. First each member has its own tokio runtime, as on separate machines;
//! then all share one runtime. raftring and tonic are also measured with openraft 0.9.

#![expect(clippy::duplicate_mod, reason = "each version of openraft has `both_versions`")]

mod grpc;
mod v09;
mod v10;

use std::time::Duration;

use anyhow::Result;
use clap::Parser;
use raftring_engines::rounds::{Figures, Rounds, RoundsArgs};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

struct Plan {
    runtimes: usize,
    /// The duration of each load.
    time: Duration,
}

type Measure = fn(Plan) -> Result<Figures>;

const NETWORKS: [(&str, Measure); 6] = [
    ("raftring", v10::on_raftring),
    ("tonic", v10::on_tonic),
    ("tuned TCP", v10::on_tcp),
    ("none", v10::without_network),
    ("raftring, openraft 0.9", v09::on_raftring),
    ("tonic, openraft 0.9", v09::on_tonic),
];

const PAIRS: [(&str, &str); 3] =
    [("raftring", "tonic"), ("raftring", "tuned TCP"), ("raftring, openraft 0.9", "tonic, openraft 0.9")];

/// Measures writes through openraft on raftring and on its baselines
#[derive(Parser)]
struct Arguments {
    /// The duration of a run with one number of clients
    #[arg(default_value_t = 1.0)]
    seconds: f64,
    #[command(flatten)]
    rounds: RoundsArgs,
}

fn main() -> Result<()> {
    let Arguments { seconds, rounds } = Arguments::parse();
    let time = Duration::try_from_secs_f64(seconds)?;
    let mut rounds = Rounds::begin(rounds);
    for (title, runtimes) in [("a tokio runtime for each member", 3), ("one tokio runtime for all", 1)] {
        rounds.compare(title, &NETWORKS, &PAIRS, |(_, measure)| measure(Plan { runtimes, time }))?;
    }
    Ok(())
}
