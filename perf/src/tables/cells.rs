//! The cells of the published tables.

use std::iter::once;

use crate::results::measurements::Measurements;
use crate::results::ratio::{Ratio, digits};
use crate::results::spread::Spread;

const MISSING: &str = "not measured";

/// The title of a column with the CPU time of one request, on raftring and on tuned TCP.
pub(super) const CPU_BESIDE_TUNED: &str = "CPU us each: raftring; tuned TCP";

/// A figure of [`Measurements`], as a table shows it.
#[derive(Clone, Copy)]
pub(super) struct Figure {
    name: &'static str,
    /// The values are divided by this.
    unit: f64,
    less_is_better: bool,
}

impl Figure {
    pub(super) const fn rate(name: &'static str, unit: f64) -> Self {
        Self { name, unit, less_is_better: false }
    }

    /// A latency, or the use of a resource.
    pub(super) const fn cost(name: &'static str) -> Self {
        Self { name, unit: 1.0, less_is_better: true }
    }

    pub(super) const fn in_units_of(self, unit: f64) -> Self {
        Self { unit, ..self }
    }

    /// The medians of two systems, in one cell.
    pub(super) fn medians(self, runs: &Measurements, systems: [&str; 2]) -> String {
        systems.map(|system| self.median(runs, system)).join("; ")
    }

    pub(super) fn median(self, runs: &Measurements, system: &str) -> String {
        runs.spread(system, self.name).map_or_else(|| MISSING.to_owned(), |it| number(it.median / self.unit))
    }

    /// The ratio within each round, with its range. Above 1 it favours `own`.
    pub(super) fn speed_up(self, runs: &Measurements, own: &str, baseline: &str) -> String {
        let (dividend, divisor) = if self.less_is_better { (baseline, own) } else { (own, baseline) };
        match runs.ratio(dividend, divisor, self.name) {
            Some(Ratio(Spread { median, min, max, .. })) => {
                format!("{} ({}–{})", number(median), number(min), number(max))
            }
            None => MISSING.to_owned(),
        }
    }

    /// The median of `own`, and its speed-up over each baseline.
    pub(super) fn cells(self, runs: &Measurements, own: &str, baselines: &[&str]) -> Vec<String> {
        let speed_ups = baselines.iter().map(|baseline| self.speed_up(runs, own, baseline));
        once(self.median(runs, own)).chain(speed_ups).collect()
    }
}

/// Rounds to three significant digits, or to two decimals.
fn number(value: f64) -> String {
    let rounded = format!("{value:.2e}").parse().unwrap_or(value);
    if rounded < 1000.0 { digits(rounded) } else { with_commas(rounded as u64) }
}

pub(super) fn with_commas(number: u64) -> String {
    match number {
        ..1000 => number.to_string(),
        _ => format!("{},{:03}", with_commas(number / 1000), number % 1000),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_higher_rate_and_a_lower_cost_are_speed_ups() {
        let mut runs = Measurements::new("load", []);
        for (system, round, value) in
            [("a", 1, 10.0), ("a", 2, 100.0), ("a", 3, 40.0), ("b", 3, 160.0), ("b", 1, 20.0)]
        {
            runs.add(system, round, "x", value);
        }
        assert_eq!(
            Figure::cost("x").cells(&runs, "a", &["b", "absent"]),
            ["40.0", "3.00 (2.00–4.00)", MISSING]
        );
        assert_eq!(Figure::rate("x", 10.0).cells(&runs, "b", &["a"]), ["9.00", "3.00 (2.00–4.00)"]);
    }

    #[test]
    fn numbers_have_three_digits() {
        assert_eq!(
            [0.456, 9.996, 12.34, 1_004.0, 177_432.0].map(number),
            ["0.46", "10.0", "12.3", "1,000", "177,000"]
        );
    }
}
