//! The order in which a core or an engine writes a fan-out: round robin, in time slices.
//!
//! Between two slices the core reads responses and accepts new proposals. A stream keeps its place meanwhile,
//! and its write carries everything that is encoded by then. So a new append has left for a majority after
//! half a round, wherever the round stands. No stream waits for a timer: the core does not sleep while
//! [`RoundRobin::is_active`].
//!
//! In `perf/run.sh load --followers 63 --rate 3k` on two CPUs, the median quorum latency is 2.9 times as high
//! without round robin, and 1.8 times as high with slices of a fixed length. The highest sustained rate is the
//! same without it.

use std::collections::VecDeque;
use std::mem::replace;
use std::time::{Duration, Instant};

/// About five small writes. Each pause between two slices takes a system call.
const SLICE_MIN: Duration = Duration::from_micros(50);

/// A slice lasts at least the pause before it divided by this, so that a busy application does not starve the writes.
/// Each write causes a response that lengthens the next pause: with a divisor of 1, slices grow to whole rounds.
const PAUSE_PER_SLICE: u32 = 3;

/// The streams that wait for their write, in order.
#[derive(Debug)]
pub(crate) struct Slices<T> {
    pub(crate) waiting: VecDeque<T>,
    /// The end of the last slice, if it has left streams waiting.
    paused_at: Option<Instant>,
    slice_end: Option<Instant>,
}

impl<T> Default for Slices<T> {
    fn default() -> Self {
        Self { waiting: VecDeque::new(), paused_at: None, slice_end: None }
    }
}

impl<T> Slices<T> {
    /// True if a stream waits, or a slice has not ended.
    pub(crate) fn is_active(&self) -> bool {
        !self.waiting.is_empty() || self.slice_end.is_some()
    }

    /// True if at most one stream waits, and no round is under way. Its write needs no slice, and so no clock.
    pub(crate) fn is_trivial(&self) -> bool {
        self.waiting.len() <= 1 && self.slice_end.is_none() && self.paused_at.is_none()
    }

    /// The next stream to write. The first call begins a slice, and `None` ends it.
    pub(crate) fn next(&mut self, now: Instant) -> Option<T> {
        let pause = self.paused_at.take().map_or(Duration::ZERO, |at| now.saturating_duration_since(at));
        let end = *self.slice_end.get_or_insert_with(|| now + SLICE_MIN.max(pause / PAUSE_PER_SLICE));
        let stream = (now < end).then(|| self.waiting.pop_front()).flatten();
        if stream.is_none() {
            self.slice_end = None;
            self.paused_at = (!self.waiting.is_empty()).then_some(now);
        }
        stream
    }

    /// The next stream for a caller that writes all of them.
    pub(crate) fn take(&mut self) -> Option<T> {
        self.paused_at = None;
        self.waiting.pop_front()
    }
}

/// The streams of a core that have something to write, by their numbers.
#[derive(Debug, Default)]
pub(crate) struct RoundRobin {
    slices: Slices<usize>,
    /// Indexed by stream number. A stream is queued only once, which bounds the queue.
    is_waiting: Vec<bool>,
    /// The core has encoded a batch since its last turn or read.
    has_encoded: bool,
}

impl RoundRobin {
    pub(crate) fn is_active(&self) -> bool {
        self.slices.is_active()
    }

    /// Notes a batch. The first one after a turn or a read is written immediately, unless it would overtake a waiting
    /// stream.
    pub(crate) fn admits_at_once(&mut self) -> bool {
        !replace(&mut self.has_encoded, true) && self.slices.waiting.is_empty()
    }

    /// A turn has ended, or the application gets the messages of a read.
    pub(crate) const fn admit_next(&mut self) {
        self.has_encoded = false;
    }

    /// A stream has something to write. If it already waits, it keeps its place.
    pub(crate) fn push(&mut self, stream: usize) {
        if stream >= self.is_waiting.len() {
            self.is_waiting.resize(stream + 1, false);
        }
        if !replace(&mut self.is_waiting[stream], true) {
            self.slices.waiting.push_back(stream);
        }
    }

    pub(crate) fn next(&mut self, now: Instant) -> Option<usize> {
        self.slices.next(now).inspect(|stream| self.is_waiting[*stream] = false)
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    const STREAMS: usize = 12;
    const WRITE: Duration = Duration::from_micros(10);

    /// Runs a slice in which each write takes [`WRITE`], and returns its streams. Each has more to write at once.
    fn busy_slice(streams: &mut RoundRobin, now: &mut Instant) -> Vec<usize> {
        let mut written = Vec::new();
        while let Some(stream) = streams.next(*now) {
            *now += WRITE;
            streams.push(stream);
            written.push(stream);
        }
        written
    }

    #[test]
    fn a_slice_continues_where_the_last_one_ended() {
        let (mut streams, mut now) = (RoundRobin::default(), Instant::now());
        let mut written = Vec::new();
        for _ in 0..20 {
            // A new proposal.
            (0..63).for_each(|stream| streams.push(stream));
            let slice = busy_slice(&mut streams, &mut now);
            assert_eq!(WRITE * slice.len() as u32, SLICE_MIN);
            written.extend(slice);
        }
        assert!(written.iter().enumerate().all(|(n, &stream)| stream == n % 63), "{written:?}");
    }

    #[test]
    fn a_slice_grows_with_the_other_work_of_the_core_but_not_with_its_idle_time() {
        let (mut streams, mut now) = (RoundRobin::default(), Instant::now());
        streams.push(0);
        busy_slice(&mut streams, &mut now);
        now += 100 * WRITE * PAUSE_PER_SLICE;
        assert_eq!(busy_slice(&mut streams, &mut now).len(), 100);
        assert_eq!((streams.next(now), streams.next(now)), (Some(0), None));
        now += Duration::from_secs(1);
        streams.push(0);
        assert_eq!(WRITE * busy_slice(&mut streams, &mut now).len() as u32, SLICE_MIN);
    }

    #[test]
    fn only_the_first_batch_of_a_turn_or_read_is_written_at_once_and_it_overtakes_no_stream() {
        let mut streams = RoundRobin::default();
        assert_eq!([streams.admits_at_once(), streams.admits_at_once()], [true, false]);
        streams.admit_next();
        assert!(streams.admits_at_once());
        streams.push(7);
        streams.admit_next();
        assert!(!streams.admits_at_once());
    }

    /// A turn of a core: the streams that get a message, how long that takes, and for each write of the slice its
    /// duration and whether it leaves a part.
    fn turn() -> impl Strategy<Value = (Vec<usize>, u64, Vec<(u64, bool)>)> {
        (vec(0..STREAMS, 0..2 * STREAMS), 0..1_000_u64, vec((1..120_u64, any::<bool>()), 1..8))
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn streams_are_written_in_order_and_none_starves_or_is_held_back(turns in vec(turn(), 1..40)) {
            let (mut streams, mut now) = (RoundRobin::default(), Instant::now());
            // For each stream that waits: its rank, and the number of all writes when it began to wait.
            let mut waiting = [None; STREAMS];
            let (mut pushes, mut writes) = (0.., 0);
            for (sent, pause, costs) in turns {
                for stream in sent {
                    streams.push(stream);
                    waiting[stream].get_or_insert_with(|| (pushes.next(), writes));
                }
                let pause = Duration::from_micros(pause);
                now += pause;
                let (began, mut costs) = (now, costs.into_iter().cycle());
                while let Some(stream) = streams.next(now) {
                    prop_assert!(now - began < SLICE_MIN.max(pause / PAUSE_PER_SLICE), "the slice is too long");
                    let oldest = waiting.iter().flatten().min().copied();
                    prop_assert_eq!(waiting[stream].take(), oldest, "not the stream that has waited longest");
                    prop_assert!(oldest.is_some_and(|(_, since)| writes - since < STREAMS), "more than a round");
                    let (micros, has_more) = costs.next().expect("a cycle");
                    now += Duration::from_micros(micros);
                    writes += 1;
                    if has_more {
                        streams.push(stream);
                        waiting[stream] = Some((pushes.next(), writes));
                    }
                }
                prop_assert_eq!(!streams.is_active(), waiting == [None; STREAMS]);
                prop_assert!(!streams.is_active() || now - began >= SLICE_MIN, "a stream is held back");
            }
        }
    }
}
