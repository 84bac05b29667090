//! What a peer that accepts no connection may cost: one connect for its POSTs and one report to Raft in each dial interval, however
//! many messages are sent to it.
//!
//! The first connect and the first report never wait.

use std::time::{Duration, Instant};

/// Paces the POSTs to one peer, and the reports of its lost messages.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Outage {
    interval: Duration,
    /// The earliest time of the next connect; `None` unless the last one has failed.
    next_connect: Option<Instant>,
    next_report: Option<Instant>,
    /// Messages were lost since the last report.
    owes_report: bool,
}

impl Outage {
    pub(crate) const fn new(interval: Duration) -> Self {
        Self { interval, next_connect: None, next_report: None, owes_report: false }
    }

    /// True from a failed connect until the peer is connected.
    pub(crate) const fn is_on(&self) -> bool {
        self.next_connect.is_some()
    }

    /// Returns `None` if a POST may connect now, and otherwise the time at which to ask again.
    pub(crate) fn poll_connect(&mut self, now: Instant) -> Option<Instant> {
        let at = self.next_connect.as_mut()?;
        if now < *at {
            return Some(*at);
        }
        *at = now + self.interval;
        None
    }

    /// The connect of a POST has failed.
    pub(crate) fn handle_failed_connect(&mut self, now: Instant) {
        self.next_connect.get_or_insert(now + self.interval);
    }

    /// A POST has connected, or a stream is up. Returns true if that ends an outage.
    pub(crate) const fn handle_connected(&mut self) -> bool {
        self.next_report = None;
        self.next_connect.take().is_some()
    }

    /// Messages were lost for lack of a connection.
    pub(crate) const fn handle_loss(&mut self) {
        self.owes_report = true;
    }

    /// True if the losses so far are to be reported now. Call it after each loss, and at each tick.
    pub(crate) fn poll_report(&mut self, now: Instant) -> bool {
        let is_due = self.owes_report && self.next_report.is_none_or(|at| at <= now);
        if is_due {
            self.owes_report = false;
            self.next_report = Some(now + self.interval);
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const INTERVAL: Duration = Duration::from_millis(100);

    #[test]
    fn a_message_each_millisecond_causes_a_connect_and_a_report_in_each_interval() {
        let mut outage = Outage::new(INTERVAL);
        let start = Instant::now();
        let (mut connects, mut reports) = (Vec::new(), Vec::new());
        for millis in 0..350 {
            let now = start + Duration::from_millis(millis);
            if outage.poll_connect(now).is_none() {
                connects.push(millis);
                outage.handle_failed_connect(now);
            }
            outage.handle_loss();
            reports.extend(outage.poll_report(now).then_some(millis));
        }
        assert_eq!(connects, [0, 100, 200, 300]);
        assert_eq!(reports, connects);
        assert!(outage.poll_report(start + 4 * INTERVAL), "the last losses are reported too");
        assert!(!outage.poll_report(start + 9 * INTERVAL));
    }

    #[test]
    fn nothing_waits_once_the_peer_is_connected() {
        let mut outage = Outage::new(INTERVAL);
        let now = Instant::now();
        outage.handle_failed_connect(now);
        outage.handle_loss();
        assert!(outage.poll_report(now));
        assert!(outage.handle_connected() && !outage.is_on());
        assert_eq!([outage.poll_connect(now), outage.poll_connect(now)], [None, None]);
        outage.handle_loss();
        assert!(outage.poll_report(now), "the next outage is reported at once");
    }
}
