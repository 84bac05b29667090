//! Limits of transfers: their rate, and the time without progress. There is no limit on the total time, because a database
//! may be large and a link slow.

use std::time::{Duration, Instant};

use crate::proto::limiter::Bucket;

/// Minimum average rate over the stall timeout: a 64 kbit/s link is fast enough, one byte every few seconds
/// is not.
const RATE_BYTES_MIN: u64 = 1 << 10;

/// Rate for estimating how long the receiver needs from the last byte to its response, in addition to the
/// stall timeout. It allows two passes over the file at 8 MiB/s on a slow disk: raftring reads the file back, and
/// then an engine restores it. etcd fsyncs the whole file in that time.
const ANSWER_BYTES_PER_SECOND: u64 = 4 << 20;

/// Monitors the progress of one transfer. When `RATE_BYTES_MIN * timeout` bytes were transferred, a new
/// window begins; a window that expires aborts the transfer.
#[derive(Clone, Debug)]
pub(crate) struct Stall {
    timeout: Duration,
    since: Instant,
    bytes: u64,
}

impl Stall {
    pub(crate) const fn new(timeout: Duration, now: Instant) -> Self {
        Self { timeout, since: now, bytes: 0 }
    }

    pub(crate) fn handle_bytes(&mut self, bytes: usize, now: Instant) {
        self.bytes += bytes as u64;
        if self.bytes >= RATE_BYTES_MIN * self.timeout.as_secs().max(1) {
            self.restart(now);
        }
    }

    /// Starts a new window: the local side delayed the transfer until `now`.
    pub(crate) const fn restart(&mut self, now: Instant) {
        self.since = now;
        self.bytes = 0;
    }

    /// Extends the window by a time in which the local side waited. Bytes already transferred still count,
    /// because a short wait with each piece must not start a new window each time.
    pub(crate) fn skip(&mut self, waited: Duration) {
        self.since += waited;
    }

    pub(crate) fn deadline(&self) -> Instant {
        self.since + self.timeout
    }
}

/// How long to wait for the response to a snapshot with a database of `bytes`.
pub(crate) fn answer_timeout(stall_timeout: Duration, bytes: u64) -> Duration {
    stall_timeout + Duration::from_secs(bytes / ANSWER_BYTES_PER_SECOND)
}

/// The time for which unused capacity accumulates: enough to make up for a late wake-up.
const BURST: Duration = Duration::from_millis(20);

/// A limit in bytes per second that all senders share. A sender takes the capacity first and waits afterwards, so a piece may
/// be larger than the burst.
#[derive(Clone, Debug)]
pub(crate) struct RateLimit {
    bytes_per_second: u64,
    bucket: Bucket,
}

impl RateLimit {
    /// Panics if the limit is 0.
    pub(crate) fn new(bytes_per_second: u64) -> Self {
        assert!(bytes_per_second > 0, "nothing could ever be sent");
        Self { bytes_per_second, bucket: Bucket::default() }
    }

    /// Takes the capacity for `bytes`. They may be sent at the returned time, which is `now` or later.
    #[must_use = "wait until then"]
    pub(crate) fn take(&mut self, bytes: usize, now: Instant) -> Instant {
        let nanos = bytes as u128 * 1_000_000_000 / u128::from(self.bytes_per_second);
        let cost = Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX));
        self.bucket.reserve(cost, BURST, now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(30);

    /// Transfers `bytes` every `interval` for ten minutes; returns how long until the stall.
    fn time_until_stall(bytes: usize, interval: Duration) -> Duration {
        let start = Instant::now();
        let (mut stall, mut now) = (Stall::new(TIMEOUT, start), start);
        while now - start < Duration::from_secs(600) {
            now += interval;
            if now > stall.deadline() {
                return stall.deadline() - start;
            }
            stall.handle_bytes(bytes, now);
        }
        now - start
    }

    #[test]
    fn a_slow_link_passes_and_a_trickle_stalls_in_30_s() {
        let second = Duration::from_secs(1);
        assert!(time_until_stall(8 << 10, second) >= 600 * second, "64 kbit/s");
        assert!(time_until_stall(1 << 10, second) >= 600 * second, "the limit itself");
        assert_eq!(time_until_stall(1, 4 * second), TIMEOUT);
        assert_eq!(time_until_stall(1023, second), TIMEOUT);
        assert_eq!(time_until_stall(1 << 20, 31 * second), TIMEOUT);
    }

    #[test]
    fn local_delays_do_not_count() {
        let start = Instant::now();
        let mut stall = Stall::new(TIMEOUT, start);
        stall.handle_bytes(100, start);
        stall.restart(start + 25 * TIMEOUT);
        assert_eq!(stall.deadline(), start + 26 * TIMEOUT);
    }

    #[test]
    fn a_local_rate_limit_does_not_hide_a_stalled_receiver() {
        let second = Duration::from_secs(1);
        let start = Instant::now();
        let (mut stall, mut now) = (Stall::new(TIMEOUT, start), start);
        // Before each piece of 4 KiB the sender waits a second, and the receiver takes ten.
        let mut pieces = 0;
        while now <= stall.deadline() {
            stall.skip(second);
            now += 11 * second;
            stall.handle_bytes(4 << 10, now);
            pieces += 1;
            assert!(pieces < 10, "that is 400 bytes a second");
        }
        assert_eq!(stall.deadline(), start + TIMEOUT + pieces * second);
    }

    #[test]
    fn the_answer_to_a_large_file_may_take_longer() {
        assert_eq!(answer_timeout(TIMEOUT, 1 << 20), TIMEOUT);
        assert_eq!(answer_timeout(TIMEOUT, 8 << 30), TIMEOUT + Duration::from_secs(2048));
    }

    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn several_senders_share_one_rate() {
        let start = Instant::now();
        let mut limit = RateLimit::new(1_000_000);
        let (mut now, mut bytes) = (start, 0);
        // Two senders that each wait until the returned time; the later one's wait includes the earlier
        // one's.
        while now < start + 10_000 * MS {
            for _sender in 0..2 {
                now = limit.take(25_000, now);
                bytes += 25_000;
            }
        }
        let rate = bytes as f64 / (now - start).as_secs_f64();
        assert!((rate / 1e6 - 1.0).abs() < 0.01, "{rate}");
    }

    #[test]
    fn a_sender_that_wakes_late_catches_up_within_the_burst() {
        let start = Instant::now();
        let mut limit = RateLimit::new(1_000_000);
        let mut now = start;
        for _ in 0..100 {
            now = limit.take(10_000, now) + MS;
        }
        assert!(now - start <= 1_001 * MS, "1 MB in a second, though each wake-up was late by 1 ms");
        now += 60_000 * MS;
        let at_once = (0..1000).take_while(|_| limit.take(1_000, now) == now).count();
        assert!(at_once <= 21, "an idle minute saves 20 ms: {at_once}");
    }
}
