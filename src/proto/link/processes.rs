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
//! Only the time for which the probe waits for the URL counts as silence. A peer that knows no process yet has no fail-over to hurry,
//! so it admits none before its first probe has ended. A claim whose wait ends before the URL is silent, as during a slow lookup,
//! displaces no process that is connected, and is asked to try again.
//!
//! A claim may come from a process that has exited since. So it displaces or is refused only if its process has run after the
//! current one was admitted. Otherwise it is asked to try again, which only a running process does.

use std::fmt;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use crate::proto::peer_url::PeerUrl;
use crate::rules::Rule;

/// The URL is silent if a connect takes this long. That delays a restart at a new address after a power cut.
const CONNECT_WAIT: Duration = Duration::from_millis(30);
const CONNECT_ROUND_TRIPS: u32 = 3;

/// The same for the first probe, when the distance to the member is unknown. An engine's messages wait 1 s for their first link.
const FIRST_CONNECT_WAIT: Duration = Duration::from_millis(750);

/// The URL is also silent if it accepts the connection, and the handshake and the answer take this long.
const ANSWER_WAIT: Duration = Duration::from_millis(500);
const ANSWER_ROUND_TRIPS: u32 = 5;

/// The shortest wait of a claim after a refusal.
const CONTEST_WAIT: Duration = Duration::from_secs(1);

/// The longest wait of a claim. It is shorter than the usual `dial_timeout` of the process that waits.
const PROBE_WAIT_MAX: Duration = Duration::from_millis(1_500);

/// Claims must be repeated for at most this long while the first probe runs, because a name server may need this cluster.
pub(crate) const FIRST_PROBE_TIME_MAX: Duration = Duration::from_secs(10);

/// For this long after a refusal, a new process is probably the twin again, so its claim waits longer.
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
    /// The claim is too old or too early to be judged, and must be repeated.
    Outdated,
    /// Another process is the member.
    Duplicate,
}

/// A process has answered a dial or a probe.
#[derive(Clone, Debug)]
pub(crate) struct Answered {
    pub(crate) address: Address,
    pub(crate) asked_at: Instant,
    /// The time from the connect to the response.
    pub(crate) took: Duration,
}

/// What the probe of the peer's URL waits for, and since when.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) enum ProbeStep {
    /// For its turn, or for a lookup.
    #[default]
    Preparing,
    Connecting(Instant),
    /// For the TLS handshake and the response.
    Open(Instant),
}

/// What the connections to the current process and the probe show.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Connectivity {
    pub(crate) is_connected: bool,
    /// It is zero before the first echo.
    pub(crate) round_trip: Duration,
    pub(crate) probe: ProbeStep,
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
    /// The quickest answer of the current process. It shows the distance before the first echo does.
    answer_time: Option<Duration>,
    /// When the first claim had to be repeated.
    first_put_off_at: Option<Instant>,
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
        if self.current() == Some(claim.start) || self.is_probed(claim) || !Rule::ClaimWaitsForProbe.holds() {
            return None;
        }
        let limit = claim.arrived_at + PROBE_WAIT_MAX;
        let silent_at = self.silent_at(claim, connectivity).unwrap_or(limit);
        let is_contested = is_within(self.refused_at, CONTEST_TIME, claim.arrived_at);
        let earliest = claim.arrived_at + if is_contested { CONTEST_WAIT } else { Duration::ZERO };
        Some(silent_at.clamp(earliest, limit))
    }

    /// Returns the time from which the URL counts as silent, unless the probe makes progress. `None` if only the probe's end decides.
    fn silent_at(&self, claim: &Claim, connectivity: Connectivity) -> Option<Instant> {
        let Connectivity { round_trip, probe, .. } = connectivity;
        let answer_time = self.answer_time.filter(|_| Rule::AnswerShowsDistance.holds()).unwrap_or_default();
        let connect_wait = CONNECT_WAIT.max(CONNECT_ROUND_TRIPS * round_trip).max(answer_time);
        let answer_wait = ANSWER_WAIT.max(ANSWER_ROUND_TRIPS * round_trip).max(2 * answer_time);
        let is_first = self.awaits_first_probe(claim);
        match probe {
            ProbeStep::Preparing if Rule::LookupIsNoSilence.holds() => None,
            ProbeStep::Preparing => Some(claim.arrived_at + connect_wait),
            ProbeStep::Connecting(since) if is_first => Some(since + FIRST_CONNECT_WAIT),
            ProbeStep::Open(_) if is_first => None,
            ProbeStep::Open(since) if Rule::OpenProbeGetsMoreTime.holds() => {
                Some(since.max(claim.arrived_at) + answer_wait)
            }
            ProbeStep::Connecting(since) | ProbeStep::Open(since) => {
                Some(since.max(claim.arrived_at) + connect_wait)
            }
        }
    }

    /// True if a probe that began after the claim has ended.
    fn is_probed(&self, claim: &Claim) -> bool {
        self.probed_at >= Some(claim.arrived_at)
    }

    /// True if the probe has neither ended nor waited for the URL long enough.
    fn is_undecided(&self, claim: &Claim, connectivity: Connectivity, now: Instant) -> bool {
        !self.is_probed(claim) && self.silent_at(claim, connectivity).is_none_or(|at| now < at)
    }

    fn awaits_first_probe(&self, claim: &Claim) -> bool {
        let has_time = self.first_put_off_at.is_none_or(|at| claim.arrived_at < at + FIRST_PROBE_TIME_MAX);
        self.current.is_none() && self.probed_at.is_none() && has_time && Rule::FirstProbeIsAwaited.holds()
    }

    /// Judges a claim that has waited. A process that is admitted becomes the current one.
    pub(crate) fn judge(&mut self, claim: &Claim, connectivity: Connectivity, now: Instant) -> Verdict {
        let is_undecided = self.is_undecided(claim, connectivity, now);
        if self.awaits_first_probe(claim) && is_undecided {
            self.first_put_off_at.get_or_insert(claim.arrived_at);
            return Verdict::Outdated;
        }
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
            if is_undecided && connectivity.is_connected && Rule::UndecidedClaimIsRepeated.holds() {
                return Verdict::Outdated;
            }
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

    /// The process that has answered becomes the current one. Returns false if another process was admitted meanwhile: the answer may
    /// be older than that one, so the URL must be asked again.
    pub(crate) fn handle_answer(&mut self, start: u64, answered: &Answered, now: Instant) -> bool {
        let Answered { ref address, asked_at, took } = *answered;
        if self.current.is_some_and(|(current, since)| current != start && since > asked_at) {
            return false;
        }
        // If another known process connects again, it has run meanwhile.
        self.known.iter_mut().for_each(|process| process.is_twin = true);
        self.make_current(start, address, now);
        self.answer_time = Some(self.answer_time.map_or(took, |quickest| quickest.min(took)));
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
            self.answer_time = None;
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

    const CONNECTED: Connectivity =
        Connectivity { is_connected: true, round_trip: Duration::ZERO, probe: ProbeStep::Preparing };

    fn address(start: u64) -> Address {
        Address { remote: ([10, 0, 0, 1], start as u16).into(), url: None }
    }

    fn answered(start: u64, asked_at: Instant) -> Answered {
        Answered { address: address(start), asked_at, took: Duration::ZERO }
    }

    fn claim(start: u64, now: Instant) -> Claim {
        Claim { start, address: address(start), alive_at: now, arrived_at: now }
    }

    #[test]
    fn the_member_outlasts_a_twin_that_keeps_restarting() {
        let mut processes = Processes::default();
        let now = Instant::now();
        for twin in 2..100 {
            assert!(processes.handle_answer(1, &answered(1, now), now));
            assert_eq!(processes.judge(&claim(twin, now), CONNECTED, now), Verdict::Duplicate);
        }
        assert_eq!(processes.known.len(), PROCESSES_MAX);
        assert_eq!(processes.current_address().map(|address| address.remote.port()), Some(1));
    }

    /// The milliseconds for which a claim at this time waits while the probe looks up, connects, and is open.
    fn waits(processes: &Processes, round_trip_ms: u64, at: Instant) -> [Option<u128>; 3] {
        [ProbeStep::Preparing, ProbeStep::Connecting(at), ProbeStep::Open(at)].map(|probe| {
            let connectivity =
                Connectivity { round_trip: Duration::from_millis(round_trip_ms), probe, ..CONNECTED };
            processes.waits_until(&claim(3, at), connectivity).map(|until| (until - at).as_millis())
        })
    }

    #[test]
    fn a_claim_waits_longer_for_a_distant_process_and_after_a_refusal() {
        let mut processes = Processes::default();
        let now = Instant::now();
        assert_eq!(waits(&processes, 0, now), [1_500, 750, 1_500].map(Some));
        processes.handle_answer(1, &Answered { took: Duration::from_millis(400), ..answered(1, now) }, now);
        assert_eq!(waits(&processes, 0, now), [1_500, 400, 800].map(Some));
        processes.handle_answer(1, &answered(1, now), now);
        assert_eq!(waits(&processes, 0, now), [1_500, 30, 500].map(Some));
        assert_eq!(waits(&processes, 200, now), [1_500, 600, 1_000].map(Some));
        processes.judge(&claim(2, now), CONNECTED, now);
        assert_eq!(waits(&processes, 0, now), [1_500, 1_000, 1_000].map(Some));
        assert_eq!(waits(&processes, 0, now + CONTEST_TIME), [1_500, 30, 500].map(Some));
        processes.handle_probe_end(now);
        assert_eq!(waits(&processes, 0, now), [None; 3]);
    }

    #[test]
    fn a_first_probe_that_never_ends_puts_claims_off_for_a_limited_time() {
        let mut processes = Processes::default();
        let began = Instant::now();
        let times = [began, began + FIRST_PROBE_TIME_MAX / 2, began + FIRST_PROBE_TIME_MAX];
        let verdicts = times.map(|at| processes.judge(&claim(1, at), CONNECTED, at + PROBE_WAIT_MAX));
        assert_eq!(verdicts, [Verdict::Outdated, Verdict::Outdated, Verdict::Admitted]);
    }

    #[test]
    fn an_answer_that_may_be_older_than_the_current_process_is_ignored() {
        let mut processes = Processes::default();
        let asked_at = Instant::now();
        let now = asked_at + CONNECT_WAIT;
        processes.handle_probe_end(asked_at);
        processes.judge(&claim(2, now), CONNECTED, now);
        assert!(!processes.handle_answer(1, &answered(1, asked_at), now));
        assert!(processes.handle_answer(1, &answered(1, now), now));
    }
}
