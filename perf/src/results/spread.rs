//! Several runs as one figure.

/// With fewer runs on a side, ranges that do not overlap say nothing.
pub const RUNS_MIN: usize = 3;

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

    /// True if the runs support a ranking of the two: both have [`RUNS_MIN`] runs, and their ranges do not overlap.
    #[must_use]
    pub fn is_apart_from(self, other: Self) -> bool {
        self.runs.min(other.runs) >= RUNS_MIN && (self.max < other.min || other.max < self.min)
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
    fn a_ranking_needs_three_runs_on_each_side_and_ranges_that_do_not_overlap() {
        let of = |values: &[f64]| Spread::of(values.to_vec()).expect("there are values");
        let low = of(&[1.0, 2.0, 3.0]);
        for (other, is_apart) in
            [(&[4.0, 5.0, 6.0][..], true), (&[3.0, 8.0, 9.0], false), (&[8.0, 9.0], false)]
        {
            assert_eq!(
                [low.is_apart_from(of(other)), of(other).is_apart_from(low)],
                [is_apart; 2],
                "{other:?}"
            );
        }
    }
}
