//! Stream traffic: appends, per server and per follower, as in etcd's `v2stats`; and the size and reason of
//! each flush.

use std::time::{Duration, Instant};

use super::number::Counter;
use crate::proto::compression::Sizes;
use crate::proto::stats::{FollowerStats, Rate};
use crate::sync::Mutex;

/// Appends sent and received by a transport.
#[derive(Debug, Default)]
pub(crate) struct Server {
    sent: AppendMeter,
    received: AppendMeter,
}

impl Server {
    /// Returns the sent appends.
    pub(crate) const fn sent(&self) -> &AppendMeter {
        &self.sent
    }

    /// Returns the received appends.
    pub(crate) const fn received(&self) -> &AppendMeter {
        &self.received
    }
}

/// Counts the appends of one direction, and measures their rate.
#[derive(Debug, Default)]
pub(crate) struct AppendMeter {
    count: Counter,
    rate: Mutex<Rate>,
}

impl AppendMeter {
    /// Counts appends and adds them to the rate.
    pub(crate) fn add_at(&self, now: Instant, appends: u64, bytes: u64) {
        self.count.add(appends);
        // If another thread holds the lock, the rate misses one batch of 200; the count stays exact.
        if let Some(mut rate) = self.rate.try_lock() {
            rate.add(now, appends, bytes);
        }
    }

    /// Returns the number of appends.
    pub(crate) fn count(&self) -> u64 {
        self.count.get()
    }

    /// Returns the rates in appends and bytes per second.
    pub(crate) fn rates(&self, now: Instant) -> (f64, f64) {
        self.rate.lock().rates(now)
    }
}

/// The statistics of one follower. They are deleted when the peer is removed, as in etcd.
#[derive(Debug, Default)]
pub(crate) struct Follower(Mutex<FollowerStats>);

impl Follower {
    /// Records appends that were sent together, and how long that took.
    pub(crate) fn successes(&self, count: u64, took: Duration) {
        self.0.lock().success(count, took);
    }

    /// Adds what was recorded elsewhere since the last call.
    pub(crate) fn add(&self, later: &FollowerStats) {
        self.0.lock().add(later);
    }

    /// Records an append that could not be sent.
    pub(crate) fn fail(&self) {
        self.0.lock().fail();
    }

    /// Returns a copy.
    pub(crate) fn get(&self) -> FollowerStats {
        self.0.lock().clone()
    }
}

/// The upper bounds of the buckets of `raftring_flush_messages`: messages per flush.
const FLUSH_MESSAGES: [u64; 12] = [0, 1, 2, 4, 8, 16, 32, 64, 128, 256, 512, 1024];

/// Flushes of one kind of stream of a transport, counted by reason and by size.
#[derive(Debug, Default)]
pub(crate) struct Flushes {
    reasons: [Counter; REASONS.len()],
    sizes: [Counter; FLUSH_MESSAGES.len() + 1],
    messages: Counter,
}

/// Counts of [`Flushes`] that are added together.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct FlushCounts {
    reasons: [u64; REASONS.len()],
    sizes: [u64; FLUSH_MESSAGES.len() + 1],
    messages: u64,
}

/// The reasons for a flush, in the order of `proto::stream::Flush`.
pub(super) const REASONS: [&str; 4] = ["drained", "messages", "bytes", "urgent"];

impl FlushCounts {
    pub(crate) fn add(&mut self, reason: usize, messages: usize) {
        self.reasons[reason] += 1;
        self.sizes[FLUSH_MESSAGES.partition_point(|bound| *bound < messages as u64)] += 1;
        self.messages += messages as u64;
    }
}

impl Flushes {
    pub(crate) fn add_all(&self, counts: &FlushCounts) {
        let reasons = self.reasons.iter().zip(&counts.reasons);
        let sizes = self.sizes.iter().zip(&counts.sizes);
        reasons
            .chain(sizes)
            .filter(|(_, count)| **count > 0)
            .for_each(|(counter, count)| counter.add(*count));
        self.messages.add(counts.messages);
    }

    /// Returns the number of flushes for this reason.
    pub(crate) fn of_reason(&self, reason: usize) -> u64 {
        self.reasons[reason].get()
    }

    /// Iterates over the bounds, each with the number of flushes that had at most as many messages.
    pub(crate) fn cumulative(&self) -> impl Iterator<Item = (u64, u64)> {
        FLUSH_MESSAGES.iter().zip(&self.sizes).scan(0_u64, |sum, (bound, count)| {
            *sum = sum.wrapping_add(count.get());
            Some((*bound, *sum))
        })
    }

    /// Returns the number of flushes.
    pub(crate) fn count(&self) -> u64 {
        self.reasons.iter().map(Counter::get).fold(0, u64::wrapping_add)
    }

    /// Returns the number of messages in all flushes.
    pub(crate) fn messages(&self) -> u64 {
        self.messages.get()
    }
}

/// The bytes for one peer, before and after compression.
#[derive(Debug, Default)]
pub(crate) struct Compressed {
    before: Counter,
    after: Counter,
}

impl Compressed {
    pub(crate) fn add(&self, Sizes { before, after }: Sizes) {
        if before > 0 {
            self.before.add(before as u64);
            self.after.add(after as u64);
        }
    }

    pub(super) fn get(&self) -> [u64; 2] {
        [self.before.get(), self.after.get()]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flushes_are_counted_by_reason_and_size() {
        let flushes = Flushes::default();
        let mut counts = FlushCounts::default();
        for (reason, messages) in [(0, 1), (0, 700), (1, 2049), (3, 0)] {
            counts.add(reason, messages);
        }
        flushes.add_all(&counts);
        assert_eq!([0, 1, 2, 3].map(|reason| flushes.of_reason(reason)), [2, 1, 0, 1]);
        assert_eq!((flushes.count(), flushes.messages()), (4, 2750));
        let counts: Vec<_> = flushes.cumulative().map(|(_, count)| count).collect();
        assert_eq!(counts, [1, 2, 2, 2, 2, 2, 2, 2, 2, 2, 2, 3]);
    }
}
