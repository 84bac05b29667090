//! Several runs as one figure.

use std::fmt;

use super::ratio::digits;

/// The median of several runs with minimum and maximum.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Spread {
    /// The median.
    pub median: f64,
    /// The smallest.
    pub min: f64,
    /// The largest.
    pub max: f64,
    /// The number of runs.
    pub runs: usize,
}

impl Spread {
    /// The spread of `values`; `None` if there are none.
    #[must_use]
    pub fn of(mut values: Vec<f64>) -> Option<Self> {
        values.sort_by(f64::total_cmp);
        let (min, max) = (*values.first()?, *values.last()?);
        let median = f64::midpoint(values[(values.len() - 1) / 2], values[values.len() / 2]);
        Some(Self { median, min, max, runs: values.len() })
    }
}

/// The median is followed by the range if the runs differ, as in `162 [141..183]`.
impl fmt::Display for Spread {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [median, min, max] = [self.median, self.min, self.max].map(digits);
        f.pad(&if self.min < self.max { format!("{median} [{min}..{max}]") } else { median })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_median_stands_between_its_ends() {
        assert_eq!(Spread::of(vec![]), None);
        assert_eq!(
            Spread::of(vec![3.0, 1.0, 9.0]),
            Some(Spread { median: 3.0, min: 1.0, max: 9.0, runs: 3 })
        );
        assert_eq!(Spread::of(vec![4.0, 2.0]), Some(Spread { median: 3.0, min: 2.0, max: 4.0, runs: 2 }));
    }

    #[test]
    fn only_several_runs_have_a_range() {
        let show = |values: &[f64]| Spread::of(values.to_vec()).expect("it has runs").to_string();
        assert_eq!([show(&[0.5, 1234.0, 20.0]), show(&[0.5])], ["20.0 [0.50..1234]", "0.50"]);
    }
}
