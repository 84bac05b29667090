//! The figures of shards other than rates, and their table.

use std::collections::BTreeMap;
use std::io::{self, Write};

use crate::args::OWN;
use raftring_perf::results::ratio::{Ratio, digits};
use raftring_perf::results::spread::Spread;

/// In the order of the table. Less is better in each.
#[derive(Clone, Copy, Eq, Ord, PartialEq, PartialOrd)]
pub(super) enum Figure {
    /// The p50 with one write per shard, of so many bytes.
    Latency(usize),
    IdleCpu,
    IdleMemory,
    Restart,
    Pause,
    DiskBytes,
}

impl Figure {
    fn title(self) -> String {
        match self {
            Self::Latency(size) => return format!("p50 with one write of {size} B per shard, ms"),
            Self::IdleCpu => "CPU time of an idle process, % of a core",
            Self::IdleMemory => "memory of an idle process, MiB",
            Self::Restart => "restart until every shard has taken a write, s",
            Self::Pause => "pause after kill -9, ms",
            Self::DiskBytes => "bytes written for each byte of the user's",
        }
        .to_owned()
    }

    /// All kills of one system precede those of the next, so they have no ratio within a round.
    fn ratio(self, own: &Rounds, other: &Rounds) -> Option<String> {
        Some(match self {
            Self::Pause => {
                format!("{} x, not interleaved", digits(spread(own)?.median / spread(other)?.median))
            }
            _ => Ratio::by_round(own, other)?.to_string(),
        })
    }
}

/// The values of one system, each with the number of its round.
type Rounds = Vec<(usize, f64)>;

/// The values of all runs. The systems of a figure are in the order of their first runs.
#[derive(Default)]
pub(super) struct Figures<'a>(BTreeMap<Figure, Vec<(&'a str, Rounds)>>);

impl<'a> Figures<'a> {
    pub(super) fn add(&mut self, figure: Figure, system: &'a str, round: usize, value: f64) {
        let rows = self.0.entry(figure).or_default();
        match rows.iter_mut().find(|(name, _)| *name == system) {
            Some((_, values)) => values.push((round, value)),
            None => rows.push((system, vec![(round, value)])),
        }
    }

    pub(super) fn print(&self, out: &mut impl Write) -> io::Result<()> {
        for (figure, rows) in &self.0 {
            writeln!(out)?;
            print_row(out, [&figure.title(), "median", "[min..max]", "runs", "member/this"])?;
            let own = rows.iter().find(|(name, _)| *name == OWN).map(|(_, own)| own);
            for (name, values) in rows {
                let Some(Spread { median, min, max, runs }) = spread(values) else { continue };
                let range = format!("[{}..{}]", digits(min), digits(max));
                let ratio = own
                    .filter(|_| *name != OWN)
                    .and_then(|own| figure.ratio(own, values))
                    .unwrap_or_default();
                print_row(out, [&format!("  {name}"), &digits(median), &range, &runs.to_string(), &ratio])?;
            }
        }
        Ok(())
    }
}

fn spread(values: &Rounds) -> Option<Spread> {
    Spread::of(values.iter().map(|(_, value)| *value).collect())
}

fn print_row(out: &mut impl Write, [name, median, range, runs, ratio]: [&str; 5]) -> io::Result<()> {
    writeln!(out, "{}", format!("{name:<48}{median:>7} {range:<16}{runs:>5}  {ratio}").trim_end())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_has_the_median_the_worst_run_and_the_ratio() {
        let (mut figures, mut out) = (Figures::default(), Vec::new());
        for (system, round, value) in [(OWN, 1, 20.0), ("other", 1, 100.0), (OWN, 2, 700.0), (OWN, 3, 25.0)] {
            figures.add(Figure::Restart, system, round, value);
            figures.add(Figure::Pause, system, round, value);
        }
        figures.print(&mut out).expect("memory takes everything");
        let text = String::from_utf8_lossy(&out).split_whitespace().collect::<Vec<_>>().join(" ");
        assert!(
            text.contains("member 25.0 [20.0..700] 3 other 100 [100..100] 1 0.20 x unclear pause"),
            "{text}"
        );
        assert!(text.ends_with("other 100 [100..100] 1 0.25 x, not interleaved"), "{text}");
    }
}
