//! Passes the calls of a busy worker on in waves, so that more writes share an entry, and more queries a read index.
//!
//! Calls that pass one by one spread over all stages of their way, and each stage works for a few of them at a time. In waves, the
//! Redis example has 1.1 times the rate with 256 shards, and 1.04 times with 16. But waiting helps only where the CPU is the limit,
//! so a call waits only while all of these hold:
//!
//! - Many calls have arrived in the last period, and those of the period before it are answered. A shard that hangs ends that.
//! - Many calls are *open*: they have passed, and have no answer yet. The waiting calls do not far outnumber them.
//! - The worker has worked for a tenth of the time. A worker that waits for a slow link or disk has not.

use std::mem;
use std::sync::Arc;
use std::time::Duration;

use super::relay::ShardCall;
use crate::limits::limits;
use crate::rules::Rule;

/// The calls are counted in periods of this length. It is several times the latency of a write under a full load.
const PERIOD: Duration = Duration::from_millis(200);

/// A wave leaves when it has this many calls for each open one.
const WAITING_PER_OPEN_CALL: usize = 4;

/// A worker counts as busy for this many times the length of each turn.
const BUSY_FACTOR: u32 = 10;

/// No call waits for longer, and a worker without a turn counts as busy for no longer.
const WAIT_MAX: Duration = Duration::from_millis(50);

/// The appliers answer calls without waking the worker, so it looks at a waiting wave at this interval.
const REVIEW_INTERVAL: Duration = Duration::from_millis(1);

#[derive(Default)]
pub(crate) struct Waves {
    /// The next wave, with the shard of each call. The member's limits on calls bound it.
    waiting: Vec<(u16, ShardCall)>,
    waiting_since: Duration,
    /// The time of the worker's present or last turn.
    now: Duration,
    busy_until: Duration,
    period: Period,
    last_period: Period,
    /// True if the last two periods allow waves in this one.
    is_loaded: bool,
}

#[derive(Default)]
struct Period {
    end: Duration,
    calls: usize,
    /// Each call that has passed in this period has a reference until it is answered.
    open: Arc<()>,
}

impl Period {
    fn count(&mut self, call: &mut ShardCall) {
        self.calls += 1;
        call.reply.hold(Arc::clone(&self.open));
    }

    fn open_calls(&self) -> usize {
        Arc::strong_count(&self.open) - 1
    }
}

impl Waves {
    pub(crate) fn begin_turn(&mut self, now: Duration) {
        self.now = now;
        if now < self.period.end {
            return;
        }
        // A few late calls hold up no wave.
        let are_answered =
            self.last_period.open_calls() <= limits().open_calls_min / 8 || !Rule::HungShardEndsWaves.holds();
        self.is_loaded = are_answered && self.period.calls >= limits().period_calls_min;
        self.last_period = mem::replace(&mut self.period, Period { end: now + PERIOD, ..Period::default() });
    }

    /// The last turn has taken this time.
    pub(crate) fn note_work(&mut self, took: Duration) {
        self.busy_until = (self.busy_until.max(self.now) + took * BUSY_FACTOR).min(self.now + WAIT_MAX);
    }

    /// Returns the call if it passes at once. No call overtakes one that waits.
    pub(crate) fn admit(&mut self, shard: u16, mut call: ShardCall) -> Option<ShardCall> {
        if self.waiting.is_empty() {
            if !self.should_gather() {
                self.period.count(&mut call);
                return Some(call);
            }
            self.waiting_since = self.now;
        }
        self.waiting.push((shard, call));
        None
    }

    fn should_gather(&self) -> bool {
        let is_busy = self.now < self.busy_until || !Rule::IdleWorkerHoldsNoCall.holds();
        let open = self.period.open_calls() + self.last_period.open_calls();
        let awaits_answers =
            open >= limits().open_calls_min && self.waiting.len() < WAITING_PER_OPEN_CALL * open;
        self.is_loaded && is_busy && awaits_answers
    }

    pub(crate) fn is_due(&self) -> bool {
        !self.waiting.is_empty() && (!self.should_gather() || self.now >= self.waiting_since + WAIT_MAX)
    }

    /// The time at which the worker needs a turn, if calls wait.
    pub(crate) fn next_review(&self) -> Option<Duration> {
        (!self.waiting.is_empty()).then(|| self.now + REVIEW_INTERVAL)
    }

    /// Lets the waiting calls pass.
    pub(crate) fn release(&mut self) -> Vec<(u16, ShardCall)> {
        for (_, call) in &mut self.waiting {
            self.period.count(call);
        }
        mem::take(&mut self.waiting)
    }
}
