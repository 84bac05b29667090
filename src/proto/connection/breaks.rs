//! Notices that the connections of a peer break again and again. A single break is routine, and only costs a dial.

use std::time::{Duration, Instant};

use crate::proto::codec::StreamKind;

/// The time in which breaks count, and the time between two reports.
const INTERVAL: Duration = Duration::from_secs(60);

/// So many breaks of one stream are reported.
const BREAKS_MIN: usize = 3;

#[derive(Debug, Default)]
pub(crate) struct Breaks {
    /// For each stream, its earlier breaks, oldest first.
    times: [[Option<Instant>; BREAKS_MIN - 1]; 2],
    reported_at: Option<Instant>,
}

impl Breaks {
    /// A connection of this stream has broken. Returns true if that is to be reported now.
    pub(crate) fn handle_break(&mut self, kind: StreamKind, now: Instant) -> bool {
        let is_recent = |time: Option<Instant>| time.is_some_and(|time| now < time + INTERVAL);
        let times = &mut self.times[kind as usize];
        let is_due = is_recent(times[0].replace(now)) && !is_recent(self.reported_at);
        times.rotate_left(1);
        if is_due {
            self.reported_at = Some(now);
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The seconds of the reports if both streams break at this interval for three minutes.
    fn reports(interval: usize) -> Vec<u64> {
        let mut breaks = Breaks::default();
        let start = Instant::now();
        let all = (0..180).step_by(interval).flat_map(|second| StreamKind::ALL.map(|kind| (kind, second)));
        let reported =
            all.filter(|(kind, second)| breaks.handle_break(*kind, start + Duration::from_secs(*second)));
        reported.map(|(_, second)| second).collect()
    }

    #[test]
    fn three_breaks_in_a_minute_are_reported_once_a_minute() {
        assert_eq!(reports(1), [2, 62, 122]);
        assert_eq!(reports(25), [50, 125]);
        assert_eq!(reports(30), [0; 0]);
    }
}
