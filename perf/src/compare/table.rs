//! Medians, spreads and ratios.

use std::io::Write;

use anyhow::Result;

use super::suite::Case;
use crate::results::report::OWN_NAME;
use crate::results::report::{Report, RunName, print_percentiles};
use crate::results::result_line::ResultLine;
use crate::results::spread::Spread;

/// A compared figure with its scale.
type Figure = (&'static str, fn(&ResultLine) -> Option<f64>);

const FIGURES: [Figure; 10] = [
    ("messages k/s", |r| Some(r.msgs_per_s / 1e3)),
    ("payload MB/s", |r| Some(r.bytes_per_s / 1e6)),
    ("cpu ns/msg", |r| Some(r.cpu_ns_per_msg)),
    ("p50 us", |r| r.p50_us),
    ("p99 us", |r| r.p99_us),
    ("p99.9 us", |r| r.p999_us),
    ("max us", |r| r.max_us),
    ("wait max us", |r| r.wait_max_us),
    ("share min %", |r| Some(r.share_min? * 100.0)),
    ("dropped", |r| Some(r.dropped as f64)),
];

/// All runs of one case.
pub struct Row {
    /// The load.
    pub case: Case,
    /// The programs and their reports from each round.
    runs: Vec<(String, Vec<Report>)>,
}

impl Row {
    /// No runs yet.
    #[must_use]
    pub fn new(case: Case) -> Self {
        Self { case, runs: Vec::new() }
    }

    /// Adds the reports of `player` from one round. Reports of the baseline are distinguished by mode and way
    /// of waiting.
    pub fn add(&mut self, player: &str, reports: Vec<Report>) {
        for mut report in reports {
            let r = &report.result;
            let name = if player == "floor" { format!("{} {}", r.mode, r.host) } else { player.to_owned() };
            report.run = Some(RunName { program: name.clone(), load: self.case.name.clone() });
            match self.runs.iter_mut().find(|(known, _)| *known == name) {
                Some((_, runs)) => runs.push(report),
                None => self.runs.push((name, vec![report])),
            }
        }
        // The order in the first round must not determine which program is the reference.
        if player != "floor" {
            self.runs.sort_by(|(a, _), (b, _)| (a != OWN_NAME, a).cmp(&(b != OWN_NAME, b)));
        }
    }

    /// The reports of all programs.
    pub fn reports(&self) -> impl Iterator<Item = &Report> {
        self.runs.iter().flat_map(|(_, reports)| reports)
    }

    fn spread(&self, player: usize, figure: fn(&ResultLine) -> Option<f64>) -> Option<Spread> {
        let (_, reports) = self.runs.get(player)?;
        Spread::of(reports.iter().filter_map(|report| figure(&report.result)).collect())
    }
}

/// Prints the baselines and then each case: a table and the histograms of the median round.
pub fn print(out: &mut impl Write, floors: &[Row], rows: &[Row]) -> Result<()> {
    for row in floors {
        print_row(out, row)?;
    }
    for row in rows {
        print_row(out, row)?;
        print_histograms(out, row)?;
    }
    Ok(())
}

fn print_row(out: &mut impl Write, row: &Row) -> Result<()> {
    writeln!(out, "\n== {}", row.case.name)?;
    write!(out, "{:<14}", "")?;
    for (name, reports) in &row.runs {
        let title = match reports.len() {
            1 => name.clone(),
            runs => format!("{name}, median of {runs} [min..max]"),
        };
        write!(out, " | {title:<33}")?;
    }
    // The variants of the baseline are not compared with each other.
    let rivals =
        if row.runs.first().is_some_and(|(name, _)| name == OWN_NAME) { &row.runs[1..] } else { &[] };
    for (name, _) in rivals {
        write!(out, " | raftring / {name}")?;
    }
    writeln!(out)?;
    for (name, figure) in FIGURES {
        write!(out, "{name:<14}")?;
        let spreads: Vec<Option<Spread>> = (0..row.runs.len()).map(|p| row.spread(p, figure)).collect();
        for spread in &spreads {
            write!(out, " | {:<33}", spread.map_or("-".to_owned(), show))?;
        }
        for ((name, _), rival) in rivals.iter().zip(spreads.iter().skip(1)) {
            let ratio = match (spreads[0], rival) {
                (Some(own), Some(rival)) => show_ratio(own.median, rival.median),
                _ => "-".to_owned(),
            };
            write!(out, " | {ratio:<width$}", width = "raftring / ".len() + name.len())?;
        }
        writeln!(out)?;
    }
    Ok(())
}

fn print_histograms(out: &mut impl Write, row: &Row) -> Result<()> {
    for (name, reports) in &row.runs {
        let mut by_median: Vec<&Report> = reports.iter().collect();
        by_median.sort_by(|a, b| a.result.msgs_per_s.total_cmp(&b.result.msgs_per_s));
        if let Some(report) = by_median.get(by_median.len() / 2) {
            writeln!(out, "  {name}")?;
            print_percentiles(out, "latency", &report.percentiles_us)?;
        }
    }
    Ok(())
}

fn show(spread: Spread) -> String {
    let Spread { median, min, max } = spread;
    if min == max { format!("{median:>10.1}") } else { format!("{median:>10.1} [{min:.1}..{max:.1}]") }
}

fn show_ratio(own: f64, rival: f64) -> String {
    if rival == 0.0 { "-".to_owned() } else { format!("{:>6.2} x", own / rival) }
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
        let mut row = Row::new(Case { name: "push".to_owned(), flags: Vec::new() });
        row.add("tcp-tokio", vec![report(&slow)]);
        row.add("go-rafthttp", vec![report(rival)]);
        row.add("raftring", vec![report(&own)]);
        let mut out = Vec::new();
        print_row(&mut out, &row).expect("memory takes everything");
        let text = String::from_utf8(out).expect("it is text");
        assert!(text.contains("4000.0  "), "{text}");
        assert!(text.contains("| raftring / go-rafthttp | raftring / tcp-tokio\n"), "{text}");
        assert!(text.contains("|   8.00 x               |  40.00 x"), "{text}");
        // Missing measurements are marked.
        assert!(text.contains("p99.9 us       | -"), "{text}");
    }
}
