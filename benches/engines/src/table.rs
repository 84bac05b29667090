//! Measures systems in interleaved rounds, and prints their figures and ratios as a table.

use std::collections::HashMap;
use std::iter::once;

use anyhow::{Context, Result};
use raftring_perf::compare::interleave;
use raftring_perf::results::origin::ALLOCATOR_NOTE;
use raftring_perf::results::ratio::{RATIO_NOTE, Ratio};
use raftring_perf::results::spread::Spread;

/// The figures of one run, each with the heading of its column. All runs of a table have the same headings.
pub type Figures = Vec<(&'static str, f64)>;

/// Prints the notes that apply to all tables of a benchmark.
pub fn print_notes(rounds: usize) {
    println!("Figures are the median [min..max] of {rounds} rounds. {ALLOCATOR_NOTE}\n{RATIO_NOTE}");
}

/// Runs each named system once in each round. Prints a row for each system, and one for each pair whose systems have both run.
pub fn compare<S>(
    title: &str,
    rounds: usize,
    systems: &[(&str, S)],
    pairs: &[(&str, &str)],
    run: impl Fn(&(&str, S)) -> Result<Figures>,
) -> Result<()> {
    let mut runs: HashMap<&str, Vec<Figures>> = HashMap::new();
    for system @ (name, _) in (0..rounds).flat_map(|round| interleave(round, Vec::from_iter(systems))) {
        runs.entry(name)
            .or_default()
            .push(run(system).with_context(|| format!("{title}: {name} has failed"))?);
    }
    let Some(first) = runs.values().flatten().next() else { return Ok(()) };
    let values =
        |name: &str, column: usize| Vec::from_iter(runs[name].iter().map(|figures| figures[column].1));
    let row = |name: &str, cell: &dyn Fn(usize) -> Option<String>| -> Vec<String> {
        let cells = (0..first.len()).map(|column| cell(column).unwrap_or_else(|| "-".to_owned()));
        once(name.to_owned()).chain(cells).collect()
    };
    let mut rows = vec![row("", &|column| Some(first[column].0.to_owned()))];
    for (name, _) in systems {
        rows.push(row(name, &|column| Some(Spread::of(values(name, column))?.to_string())));
    }
    for (own, other) in pairs.iter().filter(|(own, other)| runs.contains_key(own) && runs.contains_key(other))
    {
        let ratio = |column| Ratio::of(values(own, column).into_iter().zip(values(other, column)));
        rows.push(row(&format!("{own} / {other}"), &|column| Some(ratio(column)?.to_string())));
    }
    println!("\n{title}");
    print_aligned(&rows);
    Ok(())
}

fn print_aligned(rows: &[Vec<String>]) {
    let width = |column: usize| rows.iter().map(|row| row[column].len()).max().unwrap_or(0);
    for row in rows {
        let cells = row.iter().enumerate().map(|(column, cell)| format!("| {cell:0$} ", width(column)));
        println!("{}|", String::from_iter(cells));
    }
}
