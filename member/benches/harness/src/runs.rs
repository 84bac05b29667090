//! The runs of calls: their `RESULT` lines, and their figures.

use std::fmt;
use std::io::{self, Write};

use super::args::{Load, OWN};
use raftring_perf::results::measurements::Measurements;
use raftring_perf::results::origin::ALLOCATOR_NOTE;
use raftring_perf::results::result_line::is_reliable;

const CPU: &str = "cpu us";
const P99: &str = "p99 ms";

/// What is measured.
#[derive(Clone, Copy, PartialEq)]
pub(super) struct Case<'a> {
    pub(super) members: usize,
    pub(super) shards: Option<usize>,
    pub(super) load: Load,
    pub(super) system: &'a str,
}

/// One measurement.
#[derive(Clone, Copy, Default)]
pub(super) struct Run {
    /// Counted from 1.
    pub(super) round: usize,
    pub(super) calls_per_s: f64,
    pub(super) samples: u64,
    pub(super) p50_us: f64,
    pub(super) p99_us: f64,
    /// Of all processes of the cluster, with the load.
    pub(super) cpu_us_per_call: f64,
    /// At the leaders.
    pub(super) snapshots: u64,
    /// It is unknown in a short run.
    pub(super) others_percent: Option<f64>,
    /// The steal time of all CPUs, in percent of the duration.
    pub(super) steal_percent: f64,
    /// By steal time or other programs.
    pub(super) is_disturbed: bool,
}

impl fmt::Display for Case<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}, {} members, {}", self.system, self.members, self.load)
    }
}

pub(super) fn print_result(out: &mut impl Write, case: Case<'_>, run: Run) -> io::Result<()> {
    let Case { members, shards, load, system } = case;
    write!(out, "RESULT impl={system} mode={} members={members} in_flight={}", load.mode(), load.in_flight)?;
    write!(out, " size={} round={} calls_per_s={:.0}", load.size.unwrap_or(0), run.round, run.calls_per_s)?;
    write!(
        out,
        " p50_us={:.1} p99_us={:.1} cpu_us_per_call={:.2}",
        run.p50_us, run.p99_us, run.cpu_us_per_call
    )?;
    write!(out, " samples={}", run.samples)?;
    let others = run.others_percent.map_or_else(|| "-".to_owned(), |percent| format!("{percent:.0}"));
    write!(out, " snapshots={} others_percent={others} disturbed={}", run.snapshots, run.is_disturbed)?;
    shards.iter().try_for_each(|shards| write!(out, " shards={shards}"))?;
    writeln!(out, " steal_percent={:.0}", run.steal_percent)
}

/// Prints a table for each load that has runs.
pub(super) fn print(out: &mut impl Write, cases: &[Case<'_>], runs: &[(Case<'_>, Run)]) -> io::Result<()> {
    writeln!(
        out,
        "\nFigures are the median [min..max] of all runs, also of disturbed ones. {ALLOCATOR_NOTE}"
    )?;
    for group in cases.chunk_by(|a, b| (a.members, a.load) == (b.members, b.load)) {
        let title = format!("{} members, {}", group[0].members, group[0].load);
        let mut measurements = Measurements::new(title, group.iter().map(|case| (OWN, case.system)));
        measurements.unranked = vec![CPU.to_owned(), P99.to_owned()];
        let mut notes = String::new();
        for &case in group {
            let runs = Vec::from_iter(runs.iter().filter(|(of, _)| *of == case).map(|(_, run)| *run));
            runs.iter().for_each(|run| add(&mut measurements, case, run));
            notes.extend(note(case.system, &runs));
        }
        if !measurements.is_empty() {
            write!(out, "\n{measurements}\n{notes}")?;
        }
    }
    writeln!(out, "\n{CPU}: all processes, for one call. A p99 needs 1,000 samples.")
}

fn add(measurements: &mut Measurements, case: Case<'_>, run: &Run) {
    let mut add = |figure, value| measurements.add(case.system, run.round, figure, value);
    add(if case.load.size.is_some() { "writes/s" } else { "reads/s" }, run.calls_per_s);
    add(CPU, run.cpu_us_per_call);
    add("p50 ms", run.p50_us / 1e3);
    if is_reliable(99.0, run.samples) {
        add(P99, run.p99_us / 1e3);
    }
}

/// A line on what has slowed the runs of a system; `None` if nothing has.
fn note(system: &str, runs: &[Run]) -> Option<String> {
    let snapshots: u64 = runs.iter().map(|run| run.snapshots).sum();
    let disturbed = runs.iter().filter(|run| run.is_disturbed).count();
    let steal_percent = runs.iter().map(|run| run.steal_percent).fold(0.0, f64::max);
    (snapshots > 0 || disturbed > 0).then(|| {
        format!(
            "{system}: {snapshots} snapshots at the leader, {disturbed} of {} runs disturbed, steal time up to {steal_percent:.0} %\n",
            runs.len()
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn disturbed_runs_count_and_a_failed_run_leaves_its_round_out_of_the_ratio() {
        let cases = [OWN, "other"].map(|system| Case {
            members: 3,
            shards: None,
            load: Load { in_flight: 1, size: None, has_writer: false },
            system,
        });
        let run = |at: usize, round, calls_per_s, steal_percent| {
            let is_disturbed = steal_percent > 0.0;
            (cases[at], Run { round, calls_per_s, steal_percent, is_disturbed, ..Run::default() })
        };
        let own = [run(0, 1, 10.0, 30.0), run(0, 2, 80.0, 0.0), run(0, 3, 100.0, 0.0)];
        let other = [run(1, 2, 20.0, 9.0), run(1, 3, 50.0, 5.0)];
        let mut out = Vec::new();
        print(&mut out, &cases, &[&own[..], &other].concat()).expect("memory takes everything");
        let text = String::from_utf8_lossy(&out).split_whitespace().collect::<Vec<_>>().join(" ");
        for expected in [
            "reads/s 80.0 [10.0..100] 35.0 [20.0..50.0] 3.00 x [2.00..4.00] unclear",
            "member: 0 snapshots at the leader, 1 of 3 runs disturbed, steal time up to 30 %",
            "other: 0 snapshots at the leader, 2 of 2 runs disturbed, steal time up to 9 %",
        ] {
            assert!(text.contains(expected), "{expected}: {text}");
        }
    }

    #[test]
    fn an_unknown_share_of_other_programs_is_a_dash() {
        let load = Load { in_flight: 1, size: None, has_writer: false };
        let case = Case { members: 3, shards: None, load, system: OWN };
        for (others_percent, expected) in [(None, " others_percent=- "), (Some(0.0), " others_percent=0 ")] {
            let mut out = Vec::new();
            print_result(&mut out, case, Run { others_percent, ..Run::default() })
                .expect("memory takes everything");
            assert!(String::from_utf8_lossy(&out).contains(expected), "{expected}");
        }
    }
}
