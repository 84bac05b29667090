//! Measures systems in interleaved rounds, and prints and saves their figures.

use std::path::PathBuf;

use anyhow::{Context, Result};
use raftring_perf::compare::interleave;
use raftring_perf::results::measurements::Measurements;
use raftring_perf::results::origin::ALLOCATOR_NOTE;
use raftring_perf::results::ratio::{RATIO_NOTE, ROUNDS_MIN};
use raftring_perf::results::report;

/// The figures of one run, each with its name.
pub type Figures = Vec<(&'static str, f64)>;

/// The flags that all benchmarks of this package have.
#[derive(clap::Args, Clone)]
pub struct RoundsArgs {
    /// Each round runs each system once
    #[arg(long, default_value_t = ROUNDS_MIN, value_parser = clap::builder::RangedU64ValueParser::<usize>::new().range(1..))]
    pub rounds: usize,
    /// Also write all figures to this file, for `perf/run.sh print`
    #[arg(long, value_name = "FILE")]
    pub json: Option<PathBuf>,
}

/// The loads of one benchmark.
pub struct Rounds {
    args: RoundsArgs,
    measured: Vec<Measurements>,
}

impl Rounds {
    /// Prints the notes that apply to all tables.
    #[must_use]
    pub fn begin(args: RoundsArgs) -> Self {
        println!(
            "Figures are the median [min..max] of {} rounds. {ALLOCATOR_NOTE}\n{RATIO_NOTE}",
            args.rounds
        );
        Self { args, measured: Vec::new() }
    }

    /// Runs each named system once in each round. Prints their figures, and the ratios of each pair.
    pub fn compare<S>(
        &mut self,
        title: &str,
        systems: &[(&str, S)],
        pairs: &[(&str, &str)],
        run: impl Fn(&(&str, S)) -> Result<Figures>,
    ) -> Result<()> {
        let mut measurements = Measurements::new(title, pairs.iter().copied());
        for round in 0..self.args.rounds {
            for system @ (name, _) in interleave(round, Vec::from_iter(systems)) {
                for (figure, value) in run(system).with_context(|| format!("{title}: {name} has failed"))? {
                    measurements.add(name, round + 1, figure, value);
                }
            }
        }
        if !measurements.is_empty() {
            println!("\n{measurements}");
            self.measured.push(measurements);
        }
        self.args.json.iter().try_for_each(|file| report::write_json(&self.measured, file))
    }
}
