//! Repeats runs that were disturbed: by other programs, or by steal time, which the host of a virtual machine gave to others.
//!
//! A run is repeated if other programs took 10 % of the CPU time, if steal time was 4 % of its duration, or if its pacer
//! woke 5 ms late. In a run shorter than 0.5 s other programs do not count. The least disturbed of up to four attempts is kept, and no round is
//! dropped.

use std::fs;
use std::time::{Duration, Instant};

use anyhow::Result;

use crate::results::report::Report;
use crate::signals;

/// Runs with more steal time than this part of their duration are repeated: 2 % on each of two CPUs. It can slow a load
/// several times as much, because the two wait for each other.
pub const STOLEN_PART_MAX: f64 = 0.04;

/// Maximum number of attempts; then the least disturbed run counts.
const RUNS_MAX: usize = 4;

/// The unit of `/proc/stat` on all current Linux systems.
const TICK: Duration = Duration::from_millis(10);

/// Counts all runs and those that were used.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Runs {
    /// All runs.
    pub all: usize,
    /// Runs whose results are reported.
    pub counted: usize,
}

impl Runs {
    /// Repeats a run until it was not disturbed, and returns its result. On a machine that is always busy, repeats only
    /// double the number of runs.
    ///
    /// # Errors
    /// The first failure of a run.
    pub fn undisturbed(&mut self, mut run: impl FnMut() -> Result<Vec<Report>>) -> Result<Vec<Report>> {
        // A disturbance is a multiple of what is tolerated.
        let mut attempt = || {
            let (before, began) = (stolen(), Instant::now());
            let reports = run()?;
            let stolen = stolen().saturating_sub(before).as_secs_f64() / began.elapsed().as_secs_f64();
            anyhow::Ok((
                reports.iter().map(Report::disturbance).fold(stolen / STOLEN_PART_MAX, f64::max),
                reports,
            ))
        };
        let mut best = attempt()?;
        self.all += 1;
        for _ in 1..RUNS_MAX {
            if best.0 < 1.0 || self.all >= 2 * self.counted + RUNS_MAX {
                break;
            }
            let next = match attempt() {
                Err(_) if signals::check().is_err() => break,
                next => next?,
            };
            self.all += 1;
            if next.0 < best.0 {
                best = next;
            }
        }
        self.counted += 1;
        Ok(best.1)
    }
}

/// Total steal time so far on all CPUs; zero if it is not reported.
pub fn stolen() -> Duration {
    let stat = fs::read_to_string("/proc/stat").unwrap_or_default();
    TICK * ticks(&stat).unwrap_or(0)
}

/// The eighth figure of the first line: `cpu user nice system idle iowait irq softirq steal ...`.
fn ticks(stat: &str) -> Option<u32> {
    stat.lines().next()?.split_whitespace().nth(8)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::results::origin::Origin;
    use crate::results::saved;

    #[test]
    fn the_time_stands_behind_seven_others() {
        assert_eq!(ticks("cpu  1 2 3 4 5 6 7 80 9 10\ncpu0 1 2 3 4 5 6 7 40 9 10"), Some(80));
        assert_eq!(ticks("cpu 1 2 3"), None);
        assert_eq!(ticks(""), None);
    }

    #[test]
    fn a_busy_machine_doubles_the_runs_and_each_counts_once() {
        let (mut runs, mut calls) = (Runs::default(), 0);
        for _ in 0..5 {
            let disturbed = || {
                calls += 1;
                let origin = Some(Origin { others_percent: Some(52.0), ..Origin::default() });
                Ok(vec![Report { origin, ..saved::tests::runs("a", "push", &[1]).remove(0) }])
            };
            runs.undisturbed(disturbed).expect("nothing fails");
        }
        assert_eq!((runs, calls), (Runs { all: 12, counted: 5 }, 12));
        assert!(runs.undisturbed(|| anyhow::bail!("it fails")).is_err());
        assert_eq!(runs.counted, 5);
    }
}
