//! All figures of a load, with the ratios of raftring to the other programs.

use std::io::Write;

use anyhow::Result;

use super::sweep;
use crate::results::measurements::Measurements;
use crate::results::origin::ALLOCATOR_NOTE;
use crate::results::ratio::RATIO_NOTE;
use crate::results::report::{OWN_NAME, Report, print_percentiles};
use crate::results::result_line::ResultLine;
use crate::results::saved::{self, Load};

pub(crate) const PROPOSALS: &str = "proposals k/s";
pub(crate) const MESSAGES: &str = "messages k/s";
pub(crate) const PAYLOAD: &str = "payload MB/s";
pub(crate) const CPU: &str = "cpu ns/msg";
pub(crate) const P50: &str = "p50 us";
const SAMPLES: &str = "samples";

type Figure = (&'static str, fn(&ResultLine) -> Option<f64>);

const FIGURES: [Figure; 12] = [
    (MESSAGES, |r| Some(r.msgs_per_s / 1e3)),
    (PROPOSALS, |r| Some(sweep::acked(r)? / 1e3)),
    (PAYLOAD, |r| Some(r.bytes_per_s / 1e6)),
    (CPU, sweep::cpu),
    (SAMPLES, |r| Some(r.samples? as f64)),
    (P50, |r| r.p50_us),
    ("p99 us", |r| r.p99_us),
    ("p99.9 us", |r| r.p999_us),
    ("max us", |r| r.max_us),
    ("wait max us", |r| r.wait_max_us),
    ("share min %", |r| Some(r.share_min? * 100.0)),
    ("dropped", |r| Some(r.dropped as f64)),
];

/// Returns the figures of all runs of a load.
#[must_use]
pub fn of(load: &Load<'_>) -> Measurements {
    let baselines = load.programs.iter().filter(|(_, runs)| saved::can_pair(load.runs(OWN_NAME), runs));
    let mut measurements =
        Measurements::new(&load.name, baselines.map(|(name, _)| (OWN_NAME, name.as_str())));
    measurements.unranked.push(SAMPLES.to_owned());
    for (name, figure) in FIGURES {
        for (program, runs) in &load.programs {
            for (round, value) in saved::rounds(runs, figure) {
                measurements.add(program, round, name, value);
            }
        }
    }
    measurements
}

/// Prints each load: a table, and the percentiles of the median round.
pub fn print(out: &mut impl Write, reports: &[Report]) -> Result<()> {
    for load in saved::by_load(reports) {
        writeln!(out, "\n{}", of(&load))?;
        load.warnings().iter().try_for_each(|line| writeln!(out, "{line}"))?;
        for (name, runs) in load.programs.iter().filter(|_| !load.name.starts_with("floor")) {
            writeln!(out, "  {name}")?;
            print_percentiles(out, "latency", &median_run(runs).percentiles_us)?;
        }
    }
    Ok(writeln!(out, "\nFigures are the median [min..max] of all rounds. {ALLOCATOR_NOTE}\n{RATIO_NOTE}")?)
}

/// The run with the median p50, of at least one.
#[must_use]
pub fn median_run<'a>(runs: &[&'a Report]) -> &'a Report {
    let p50 = |run: &Report| run.result.p50_us.unwrap_or_default();
    let mut runs = runs.to_vec();
    runs.sort_by(|a, b| p50(a).total_cmp(&p50(b)));
    runs[runs.len() / 2]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::results::saved::tests::runs;

    fn text(reports: &[Report]) -> String {
        let mut out = Vec::new();
        print(&mut out, reports).expect("memory takes everything");
        Vec::from_iter(String::from_utf8_lossy(&out).split_whitespace()).join(" ")
    }

    #[test]
    fn a_comparison_divides_ours_by_the_rivals_whoever_began() {
        let rates = [("b", 100_000), ("a", 500_000), (OWN_NAME, 4_000_000)];
        let text = text(&rates.map(|(program, rate)| runs(program, "push", &[rate])).concat());
        let expected =
            "raftring a b raftring / a raftring / b messages k/s 4000 500 100 8.00 x unclear 40.0 x unclear";
        assert!(text.contains(expected), "{text}");
    }

    #[test]
    fn samples_have_no_ratio() {
        let mut reports = [runs(OWN_NAME, "push", &[1]), runs("a", "push", &[1])].concat();
        reports.iter_mut().for_each(|run| run.result.samples = Some(70));
        assert!(text(&reports).contains("samples 70.0 70.0 p50 us"), "{}", text(&reports));
    }
}
