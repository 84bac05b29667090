//! Measures spread shards with three replicas and default settings.
//!
//! A scenario that writes verifies every replica at the end, and fails if a write is lost or was applied twice.

mod cluster;
mod idle;
mod relay;
mod resize;
mod soak;

use std::env;
use std::fmt::Display;
use std::io::{self, Write};
use std::path::PathBuf;
use std::time::Duration;

use anyhow::Result;
use clap::builder::RangedU64ValueParser;
use clap::{Args, Subcommand};

use crate::programs;
use raftring_perf::checkout::Checkout;
use raftring_perf::output::Output;
use raftring_perf::results::table;

/// The load program has the same number.
const REPLICAS: usize = 3;

/// The limit of raftring-member.
const MEMBERS_MAX: usize = 64;

/// The flags of `spread`.
#[derive(Args, Clone, Debug)]
pub struct SpreadArgs {
    #[command(subcommand)]
    scenario: Option<Scenario>,
    /// An eighth of the shards, and a tenth of each pause and measurement: a check, without comparable figures.
    #[arg(long, global = true)]
    quick: bool,
    /// Where the data directories are created: on the disk to measure.
    #[arg(long, global = true, default_value_os_t = env::temp_dir())]
    dir: PathBuf,
    /// The load program, for a run without `perf/run.sh`.
    #[arg(long, hide = true)]
    program: Option<PathBuf>,
}

#[derive(Clone, Debug, Subcommand)]
enum Scenario {
    /// Three members grow to six and shrink to three, under writes at a fixed rate.
    Resize,
    /// Writes at the leader, at a follower, and at a member without a replica.
    Relay,
    /// What an idle member sends and uses as the cluster grows.
    Idle {
        /// Numbers of members.
        #[arg(default_values_t = idle::MEMBERS)]
        #[arg(value_parser = RangedU64ValueParser::<usize>::new().range(REPLICAS as u64..=MEMBERS_MAX as u64))]
        members: Vec<usize>,
    },
    /// Members write while they are killed, added, removed and replaced, and must stay within their budgets.
    Soak {
        /// For how long new events begin.
        #[arg(default_value_t = 20)]
        minutes: u64,
    },
}

/// Prints a Markdown table for each scenario.
///
/// # Errors
/// If a member exits, a write is lost, or a scenario's own check fails.
pub fn run(mut args: SpreadArgs) -> Result<()> {
    if let Some(checkout) = Checkout::of_script()? {
        args.program = Some(programs::build_load(&checkout)?);
    }
    let args = &args;
    let mut out = Output::standard();
    match &args.scenario {
        Some(Scenario::Resize) => resize::run(args, &mut out)?,
        Some(Scenario::Relay) => relay::run(args, &mut out)?,
        Some(Scenario::Idle { members }) => idle::run(args, members, &mut out)?,
        Some(Scenario::Soak { minutes }) => soak::run(args, *minutes, &mut out)?,
        None => {
            resize::run(args, &mut out)?;
            relay::run(args, &mut out)?;
            idle::run(args, &idle::MEMBERS, &mut out)?;
        }
    }
    out.end()
}

impl SpreadArgs {
    const fn shards(&self, full: usize) -> usize {
        if self.quick { full / 8 } else { full }
    }

    fn time(&self, full: Duration) -> Duration {
        if self.quick { full / 10 } else { full }
    }
}

/// Returns the default for no values.
fn percentile<T: Copy + Default + Ord>(values: impl IntoIterator<Item = T>, percent: usize) -> T {
    let mut values = Vec::from_iter(values);
    let Some(last) = values.len().checked_sub(1) else { return T::default() };
    *values.select_nth_unstable(last * percent / 100).1
}

/// Begins a Markdown table.
fn print_head(out: &mut Output, titles: &[&str]) -> io::Result<()> {
    writeln!(out, "\n{}", table::markdown_head(titles))
}

fn print_row(out: &mut Output, cells: &[&dyn Display]) -> io::Result<()> {
    writeln!(out, "{}", table::markdown_row(cells))
}
