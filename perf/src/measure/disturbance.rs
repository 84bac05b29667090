//! The effect of one unresponsive follower on the others: the same load with and without it, in turns.

use std::io::Write;

use anyhow::{Result, ensure};

use crate::cli::BlackHoleArgs;
use crate::machine::Machine;
use crate::measure::black_hole::resident_bytes_max;
use crate::measure::outcome::percentile_us;
use crate::measure::plan::Plan;
use crate::measure::player;
use crate::measure::raftring_player::Raftring;
use crate::output::Output;
use crate::progress::Progress;
use crate::results::spread::Spread;

/// The results without or with the unresponsive follower.
#[derive(Default)]
struct Side {
    p50: Vec<f64>,
    p99: Vec<f64>,
    dropped: u64,
    queued_max: usize,
}

/// Runs the rounds and prints both sides; fails if a healthy follower lost a message.
pub fn run(args: &BlackHoleArgs, progress: &Progress) -> Result<()> {
    let plan = args.plan()?;
    let machine = Machine::watch(&plan.cores);
    let mut sides = [Side::default(), Side::default()];
    for round in 0..args.rounds {
        for turn in 0..2 {
            let hole = (turn + round) % 2 == 1;
            sides[usize::from(hole)].add(&Plan { black_hole: hole, ..plan.clone() }, progress)?;
        }
    }
    progress.clear();
    let [without, with] = &sides;
    let mut out = Output::standard();
    writeln!(out, "{} healthy followers, {} rounds, medians [min..max]", plan.followers, args.rounds)?;
    without.print(&mut out, "without")?;
    with.print(&mut out, "with an unresponsive follower")?;
    writeln!(
        out,
        "queued for the unresponsive follower: at most {:.1} MiB of payloads; resident: at most {:.0} MiB",
        mib(with.queued_max),
        mib(resident_bytes_max())
    )?;
    write!(out, "{}", machine.summary())?;
    out.end()?;
    ensure!(without.dropped + with.dropped == 0, "a healthy follower lost messages");
    Ok(())
}

impl Side {
    fn add(&mut self, plan: &Plan, progress: &Progress) -> Result<()> {
        let outcome = player::run(&Raftring, plan, progress)?;
        self.p50.extend(percentile_us(&outcome.latencies, 50.0));
        self.p99.extend(percentile_us(&outcome.latencies, 99.0));
        self.dropped += outcome.dropped;
        self.queued_max = self.queued_max.max(outcome.hole_queued_max);
        Ok(())
    }

    fn print(&self, out: &mut impl Write, name: &str) -> Result<()> {
        let [p50, p99] = [&self.p50, &self.p99].map(|values| match Spread::of(values.clone()) {
            Some(s) => format!("{:.1} [{:.1}..{:.1}] us", s.median, s.min, s.max),
            None => "of too few samples".to_owned(),
        });
        writeln!(out, "  {name:<18} p50 {p50}, p99 {p99}, dropped {}", self.dropped)?;
        Ok(())
    }
}

fn mib(bytes: usize) -> f64 {
    bytes as f64 / f64::from(1 << 20)
}
