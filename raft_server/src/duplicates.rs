//! Detects two processes with the same member id: the connections of each replace the connections of the
//! other.

use std::collections::HashMap;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use raftring::{Event, MemberId};

use crate::failures::Failures;

/// A member that restarts replaces each of its two streams once.
const REPLACEMENTS_MAX: usize = 4;

/// Replacements are counted for this long.
const PERIOD: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(crate) struct Duplicates {
    /// For each peer with a recent replacement: when its period began, and the replacements in it.
    recent: Mutex<HashMap<MemberId, (Instant, usize)>>,
    failures: Failures,
}

impl Duplicates {
    pub(crate) fn observe(&self, event: &Event) {
        if let Event::WriterDown { peer, .. } = event
            && event.is_writer_replaced()
            && self.count(*peer, Instant::now()) > REPLACEMENTS_MAX
        {
            let cause = "its connections keep replacing each other: another process may use this id, such as one with a \
                         copy of its data directory";
            self.failures.warn(format_args!("member {peer}"), cause);
        }
    }

    fn count(&self, peer: MemberId, now: Instant) -> usize {
        let mut recent = self.recent.lock().unwrap_or_else(PoisonError::into_inner);
        recent.retain(|_, (began, _)| now.duration_since(*began) < PERIOD);
        let (_, count) = recent.entry(peer).or_insert((now, 0));
        *count += 1;
        *count
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replacements_are_counted_for_each_peer_and_period() {
        let (duplicates, start) = (Duplicates::default(), Instant::now());
        let count = |peer, after| duplicates.count(MemberId(peer), start + after);
        assert_eq!([count(1, Duration::ZERO), count(1, PERIOD / 2), count(2, PERIOD / 2)], [1, 2, 1]);
        assert_eq!([count(1, PERIOD), count(2, PERIOD)], [1, 2]);
    }
}
