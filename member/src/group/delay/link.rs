//! Measures the link to one other member with pings.
//!
//! The shortest round trip of a link is its *distance*, which is no fault. Only the excess over that counts as a wait.
//!
//! A ping takes the bulk stream, and so waits behind the appends as a call does. While that is far slower than the others, a second ping takes the urgent
//! stream. That one waits behind no append, so it tells a bad link from a busy one.
//!
//! A restart of either end measures the distance again, so a faulty link then looks distant.

use std::mem;
use std::time::Duration;

use bytes::Bytes;
use raftring::{Priority, RequestError};

use super::comparison::{MARGIN, is_far_longer};
use super::recent_waits::{RecentWaits, Slots, WAIT_MAX, WINDOW_SLOTS};
use crate::rules::Rule;
use crate::wire::ping::PingResponse;

/// A ping is sent again after this time, and the last response of its member no longer counts.
pub(crate) const PING_TIMEOUT: Duration = Duration::from_secs(5);

/// A new link gets a ping at each tick until it has answered this many, so that one slow round trip is not taken for its distance.
const FIRST_ANSWERS: u32 = 5;

/// A link has a steady fault after this many [slow answers](Link::slow_answers).
const STEADY_ANSWERS: u32 = 10;

/// What all links of a member have in common at one time.
#[derive(Clone, Copy, Default)]
pub(super) struct Moment {
    pub(super) slots: Slots,
    /// The member's wait for its quickest majority.
    pub(super) majority_wait: Duration,
    pub(super) now: Duration,
}

#[derive(Default)]
pub(super) struct Link {
    pub(super) leads_to_voter: bool,
    pub(super) bulk: Stream,
    pub(super) urgent: Stream,
    /// The last response, unless that was a refusal.
    pub(super) response: Option<PingResponse>,
    pub(super) answered_at: Duration,
    /// This is `None` until the present process of the other member has answered.
    pub(super) distance: Option<Duration>,
    answers: u32,
    /// How many answers since the last quick one took far longer than those of a majority. Jitter on all links does not count.
    slow_answers: u32,
    last_excess: Duration,
    /// A snapshot leaves or reaches either end. It may fill the queues of a narrow network, which is no fault.
    pub(super) carries_snapshot: bool,
    /// True if the urgent stream has stalled too, since the last answer on the bulk stream.
    is_all_silent: bool,
    drops_packets_until: Duration,
}

#[derive(Default)]
pub(super) struct Stream {
    /// When the ping that is in flight was sent.
    sent_at: Option<Duration>,
    /// When the first ping since the last answer was sent.
    awaited_since: Option<Duration>,
    pub(super) waits: RecentWaits,
}

impl Stream {
    pub(super) fn silence(&self, now: Duration) -> Duration {
        self.awaited_since.map_or(Duration::ZERO, |since| now.saturating_sub(since))
    }

    /// Returns true if a ping must be sent. Each stream has one in flight at most.
    fn begin_ping(&mut self, now: Duration) -> bool {
        let is_free = self.sent_at.is_none();
        self.sent_at.get_or_insert(now);
        self.awaited_since.get_or_insert(now);
        is_free
    }
}

impl Link {
    /// A long link has more jitter, so half of its distance is tolerated.
    pub(super) fn excess_of(&self, round_trip: Duration) -> Duration {
        round_trip.saturating_sub(self.distance.unwrap_or_default() * 3 / 2).min(WAIT_MAX)
    }

    pub(super) fn is_answering(&self, now: Duration) -> bool {
        self.distance.is_some() && self.bulk.silence(now) < PING_TIMEOUT
    }

    /// True if the last ping was slow, or a ping is overdue.
    pub(super) fn is_slow(&self, now: Duration) -> bool {
        self.distance.is_some() && self.last_excess.max(self.excess_of(self.bulk.silence(now))) > MARGIN
    }

    /// Files the round trips. A ping that is still awaited counts with its age, so a link that stalls shows before it answers.
    pub(super) fn tick(&mut self, Moment { slots, now, .. }: Moment) {
        self.is_all_silent |= self.urgent.silence(now) > slots.stall() / 4;
        for priority in [Priority::Bulk, Priority::Urgent] {
            let silence = self.stream(priority).silence(now);
            self.note_wait(priority, silence, slots);
            self.stream(priority).waits.file(slots, now);
        }
    }

    /// The ticks have filed the first slots of a longer stall already.
    fn note_wait(&mut self, priority: Priority, round_trip: Duration, slots: Slots) {
        let is_excused = self.carries_snapshot && Rule::OwnSnapshotIsNoFault.holds();
        if round_trip <= slots.stall() && self.distance.is_some() && !is_excused {
            let excess = self.excess_of(round_trip);
            self.stream(priority).waits.note(excess);
        }
    }

    const fn stream(&mut self, priority: Priority) -> &mut Stream {
        if matches!(priority, Priority::Bulk) { &mut self.bulk } else { &mut self.urgent }
    }

    /// Returns the streams on which a ping must be sent now.
    pub(super) fn begin_pings(&mut self, is_due: bool, moment: Moment) -> impl Iterator<Item = Priority> {
        let Moment { majority_wait, now, .. } = moment;
        let wait = self.bulk.waits.percentiles().high.max(self.excess_of(self.bulk.silence(now)));
        let is_doubted = is_far_longer(wait, majority_wait) || self.urgent.awaited_since.is_some();
        let sends_bulk = (is_due || self.answers < FIRST_ANSWERS) && self.bulk.begin_ping(now);
        let sends_urgent = is_due && is_doubted && self.urgent.begin_ping(now);
        sends_bulk.then_some(Priority::Bulk).into_iter().chain(sends_urgent.then_some(Priority::Urgent))
    }

    pub(super) fn end_ping(&mut self, on: Priority, outcome: Result<Bytes, RequestError>, moment: Moment) {
        let Some(sent_at) = self.stream(on).sent_at.take() else { return };
        let response = match outcome {
            Ok(body) => PingResponse::of_bytes(&body),
            Err(RequestError::Refused) => None,
            Err(RequestError::Timeout) => return,
            Err(_) => return self.note_lost_stream(moment),
        };
        self.stream(on).awaited_since = None;
        let round_trip = moment.now.saturating_sub(sent_at).min(WAIT_MAX);
        if on == Priority::Bulk {
            self.note_answer(response, round_trip, moment.now);
            self.forget_ended_fault(moment.majority_wait);
        }
        self.note_wait(on, round_trip, moment.slots);
    }

    /// A network that drops large packets stalls only the bulk stream, and only until the transport dials that again.
    fn note_lost_stream(&mut self, Moment { slots, now, .. }: Moment) {
        if self.bulk.silence(now) > slots.stall() / 2 && !self.is_all_silent {
            self.drops_packets_until = now + slots.length * WINDOW_SLOTS as u32;
        }
    }

    pub(super) fn drops_large_packets(&self, now: Duration) -> bool {
        now < self.drops_packets_until && !self.is_all_silent && Rule::LostBulkStreamBreaksLink.holds()
    }

    fn note_answer(&mut self, response: Option<PingResponse>, round_trip: Duration, now: Duration) {
        // What a member did before its restart says nothing about this link, and it may have moved meanwhile.
        if self.response.as_ref().map(|it| it.start) != response.as_ref().map(|it| it.start) {
            *self = Self { leads_to_voter: self.leads_to_voter, ..Self::default() };
        }
        self.response = response;
        self.answered_at = now;
        self.answers = self.answers.saturating_add(1);
        self.distance = Some(self.distance.unwrap_or(WAIT_MAX).min(round_trip));
        self.last_excess = self.excess_of(round_trip);
        self.is_all_silent = false;
    }

    /// Forgets a steady fault when it ends, if the other member counts it as its own. Otherwise the faults of two members, one after
    /// the other, would make the third one look as late as both.
    fn forget_ended_fault(&mut self, majority_wait: Duration) {
        if self.last_excess > MARGIN {
            self.slow_answers += u32::from(is_far_longer(self.last_excess, majority_wait));
            return;
        }
        let was_steady = mem::take(&mut self.slow_answers) >= STEADY_ANSWERS;
        let reported = self.response.as_ref().map_or(Duration::ZERO, PingResponse::high);
        let is_fault_of_other = reported >= self.bulk.waits.percentiles().high / 2;
        if was_steady && is_fault_of_other && Rule::EndedFaultOfOtherIsForgotten.holds() {
            self.bulk.waits = RecentWaits::default();
            self.urgent.waits = RecentWaits::default();
        }
    }
}
