//! Counters, gauges and histograms.

use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

use super::family::{Kind, Value};

/// A number that only grows. It wraps on overflow.
#[derive(Debug, Default)]
pub struct Counter(AtomicU64);

impl Counter {
    pub(super) const KIND: Kind = Kind::Counter;

    /// Creates a counter at zero.
    pub const fn new() -> Self {
        Self(AtomicU64::new(0))
    }

    /// Adds to the counter.
    #[inline]
    pub fn add(&self, count: u64) {
        self.0.fetch_add(count, Ordering::Relaxed);
    }

    /// Returns the current value.
    pub fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }

    pub(super) fn value(&self) -> Option<Value> {
        Some(self.get()).filter(|count| *count > 0).map(Value::Count)
    }
}

/// A number that rises and falls.
#[derive(Debug, Default)]
pub struct Gauge {
    value: AtomicI64,
    /// A gauge that was never set is not exported, unlike a gauge that has returned to 0.
    was_set: AtomicBool,
}

impl Gauge {
    pub(super) const KIND: Kind = Kind::Gauge;

    /// Creates a gauge that was never set.
    pub const fn new() -> Self {
        Self { value: AtomicI64::new(0), was_set: AtomicBool::new(false) }
    }

    /// Adds to the gauge; `count` may be negative.
    pub fn add(&self, count: i64) {
        self.value.fetch_add(count, Ordering::Relaxed);
        self.was_set.store(true, Ordering::Relaxed);
    }

    /// Returns the value, or `None` if it was never set.
    pub fn get(&self) -> Option<i64> {
        self.was_set.load(Ordering::Relaxed).then(|| self.value.load(Ordering::Relaxed))
    }

    pub(super) fn value(&self) -> Option<Value> {
        self.get().map(|level| Value::Level(level as f64))
    }
}

/// Upper bounds of the buckets of `snapshot_{send,receive}_total_duration_seconds`.
pub(super) const SNAPSHOT_SECONDS: [f64; 10] = [0.1, 0.2, 0.4, 0.8, 1.6, 3.2, 6.4, 12.8, 25.6, 51.2];

/// Upper bounds of the buckets of `peer_round_trip_time_seconds` and `raftring_append_answer_seconds`.
pub(super) const ROUND_TRIP_SECONDS: [f64; 16] = [
    0.0001, 0.0002, 0.0004, 0.0008, 0.0016, 0.0032, 0.0064, 0.0128, 0.0256, 0.0512, 0.1024, 0.2048, 0.4096,
    0.8192, 1.6384, 3.2768,
];

/// A histogram of seconds with fixed buckets.
#[derive(Debug)]
pub struct Histogram<const N: usize> {
    bounds: &'static [f64; N],
    /// Observations up to each bound and above the previous one.
    buckets: [Counter; N],
    above: Counter,
    /// The sum of all observations in seconds, as the bits of an `f64`.
    sum: AtomicU64,
}

impl<const N: usize> Histogram<N> {
    pub(super) const KIND: Kind = Kind::Histogram;

    /// Creates a histogram without observations.
    pub const fn new(bounds: &'static [f64; N]) -> Self {
        Self { bounds, buckets: [const { Counter::new() }; N], above: Counter::new(), sum: AtomicU64::new(0) }
    }

    /// Records a duration.
    pub fn observe(&self, took: Duration) {
        self.observe_many(took, 1);
    }

    /// Records the same duration `count` times.
    pub fn observe_many(&self, took: Duration, count: u32) {
        let seconds = took.as_secs_f64();
        let bucket = self.bounds.iter().position(|bound| seconds <= *bound);
        bucket.map_or(&self.above, |at| &self.buckets[at]).add(count.into());
        let add = |bits| Some((f64::from_bits(bits) + seconds * f64::from(count)).to_bits());
        let _always = self.sum.try_update(Ordering::Relaxed, Ordering::Relaxed, add);
    }

    /// Iterates over the bounds, each with the number of observations up to it.
    pub fn cumulative(&self) -> impl Iterator<Item = (f64, u64)> {
        self.bounds.iter().zip(&self.buckets).scan(0_u64, |sum, (bound, bucket)| {
            *sum = sum.wrapping_add(bucket.get());
            Some((*bound, *sum))
        })
    }

    /// Returns the number of observations.
    pub fn count(&self) -> u64 {
        let counts = self.buckets.iter().chain([&self.above]).map(Counter::get);
        counts.fold(0, u64::wrapping_add)
    }

    /// Returns the sum of all observations in seconds.
    pub fn sum_seconds(&self) -> f64 {
        f64::from_bits(self.sum.load(Ordering::Relaxed))
    }

    /// Returns the value for a [`Sample`](super::Sample), or `None` before the first observation.
    pub fn value(&self) -> Option<Value> {
        // Read the buckets before the total, so that a concurrent observation cannot make the total smaller
        // than a bucket.
        let buckets = self.cumulative().collect();
        let count = self.count();
        (count > 0).then(|| Value::Histogram { buckets, sum: self.sum_seconds(), count })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_gauge_at_zero_differs_from_an_unset_one() {
        let gauge = Gauge::new();
        assert_eq!(gauge.get(), None);
        gauge.add(2);
        gauge.add(-1);
        assert_eq!(gauge.get(), Some(1));
        gauge.add(-1);
        assert_eq!(gauge.get(), Some(0));
    }

    #[test]
    fn a_counter_wraps_on_overflow() {
        let counter = Counter::new();
        counter.add(u64::MAX);
        counter.add(3);
        assert_eq!(counter.get(), 2);
    }

    #[test]
    fn each_bucket_is_twice_as_wide_as_the_one_before() {
        for bounds in [&SNAPSHOT_SECONDS[..], &ROUND_TRIP_SECONDS] {
            assert!(bounds.windows(2).all(|pair| pair[1] == pair[0] * 2.0), "{bounds:?}");
        }
    }

    #[test]
    fn an_observation_counts_in_its_bucket_and_in_those_above() {
        let histogram = Histogram::new(&SNAPSHOT_SECONDS);
        for ms in [0, 100, 101, 51_200, 60_000] {
            histogram.observe(Duration::from_millis(ms));
        }
        let counts: Vec<_> = histogram.cumulative().map(|(_, count)| count).collect();
        assert_eq!(counts, [2, 3, 3, 3, 3, 3, 3, 3, 3, 4]);
        assert_eq!(histogram.count(), 5);
        assert!((histogram.sum_seconds() - 111.401).abs() < 1e-9);
    }
}
