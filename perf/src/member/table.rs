//! `RESULT` lines and the table of medians.

use std::fmt;
use std::io::{self, Write};

use super::args::{Load, OWN};
use crate::results::result_line::is_reliable;
use crate::results::spread::Spread;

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
    pub(super) calls_per_s: f64,
    pub(super) samples: u64,
    pub(super) p50_us: f64,
    pub(super) p99_us: f64,
    /// Of all processes of the cluster, with the load.
    pub(super) cpu_us_per_call: f64,
    /// At the leaders.
    pub(super) snapshots: u64,
    pub(super) others_percent: f64,
    /// By steal time or other programs.
    pub(super) is_disturbed: bool,
}

impl fmt::Display for Case<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}, {} members, {}", self.system, self.members, self.load)
    }
}

pub(super) fn print_result(out: &mut impl Write, case: Case<'_>, round: usize, run: Run) -> io::Result<()> {
    let Case { members, shards, load, system } = case;
    write!(out, "RESULT impl={system} mode={} members={members} in_flight={}", load.mode(), load.in_flight)?;
    write!(out, " size={} round={round} calls_per_s={:.0}", load.size.unwrap_or(0), run.calls_per_s)?;
    write!(
        out,
        " p50_us={:.1} p99_us={:.1} cpu_us_per_call={:.2}",
        run.p50_us, run.p99_us, run.cpu_us_per_call
    )?;
    write!(out, " samples={}", run.samples)?;
    write!(
        out,
        " snapshots={} others_percent={:.0} disturbed={}",
        run.snapshots, run.others_percent, run.is_disturbed
    )?;
    writeln!(out, "{}", shards.map_or(String::new(), |shards| format!(" shards={shards}")))
}

/// Prints a row for each case that has runs.
pub(super) fn print(out: &mut impl Write, cases: &[Case<'_>], runs: &[(Case<'_>, Run)]) -> io::Result<()> {
    for group in cases.chunk_by(|a, b| (a.members, a.load) == (b.members, b.load)) {
        let title = format!("{} members, {}", group[0].members, group[0].load);
        let rate = if group[0].load.size.is_some() { "writes/s" } else { "reads/s" };
        writeln!(out)?;
        print_row(
            out,
            [&title, rate, "[min..max]", "p50 ms", "p99 ms", "cpu us", "snapshots", "runs", "member/this"],
        )?;
        let own = spread(&counted_of(Case { system: OWN, ..group[0] }, runs), |run| run.calls_per_s);
        for &case in group {
            let runs = counted_of(case, runs);
            let Some(rate) = spread(&runs, |run| run.calls_per_s) else { continue };
            let median = |figure| spread(&runs, figure).map_or(String::new(), |spread| digits(spread.median));
            let mark = if runs.iter().any(|run| run.is_disturbed) { "*" } else { "" };
            let rough = if runs.iter().all(|run| is_reliable(99.0, run.samples)) { "" } else { "~" };
            let own = own.filter(|_| case.system != OWN);
            print_row(
                out,
                [
                    &format!("  {}", case.system),
                    &format!("{:.0}", rate.median),
                    &format!("[{:.0}..{:.0}]", rate.min, rate.max),
                    &median(|run| run.p50_us / 1e3),
                    &format!("{rough}{}", median(|run| run.p99_us / 1e3)),
                    &median(|run| run.cpu_us_per_call),
                    &runs.iter().map(|run| run.snapshots).sum::<u64>().to_string(),
                    &format!("{mark}{}", runs.len()),
                    &own.map_or(String::new(), |own| format!("{:.2} x", own.median / rate.median)),
                ],
            )?;
        }
    }
    writeln!(
        out,
        "\nMedians. ~: under 1,000 samples. cpu us: all processes, a call. snapshots: the leader's, in all runs."
    )?;
    let disturbed = runs.iter().filter(|(_, run)| run.is_disturbed).count();
    writeln!(out, "Steal time or other programs disturbed {disturbed} of {} runs.", runs.len())?;
    if disturbed > 0 {
        writeln!(
            out,
            "These are dropped. A row with * counts them, because they are more than half: measure again."
        )?;
    }
    Ok(())
}

fn print_row(
    out: &mut impl Write,
    [name, rate, range, p50, p99, cpu, snapshots, runs, ratio]: [&str; 9],
) -> io::Result<()> {
    let row =
        format!("{name:<24}{rate:>9} {range:<19}{p50:>7}{p99:>8}{cpu:>8}{snapshots:>10}{runs:>5}{ratio:>12}");
    writeln!(out, "{}", row.trim_end())
}

/// The undisturbed runs of a case, or all if these are fewer than half.
pub(super) fn counted_of(case: Case<'_>, runs: &[(Case<'_>, Run)]) -> Vec<Run> {
    let runs: Vec<_> = runs.iter().filter(|(of, _)| *of == case).map(|(_, run)| *run).collect();
    let quiet: Vec<_> = runs.iter().filter(|run| !run.is_disturbed).copied().collect();
    if 2 * quiet.len() >= runs.len() { quiet } else { runs }
}

fn spread(runs: &[Run], figure: fn(&Run) -> f64) -> Option<Spread> {
    Spread::of(runs.iter().map(figure).collect())
}

pub(super) fn digits(value: f64) -> String {
    let decimals = usize::from(value < 100.0) + usize::from(value < 10.0);
    format!("{value:.decimals$}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn disturbed_runs_are_dropped_or_marked() {
        let cases = [OWN, "other"].map(|system| Case {
            members: 3,
            shards: None,
            load: Load { in_flight: 1, size: None, has_writer: false },
            system,
        });
        let run = |at: usize, calls_per_s, is_disturbed| {
            (cases[at], Run { calls_per_s, is_disturbed, ..Run::default() })
        };
        let own = [run(0, 1.0, true), run(0, 80.0, false), run(0, 100.0, false)];
        let other = [run(1, 20.0, true), run(1, 30.0, true), run(1, 70.0, false)];
        let mut out = Vec::new();
        print(&mut out, &cases, &[own, other].concat()).expect("memory takes everything");
        let text =
            String::from_utf8(out).expect("it is text").split_whitespace().collect::<Vec<_>>().join(" ");
        assert!(text.contains("member 90 [80..100] 0.00 ~0.00 0.00 0 2 other"), "{text}");
        assert!(text.contains("other 30 [20..70] 0.00 ~0.00 0.00 0 *3 3.00 x"), "{text}");
        assert!(text.contains("disturbed 3 of 6 runs"), "{text}");
    }
}
