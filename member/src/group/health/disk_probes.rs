//! Notices a disk that hangs or fails while the log has no writes that would show it.

use std::time::Duration;

/// An idle member probes its disk at the longer of these two intervals.
const INTERVAL_TICKS: u32 = 4;
const INTERVAL_MIN: Duration = Duration::from_millis(400);

/// The disk counts as hanging when a probe has taken the longer of these two times.
const TIMEOUT_TICKS: u32 = 3;
const TIMEOUT_MIN: Duration = Duration::from_millis(300);

pub(crate) struct DiskProbes {
    interval: Duration,
    timeout: Duration,
    /// The bytes that the log had written at the last tick.
    written: u64,
    /// When the log last grew, or the last probe began.
    used_at: Duration,
    is_probing: bool,
    has_failed: bool,
}

impl DiskProbes {
    pub(crate) fn new(tick: Duration) -> Self {
        Self {
            // Ticks are not exact, so a probe may begin half a tick early.
            interval: INTERVAL_MIN.max(tick * INTERVAL_TICKS) - tick / 2,
            timeout: TIMEOUT_MIN.max(tick * TIMEOUT_TICKS),
            written: 0,
            used_at: Duration::ZERO,
            is_probing: false,
            has_failed: false,
        }
    }

    /// Returns true if a probe must begin.
    pub(crate) fn tick(&mut self, now: Duration, written: u64) -> bool {
        if self.is_probing {
            return false;
        }
        if written != self.written {
            self.written = written;
            self.used_at = now;
            self.has_failed = false;
        }
        self.is_probing = now >= self.used_at + self.interval;
        if self.is_probing {
            self.used_at = now;
        }
        self.is_probing
    }

    /// Returns how long the probe has taken.
    pub(crate) fn finish(&mut self, now: Duration, has_worked: bool) -> Duration {
        self.is_probing = false;
        self.has_failed = !has_worked;
        now - self.used_at
    }

    /// How long the present probe has taken so far.
    pub(crate) fn probe_time(&self, now: Duration) -> Duration {
        now - self.used_at
    }

    pub(crate) fn is_disk_broken(&self, now: Duration) -> bool {
        self.has_failed || self.hangs(now)
    }

    pub(crate) fn hangs(&self, now: Duration) -> bool {
        self.is_probing && now >= self.used_at + self.timeout
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_idle_disk_is_probed_and_one_probe_at_a_time() {
        let tick = Duration::from_millis(100);
        let mut probes = DiskProbes::new(tick);
        assert!((1..10).all(|ticks| !probes.tick(tick * ticks, ticks.into())));
        let begun: Vec<_> = (10..30).filter(|ticks| probes.tick(tick * *ticks, 9)).collect();
        assert_eq!(begun, [13]);
        assert!(!probes.is_disk_broken(tick * 15) && probes.is_disk_broken(tick * 16));
        assert_eq!(probes.finish(tick * 30, false), tick * 17);
        assert!(probes.is_disk_broken(tick * 30) && probes.tick(tick * 30, 9));
        probes.finish(tick * 31, true);
        assert!(!probes.is_disk_broken(tick * 40));
    }
}
