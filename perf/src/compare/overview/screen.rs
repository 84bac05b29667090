//! The summary as text: a table and a histogram.

use std::io::Write;

use anyhow::Result;

use super::{Row, Summary, title};
use crate::compare::child;
use crate::compare::page::plot;
use crate::results::report::Report;
use crate::results::saved;

const COLUMNS: usize = 100;

/// The least width of the table's labels, and of its figures.
const LABEL: usize = 34;
const CELL: usize = 8;

/// Rows of the histogram. Each has twice the latency of the one before, and the last has all higher ones.
const BARS: usize = 6;

/// The length of a bar of 100 %.
const BAR: usize = 30;

/// The histogram starts where a program has this share of its latencies, so that a few fast ones do not take its rows.
const FIRST_BAR_MIN: f64 = 0.02;

/// Prints where the results are from, whether they were disturbed, and the fixed flags of the baselines.
pub fn print_origin(out: &mut impl Write, reports: &[Report]) -> Result<()> {
    for line in saved::origin(reports).into_iter().chain(child::notes(reports.iter().map(Report::program))) {
        writeln!(out, "{line:.COLUMNS$}")?;
    }
    Ok(())
}

/// Prints the table, its notes and the histogram, unless no run has succeeded.
pub fn print(out: &mut impl Write, summary: &Summary<'_>) -> Result<()> {
    if summary.blocks().is_empty() {
        return Ok(());
    }
    writeln!(out, "\n{}\n", table(summary, true).join("\n"))?;
    print_histogram(out, summary)?;
    summary.notes().iter().try_for_each(|note| writeln!(out, "{note}"))?;
    Ok(())
}

/// The table of the first round so far, to be shown while the others run.
#[must_use]
pub fn first_figures(summary: &Summary<'_>) -> Vec<String> {
    table(summary, false)
}

fn table(summary: &Summary<'_>, is_final: bool) -> Vec<String> {
    let head = summary.head();
    let line = |label: &str, row: &Row| {
        let mut line = format!("{label:<LABEL$}");
        for ([median, cpu], [title, _]) in row.cells.iter().zip(&head.cells) {
            line += &format!("  {median:>0$}{cpu:>CELL$}", title.len().max(CELL));
        }
        line.extend(row.verdict.iter().filter(|_| is_final).map(|verdict| format!("  {verdict}")));
        line
    };
    let mut lines = vec![line(if is_final { "" } else { "First round" }, &head)];
    for block in summary.blocks() {
        lines.push(block.title);
        lines.extend(block.rows.iter().map(|row| line(&format!("  {}", row.label), row)));
    }
    lines
}

/// The share of all latencies of `runs` up to `2^doublings` microseconds; `None` if they have none.
fn share_up_to(runs: &[&Report], doublings: i32) -> Option<f64> {
    let buckets = || runs.iter().flat_map(|run| &run.histogram_us);
    let all: u64 = buckets().map(|(_, count)| count).sum();
    let below: u64 = buckets().filter(|(us, _)| *us <= 2_f64.powi(doublings)).map(|(_, count)| count).sum();
    (all > 0).then(|| below as f64 / all as f64)
}

fn print_histogram(out: &mut impl Write, summary: &Summary<'_>) -> Result<()> {
    let (heading, runs) = summary.histogram();
    let is_reached =
        |doublings: &i32| runs.iter().any(|runs| share_up_to(runs, *doublings) >= Some(FIRST_BAR_MIN));
    let Some(first) = (0..u32::BITS as i32).find(is_reached) else { return Ok(()) };
    let mut print = |label: &str, cells: Vec<String>| {
        let cells: String =
            cells.iter().map(|cell| format!("  {cell:<0$}", BAR + "100.0 % ".len())).collect();
        writeln!(out, "{}", format!("{label:<16}{cells}").trim_end())
    };
    print(&heading, Vec::new())?;
    print("", summary.programs.iter().map(|program| title(program).to_owned()).collect())?;
    let last = first + BARS as i32 - 1;
    for doublings in first..=last {
        let cell = |runs: &&[&Report]| {
            let below = if doublings == first { 0.0 } else { share_up_to(runs, doublings - 1)? };
            let share = share_up_to(runs, if doublings == last { i32::MAX } else { doublings })? - below;
            Some(format!("{:>5.1} % {}", 100.0 * share, "#".repeat((share * BAR as f64).round() as usize)))
        };
        let (word, bound) = if doublings == last { ("above", last - 1) } else { ("up to", doublings) };
        let label = format!("  {word} {:>8}", plot::value(1e3 * 2_f64.powi(bound), true));
        print(&label, runs.iter().map(|runs| cell(runs).unwrap_or_else(|| "    -".to_owned())).collect())?;
    }
    Ok(writeln!(out)?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::compare::overview::PLAIN_TCP;
    use crate::compare::overview::tests::overview;
    use crate::results::origin::Origin;
    use crate::results::report::OWN_NAME;

    /// The screen with single spaces, after a check of its size.
    fn screen(reports: &[Report], rivals: &[&str]) -> String {
        let mut out = Vec::new();
        print_origin(&mut out, reports).expect("it fits into memory");
        print(&mut out, &Summary::new(reports, rivals)).expect("it fits into memory");
        let text = String::from_utf8(out).expect("it is text");
        assert!(text.lines().count() <= 45 && text.lines().all(|line| line.len() <= COLUMNS), "{text}");
        text.split(' ').filter(|word| !word.is_empty()).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn the_screen_ranks_each_row_and_has_a_histogram_of_both_programs() {
        let mut reports = overview(PLAIN_TCP);
        reports[2].origin =
            Some(Origin { cpu: "long ".repeat(30), others_percent: Some(60.0), ..Origin::default() });
        let text = screen(&reports, &[PLAIN_TCP]);
        for expected in [
            "took up to 60 % of the CPUs in 1 of 210 runs",
            "\ntcp-tokio always uses --spin never --driver epoll\n",
            "\n on tokio: requests/s, 8 clients 200 k* 3.80 us 100 k 3.80 us 2.00 x [1.90..9.00] faster\n",
            "\n 3 followers 200 k 3.80 us 100 k 3.80 us 2.00 x [1.90..9.00] faster\n",
            "\n 15 followers, owned, 16 entries 200 k 3.80 us 100 k 3.80 us 2.00 x [1.90..9.00] faster\n",
            "CPU\n 3 followers, idle, 2.60 k/s 200 us 76 % 100 us 38 % 0.50 x [0.11..0.53] slower\n",
            "\n up to 64 us 20.0 % ###### 20.0 % ######\n up to 128 us 0.0 % 79.0 % ########################\n",
            "\n above 1.02 ms 1.0 % 1.0 %\n",
        ] {
            assert!(text.contains(expected), "{expected}: {text}");
        }
    }

    #[test]
    fn a_baseline_that_is_missing_has_no_column_and_one_that_failed_has_no_figures() {
        let mut reports = overview(PLAIN_TCP);
        reports.retain(|run| run.program() == OWN_NAME);
        let alone = screen(&reports, &[]);
        assert!(alone.contains("\n 15 followers 200 k 3.80 us\n"), "{alone}");
        assert!(
            !alone.contains("plain TCP") && !alone.contains("unclear") && !alone.contains("loor"),
            "{alone}"
        );
        let failed = screen(&reports, &["mine"]);
        assert!(failed.contains("\n 15 followers 200 k 3.80 us - - unranked: no result\n"), "{failed}");
        assert_eq!(screen(&[], &["mine"]), "");
    }

    #[test]
    fn the_first_figures_only_grow() {
        let reports = overview(PLAIN_TCP);
        let after = |loads: usize| first_figures(&Summary::new(&reports[..10 * loads], &[PLAIN_TCP]));
        assert!((0..21).all(|loads| after(loads + 1).starts_with(&after(loads))));
        assert_eq!([after(1).len(), after(21).len()], [3, 24]);
    }
}
