//! `perf/run.sh tables`: measures the tables of `docs/internals/benchmarks.md`, and prints them as Markdown.

mod broadcast;
mod cells;
mod engines;
mod loads;
mod runner;

use std::io::Write;
use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use clap::{Args, ValueEnum};

use self::runner::Runner;
use crate::checkout::Checkout;
use crate::output::{Output, complain};
use crate::results::table::Table;
use crate::{cli, signals};

/// The flags of tables.
#[derive(Args, Clone, Debug)]
pub struct TablesArgs {
    /// The default is all of them.
    #[arg(value_enum, value_name = "TABLE")]
    names: Vec<Name>,
    /// Number of interleaved rounds of each load.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u16).range(1..))]
    rounds: u16,
    /// The directory for all runs.
    #[arg(long, value_name = "DIR", default_value_os_t = cli::results().join("tables"))]
    results: PathBuf,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Name {
    RaftRs,
    Openraft,
    ManyGroups,
    SmallServer,
    Replication,
    Broadcast,
    FanOut,
    OtherLoads,
    Messages,
    Tls,
}

impl Name {
    fn measure(self, runner: &Runner<'_>) -> Result<Vec<Table>> {
        let table = match self {
            Self::RaftRs => engines::raft_rs(runner),
            Self::Openraft => engines::openraft(runner),
            Self::ManyGroups => engines::many_groups(runner),
            Self::SmallServer => loads::small_server(runner),
            Self::Replication => return loads::replication(runner),
            Self::Broadcast => return broadcast::tables(runner),
            Self::FanOut => engines::fan_out(runner),
            Self::OtherLoads => loads::other_loads(runner),
            Self::Messages => loads::messages(runner),
            Self::Tls => loads::tls(runner),
        };
        Ok(vec![table?])
    }
}

/// Prints each table when it is measured. It goes on after a table has failed, and fails at the end.
pub fn run(args: &TablesArgs, checkout: &Checkout) -> Result<()> {
    signals::deferring(|| print(args, checkout))
}

fn print(args: &TablesArgs, checkout: &Checkout) -> Result<()> {
    let TablesArgs { names, rounds, results } = args;
    let runner = Runner { checkout, rounds: *rounds, results };
    let mut out = Output::standard();
    writeln!(
        out,
        "A ratio above 1 favours raftring, also for a latency. It is the median of the ratios within each of {rounds} rounds, \
         and their range is\nin parentheses. Other figures are medians."
    )?;
    let mut failed = Vec::new();
    for name in if names.is_empty() { Name::value_variants() } else { names } {
        let title = name.to_possible_value().context("each table has a name")?.get_name().to_owned();
        match name.measure(&runner) {
            Ok(tables) => {
                writeln!(out, "\n## {title}")?;
                tables.iter().try_for_each(|table| writeln!(out, "\n{}", table.markdown()))?;
            }
            Err(error) => {
                signals::check()?;
                complain("raftring-perf", format_args!("{error:#}"));
                failed.push(title);
            }
        }
    }
    ensure!(failed.is_empty(), "these tables have failed: {}", failed.join(", "));
    out.end()
}
