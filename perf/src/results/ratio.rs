//! Ranks two systems by their ratio within each interleaved round.
//!
//! The speed of a shared machine drifts, so the ranges of two systems can overlap although one wins every round. The runs of one
//! round follow each other closely, and their ratio is free of most of that drift.

use std::fmt;

use super::spread::Spread;

/// A system leads if it wins every round, and there are at least so many. Of two equal systems one does so in 1 of
/// `2^(rounds - 1)` comparisons.
pub const ROUNDS_MIN: usize = 5;

/// The explanation of [`Ratio`] below a table.
pub const RATIO_NOTE: &str = "\
Ratios are taken within each round: median [min..max]. They are unclear unless the same system wins
every one of at least 5 rounds. With 5 rounds, equal systems do that in 1 of 16 comparisons.";

/// The figures of one system divided by those of another, round by round.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Ratio(pub Spread);

impl Ratio {
    /// Takes the dividend and the divisor of each round. Returns `None` if there is no round, or a divisor is zero.
    pub fn of(rounds: impl IntoIterator<Item = (f64, f64)>) -> Option<Self> {
        let ratios =
            rounds.into_iter().map(|(own, other)| Some(own / other).filter(|ratio| ratio.is_finite()));
        Spread::of(ratios.collect::<Option<_>>()?).map(Self)
    }

    /// Like [`Self::of`], for figures with the numbers of their rounds. A round that only one system has is skipped. If numbers
    /// repeat, as in the results of several comparisons, their figures are paired in order.
    #[must_use]
    pub fn by_round(own: &[(usize, f64)], other: &[(usize, f64)]) -> Option<Self> {
        let mut unpaired = other.to_vec();
        Self::of(own.iter().filter_map(|&(round, own)| {
            let at = unpaired.iter().position(|(other, _)| *other == round)?;
            Some((own, unpaired.remove(at).1))
        }))
    }

    /// True if the same system has won every round, and there are [`ROUNDS_MIN`] of them.
    #[must_use]
    pub fn is_ranked(self) -> bool {
        self.0.runs >= ROUNDS_MIN && (self.0.min > 1.0 || self.0.max < 1.0)
    }

    /// The lowest and the highest ratio, as in `1.41..1.83`.
    #[must_use]
    pub fn range(self) -> String {
        format!("{}..{}", digits(self.0.min), digits(self.0.max))
    }
}

/// `1.62 x [1.41..1.83]`, followed by `unclear` unless it is ranked.
impl fmt::Display for Ratio {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let range = if self.0.runs > 1 { format!(" [{}]", self.range()) } else { String::new() };
        let doubt = if self.is_ranked() { "" } else { " unclear" };
        f.pad(&format!("{} x{range}{doubt}", digits(self.0.median)))
    }
}

/// A number with three digits, or more if it is above 1,000.
#[must_use]
pub fn digits(value: f64) -> String {
    let decimals = usize::from(value < 100.0) + usize::from(value < 10.0);
    format!("{value:.decimals$}")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn show(own: &[f64], other: &[f64]) -> String {
        Ratio::of(own.iter().copied().zip(other.iter().copied())).map_or(String::new(), |it| it.to_string())
    }

    #[test]
    fn a_system_leads_if_it_wins_every_one_of_five_rounds() {
        // The ranges overlap.
        let (fast, slow) = ([2.0, 4.0, 6.0, 8.0, 10.0], [1.0, 2.0, 4.0, 2.0, 8.0]);
        assert_eq!(show(&fast, &slow), "2.00 x [1.25..4.00]");
        assert_eq!(show(&slow, &fast), "0.50 x [0.25..0.80]");
        assert_eq!(show(&fast, &slow[..4]), "2.00 x [1.50..4.00] unclear");
        assert_eq!(show(&fast, &[1.0, 2.0, 4.0, 2.0, 10.0]), "2.00 x [1.00..4.00] unclear");
        assert_eq!(show(&fast, &slow[..1]), "2.00 x unclear");
        assert_eq!([show(&fast, &[1.0, 0.0]), show(&[0.0], &[0.0]), show(&fast, &[])], ["", "", ""]);
    }

    #[test]
    fn a_missing_run_does_not_shift_the_pairs() {
        let own = [(1, 2.0), (2, 20.0), (3, 200.0), (1, 8.0)];
        let ratio = Ratio::by_round(&own, &[(1, 1.0), (3, 100.0), (1, 4.0)]);
        assert_eq!(ratio, Some(Ratio(Spread { median: 2.0, min: 2.0, max: 2.0, runs: 3 })));
    }
}
