//! Measures raftring-member as a library, beside other libraries and the floor of the disk.
//!
//! Each round starts a cluster of every system, and runs each load on one after another while the others are idle.
//!
//! | module | role |
//! |---|---|
//! | `cluster`, `usage` | the harness: starts processes, asks them, waits, and samples their usage |
//! | `programs` | builds what is measured |
//! | `replicated` | measurements of a cluster in which each process has every replica |
//! | this one, `shards` | the rounds of `perf/run.sh member`, without and with `--shards` |
//! | [`spread`] | the scenarios of `perf/run.sh spread` |

// A closed output must not end a measurement: print by `output`.
#![warn(clippy::print_stdout, clippy::print_stderr)]

mod args;
mod cluster;
mod programs;
mod replicated;
mod runs;
mod shards;
pub mod spread;
mod usage;

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

pub use self::args::MemberArgs;
use self::args::{FLOOR, HASHICORP, Load, System};
use self::replicated::{Leaders, ReplicatedCluster};
use self::runs::{Case, Run};
use raftring_perf::checkout::Checkout;
use raftring_perf::machine::Machine;
use raftring_perf::measure::scratch::Scratch;
use raftring_perf::output::Output;
use raftring_perf::progress::Progress;
use raftring_perf::results::ratio::RATIO_NOTE;
use raftring_perf::{affinity, signals};

/// Benchmarks of raftring-member.
#[derive(Debug, clap::Parser)]
pub enum Command {
    /// Measures durable writes and linearizable reads of raftring-member beside dragonboat and hashicorp/raft.
    Member(MemberArgs),
    /// Measures raftring-member with spread shards. Without a scenario it runs all but soak.
    Spread(spread::SpreadArgs),
}

/// Why hashicorp/raft has no rows of reads.
const NO_READ_INDEX: &str =
    "hashicorp/raft has no figure for reads: its VerifyLeader is weaker than ReadIndex.";

/// `f_type` of tmpfs in statfs(2).
const TMPFS_MAGIC: rustix::fs::FsWord = 0x0102_1994;

/// Prints a `RESULT` line for each run, and then the medians.
///
/// # Errors
/// If a cluster does not start, after the table of the runs so far. A failed run does not stop the others, and is an error at the end.
pub fn run(mut args: MemberArgs, progress: &Progress) -> Result<()> {
    args.check()?;
    if let Some(checkout) = Checkout::of_script()? {
        args.programs = programs::build_systems(&checkout, &args.systems)?;
    }
    let run = if args.shards.is_empty() { run_without_shards } else { shards::run };
    signals::deferring(|| run(&args, progress))
}

fn run_without_shards(args: &MemberArgs, progress: &Progress) -> Result<()> {
    let (systems, cores, scratch) = (args.systems()?, affinity::allowed()?, Scratch::new(&args.dir)?);
    let cases = cases(args, &systems);
    ensure!(!cases.is_empty(), "the floor and hashicorp have no reads: add a system, or a load of writes");
    let (mut out, began) = (Output::standard(), Instant::now());
    let (mut runs, mut failed, mut abouts) = (Vec::new(), 0, BTreeMap::new());
    let mut run_rounds = || {
        for of_size in cases.chunk_by(|a, b| a.members == b.members) {
            for round in 0..args.rounds() {
                let start = |system: &System| {
                    let dir = scratch.path().join(&system.name);
                    anyhow::Ok((
                        system.name.clone(),
                        ReplicatedCluster::start(system, of_size[0].members, None, dir)?,
                    ))
                };
                let mut clusters: BTreeMap<_, _> = systems.iter().map(start).collect::<Result<_>>()?;
                for (name, cluster) in &clusters {
                    cluster.rest(Leaders::Anywhere).with_context(|| format!("{name} does not start"))?;
                    abouts.extend(cluster.about()?.map(|about| (name.clone(), about)));
                }
                for case in interleave(of_size, round) {
                    progress.step(
                        runs.len() + failed,
                        cases.len() * args.rounds(),
                        began.elapsed(),
                        &case.to_string(),
                    );
                    let outcome = measure(&clusters[case.system], case.load, args.duration(), &cores);
                    progress.clear();
                    match outcome {
                        Ok(run) => {
                            let run = Run { round: round + 1, ..run };
                            runs::print_result(&mut out, case, run)?;
                            runs.push((case, run));
                        }
                        Err(error) => {
                            signals::check()?;
                            writeln!(out, "FAILED: {case}: {error:#}")?;
                            failed += 1;
                            clusters.remove(case.system);
                            let system = systems.iter().find(|system| system.name == case.system);
                            clusters.extend(system.map(start).transpose()?);
                        }
                    }
                }
            }
        }
        anyhow::Ok(())
    };
    let outcome = run_rounds();
    if runs.is_empty() && outcome.is_err() {
        return outcome;
    }
    runs::print(&mut out, &cases, &runs)?;
    if cases.iter().any(|case| case.load.size.is_none()) && systems.iter().any(|it| it.name == HASHICORP) {
        writeln!(out, "{NO_READ_INDEX}")?;
    }
    print_origin(&mut out, args, &cores, abouts.values())?;
    writeln!(out, "Each library takes a snapshot and compacts its log after 64 MiB of writes.")?;
    let ended = end(out, args, &scratch, failed);
    outcome.and(ended)
}

/// Runs a load on an idle cluster, and leaves it idle.
fn measure(cluster: &ReplicatedCluster, load: Load, duration: Duration, cores: &[usize]) -> Result<Run> {
    cluster.rest(Leaders::Anywhere)?;
    let run = cluster.measure(load, duration, cores)?;
    cluster.rest(Leaders::Anywhere)?;
    Ok(run)
}

fn print_origin<'a>(
    out: &mut Output,
    args: &MemberArgs,
    cores: &[usize],
    mut abouts: impl Iterator<Item = &'a String>,
) -> io::Result<()> {
    let origin = Machine::watch(cores).origin(None);
    writeln!(out, "{RATIO_NOTE}")?;
    writeln!(out, "Rounds: {} of {:?}, interleaved. {}", args.rounds(), args.duration(), origin.machine())?;
    writeln!(out, "{}", origin.software())?;
    abouts.try_for_each(|about| writeln!(out, "{about}"))
}

fn end(mut out: Output, args: &MemberArgs, scratch: &Scratch, failed: usize) -> Result<()> {
    if rustix::fs::statfs(scratch.path())?.f_type == TMPFS_MAGIC {
        writeln!(out, "{} is in memory, so no write was durable: give --dir on a disk.", args.dir.display())?;
    }
    out.end()?;
    ensure!(failed == 0, "{failed} of the runs failed: see the lines with FAILED");
    Ok(())
}

/// The rows of the table.
fn cases<'a>(args: &MemberArgs, systems: &'a [System]) -> Vec<Case<'a>> {
    let has_reads = |system: &System| ![FLOOR, HASHICORP].contains(&system.name.as_str());
    let mut cases = Vec::new();
    for &members in args.members() {
        for load in args.loads(members) {
            let able = systems.iter().filter(|system| load.size.is_some() || has_reads(system));
            cases.extend(able.map(|system| Case { members, shards: None, load, system: &system.name }));
        }
    }
    cases
}

/// The order of a round. Another system is the first in each round, and they follow each other in alternating direction.
fn interleave<'a>(cases: &[Case<'a>], round: usize) -> Vec<Case<'a>> {
    let mut order = cases.to_vec();
    for of_load in order.chunk_by_mut(|a, b| a.load == b.load) {
        of_load.rotate_left(round % of_load.len());
        if round % 2 == 1 {
            of_load[1..].reverse();
        }
    }
    order
}
