//! The figures of several systems under one load. The tables of comparisons are made from these, for all benchmarks.
//!
//! A benchmark in another program or language saves a list of them as JSON.

use std::fmt;
use std::fs;
use std::io::Write;
use std::path::Path;

use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};

use super::ratio::{RATIO_NOTE, Ratio};
use super::spread::Spread;
use super::table::Table;

/// All runs of one load.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub struct Measurements {
    /// The load.
    pub title: String,
    /// The systems that are compared. The figures of the first of a pair are divided by those of the second.
    pub pairs: Vec<(String, String)>,
    /// The figures that get no ratio.
    pub unranked: Vec<String>,
    /// Systems and figures are shown in the order of their first values.
    values: Vec<Value>,
}

/// One figure of one run.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
struct Value {
    system: String,
    round: usize,
    figure: String,
    value: f64,
}

impl Measurements {
    /// Returns measurements without values, in which these pairs of systems are compared.
    pub fn new<'a>(title: impl Into<String>, pairs: impl IntoIterator<Item = (&'a str, &'a str)>) -> Self {
        let pairs = pairs.into_iter().filter(|(own, other)| own != other);
        Self {
            title: title.into(),
            pairs: pairs.map(|(own, other)| (own.to_owned(), other.to_owned())).collect(),
            unranked: Vec::new(),
            values: Vec::new(),
        }
    }

    /// Adds one figure of one run. The name of a figure includes its unit.
    pub fn add(&mut self, system: &str, round: usize, figure: &str, value: f64) {
        self.values.push(Value { system: system.to_owned(), round, figure: figure.to_owned(), value });
    }

    /// True if no run has succeeded.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.values.is_empty()
    }

    /// The median and the range of a figure; `None` if no run of the system has it.
    #[must_use]
    pub fn spread(&self, system: &str, figure: &str) -> Option<Spread> {
        Spread::of(self.rounds(system, figure).into_iter().map(|(_, value)| value).collect())
    }

    /// The figure of `own` divided by that of `other`, in each round in which both have run.
    #[must_use]
    pub fn ratio(&self, own: &str, other: &str, figure: &str) -> Option<Ratio> {
        Ratio::by_round(&self.rounds(own, figure), &self.rounds(other, figure))
    }

    fn rounds(&self, system: &str, figure: &str) -> Vec<(usize, f64)> {
        let values = self.values.iter().filter(|it| it.system == system && it.figure == figure);
        values.map(|it| (it.round, it.value)).collect()
    }

    /// The spreads of each system, and the ratios of each pair. These are the rows if they outnumber the figures, and
    /// otherwise the columns, so that the table is narrow.
    #[must_use]
    pub fn table(&self) -> Table {
        let figures = self.distinct(|it| &it.figure);
        let series = self.series(&figures);
        if series.len() > figures.len() {
            let mut table = Table::new("", &figures);
            for (name, cells) in series {
                table.push(name, cells);
            }
            return table;
        }
        let mut table = Table::new("", series.iter().map(|(name, _)| name));
        for (at, figure) in figures.iter().enumerate() {
            table.push(figure, series.iter().map(|(_, cells)| &cells[at]));
        }
        table
    }

    /// The name of each system and of each pair that has run, with a cell for each figure.
    fn series(&self, figures: &[&str]) -> Vec<(String, Vec<String>)> {
        let systems = self.distinct(|it| &it.system);
        let mut series = Vec::new();
        for &system in &systems {
            let cells = figures.iter().map(|figure| or_dash(self.spread(system, figure)));
            series.push((system.to_owned(), cells.collect()));
        }
        let has_run = |system: &str| systems.contains(&system);
        for (own, other) in self.pairs.iter().filter(|(own, other)| has_run(own) && has_run(other)) {
            let cell = |figure: &&str| {
                let is_ranked = !self.unranked.iter().any(|unranked| unranked == figure);
                if is_ranked { or_dash(self.ratio(own, other, figure)) } else { String::new() }
            };
            series.push((format!("{own} / {other}"), figures.iter().map(cell).collect()));
        }
        series
    }

    fn distinct(&self, name: fn(&Value) -> &str) -> Vec<&str> {
        let mut names = Vec::new();
        for name in self.values.iter().map(name) {
            if !names.contains(&name) {
                names.push(name);
            }
        }
        names
    }
}

/// The title, and the table below it.
impl fmt::Display for Measurements {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "== {}\n{}", self.title, self.table())
    }
}

/// The text of a cell whose figure may be missing.
pub fn or_dash(figure: Option<impl fmt::Display>) -> String {
    figure.map_or_else(|| "-".to_owned(), |figure| figure.to_string())
}

/// Reads the measurements that a benchmark has saved.
pub fn read(path: &Path) -> Result<Vec<Measurements>> {
    let json = fs::read(path).with_context(|| format!("cannot read {}", path.display()))?;
    serde_json::from_slice(&json).with_context(|| format!("{} is no list of measurements", path.display()))
}

/// Prints a table for each load of a saved file.
pub fn print_file(out: &mut impl Write, path: &Path) -> Result<()> {
    for measurements in read(path)? {
        writeln!(out, "\n{measurements}")?;
    }
    Ok(writeln!(out, "\nFigures are the median [min..max] of all rounds.\n{RATIO_NOTE}")?)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(measurements: &Measurements) -> Vec<String> {
        let squeeze = |line: &String| Vec::from_iter(line.split_whitespace()).join(" ");
        measurements.table().lines().iter().map(squeeze).collect()
    }

    #[test]
    fn a_table_pairs_the_runs_of_each_round_and_has_its_longer_side_as_rows() {
        let mut runs = Measurements::new("load", [("a", "a"), ("a", "b"), ("a", "absent")]);
        for (system, round, rate) in
            [("a", 1, 10.0), ("a", 2, 80.0), ("a", 3, 100.0), ("b", 3, 50.0), ("b", 2, 20.0)]
        {
            runs.add(system, round, "rate", rate);
        }
        let ratio = "3.00 x [2.00..4.00] unclear";
        assert_eq!(
            lines(&runs),
            ["rate", "a 80.0 [10.0..100]", "b 35.0 [20.0..50.0]", &format!("a / b {ratio}")]
        );

        runs.unranked.push("samples".to_owned());
        for (system, figure) in [("a", "p99"), ("a", "samples"), ("b", "samples")] {
            runs.add(system, 1, figure, 7.0);
        }
        let rates = format!("rate 80.0 [10.0..100] 35.0 [20.0..50.0] {ratio}");
        assert_eq!(lines(&runs), ["a b a / b", &rates, "p99 7.00 - -", "samples 7.00 7.00"]);
    }
}
