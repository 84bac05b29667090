//! What happened when: the latencies of a run interval by interval, and HdrHistogram's interval log.
//!
//! The members record as they do without intervals. At the end of an interval the watching thread swaps their histograms
//! for empty ones and encodes the sum; everything else waits until the run is over.

use std::path::Path;
use std::time::{Duration, SystemTime};

use anyhow::Result;
use hdrhistogram::Histogram;
use hdrhistogram::serialization::interval_log::IntervalLogWriterBuilder;
use hdrhistogram::serialization::{Deserializer, Serializer, V2DeflateSerializer, V2Serializer};

use super::meter::{Meter, histogram};
use super::outcome::percentile_us;
use super::plan::{Mode, Plan};
use crate::results::report::{self, Interval};

/// Each interval keeps a few KiB. Longer runs have longer intervals.
const INTERVALS_MAX: u32 = 20_000;

/// The shortest interval that is recorded without `--interval`.
const DEFAULT_MIN: Duration = Duration::from_millis(200);

/// HdrHistogram's tools expect the maximum of an interval in milliseconds.
const NS_PER_MS: f64 = 1e6;

/// The intervals of one run.
pub struct Timeline {
    length: Duration,
    duration: Duration,
    started: SystemTime,
    ended: Vec<Encoded>,
    /// Messages in those intervals.
    messages: u64,
    /// Both are empty between intervals.
    spare: Histogram<u64>,
    sum: Histogram<u64>,
}

struct Encoded {
    start: Duration,
    end: Duration,
    messages: u64,
    latencies: Vec<u8>,
}

impl Timeline {
    /// With intervals of this length. The default is a tenth of the run, from 0.2 to 1 s, if the run has one histogram.
    /// Otherwise it is the whole run, because adding one histogram for each follower would delay the members.
    #[must_use]
    pub fn new(plan: &Plan, length: Option<Duration>) -> Self {
        let has_one_histogram = plan.mode == Mode::Load || plan.followers == 1;
        let tenth = (plan.duration / 10).clamp(DEFAULT_MIN, Duration::from_secs(1));
        let length = length.unwrap_or(if has_one_histogram { tenth } else { plan.duration });
        let (mut spare, mut sum) = (histogram(), histogram());
        // Their pages are mapped now, not while the run is measured.
        spare.reset();
        sum.reset();
        Self {
            length: length.max(plan.duration / INTERVALS_MAX),
            duration: plan.duration,
            started: SystemTime::now(),
            ended: Vec::new(),
            messages: 0,
            spare,
            sum,
        }
    }

    /// Notes that the measurement starts now.
    pub fn start(&mut self) {
        self.started = SystemTime::now();
    }

    /// When the interval that runs at `elapsed` ends; `None` for the last one, which is up to half as long again.
    #[must_use]
    pub fn next_end(&self, elapsed: Duration) -> Option<Duration> {
        let end = self.length.checked_mul(elapsed.div_duration_f64(self.length) as u32 + 1)?;
        (end.saturating_add(self.length / 2) <= self.duration).then_some(end)
    }

    /// Ends an interval at `end` after the start. Its latencies leave the meter.
    pub fn cut(&mut self, meter: &Meter, end: Duration) {
        let measured = meter.measured();
        let messages = measured - std::mem::replace(&mut self.messages, measured);
        meter.take_latencies(&mut self.spare, &mut self.sum);
        let mut latencies = Vec::new();
        V2Serializer::new().serialize(&self.sum, &mut latencies).expect("counts fit into 63 bits");
        self.sum.reset();
        let start = self.ended.last().map_or(Duration::ZERO, |last| last.end);
        self.ended.push(Encoded { start, end, messages, latencies });
    }

    /// The latencies of all intervals.
    #[must_use]
    pub fn latencies(&self) -> Histogram<u64> {
        self.ended.iter().fold(histogram(), |all, interval| all + interval.latencies())
    }

    /// The figures of the intervals so far.
    pub fn intervals(&self) -> impl DoubleEndedIterator<Item = Interval> {
        self.ended.iter().map(|interval| {
            let latencies = interval.latencies();
            Interval {
                end_s: interval.end.as_secs_f64(),
                msgs_per_s: interval.messages as f64 / interval.length().as_secs_f64().max(1e-9),
                samples: latencies.len(),
                p50_us: percentile_us(&latencies, 50.0),
                p99_us: percentile_us(&latencies, 99.0),
                max_us: percentile_us(&latencies, 100.0),
            }
        })
    }

    /// Writes an interval log with latencies in nanoseconds.
    pub fn write_log(&self, path: &Path) -> Result<()> {
        report::write(path, &self.log()?)
    }

    fn log(&self) -> Result<Vec<u8>> {
        let (mut text, mut serializer) = (Vec::new(), V2DeflateSerializer::new());
        let mut log = IntervalLogWriterBuilder::new()
            .add_comment("[Latencies in nanoseconds]")
            .with_start_time(self.started)
            .with_base_time(self.started)
            .with_max_value_divisor(NS_PER_MS)
            .begin_log_with(&mut text, &mut serializer)?;
        for interval in &self.ended {
            log.write_histogram(&interval.latencies(), interval.start, interval.length(), None)?;
        }
        Ok(text)
    }
}

impl Encoded {
    fn length(&self) -> Duration {
        self.end.saturating_sub(self.start)
    }

    fn latencies(&self) -> Histogram<u64> {
        Deserializer::new().deserialize(&mut &self.latencies[..]).expect("`cut` has encoded it")
    }
}

#[cfg(test)]
mod tests {
    use hdrhistogram::serialization::interval_log::{IntervalLogIterator, LogEntry};

    use super::*;
    use crate::measure::plan::tests::push;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn a_pause_shows_in_its_interval_and_in_the_total() {
        let plan = Plan { mode: Mode::Rtt, ..push() };
        let (meter, mut timeline) = (Meter::new(&plan), Timeline::new(&plan, Some(SECOND)));
        meter.open();
        for (end, slowest) in [(1, 2_000), (2, 400_000_000), (3, 2_000)] {
            (0..99).for_each(|_| meter.circled(0, 1_000));
            meter.circled(1, slowest);
            timeline.cut(&meter, end * SECOND);
        }
        for interval in timeline.intervals() {
            assert_eq!((interval.msgs_per_s, interval.p50_us, interval.p99_us), (100.0, Some(1.0), None));
        }
        assert_eq!(timeline.latencies().len(), 300);
        let log = timeline.log().expect("it fits into memory");
        let logged = IntervalLogIterator::new(&log).filter_map(|entry| match entry.expect("a valid line") {
            LogEntry::Interval(interval) => {
                Some((interval.start_timestamp().as_secs(), interval.max() as u32))
            }
            _ => None,
        });
        assert_eq!(logged.collect::<Vec<_>>(), [(0, 0), (1, 400), (2, 0)]);
    }

    #[test]
    fn intervals_keep_their_schedule_and_their_limit() {
        let timeline =
            |followers, duration, length| Timeline::new(&Plan { followers, duration, ..push() }, length);
        let ends = [0, 1_001, 2_500, 3_000].map(Duration::from_millis);
        let each_second = timeline(2, Duration::from_millis(4_200), Some(SECOND));
        assert_eq!(
            ends.map(|at| each_second.next_end(at).map(|end| end.as_secs())),
            [Some(1), Some(2), Some(3), None]
        );
        let first_end = |timeline: Timeline| timeline.next_end(Duration::ZERO);
        assert_eq!(
            [1, 2].map(|followers| first_end(timeline(followers, 60 * SECOND, None))),
            [Some(SECOND), None]
        );
        assert_eq!(first_end(timeline(1, 5 * INTERVALS_MAX * SECOND, Some(SECOND))), Some(5 * SECOND));
        assert_eq!(first_end(timeline(1, SECOND, Some(Duration::MAX))), None);
    }
}
