//! Percentiles of latencies.

use std::time::Duration;

/// Sorts the latencies, and returns these percentiles in microseconds. They are zero if there is no latency.
pub fn percentiles_us<const N: usize>(latencies: &mut [Duration], percents: [usize; N]) -> [f64; N] {
    latencies.sort_unstable();
    percents.map(|percent| {
        latencies.get(latencies.len() * percent / 100).map_or(0.0, |it| it.as_secs_f64() * 1e6)
    })
}
