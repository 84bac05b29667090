//! Tells a peer's restart from a second process with its ID, by the `start` numbers of their hellos.
//!
//! A new number gets the links at once, because it is nearly always a restart. Only a process that still runs can return with its old
//! number. It gets its links back, and the newer process is refused from then on, unless the application has named only the newer one's URL.

use std::fmt;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use crate::proto::codec::StreamKind;
use crate::proto::peer_url::PeerUrl;
use crate::rules::Rule;

/// The reason in the `end` frame for a second process.
pub(crate) const DUPLICATE: &str = "another process has this ID";

/// A displaced process gets its links back if it returns within this time. A later one was paused or cut off, and has been replaced.
const RETURN_TIME: Duration = Duration::from_secs(5);

/// A process that has lost its last link keeps its place for this long, in which it dials again.
const REDIAL_TIME: Duration = Duration::from_secs(1);

const REPORT_INTERVAL: Duration = Duration::from_secs(10);

/// So many processes of a peer are remembered.
const PROCESSES_MAX: usize = 8;

/// Where a process is. Its URL alone would not do, because a cloned configuration has the same.
#[derive(Debug)]
pub(crate) struct Address {
    pub(crate) remote: SocketAddr,
    /// The URL that was dialled, or that the process has advertised.
    pub(crate) url: Option<PeerUrl>,
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.remote)?;
        self.url.iter().try_for_each(|url| write!(f, " ({url})"))
    }
}

#[derive(Debug)]
struct Process {
    start: u64,
    address: Address,
    displaced_at: Option<Instant>,
}

#[derive(Debug, Default)]
pub(crate) struct Processes {
    /// The processes are in the order of their first links.
    known: Vec<Process>,
    /// The process of the latest link.
    current: Option<u64>,
    /// For each kind, the process whose link is up.
    links: [Option<u64>; 2],
    /// When a link of the current process has last closed.
    closed_at: Option<Instant>,
    reported_at: Option<Instant>,
}

fn is_within(since: Option<Instant>, time: Duration, now: Instant) -> bool {
    since.is_some_and(|since| now < since + time)
}

impl Processes {
    /// Returns the address of the process that keeps the links, if the one with this hello must be refused. `urls` are the peer's.
    pub(crate) fn refuses(&self, start: u64, urls: &[PeerUrl], now: Instant) -> Option<&Address> {
        let holder = self.holder(now)?;
        let other = self.position(start).filter(|other| *other != holder)?;
        let is_first = other < holder && is_within(self.known[other].displaced_at, RETURN_TIME, now);
        let is_named =
            |process: usize| self.known[process].address.url.as_ref().map(|url| urls.contains(url));
        let has_moved = [other, holder].map(is_named) == [Some(false), Some(true)];
        let is_refused = !is_first || has_moved;
        (is_refused && Rule::FirstProcessKeepsLinks.holds()).then_some(&self.known[holder].address)
    }

    /// Returns true if a refusal is to be reported now.
    pub(crate) fn poll_report(&mut self, now: Instant) -> bool {
        let is_due = !is_within(self.reported_at, REPORT_INTERVAL, now);
        if is_due {
            self.reported_at = Some(now);
        }
        is_due
    }

    /// A link has come up. Returns true if the link before was that of another process.
    pub(crate) fn handle_link(
        &mut self,
        kind: StreamKind,
        start: u64,
        address: Address,
        now: Instant,
    ) -> bool {
        let has_changed = self.current.is_some_and(|current| current != start);
        if let Some(holder) = self.holder(now).filter(|_| has_changed) {
            self.known[holder].displaced_at = Some(now);
        }
        match self.position(start) {
            Some(known) => self.known[known].address = address,
            None => self.known.push(Process { start, address, displaced_at: None }),
        }
        if self.known.len() > PROCESSES_MAX {
            // The displaced process may return, so it stays even if it is the oldest.
            self.known.remove(usize::from(Some(self.known[0].start) == self.current));
        }
        self.current = Some(start);
        self.links[kind as usize] = Some(start);
        debug_assert!(self.holder(now).is_some(), "the process of the latest link is known");
        has_changed
    }

    /// No link of this kind is up.
    pub(crate) fn handle_closed(&mut self, kind: StreamKind, now: Instant) {
        if self.links[kind as usize].take() == self.current {
            self.closed_at = Some(now);
        }
    }

    /// The position of the current process, if that seems to run.
    fn holder(&self, now: Instant) -> Option<usize> {
        let runs = self.links.contains(&self.current) || is_within(self.closed_at, REDIAL_TIME, now);
        self.position(self.current.filter(|_| runs)?)
    }

    fn position(&self, start: u64) -> Option<usize> {
        self.known.iter().position(|process| process.start == start)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn url(start: u64) -> Option<PeerUrl> {
        PeerUrl::parse(&format!("http://10.0.0.1:{start}")).ok()
    }

    fn keeper(processes: &Processes, start: u64, now: Instant) -> Option<u16> {
        processes.refuses(start, &[], now).map(|address| address.remote.port())
    }

    fn link(processes: &mut Processes, start: u64, now: Instant) -> bool {
        assert_eq!(keeper(processes, start, now), None);
        processes.handle_link(
            StreamKind::Message,
            start,
            Address { remote: ([10, 0, 0, 1], start as u16).into(), url: url(start) },
            now,
        )
    }

    #[test]
    fn the_first_process_outlasts_a_second_that_keeps_restarting() {
        let mut processes = Processes::default();
        let now = Instant::now();
        assert!(!link(&mut processes, 1, now));
        for second in 2..100 {
            assert!(link(&mut processes, second, now) && link(&mut processes, 1, now));
            assert_eq!(keeper(&processes, second, now), Some(1));
        }
        assert_eq!(processes.known.len(), PROCESSES_MAX);
        processes.handle_closed(StreamKind::Message, now);
        assert_eq!(keeper(&processes, 99, now), Some(1));
        assert!(link(&mut processes, 99, now + REDIAL_TIME));
    }

    #[test]
    fn a_process_that_wakes_up_does_not_displace_its_replacement() {
        let mut processes = Processes::default();
        let now = Instant::now();
        link(&mut processes, 1, now);
        link(&mut processes, 2, now);
        assert_eq!(keeper(&processes, 1, now + RETURN_TIME), Some(2));
        assert!(
            processes.refuses(1, url(2).as_slice(), now).is_some(),
            "the application has named the replacement"
        );
    }
}
