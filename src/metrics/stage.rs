//! How long messages take in each stage of sending and receiving.
//!
//! ```text
//!   queue --queued--> encoder --encoded--> write --written--> kernel    sender
//!   kernel -----> read --received--> decoder --handed over--> application   receiver
//! ```
//!
//! A busy stream times only a sample of its batches. It records the messages between two samples with one addition, within 100 ms.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// A stage of sending or receiving a message.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub enum Stage {
    /// In the send queue, until the message is encoded. Messages that are encoded immediately are not counted here.
    Queued,
    /// From encoding until the write begins. All messages of one write count with the time of the oldest.
    Encoded,
    /// From the beginning of the write until the kernel has accepted all of it.
    Written,
    /// From the end of the read that completed the message until it is decoded.
    Received,
    /// From decoding until the application has accepted the message in `Raft::process`.
    HandedOver,
}

impl Stage {
    /// All stages, in order.
    pub const ALL: [Self; 5] = [Self::Queued, Self::Encoded, Self::Written, Self::Received, Self::HandedOver];

    /// Returns the value of the label `Stage` in metrics.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Queued => "queued",
            Self::Encoded => "encoded",
            Self::Written => "written",
            Self::Received => "received",
            Self::HandedOver => "handed_over",
        }
    }
}

/// The width of the finest buckets, as a power of two in nanoseconds: 64 ns.
const UNIT_SHIFT: u32 = 6;

/// The number of buckets per power of two, itself as a power of two: 128, which gives two significant digits.
const PARTS_SHIFT: u32 = 7;

/// The longest duration that is resolved, as a power of two in nanoseconds: 68 s.
const LONGEST_SHIFT: u32 = 36;

const PARTS: usize = 1 << PARTS_SHIFT;

/// 3,072 buckets, which take 24 KiB.
const BUCKETS: usize = ((LONGEST_SHIFT - UNIT_SHIFT - PARTS_SHIFT + 1) as usize) * PARTS;

/// Latencies of one core's messages. The core and sending threads write them, and any thread may read them.
#[derive(Debug)]
pub(crate) struct Stages([Box<[AtomicU64]>; Stage::ALL.len()]);

impl Stages {
    /// Creates empty histograms.
    pub(crate) fn new() -> Self {
        Self(Stage::ALL.map(|_| (0..BUCKETS).map(|_| AtomicU64::new(0)).collect()))
    }

    /// Records a number of messages that took this long.
    #[inline]
    pub(crate) fn record(&self, stage: Stage, took: Duration, messages: usize) {
        if messages > 0 {
            self.0[stage as usize][bucket(took)].fetch_add(messages as u64, Ordering::Relaxed);
        }
    }

    /// Iterates over the recorded durations, ascending and rounded to their bucket, with their number of messages.
    pub(crate) fn each(&self, stage: Stage) -> impl Iterator<Item = (Duration, u64)> {
        let counts = self.0[stage as usize].iter().map(|count| count.load(Ordering::Relaxed));
        counts.enumerate().filter(|(_, count)| *count > 0).map(|(at, count)| (middle(at), count))
    }
}

impl Default for Stages {
    fn default() -> Self {
        Self::new()
    }
}

#[inline]
fn bucket(took: Duration) -> usize {
    let nanos = took.as_secs().min(u32::MAX.into()) * 1_000_000_000 + u64::from(took.subsec_nanos());
    let units = (nanos.min((1 << LONGEST_SHIFT) - 1)) >> UNIT_SHIFT;
    // Buckets below 2 * PARTS are one unit wide. Above, the width doubles with each power of two.
    let shift = (units | (PARTS as u64)).ilog2() - PARTS_SHIFT;
    (shift as usize) * PARTS + (units >> shift) as usize
}

fn middle(bucket: usize) -> Duration {
    let shift = (bucket / PARTS).saturating_sub(1) as u32;
    let units = (bucket - (shift as usize) * PARTS) as u64;
    let width = 1 << (shift + UNIT_SHIFT);
    Duration::from_nanos(units * width + width / 2)
}

/// How long messages took in each stage of sending and receiving, since the cores were started. It is a copy, returned
/// by `Cores::latencies` and `Transport::latencies`.
#[derive(Clone, Debug)]
pub struct Latencies([Latency; Stage::ALL.len()]);

/// How long messages took in one stage: durations, rounded to two digits, with their number of messages.
#[derive(Clone, Debug, Default)]
pub struct Latency(BTreeMap<Duration, u64>);

/// Round-trip times of a peer's streams, measured on the streams' own connections: from the encoding of a
/// stream heartbeat to its echo by the peer's core. Rounding makes them up to 1/16 too low. etcd members send
/// no echoes, so they have no round-trip times.
pub type RoundTrips = Latency;

impl Latencies {
    /// Sums the latencies of several cores.
    pub(crate) fn of<'a>(cores: impl IntoIterator<Item = &'a Stages>) -> Self {
        let mut latencies = <[Latency; Stage::ALL.len()]>::default();
        for stages in cores {
            for (stage, Latency(counts)) in Stage::ALL.into_iter().zip(&mut latencies) {
                stages.each(stage).for_each(|(took, messages)| *counts.entry(took).or_default() += messages);
            }
        }
        Self(latencies)
    }

    /// Returns the latencies of one stage.
    pub const fn stage(&self, stage: Stage) -> &Latency {
        &self.0[stage as usize]
    }
}

impl Latency {
    /// Records a round trip. Rounding joins eight buckets, so that each peer has a few hundred of them at most.
    pub(crate) fn record(&mut self, round_trip: Duration) {
        *self.0.entry(middle(bucket(round_trip) & !7)).or_default() += 1;
    }

    /// Returns the number of messages.
    pub fn count(&self) -> u64 {
        self.0.values().sum()
    }

    /// Returns a quantile: `quantile(0.99)` is the time that 99 percent of the messages did not exceed. Zero if there
    /// were none.
    pub fn quantile(&self, part: f64) -> Duration {
        let rank = (part.clamp(0.0, 1.0) * self.count() as f64).ceil() as u64;
        let mut seen = 0;
        let found = self.0.iter().find(|(_, messages)| {
            seen += **messages;
            seen >= rank
        });
        found.map_or(Duration::ZERO, |(took, _)| *took)
    }

    /// Returns the mean, or zero if there were no messages.
    pub fn mean(&self) -> Duration {
        let sum: f64 = self.0.iter().map(|(took, messages)| took.as_secs_f64() * *messages as f64).sum();
        Duration::from_secs_f64(sum / self.count().max(1) as f64)
    }

    /// Returns the shortest time, or zero if there were no messages.
    pub fn min(&self) -> Duration {
        self.0.keys().next().copied().unwrap_or_default()
    }

    /// Returns the longest time, or zero if there were no messages. Times above 68 s are reported as 68 s.
    pub fn max(&self) -> Duration {
        self.0.keys().next_back().copied().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_from_10_us_to_a_minute_have_two_digits() {
        let mut nanos = 10_000.0_f64;
        while nanos < 60e9 {
            let took = Duration::from_nanos(nanos as u64);
            let recorded = middle(bucket(took)).as_secs_f64();
            assert!((recorded / took.as_secs_f64() - 1.0).abs() < 0.005, "{took:?} recorded as {recorded}");
            nanos *= 1.01;
        }
    }

    #[test]
    fn buckets_have_no_gaps() {
        let mut last = 0;
        for units in 0..1_u64 << 16 {
            let at = bucket(Duration::from_nanos(units << UNIT_SHIFT));
            assert!(at == last || at == last + 1, "{units}");
            last = at;
        }
        assert_eq!(bucket(Duration::ZERO), 0);
        assert_eq!(bucket(Duration::MAX), BUCKETS - 1);
        assert_eq!(bucket(Duration::from_secs(3600)), BUCKETS - 1);
    }

    #[test]
    fn batches_are_recorded_with_one_duration() {
        let stages = Stages::new();
        stages.record(Stage::Written, Duration::from_micros(5), 700);
        stages.record(Stage::Written, Duration::from_micros(5), 1);
        stages.record(Stage::Written, Duration::from_millis(5), 2);
        let recorded: Vec<_> = stages.each(Stage::Written).collect();
        assert_eq!(recorded.iter().map(|(_, count)| *count).collect::<Vec<_>>(), [701, 2]);
        assert!(recorded[0].0.as_nanos().abs_diff(5_000) <= 64);
        assert_eq!(stages.each(Stage::Queued).count(), 0);
    }

    fn is_about(measured: Duration, true_value: Duration) -> bool {
        (measured.as_secs_f64() / true_value.as_secs_f64() - 1.0).abs() < 0.012
    }

    #[test]
    fn latencies_of_cores_are_summed() {
        let cores = [(); 2].map(|()| Stages::new());
        for us in 1..=1_000 {
            cores[us % 2].record(Stage::Queued, Duration::from_micros(us as u64 * 10), 3);
        }
        cores[0].record(Stage::Written, Duration::from_secs(7_200), 1);
        let latencies = Latencies::of(&cores);
        let queued = latencies.stage(Stage::Queued);
        assert_eq!(queued.count(), 3_000);
        for (part, ms) in [(0.5, 5.0), (0.99, 9.9), (1.0, 10.0)] {
            assert!(is_about(queued.quantile(part), Duration::from_secs_f64(ms / 1e3)), "{part}");
        }
        assert!(is_about(queued.mean(), Duration::from_micros(5_005)));
        assert!(is_about(queued.min(), Duration::from_micros(10)));
        assert!(latencies.stage(Stage::Written).max() > Duration::from_secs(60));
    }

    #[test]
    fn round_trips_are_recorded_in_bounded_memory() {
        let mut round_trips = RoundTrips::default();
        for micros in 50..1_000_000 {
            round_trips.record(Duration::from_micros(micros));
        }
        round_trips.record(Duration::MAX);
        assert_eq!(round_trips.count(), 999_951);
        let middle = round_trips.quantile(0.5).as_millis();
        assert!((468..=501).contains(&middle), "{middle}");
        assert!(round_trips.max() > Duration::from_secs(60));
        assert!(round_trips.0.len() < 250, "{} buckets", round_trips.0.len());
    }

    #[test]
    fn without_messages_everything_is_zero() {
        let latencies = Latencies::of([&Stages::new()]);
        let received = latencies.stage(Stage::Received);
        assert_eq!((received.count(), received.quantile(0.99)), (0, Duration::ZERO));
        assert_eq!((received.min(), received.max(), received.mean()), Default::default());
    }
}
