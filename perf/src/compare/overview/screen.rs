//! The summary as text: a table and a histogram.

use std::io::Write;

use anyhow::Result;

use super::{Row, Summary};
use crate::results::report::Report;
use crate::results::{histogram, saved};
use crate::rivals::title;

const COLUMNS: usize = 100;

/// The first figures are printed line by line, so their labels and cells have room for those of all later rows.
const LABEL: usize = 30;
const CELL: usize = 9;

/// Prints where the results are from, and whether they were disturbed.
pub fn print_origin(out: &mut impl Write, reports: &[Report]) -> Result<()> {
    saved::origin(reports).iter().try_for_each(|line| Ok(writeln!(out, "{line:.COLUMNS$}")?))
}

/// Prints the table, its notes and the histogram, unless no run has succeeded.
pub fn print(out: &mut impl Write, summary: &Summary<'_>) -> Result<()> {
    if summary.blocks().is_empty() {
        return Ok(());
    }
    let cells = |row: Row| row.cells.into_iter().map(|[median, _]| median).chain(row.verdicts).collect();
    writeln!(out, "\n{}\n", summary.table("", cells))?;
    let (heading, runs) = summary.histogram();
    let columns = Vec::from_iter(summary.programs.iter().map(|program| title(program)).zip(runs));
    histogram::print(out, &heading, &columns)?;
    summary.notes().iter().try_for_each(|note| writeln!(out, "{note}"))?;
    Ok(())
}

/// The table of the first round so far, to be shown while the others run.
#[must_use]
pub fn first_figures(summary: &Summary<'_>) -> Vec<String> {
    if summary.blocks().is_empty() {
        return Vec::new();
    }
    let cells = |row: Row| row.cells.iter().map(|[median, _]| format!("{median:>CELL$}")).collect();
    summary.table(&format!("{:LABEL$}", "First round"), cells).lines()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::compare::overview::loads;
    use crate::compare::overview::tests::overview;
    use crate::results::origin::Origin;
    use crate::results::report::OWN_NAME;
    use crate::rivals::{PLAIN_TCP, TUNED_TCP};

    /// The screen with single spaces, after a check of its size. One more line names `--details` and the page.
    fn screen(reports: &[Report], rivals: &[&str]) -> String {
        let mut out = Vec::new();
        print_origin(&mut out, reports).expect("it fits into memory");
        print(&mut out, &Summary::new(reports, rivals)).expect("it fits into memory");
        let text = String::from_utf8(out).expect("it is text");
        assert!(text.lines().count() < 30 && text.lines().all(|line| line.len() <= COLUMNS), "{text}");
        text.split(' ').filter(|word| !word.is_empty()).collect::<Vec<_>>().join(" ")
    }

    /// The runs of an overview without `--details`.
    fn plain(rival: &str) -> Vec<Report> {
        let wanted = Vec::from_iter(loads(false));
        overview(rival).into_iter().filter(|run| wanted.contains(&run.load())).collect()
    }

    #[test]
    fn the_screen_begins_with_the_quorum_and_ranks_each_row_beside_both_baselines() {
        let mut reports = plain(PLAIN_TCP);
        reports.extend(plain(TUNED_TCP).into_iter().filter(|run| run.program() != OWN_NAME));
        reports[12].origin = Some(Origin { cpu: "long ".repeat(30), oversleep_us: 7e3, ..Origin::default() });
        let text = screen(&reports, &[PLAIN_TCP, TUNED_TCP]);
        for expected in [
            "paused the load for up to 7 ms in 1 of 150 runs",
            "vs. tuned TCP\nTime until a quorum acks, with entries of 64 bytes\n p50, 3 followers, idle 200 us* ",
            " 100 us 100 us 0.50 [0.11..0.53] 0.50 [0.11..0.53]\n p99, at 2.60 k proposals/s 2.50 ms* 2.50 ms 2.50 ms ~1.00 ",
            "\n 3 followers 200 k 100 k 100 k 2.00 [1.90..9.00] 2.00 [1.90..9.00]\n",
            "\n up to 128 us 0.0 % 79.0 % ############## 79.0 % ##############\n",
            "\n above 1.02 ms 1.0 % 1.0 % 1.0 %\n",
        ] {
            assert!(text.contains(expected), "{expected}: {text}");
        }
    }

    #[test]
    fn a_baseline_that_is_missing_has_no_column_and_one_that_failed_has_no_figures() {
        let mut reports = plain(PLAIN_TCP);
        reports.retain(|run| run.program() == OWN_NAME);
        let alone = screen(&reports, &[]);
        assert!(alone.contains("\n 15 followers 200 k\n"), "{alone}");
        assert!(!alone.contains("plain TCP") && !alone.contains("unclear"), "{alone}");
        let failed = screen(&reports, &["mine"]);
        assert!(failed.contains("\n 15 followers 200 k - -\n"), "{failed}");
        assert_eq!(screen(&[], &["mine"]), "");
    }

    #[test]
    fn the_first_figures_only_grow() {
        let reports = overview(PLAIN_TCP);
        let after = |loads: usize| first_figures(&Summary::new(&reports[..10 * loads], &[PLAIN_TCP]));
        assert!((0..21).all(|loads| after(loads + 1).starts_with(&after(loads))));
        assert_eq!([after(2).len(), after(21).len()], [4, 28]);
    }
}
