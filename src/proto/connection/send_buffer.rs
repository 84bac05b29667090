//! Notices that the kernel's send buffer limits the rate of a link.

use std::time::Duration;

/// The buffer must have been the limit for [`LIMITED_MIN`] within this much busy time.
const WINDOW: Duration = Duration::from_secs(5);
const LIMITED_MIN: Duration = Duration::from_secs(1);

/// The kernel's totals over the life of a connection.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct SendTimes {
    /// Data were in flight for this long.
    pub(crate) busy: Duration,
    /// For this long the path could have carried more than the buffer held.
    pub(crate) limited: Duration,
}

/// The totals of one connection at the beginning of the current window.
#[derive(Debug, Default)]
pub(crate) struct SendBuffer(SendTimes);

impl SendBuffer {
    /// Call this a few times a second.
    pub(crate) fn is_limit(&mut self, totals: SendTimes) -> bool {
        let is_limit = totals.limited >= self.0.limited + LIMITED_MIN;
        if totals.busy >= self.0.busy + WINDOW {
            self.0 = totals;
        }
        is_limit
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_is_noticed_after_an_hour_of_light_traffic() {
        let mut buffer = SendBuffer::default();
        let mut totals = SendTimes::default();
        let mut is_limit_after_a_second = |limited_ms| {
            totals.busy += Duration::from_secs(1);
            totals.limited += Duration::from_millis(limited_ms);
            buffer.is_limit(totals)
        };
        assert!(!(0..3_600).any(|_| is_limit_after_a_second(10)));
        assert!((0..4).any(|_| is_limit_after_a_second(500)));
    }
}
