//! Decides which process speaks for a peer. Each process has a random `start` number, which its hellos and requests carry.
//!
//! **The process that answers at the peer's URL is the member.** So all peers choose the same one, in whatever order they have met
//! its twins. When any other than the current process connects, its [`Claim`] waits while the URL is probed.
//!
//! | the URL | the claim |
//! |---|---|
//! | answers with the claim's `start` | is admitted, as a restart |
//! | answers with another `start` | is refused. That process stays refused until it answers at the URL itself |
//! | is silent, and the process is new | is admitted, as a restart at a new address |
//! | is silent, and has answered for another process since this one was met | is refused, as above |
//! | is silent, and the process was displaced otherwise | is refused if the current process is connected and [outranks](Processes::outranks) it |
//!
//! A claim may come from a process that has exited since. So it displaces or is refused only if its process has run after the
//! current one was admitted. Otherwise it is asked to try again, which only a running process does.

use std::fmt;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use crate::proto::peer_url::PeerUrl;
use crate::rules::Rule;

/// A claim waits this long for the probe, which delays a restart at a new address if the old one is silent.
const PROBE_WAIT: Duration = Duration::from_millis(30);

/// While the current process is connected, a claim waits for at least so many of its round trips. A probe needs up to four.
const PROBE_ROUND_TRIPS: u32 = 5;

/// The longest wait of a claim. It is shorter than the usual `dial_timeout` of the process that waits.
const PROBE_WAIT_MAX: Duration = Duration::from_secs(1);

/// For this long after a refusal, a new process is probably the twin again, so its claim waits for the longest time.
const CONTEST_TIME: Duration = Duration::from_secs(600);

/// A process that was admitted counts as connected for this long, in which it gets its streams.
const CONNECT_TIME: Duration = Duration::from_secs(2);

const REPORT_INTERVAL: Duration = Duration::from_secs(10);

/// So many processes of a peer are remembered.
const PROCESSES_MAX: usize = 8;

/// Where a process is. Its URL alone would not do, because a cloned configuration has the same.
#[derive(Clone, Debug)]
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

/// A process has connected to this member under the peer's ID.
#[derive(Clone, Debug)]
pub(crate) struct Claim {
    pub(crate) start: u64,
    pub(crate) address: Address,
    /// The process has run at this time or later.
    pub(crate) alive_at: Instant,
    pub(crate) arrived_at: Instant,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Verdict {
    Admitted,
    /// The claim is too old to be judged.
    Outdated,
    /// Another process is the member.
    Duplicate,
}

/// What the connections to the current process show.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Connectivity {
    pub(crate) is_connected: bool,
    pub(crate) round_trip: Duration,
}

#[derive(Debug)]
struct Process {
    start: u64,
    address: Address,
    /// It has run while another process answered at the URL, so its state may have diverged from the member's.
    is_twin: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Processes {
    /// The process that was met last is at the back.
    known: Vec<Process>,
    /// The process that speaks for the member, and since when.
    current: Option<(u64, Instant)>,
    /// The last process that has answered at the URL, and when it was asked.
    answered: Option<(u64, Instant)>,
    /// When the last probe that has finished was begun.
    probed_at: Option<Instant>,
    /// The process of the latest link.
    linked: Option<u64>,
    refused_at: Option<Instant>,
    reported_at: Option<Instant>,
}

fn is_within(since: Option<Instant>, time: Duration, now: Instant) -> bool {
    since.is_some_and(|since| now < since + time)
}

impl Processes {
    pub(crate) fn current(&self) -> Option<u64> {
        self.current.map(|(start, _)| start)
    }

    pub(crate) fn current_address(&self) -> Option<&Address> {
        Some(&self.find(self.current()?)?.address)
    }

    /// Returns the time until which this claim waits for a probe, or `None` if it needs none any more.
    pub(crate) fn waits_until(&self, claim: &Claim, connectivity: Connectivity) -> Option<Instant> {
        let is_probed = self.probed_at >= Some(claim.arrived_at);
        if self.current() == Some(claim.start) || is_probed || !Rule::ClaimWaitsForProbe.holds() {
            return None;
        }
        let wait = if is_within(self.refused_at, CONTEST_TIME, claim.arrived_at) {
            PROBE_WAIT_MAX
        } else if connectivity.is_connected {
            PROBE_WAIT.max(PROBE_ROUND_TRIPS * connectivity.round_trip)
        } else {
            PROBE_WAIT
        };
        Some(claim.arrived_at + wait.min(PROBE_WAIT_MAX))
    }

    /// Judges a claim that has waited. A process that is admitted becomes the current one.
    pub(crate) fn judge(&mut self, claim: &Claim, connectivity: Connectivity, now: Instant) -> Verdict {
        let Some((current, since)) = self.current.filter(|(current, _)| *current != claim.start) else {
            self.make_current(claim.start, &claim.address, now);
            return Verdict::Admitted;
        };
        if claim.alive_at < since && Rule::OutdatedClaimIsRepeated.holds() {
            return Verdict::Outdated;
        }
        let has_answered =
            self.answered.is_some_and(|(start, at)| start == current && at >= claim.arrived_at);
        let known = self.find(claim.start);
        let is_twin = has_answered || known.is_some_and(|it| it.is_twin) && Rule::TwinStaysRefused.holds();
        let is_connected = connectivity.is_connected || now < since + CONNECT_TIME;
        let is_outranked = known.is_some() && is_connected && self.outranks(current, claim.start);
        if !is_twin && !is_outranked {
            self.make_current(claim.start, &claim.address, now);
            return Verdict::Admitted;
        }
        self.remember(claim.start, &claim.address).is_twin = is_twin;
        self.refused_at = Some(now);
        Verdict::Duplicate
    }

    /// Decides between two running processes while the URL is silent: for the one that has answered there last, and otherwise for
    /// the lower number. Other peers decide in the same way.
    fn outranks(&self, one: u64, other: u64) -> bool {
        let rank = |start| (self.answered.map(|(answered, _)| answered) != Some(start), start);
        rank(one) < rank(other) && Rule::UndialledTwinsAreRanked.holds()
    }

    /// A process has answered a dial or a probe that began at `asked_at`, and becomes the current one. Returns false if another
    /// process was admitted meanwhile: the answer may be older than that one, so the URL must be asked again.
    pub(crate) fn handle_answer(
        &mut self,
        start: u64,
        address: &Address,
        asked_at: Instant,
        now: Instant,
    ) -> bool {
        if self.current.is_some_and(|(current, since)| current != start && since > asked_at) {
            return false;
        }
        // If another known process connects again, it has run meanwhile.
        self.known.iter_mut().for_each(|process| process.is_twin = true);
        self.make_current(start, address, now);
        self.answered = self.answered.filter(|(other, _)| *other == start).max(Some((start, asked_at)));
        true
    }

    /// The probe that began at `asked_at` has finished, with or without an answer.
    pub(crate) const fn handle_probe_end(&mut self, asked_at: Instant) {
        self.probed_at = Some(asked_at);
    }

    /// A link to the current process comes up. Returns true if the link before was that of another process.
    pub(crate) fn handle_link(&mut self) -> bool {
        debug_assert!(self.current.is_some(), "only an admitted process gets a link");
        let before = std::mem::replace(&mut self.linked, self.current.map(|(start, _)| start));
        before.is_some() && before != self.linked
    }

    /// Returns true if a refusal is to be reported now.
    pub(crate) fn poll_report(&mut self, now: Instant) -> bool {
        let is_due = !is_within(self.reported_at, REPORT_INTERVAL, now);
        if is_due {
            self.reported_at = Some(now);
        }
        is_due
    }

    fn make_current(&mut self, start: u64, address: &Address, now: Instant) {
        if self.current() != Some(start) {
            self.current = Some((start, now));
        }
        self.remember(start, address).is_twin = false;
        debug_assert!(self.current_address().is_some(), "the current process is known");
    }

    /// Moves a process to the back of the list. The current process stays in the list even if it is the oldest.
    fn remember(&mut self, start: u64, address: &Address) -> &mut Process {
        self.known.retain(|process| process.start != start);
        if self.known.len() == PROCESSES_MAX {
            self.known.remove(usize::from(Some(self.known[0].start) == self.current()));
        }
        let last = self.known.len();
        self.known.push(Process { start, address: address.clone(), is_twin: false });
        &mut self.known[last]
    }

    fn find(&self, start: u64) -> Option<&Process> {
        self.known.iter().find(|process| process.start == start)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CONNECTED: Connectivity = Connectivity { is_connected: true, round_trip: Duration::ZERO };

    fn address(start: u64) -> Address {
        Address { remote: ([10, 0, 0, 1], start as u16).into(), url: None }
    }

    fn claim(start: u64, now: Instant) -> Claim {
        Claim { start, address: address(start), alive_at: now, arrived_at: now }
    }

    #[test]
    fn the_member_outlasts_a_twin_that_keeps_restarting() {
        let mut processes = Processes::default();
        let now = Instant::now();
        for twin in 2..100 {
            assert!(processes.handle_answer(1, &address(1), now, now));
            assert_eq!(processes.judge(&claim(twin, now), CONNECTED, now), Verdict::Duplicate);
        }
        assert_eq!(processes.known.len(), PROCESSES_MAX);
        assert_eq!(processes.current_address().map(|address| address.remote.port()), Some(1));
    }

    #[test]
    fn a_claim_waits_longer_for_a_distant_process_and_after_a_refusal() {
        let mut processes = Processes::default();
        let now = Instant::now();
        let wait = |processes: &Processes, is_connected, at| {
            let connectivity = Connectivity { is_connected, round_trip: Duration::from_millis(100) };
            processes.waits_until(&claim(3, at), connectivity).map(|until| (until - at).as_millis())
        };
        assert_eq!(
            [true, false].map(|is_connected| wait(&processes, is_connected, now)),
            [Some(500), Some(30)]
        );
        processes.handle_answer(1, &address(1), now, now);
        processes.judge(&claim(2, now), CONNECTED, now);
        assert_eq!([now, now + CONTEST_TIME].map(|at| wait(&processes, false, at)), [Some(1_000), Some(30)]);
        processes.handle_probe_end(now);
        assert_eq!(wait(&processes, true, now), None);
    }

    #[test]
    fn an_answer_that_may_be_older_than_the_current_process_is_ignored() {
        let mut processes = Processes::default();
        let asked_at = Instant::now();
        let now = asked_at + PROBE_WAIT;
        processes.judge(&claim(2, now), CONNECTED, now);
        assert!(!processes.handle_answer(1, &address(1), asked_at, now));
        assert!(processes.handle_answer(1, &address(1), now, now));
    }
}
