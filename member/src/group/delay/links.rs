//! Measures the link to each other member with echoes. An echo takes the link for appends, and so waits behind them.
//!
//! The shortest round trip of a link is its *distance*, which is no fault. Only the excess over that counts as a wait. Each link has
//! its own percentiles, because packets are lost on one link at a time, and the quickest majority of one round would hide that.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use raftring::RequestError;

use super::comparison::{MARGIN, is_far_longer};
use super::recent_waits::{Percentiles, RecentWaits, STALL_SLOTS_MAX, Slots, WAIT_MAX};
use crate::limits::RECENT_TICKS;
use crate::rules::Rule;
use crate::wire::echo::{EchoRequest, EchoResponse};
use crate::wire::health::Delay;
use crate::wire::membership::Membership;

/// An echo is sent again after this time, and the last response of its member no longer counts.
pub(crate) const ECHO_TIMEOUT: Duration = Duration::from_secs(5);

/// An idle member sends its echoes at this interval, which costs a few percent of its CPU time.
const IDLE_SLOTS: u32 = 30;

/// A new link gets an echo at each tick until it has answered this many, so that one slow round trip is not taken for its distance.
const FIRST_ANSWERS: u32 = 5;

/// A link has a steady fault after this many [slow answers](Measured::slow_answers).
const STEADY_ANSWERS: u32 = 10;

/// The echoes of one tick.
pub(crate) struct Round {
    pub(crate) request: Bytes,
    pub(crate) members: Vec<u64>,
}

pub(super) struct Links {
    slots: Slots,
    by_member: BTreeMap<u64, Link>,
    last_round: Duration,
    /// [`Self::majority_wait`] at the last tick.
    last_majority_wait: Duration,
}

#[derive(Default)]
struct Link {
    leads_to_voter: bool,
    /// When the echo that is in flight was sent.
    sent_at: Option<Duration>,
    /// When the first echo since the last answer was sent.
    awaited_since: Option<Duration>,
    /// True if an echo has failed since the last answer.
    has_failed: bool,
    /// The facts about the present process of the other member. `None` before its first answer.
    measured: Option<Measured>,
}

struct Measured {
    /// The last response. An earlier release sends a refusal instead.
    response: Option<EchoResponse>,
    answered_at: Duration,
    answers: u32,
    /// How many answers since the last quick one took far longer than those of a majority. Jitter on all links does not count.
    slow_answers: u32,
    distance: Duration,
    last_excess: Duration,
    excesses: RecentWaits,
}

impl Measured {
    /// A long link has more jitter, so half of its distance is tolerated.
    fn excess_of(&self, round_trip: Duration) -> Duration {
        round_trip.saturating_sub(self.distance * 3 / 2)
    }

    /// Forgets a steady fault when it ends, if the other member counts it as its own. Otherwise the faults of two members, one after
    /// the other, would make the third one look as late as both.
    fn note_excess(&mut self, excess: Duration, majority_wait: Duration) {
        let is_slow = excess > MARGIN;
        let reported = Duration::from_micros(self.response.as_ref().map_or(0, |it| it.high_micros).into());
        let has_ended = !is_slow && self.slow_answers >= STEADY_ANSWERS;
        if has_ended
            && reported >= self.excesses.percentiles().high / 2
            && Rule::EndedFaultOfOtherIsForgotten.holds()
        {
            self.excesses = RecentWaits::default();
        }
        if !is_slow {
            self.slow_answers = 0;
        } else if is_far_longer(excess, majority_wait) {
            self.slow_answers = self.slow_answers.saturating_add(1);
        }
        self.last_excess = excess;
    }
}

impl Link {
    fn silence(&self, now: Duration) -> Duration {
        self.awaited_since.map_or(Duration::ZERO, |since| now.saturating_sub(since))
    }

    fn response(&self, now: Duration) -> Option<&EchoResponse> {
        self.measured.as_ref().filter(|_| self.silence(now) < ECHO_TIMEOUT)?.response.as_ref()
    }

    /// True if the link answers now, and has had no long stalls of late.
    fn is_prompt(&self, slots: Slots, now: Duration) -> bool {
        let limit = slots.length * RECENT_TICKS as u32;
        self.measured
            .as_ref()
            .is_some_and(|it| it.excess_of(self.silence(now)).max(it.excesses.percentiles().high) < limit)
    }

    fn delay(&self, slots: Slots, now: Duration) -> Delay {
        let is_silent = self.silence(now) > slots.length * STALL_SLOTS_MAX;
        match &self.measured {
            Some(it) if !is_silent => {
                Delay { excess: it.excesses.percentiles().high, distance: Some(it.distance) }
            }
            _ => {
                Delay { excess: if is_silent { WAIT_MAX } else { Duration::ZERO }, distance: Some(WAIT_MAX) }
            }
        }
    }
}

impl Links {
    pub(super) const fn new(slots: Slots) -> Self {
        Self {
            slots,
            by_member: BTreeMap::new(),
            last_round: Duration::ZERO,
            last_majority_wait: Duration::ZERO,
        }
    }

    pub(super) fn set_members(&mut self, own: u64, membership: &Membership) {
        self.by_member.retain(|id, _| membership.members.contains_key(id));
        for (id, member) in membership.members.iter().filter(|(id, _)| **id != own) {
            self.by_member.entry(*id).or_default().leads_to_voter = member.is_voter;
        }
    }

    /// Files the round trips. An echo that is still awaited counts with its age, so a link that stalls shows before it answers.
    pub(super) fn tick(&mut self, now: Duration) {
        for link in self.by_member.values_mut() {
            let silence = link.silence(now);
            let Some(measured) = &mut link.measured else { continue };
            if silence <= self.slots.length * STALL_SLOTS_MAX {
                measured.excesses.note(measured.excess_of(silence));
            }
            measured.excesses.file(self.slots, now);
        }
        self.last_majority_wait = self.majority_wait(|it| it.high, now);
    }

    /// True if the last echo of some link was slow, or an echo is overdue.
    pub(super) fn has_slow_echo(&self, now: Duration) -> bool {
        let excess = |link: &Link| {
            link.measured.as_ref().map(|it| it.last_excess.max(it.excess_of(link.silence(now))))
        };
        self.by_member.values().filter_map(excess).any(|excess| excess > MARGIN)
    }

    /// Each link has one echo in flight at most.
    pub(super) fn begin_round(&mut self, request: EchoRequest, is_alert: bool, now: Duration) -> Round {
        let is_due = is_alert || now >= self.last_round + self.slots.length * IDLE_SLOTS;
        if is_due {
            self.last_round = now;
        }
        let mut members = Vec::new();
        for (id, link) in self.by_member.iter_mut().filter(|(_, link)| link.sent_at.is_none()) {
            if is_due || link.measured.as_ref().is_none_or(|it| it.answers < FIRST_ANSWERS) {
                link.sent_at = Some(now);
                link.awaited_since.get_or_insert(now);
                members.push(*id);
            }
        }
        Round { request: request.to_bytes(), members }
    }

    pub(super) fn note_outcome(&mut self, member: u64, outcome: Result<Bytes, RequestError>, now: Duration) {
        let Some(link) = self.by_member.get_mut(&member) else { return };
        let Some(sent_at) = link.sent_at.take() else { return };
        let response = match outcome {
            Ok(body) => EchoResponse::of_bytes(&body),
            Err(RequestError::Refused) => None,
            Err(_) => {
                link.has_failed = true;
                return;
            }
        };
        // What a member did before its restart says nothing about this link, and it may have moved meanwhile.
        let has_restarted = |former: &mut Measured| match (&former.response, &response) {
            (Some(former), Some(response)) => former.start != response.start,
            _ => link.has_failed,
        };
        link.measured.take_if(has_restarted);
        link.has_failed = false;
        link.awaited_since = None;

        let round_trip = now.saturating_sub(sent_at).min(WAIT_MAX);
        let measured = link.measured.get_or_insert_with(|| Measured {
            response: None,
            answered_at: now,
            answers: 0,
            slow_answers: 0,
            distance: round_trip,
            last_excess: Duration::ZERO,
            excesses: RecentWaits::default(),
        });
        measured.response = response;
        measured.answered_at = now;
        measured.answers = measured.answers.saturating_add(1);
        measured.distance = measured.distance.min(round_trip);
        measured.note_excess(measured.excess_of(round_trip), self.last_majority_wait);
        // The ticks have filed the first slots of a longer stall already.
        if round_trip <= self.slots.length * STALL_SLOTS_MAX {
            measured.excesses.note(measured.last_excess);
        }
    }

    /// The last response of each member that still answers.
    pub(super) fn responses(&self, now: Duration) -> impl Iterator<Item = (u64, &EchoResponse)> {
        self.by_member.iter().filter_map(move |(id, link)| Some((*id, link.response(now)?)))
    }

    /// For how long another member has measured its waits, if it has said so.
    pub(super) fn uptime_of(&self, member: u64, now: Duration) -> Option<Duration> {
        let measured = self.by_member.get(&member)?.measured.as_ref()?;
        let reported = Duration::from_millis(measured.response.as_ref()?.uptime_millis);
        Some(reported + now.saturating_sub(measured.answered_at))
    }

    pub(super) fn distance_of(&self, member: u64) -> Option<Duration> {
        Some(self.by_member.get(&member)?.measured.as_ref()?.distance)
    }

    pub(super) fn silence_of(&self, member: u64, now: Duration) -> Duration {
        self.by_member.get(&member).map_or(Duration::ZERO, |link| link.silence(now))
    }

    pub(super) fn is_of_earlier_release(&self, member: u64) -> bool {
        let measured = self.by_member.get(&member).and_then(|link| link.measured.as_ref());
        measured.is_some_and(|it| it.response.is_none())
    }

    /// True while a member of release 0.5.0 answers.
    pub(super) fn has_earlier_release(&self, now: Duration) -> bool {
        let answers = |member| self.silence_of(member, now) < ECHO_TIMEOUT;
        self.by_member.keys().any(|member| self.is_of_earlier_release(*member) && answers(*member))
    }

    /// The members whose links are not prompt.
    pub(super) fn doubted(&self, now: Duration) -> impl Iterator<Item = u64> {
        self.by_member.iter().filter(move |(_, link)| !link.is_prompt(self.slots, now)).map(|(id, _)| *id)
    }

    /// The voters that have been silent for this time, although they answer another voter promptly. So a member that is down or
    /// late is not among them.
    pub(super) fn cut_off(&self, time: Duration, now: Duration) -> impl Iterator<Item = u64> {
        let voters = || self.by_member.iter().filter(|(_, link)| link.leads_to_voter);
        let answers_other = move |id: &u64| {
            let witnesses = voters().filter(|(_, link)| link.is_prompt(self.slots, now));
            witnesses.filter_map(|(_, link)| link.response(now)).any(|it| !it.doubted.contains(id))
        };
        voters().filter(move |(_, link)| link.silence(now) > time).map(|(id, _)| *id).filter(answers_other)
    }

    /// The delay of the slowest link that a leader needs for a majority, if the other voters are at these members.
    pub(super) fn delay_of_majority(&self, others: impl Iterator<Item = u64>, now: Duration) -> Delay {
        let unknown = Link::default();
        let delay_to = |member| self.by_member.get(&member).unwrap_or(&unknown).delay(self.slots, now);
        let mut delays = Vec::from_iter(others.map(delay_to));
        delays.sort_unstable_by_key(|delay| delay.total());
        let alone = Delay { excess: Duration::ZERO, distance: Some(Duration::ZERO) };
        last_of_majority(&delays).unwrap_or(alone)
    }

    /// The same for the wait alone, among the voters that answer. Voters that are down make no other member slow.
    pub(super) fn majority_wait(&self, percentile: fn(Percentiles) -> Duration, now: Duration) -> Duration {
        let answering =
            self.by_member.values().filter(|it| it.leads_to_voter && it.silence(now) < ECHO_TIMEOUT);
        let measured = answering.filter_map(|link| link.measured.as_ref());
        let mut waits = Vec::from_iter(measured.map(|it| percentile(it.excesses.percentiles())));
        waits.sort_unstable();
        last_of_majority(&waits).unwrap_or_default()
    }
}

/// A leader needs half of the other voters, rounded up.
fn last_of_majority<T: Copy>(sorted: &[T]) -> Option<T> {
    sorted.get(sorted.len().saturating_sub(1) / 2).copied()
}
