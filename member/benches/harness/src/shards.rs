//! Measures clusters with shards, beside dragonboat.
//!
//! Only one cluster runs at a time, because hundreds of idle shards would take CPU time from the measured ones.

use std::collections::BTreeSet;
use std::io::Write;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};

use super::args::{Load, MemberArgs, OWN, Step, System};
use super::replicated::{Leaders, ReplicatedCluster};
use super::runs::{self, Case, Run};
use raftring_perf::measure::scratch::Scratch;
use raftring_perf::output::Output;
use raftring_perf::progress::Progress;
use raftring_perf::results::measurements::Measurements;
use raftring_perf::{affinity, signals};

/// The kind of raftring-member whose states are files.
const DATABASE: &str = "database";

/// `fill` and `disk` repeat this load until they have written their bytes.
const BULK_LOAD: Load = Load { in_flight: 4096, size: Some(256), has_writer: false };
const BULK_LOAD_DURATION: Duration = Duration::from_millis(500);

/// A new cluster takes no snapshots at first, which flatters its rate. This is three times the default `log_bytes` of 64 MiB.
const FILL_BYTES: u64 = 200_000_000;

/// `disk` warms up until the journal has been recycled.
const DISK_WARMUP_BYTES: u64 = 3 * (64 << 20);
const DISK_BYTES: u64 = 6 * (64 << 20);

/// These loads take long, so they run once, each on a new cluster.
const ONCE: [Step; 2] = [Step::Kill, Step::Disk];

/// All kills of one system precede those of the next, so this figure has no ratio within a round.
const PAUSE: &str = "pause after kill -9, ms";

/// What runs on one new cluster.
struct Visit<'a> {
    system: &'a System,
    round: usize,
    steps: Vec<Step>,
}

/// The runs with one number of members and of shards.
struct Series<'a> {
    args: &'a MemberArgs,
    cores: &'a [usize],
    members: usize,
    shards: usize,
    runs: Vec<(Case<'a>, Run)>,
    /// The figures of all steps but the calls.
    figures: Measurements,
}

/// Prints a `RESULT` line for each run, and the medians after each number of shards.
pub(super) fn run(args: &MemberArgs, progress: &Progress) -> Result<()> {
    let (systems, cores, scratch) = (args.systems()?, affinity::allowed()?, Scratch::new(&args.dir)?);
    let mut plan = Vec::new();
    for &members in args.members() {
        for &shards in &args.shards {
            plan.push((members, shards, visits(&systems, &args.steps(shards), args.rounds())));
        }
    }
    let all = plan.iter().map(|(_, _, visits)| visits.len()).sum();
    ensure!(all > 0, "only raftring-member has the load disk: add member to --systems");
    let (mut out, began) = (Output::standard(), Instant::now());
    let (mut done, mut failed, mut abouts) = (0, 0, BTreeSet::new());
    for (members, shards, visits) in plan {
        let mut figures =
            Measurements::new("other figures", systems.iter().map(|system| (OWN, system.name.as_str())));
        figures.unranked.push(PAUSE.to_owned());
        let mut series = Series { args, cores: &cores, members, shards, runs: Vec::new(), figures };
        for visit in visits {
            let name = format!("{}, {members} members, {shards} shards", visit.system.name);
            progress.step(done, all, began.elapsed(), &name);
            let mut lines = Vec::new();
            let outcome = series.visit(&visit, scratch.path(), &mut lines);
            progress.clear();
            out.write_all(&lines)?;
            match outcome {
                Ok(about) => abouts.extend(about),
                Err(error) => {
                    signals::check()?;
                    writeln!(out, "FAILED: {name}: {error:#}")?;
                    failed += 1;
                }
            }
            done += 1;
        }
        series.print(&systems, &mut out)?;
    }
    super::print_origin(&mut out, args, &cores, abouts.iter())?;
    super::end(out, args, &scratch, failed)
}

/// Another system is the first in each round.
fn visits<'a>(systems: &'a [System], steps: &[Step], rounds: usize) -> Vec<Visit<'a>> {
    let (once, repeated): (Vec<_>, Vec<_>) = steps.iter().partition(|step| ONCE.contains(step));
    let mut visits = Vec::new();
    for round in (1..=rounds).filter(|_| !repeated.is_empty()) {
        let order = systems.iter().cycle().skip(round - 1).take(systems.len());
        visits.extend(order.map(|system| Visit { system, round, steps: repeated.clone() }));
    }
    for step in once {
        let able = systems.iter().filter(|system| step != Step::Disk || system.name == OWN);
        visits.extend(able.map(|system| Visit { system, round: 1, steps: vec![step] }));
    }
    visits
}

impl<'a> Series<'a> {
    /// Returns what the system reports about itself.
    fn visit(&mut self, visit: &Visit<'a>, dir: &Path, out: &mut Vec<u8>) -> Result<Option<String>> {
        let mut system = visit.system.clone();
        if visit.steps == [Step::Disk] {
            system.name = DATABASE.to_owned();
        }
        let mut cluster =
            ReplicatedCluster::start(&system, self.members, Some(self.shards), dir.join("cluster"))?;
        cluster.probe()?;
        cluster.settle(Leaders::Anywhere)?;
        let about = cluster.about()?;
        for &step in &visit.steps {
            self.measure(&mut cluster, visit, step, out).map_err(|error| error.context(step))?;
        }
        Ok(about)
    }

    fn measure(
        &mut self,
        cluster: &mut ReplicatedCluster,
        visit: &Visit<'a>,
        step: Step,
        out: &mut Vec<u8>,
    ) -> Result<()> {
        let (system, round, duration) = (visit.system.name.as_str(), visit.round, self.args.duration());
        let (members, shards) = (self.members, self.shards);
        let head = format!("RESULT impl={system} mode={step} members={members} shards={shards}");
        match step {
            Step::Calls(load) => {
                cluster.rest(Leaders::Even)?;
                let run = Run { round, ..cluster.measure(load, duration, self.cores)? };
                let case = self.case(load, system);
                runs::print_result(out, case, run)?;
                self.runs.push((case, run));
            }
            Step::Idle => {
                let (cpu_percent, memory_mib) = cluster.idle(duration)?;
                writeln!(
                    out,
                    "{head} round={round} cpu_percent={cpu_percent:.2} memory_mib={memory_mib:.1}"
                )?;
                self.figures.add(system, round, "CPU time of an idle process, % of a core", cpu_percent);
                self.figures.add(system, round, "memory of an idle process, MiB", memory_mib);
            }
            Step::Fill => {
                let (applied, _) = self.write(cluster, FILL_BYTES)?;
                writeln!(out, "{head} round={round} bytes={applied}")?;
            }
            Step::Restart => {
                let seconds = cluster.restart()?.as_secs_f64();
                writeln!(out, "{head} round={round} restart_s={seconds:.3}")?;
                self.figures.add(system, round, "restart until every shard has taken a write, s", seconds);
            }
            Step::Kill => {
                for round in 1..=self.args.kills() {
                    let (pause, led) = cluster.kill()?;
                    let pause_ms = pause.as_secs_f64() * 1e3;
                    writeln!(out, "{head} round={round} pause_ms={pause_ms:.1} led={led}")?;
                    self.figures.add(system, round, PAUSE, pause_ms);
                }
            }
            Step::Disk => {
                let warmup = self.disk_bytes_per_byte(cluster, DISK_WARMUP_BYTES)?;
                let ratio = self.disk_bytes_per_byte(cluster, DISK_BYTES)?;
                writeln!(out, "{head} round={round} bytes_per_byte={ratio:.3} in_warmup={warmup:.3}")?;
                self.figures.add(system, round, "bytes written for each byte of the user's", ratio);
            }
        }
        Ok(())
    }

    /// Leaves dirty pages to the kernel.
    fn disk_bytes_per_byte(&self, cluster: &ReplicatedCluster, bytes: u64) -> Result<f64> {
        let (applied, written) = self.write(cluster, bytes)?;
        Ok(written / applied as f64)
    }

    /// Writes at least `bytes`. Returns the bytes that each process has applied meanwhile, and those that it has written to the disk.
    fn write(&self, cluster: &ReplicatedCluster, bytes: u64) -> Result<(u64, f64)> {
        let (applied_before, written_before) = cluster.bytes()?;
        loop {
            cluster.measure(BULK_LOAD.spread_over(self.shards), BULK_LOAD_DURATION, self.cores)?;
            let (applied, written) = cluster.bytes()?;
            if applied >= applied_before + bytes {
                return Ok((applied - applied_before, written - written_before));
            }
        }
    }

    const fn case(&self, load: Load, system: &'a str) -> Case<'a> {
        Case { members: self.members, shards: Some(self.shards), load, system }
    }

    fn print(self, systems: &'a [System], out: &mut impl Write) -> Result<()> {
        writeln!(out, "\nWith {} members and {} shards:", self.members, self.shards)?;
        let steps = self.args.steps(self.shards);
        let after_fill = steps.iter().skip_while(|step| **step != Step::Fill).skip(1);
        let after_fill: Vec<_> =
            after_fill.filter(|step| !ONCE.contains(step)).map(Step::to_string).collect();
        if !after_fill.is_empty() {
            writeln!(out, "After {} MB of writes: {}.", FILL_BYTES / 1_000_000, after_fill.join(", "))?;
        }
        let loads = steps.into_iter().filter_map(Step::load);
        let cases = loads.flat_map(|load| systems.iter().map(move |system| (load, &system.name)));
        let cases: Vec<_> = cases.map(|(load, system)| self.case(load, system)).collect();
        if !cases.is_empty() {
            runs::print(out, &cases, &self.runs)?;
        }
        if !self.figures.is_empty() {
            writeln!(out, "\n{}", self.figures)?;
        }
        Ok(writeln!(out)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rounds_are_interleaved_and_long_loads_run_once() {
        let systems = [OWN, "other"].map(|name| System { name: name.into(), program: name.into() });
        let visits = visits(&systems, &[Step::Disk, Step::Idle, Step::Kill, Step::Restart], 2);
        let describe = |visit: &Visit<'_>| format!("{} {:?}", visit.system.name, visit.steps);
        let expected = [
            "member [Idle, Restart]",
            "other [Idle, Restart]",
            "other [Idle, Restart]",
            "member [Idle, Restart]",
            "member [Disk]",
            "member [Kill]",
            "other [Kill]",
        ];
        assert_eq!(visits.iter().map(describe).collect::<Vec<_>>(), expected);
    }
}
