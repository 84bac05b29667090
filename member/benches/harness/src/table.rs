//! `RESULT` lines and the table of medians.

use std::fmt;
use std::io::{self, Write};

use super::args::{Load, OWN};
use raftring_perf::results::origin::ALLOCATOR_NOTE;
use raftring_perf::results::ratio::{Ratio, digits};
use raftring_perf::results::result_line::is_reliable;
use raftring_perf::results::spread::Spread;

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

/// Prints a row for each case that has runs.
pub(super) fn print(out: &mut impl Write, cases: &[Case<'_>], runs: &[(Case<'_>, Run)]) -> io::Result<()> {
    writeln!(out, "\nMedians of all runs, also of disturbed ones. {ALLOCATOR_NOTE}")?;
    for group in cases.chunk_by(|a, b| (a.members, a.load) == (b.members, b.load)) {
        let title = format!("{} members, {}", group[0].members, group[0].load);
        let rate = if group[0].load.size.is_some() { "writes/s" } else { "reads/s" };
        writeln!(out)?;
        print_row(
            out,
            [
                &title,
                rate,
                "[min..max]",
                "cpu us",
                "p50 ms",
                "p99 ms",
                "snapshots",
                "disturbed",
                "steal %",
                "member/this",
            ],
        )?;
        let own = rates(&runs_of(Case { system: OWN, ..group[0] }, runs));
        for &case in group {
            let runs = runs_of(case, runs);
            let Some(rate) = spread(&runs, |run| run.calls_per_s) else { continue };
            let median = |figure| spread(&runs, figure).map_or(String::new(), |spread| digits(spread.median));
            let rough = if runs.iter().all(|run| is_reliable(99.0, run.samples)) { "" } else { "~" };
            let ratio = Ratio::by_round(&own, &rates(&runs)).filter(|_| case.system != OWN);
            print_row(
                out,
                [
                    &format!("  {}", case.system),
                    &format!("{:.0}", rate.median),
                    &format!("[{:.0}..{:.0}]", rate.min, rate.max),
                    &median(|run| run.cpu_us_per_call),
                    &median(|run| run.p50_us / 1e3),
                    &format!("{rough}{}", median(|run| run.p99_us / 1e3)),
                    &runs.iter().map(|run| run.snapshots).sum::<u64>().to_string(),
                    &format!("{} of {}", runs.iter().filter(|run| run.is_disturbed).count(), runs.len()),
                    &format!("{:.0}", runs.iter().map(|run| run.steal_percent).fold(0.0, f64::max)),
                    &ratio.map_or(String::new(), |ratio| ratio.to_string()),
                ],
            )?;
        }
    }
    writeln!(
        out,
        "\ncpu us: all processes, a call. ~: under 1,000 samples. snapshots: the leader's, in all runs."
    )?;
    writeln!(
        out,
        "disturbed: runs with steal time or other programs. steal %: of the duration, in the worst run."
    )
}

fn print_row(
    out: &mut impl Write,
    [name, rate, range, cpu, p50, p99, snapshots, disturbed, steal, ratio]: [&str; 10],
) -> io::Result<()> {
    let figures = format!("{name:<25}{rate:>9} {range:<19}{cpu:>7}{p50:>8}{p99:>8}{snapshots:>10}");
    writeln!(out, "{}", format!("{figures}{disturbed:>10}{steal:>8}  {ratio}").trim_end())
}

pub(super) fn runs_of(case: Case<'_>, runs: &[(Case<'_>, Run)]) -> Vec<Run> {
    runs.iter().filter(|(of, _)| *of == case).map(|(_, run)| *run).collect()
}

/// The rate in each round.
fn rates(runs: &[Run]) -> Vec<(usize, f64)> {
    runs.iter().map(|run| (run.round, run.calls_per_s)).collect()
}

fn spread(runs: &[Run], figure: fn(&Run) -> f64) -> Option<Spread> {
    Spread::of(runs.iter().map(figure).collect())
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
        assert!(text.contains("member 80 [10..100] 0.00 0.00 ~0.00 0 1 of 3 30 other"), "{text}");
        assert!(
            text.contains("other 35 [20..50] 0.00 0.00 ~0.00 0 2 of 2 9 3.00 x [2.00..4.00] unclear"),
            "{text}"
        );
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
