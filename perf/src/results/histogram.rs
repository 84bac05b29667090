//! Latencies as a histogram of text, for one or several programs side by side.

use std::io::Write;

use anyhow::Result;

use super::report::Report;
use crate::quantity;

/// Rows of the histogram. Each has twice the latency of the one before, and the last has all higher ones.
const BARS: i32 = 6;

/// The length of a bar of 100 %.
const BAR: usize = 18;

/// The histogram starts where a program has this share of its latencies, so that a few fast ones do not take its rows.
const FIRST_BAR_MIN: f64 = 0.02;

/// The share of all latencies of `runs` up to `2^doublings` microseconds; `None` if they have none.
fn share_up_to(runs: &[&Report], doublings: i32) -> Option<f64> {
    let buckets = || runs.iter().flat_map(|run| &run.histogram_us);
    let all: u64 = buckets().map(|(_, count)| count).sum();
    let below: u64 = buckets().filter(|(us, _)| *us <= 2_f64.powi(doublings)).map(|(_, count)| count).sum();
    (all > 0).then(|| below as f64 / all as f64)
}

/// Prints a column for each title and its runs, or nothing if they have no latencies.
pub fn print(out: &mut impl Write, heading: &str, columns: &[(&str, &[&Report])]) -> Result<()> {
    let is_reached = |doublings: &i32| {
        columns.iter().any(|(_, runs)| share_up_to(runs, *doublings) >= Some(FIRST_BAR_MIN))
    };
    let Some(first) = (0..u32::BITS as i32).find(is_reached) else { return Ok(()) };
    let mut print = |label: &str, cells: Vec<String>| {
        let cells: String =
            cells.iter().map(|cell| format!("  {cell:<0$}", BAR + "100.0 % ".len())).collect();
        writeln!(out, "{}", format!("{label:<16}{cells}").trim_end())
    };
    print(heading, Vec::new())?;
    if columns.len() > 1 {
        print("", columns.iter().map(|(title, _)| (*title).to_owned()).collect())?;
    }
    let last = first + BARS - 1;
    for doublings in first..=last {
        let cell = |runs: &[&Report]| {
            let below = if doublings == first { 0.0 } else { share_up_to(runs, doublings - 1)? };
            let share = share_up_to(runs, if doublings == last { i32::MAX } else { doublings })? - below;
            Some(format!("{:>5.1} % {}", 100.0 * share, "#".repeat((share * BAR as f64).round() as usize)))
        };
        let (word, bound) = if doublings == last { ("above", last - 1) } else { ("up to", doublings) };
        let label = format!("  {word} {:>8}", quantity::show(1e3 * 2_f64.powi(bound), true));
        print(
            &label,
            columns.iter().map(|(_, runs)| cell(runs).unwrap_or_else(|| "    -".to_owned())).collect(),
        )?;
    }
    Ok(())
}
