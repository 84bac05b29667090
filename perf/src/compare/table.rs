//! Medians, spreads and ratios.

use std::io::Write;

use anyhow::Result;

use crate::results::origin::ALLOCATOR_NOTE;
use crate::results::ratio::RATIO_NOTE;
use crate::results::report::{OWN_NAME, Report, print_percentiles};
use crate::results::result_line::ResultLine;
use crate::results::saved::{self, Load};
use crate::results::spread::Spread;

/// A compared figure with its scale.
pub type Figure = (&'static str, fn(&ResultLine) -> Option<f64>);

const SAMPLES: &str = "samples";

/// The figures of tables, also on the page.
pub const FIGURES: [Figure; 11] = [
    ("messages k/s", |r| Some(r.msgs_per_s / 1e3)),
    ("payload MB/s", |r| Some(r.bytes_per_s / 1e6)),
    ("cpu ns/msg", |r| Some(r.all_cpu_ns_per_msg())),
    (SAMPLES, |r| Some(r.samples? as f64)),
    ("p50 us", |r| r.p50_us),
    ("p99 us", |r| r.p99_us),
    ("p99.9 us", |r| r.p999_us),
    ("max us", |r| r.max_us),
    ("wait max us", |r| r.wait_max_us),
    ("share min %", |r| Some(r.share_min? * 100.0)),
    ("dropped", |r| Some(r.dropped as f64)),
];

/// The width of a column of ratios.
const RATIO: usize = 27;

/// Prints each load: a table, and the percentiles of the median round.
pub fn print(out: &mut impl Write, reports: &[Report]) -> Result<()> {
    for load in saved::by_load(reports) {
        print_table(out, &load)?;
        if !load.name.starts_with("floor") {
            print_histograms(out, &load)?;
        }
    }
    writeln!(out, "\n{RATIO_NOTE}")?;
    Ok(())
}

fn print_table(out: &mut impl Write, load: &Load<'_>) -> Result<()> {
    writeln!(out, "\n== {}\n{ALLOCATOR_NOTE}", load.name)?;
    load.warnings().iter().try_for_each(|line| writeln!(out, "{line}"))?;
    write!(out, "{:<14}", "")?;
    for (name, reports) in &load.programs {
        let title = match reports.len() {
            1 => name.clone(),
            runs => format!("{name}, median of {runs} [min..max]"),
        };
        write!(out, " | {title:<33}")?;
    }
    for (name, _) in baselines(load) {
        write!(out, " | {:<RATIO$}", format!("raftring / {name}"))?;
    }
    writeln!(out)?;
    for (name, figure) in FIGURES {
        write!(out, "{name:<14}")?;
        for (_, runs) in &load.programs {
            write!(out, " | {:<33}", saved::spread(runs, figure).map_or_else(|| "-".to_owned(), show))?;
        }
        for (_, runs) in baselines(load) {
            write!(out, " | {:<RATIO$}", show_ratio(load, runs, (name, figure)))?;
        }
        writeln!(out)?;
    }
    Ok(())
}

/// The ratio of raftring to a `baseline`. The number of samples has none, because it is no measure of performance.
#[must_use]
pub fn show_ratio(load: &Load<'_>, baseline: &[&Report], (name, figure): Figure) -> String {
    if name == SAMPLES { String::new() } else { saved::show_ratio(load.runs(OWN_NAME), baseline, figure) }
}

/// The programs that raftring is compared with. The variants of the floor are not compared with each other.
#[must_use]
pub fn baselines<'a, 'r>(load: &'a Load<'r>) -> &'a [(String, Vec<&'r Report>)] {
    match &load.programs[..] {
        [(name, _), others @ ..] if name == OWN_NAME => others,
        _ => &[],
    }
}

fn print_histograms(out: &mut impl Write, load: &Load<'_>) -> Result<()> {
    for (name, runs) in &load.programs {
        writeln!(out, "  {name}")?;
        print_percentiles(out, "latency", &median_run(runs).percentiles_us)?;
    }
    Ok(())
}

/// The run with the median p50, of at least one.
#[must_use]
pub fn median_run<'a>(runs: &[&'a Report]) -> &'a Report {
    let p50 = |run: &Report| run.result.p50_us.unwrap_or_default();
    let mut runs = runs.to_vec();
    runs.sort_by(|a, b| p50(a).total_cmp(&p50(b)));
    runs[runs.len() / 2]
}

/// The median, and the range if there is one.
#[must_use]
pub fn show(spread: Spread) -> String {
    let Spread { median, min, max, .. } = spread;
    if min == max { format!("{median:>10.1}") } else { format!("{median:>10.1} [{min:.1}..{max:.1}]") }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(line: &str) -> Report {
        Report::from(line.parse::<ResultLine>().expect("a valid line"))
    }

    #[test]
    fn a_comparison_divides_ours_by_the_rivals_whoever_began() {
        let rival = crate::results::result_line::tests::LINE;
        let own = rival.replace("impl=go-rafthttp", "impl=raftring").replace("=500000", "=4000000");
        let slow = rival.replace("=500000", "=100000");
        let reports = [report(&slow.replace("go-rafthttp", "tcp-tokio")), report(rival), report(&own)];
        let mut out = Vec::new();
        print(&mut out, &reports).expect("memory takes everything");
        let text = String::from_utf8(out).expect("it is text");
        assert!(text.contains("4000.0  "), "{text}");
        assert!(text.contains("| raftring / go-rafthttp      | raftring / tcp-tokio"), "{text}");
        assert!(text.contains("| 8.00 x unclear              | 40.0 x unclear"), "{text}");
        // Missing measurements are marked.
        assert!(text.contains("p99.9 us       | -"), "{text}");
    }

    #[test]
    fn samples_have_no_ratio() {
        let rival = format!("{} samples=7", crate::results::result_line::tests::LINE);
        let mut out = Vec::new();
        print(&mut out, &[report(&rival), report(&rival.replace("go-rafthttp", OWN_NAME))])
            .expect("memory takes everything");
        let text = String::from_utf8_lossy(&out);
        let row = text.lines().find(|line| line.starts_with(SAMPLES)).expect("it has a row");
        assert!(row.contains("7.0") && !row.contains(" x"), "{row}");
    }
}
