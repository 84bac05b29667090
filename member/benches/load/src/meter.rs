//! Records the latencies of a load, and reports the start and the end of the measurement.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;

use crate::{Outcome, unknown};

/// The snapshots that this process has taken.
pub(crate) static SNAPSHOTS: AtomicU64 = AtomicU64::new(0);

const LATENCY_NS_MAX: u64 = 60_000_000_000;

/// The arguments of a request for a load.
pub(crate) struct Load {
    pub(crate) in_flight: usize,
    /// The data of each write.
    pub(crate) data: Vec<u8>,
    pub(crate) meter: Meter,
}

pub(crate) struct Meter {
    phase: Phase,
    duration: Duration,
    latencies: Histogram<u64>,
}

/// A phase changes when a call completes, so that calls which complete in bursts do not bias the rate.
enum Phase {
    WarmUp { until: Instant },
    Measuring { since: Instant, snapshots: u64 },
    Stopped,
}

impl Load {
    /// Parses `IN_FLIGHT SIZE WARMUP_US DURATION_US`, and starts the warm-up.
    pub(crate) fn start(arguments: &[&str]) -> Outcome<Self> {
        let [in_flight, size, warmup, duration] = arguments else { return unknown(arguments) };
        Ok(Self {
            in_flight: in_flight.parse()?,
            data: vec![7; size.parse()?],
            meter: Meter::start(micros(warmup)?, micros(duration)?)?,
        })
    }
}

pub(crate) fn micros(word: &str) -> Outcome<Duration> {
    Ok(Duration::from_micros(word.parse()?))
}

impl Meter {
    fn start(warmup: Duration, duration: Duration) -> Outcome<Self> {
        let latencies = Histogram::new_with_bounds(1, LATENCY_NS_MAX, 3)?;
        Ok(Self { phase: Phase::WarmUp { until: Instant::now() + warmup }, duration, latencies })
    }

    /// Records `calls` that have just completed. Returns the current time, or `None` after the measurement.
    pub(crate) fn record(&mut self, began: Instant, calls: u64) -> Option<Instant> {
        let now = Instant::now();
        match self.phase {
            Phase::WarmUp { until } if now < until => {}
            Phase::WarmUp { .. } => {
                println!("measuring");
                self.phase = Phase::Measuring { since: now, snapshots: SNAPSHOTS.load(Ordering::Relaxed) };
            }
            Phase::Measuring { since, snapshots } => {
                self.latencies.saturating_record_n((now - began).as_nanos() as u64, calls);
                if now - since >= self.duration {
                    self.report(now - since, SNAPSHOTS.load(Ordering::Relaxed) - snapshots);
                    self.phase = Phase::Stopped;
                    return None;
                }
            }
            Phase::Stopped => return None,
        }
        Some(now)
    }

    fn report(&self, elapsed: Duration, snapshots: u64) {
        let calls = self.latencies.len();
        let elapsed = elapsed.as_nanos();
        let [p50, p99] = [50.0, 99.0].map(|percentile| self.latencies.value_at_percentile(percentile));
        println!("calls={calls} elapsed_ns={elapsed} p50_ns={p50} p99_ns={p99} snapshots={snapshots}");
    }
}
