//! Measures this member's *delay*: how long a write would wait if the member led. All groups of a member share one [`DelayMeter`].
//!
//! | a write waits for | sample | taken by |
//! |---|---|---|
//! | the network | the round trip of an [echo](links), beyond the link's distance | the meter's thread and the transport |
//! | the disk | each write of the log or the journal with its fsync, and each probe | the thread that writes |
//! | the CPU | how late the meter's thread wakes, and how late a raft thread begins its tick | those threads |
//! | the state machine | the age of the [oldest entry](unapplied) that is committed and not applied, and the time of a write in `apply` | each node, and the applier |
//!
//! Each kind has its [percentiles](recent_waits) over 30 s, and the delay is the longest of them. They are not added, because a pause
//! shows in all four. The delay has three readers:
//!
//! - [`impairment`](super::impairment) compares the voters of a group, and their leader yields by that.
//! - [`suspicion`] keeps the delay high for a while after the member was late.
//! - [`blame`] names the slow members, and what they wait for.
//!
//! None of them counts a member as quicker than another one while it [is too new](DelayMeter::is_too_new) for that.

pub(crate) mod blame;
mod coarse;
mod comparison;
mod links;
mod recent_waits;
mod suspicion;
pub(super) mod unapplied;

use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use raftring::RequestError;
use raftring::raft_rs::Ticker;

use self::blame::{MemberWaits, Part, median};
pub(super) use self::comparison::is_far_longer;
use self::links::Links;
pub(crate) use self::links::{ECHO_TIMEOUT, Round};
pub(super) use self::recent_waits::WINDOW_SLOTS;
use self::recent_waits::{Percentiles, RecentWaits, Slots};
use self::suspicion::Suspicion;
use crate::rules::Rule;
use crate::wire::echo::{EchoRequest, EchoResponse, Waits};
use crate::wire::health::Delay;
use crate::wire::membership::Membership;

/// The waits of this many first slots do not count, because a start replays logs and opens files.
const WARM_UP_SLOTS: u64 = 20;

/// A member sends an echo at each tick for this many slots after it had a reason to, and otherwise only now and then.
const ALERT_SLOTS: u64 = 10;

/// Load can cause pauses up to this length. A CPU limit stops a process for the rest of a period of 100 ms, and a thread may miss
/// its turn in the next one.
const THROTTLED_PAUSE_MAX: Duration = Duration::from_millis(250);

pub(crate) type SharedMeter = Arc<Mutex<DelayMeter>>;

/// The ticks of the meter's thread. They are a little longer than the node's, so that they meet every phase of a periodic pause. A
/// CPU limit has a period of 100 ms, like the default tick.
pub(crate) fn ticker(now: Duration, tick: Duration) -> Ticker<Duration> {
    Ticker::new(now, tick * 17 / 16)
}

/// The threads that take samples need no clock in common: a sample counts at the meter's next tick.
pub(crate) struct DelayMeter {
    slots: Slots,
    first_tick: Option<Duration>,
    /// The time of the last tick.
    now: Duration,
    own: u64,
    /// This number differs between the starts of the member.
    start: u64,
    links: Links,
    pauses: RecentWaits,
    syncs: RecentWaits,
    turns: RecentWaits,
    applies: RecentWaits,
    /// Until this slot the member has writes or a slow link, and so asks the others to measure often too.
    urgent_until: u64,
    /// Until this slot another member has asked for that.
    alert_until: u64,
    suspicion: Suspicion,
}

impl DelayMeter {
    pub(crate) fn shared(tick: Duration) -> SharedMeter {
        let slots = Slots::new(tick);
        Arc::new(Mutex::new(Self {
            slots,
            first_tick: None,
            now: Duration::ZERO,
            own: 0,
            start: 0,
            links: Links::new(slots),
            pauses: RecentWaits::default(),
            syncs: RecentWaits::default(),
            turns: RecentWaits::default(),
            applies: RecentWaits::default(),
            urgent_until: 0,
            alert_until: 0,
            suspicion: Suspicion::default(),
        }))
    }

    /// The member's own group calls this at its start, and when its members change.
    pub(super) fn set_members(&mut self, own: u64, start: u64, membership: &Membership) {
        self.own = own;
        self.start = start;
        self.links.set_members(own, membership);
    }

    /// A write of a log with its fsync, or a probe of the disk, has taken this time.
    pub(crate) fn note_sync(&mut self, took: Duration) {
        self.syncs.note(took);
    }

    /// A raft thread has begun a tick this late.
    pub(crate) fn note_late_turn(&mut self, late_by: Duration) {
        self.turns.note(late_by);
    }

    /// A committed entry has waited this long for a state machine.
    pub(super) fn note_unapplied(&mut self, age: Duration) {
        self.applies.note(age);
    }

    /// A write has taken this time in `apply`. The ticks of a node find every longer wait. But a follower learns of commits from
    /// heartbeats, so its ticks may miss all writes that take less than a tick.
    pub(crate) fn note_apply(&mut self, took: Duration) {
        if Rule::ApplyIsTimed.holds() {
            self.applies.note(took.min(self.slots.length));
        }
    }

    /// A group of this member commits entries.
    pub(super) fn note_load(&mut self) {
        self.urgent_until = self.slots.at(self.now) + ALERT_SLOTS;
    }

    /// Files the samples, and returns the echoes to send. The meter's thread was to call this at `due`.
    pub(crate) fn tick(&mut self, due: Duration, now: Duration) -> Round {
        self.now = now;
        let slot = self.slots.at(now);
        let is_warm = slot >= self.slots.at(*self.first_tick.get_or_insert(now)) + WARM_UP_SLOTS;
        self.pauses.note(now.saturating_sub(due));
        for waits in [&mut self.pauses, &mut self.syncs, &mut self.turns, &mut self.applies] {
            if is_warm {
                waits.file(self.slots, now);
            } else {
                *waits = RecentWaits::default();
            }
        }
        self.links.tick(now);
        if self.links.has_slow_echo(now) {
            self.note_load();
        }

        let own = self.waits(|it| it.high).longest();
        let others = self.links.responses(now).filter(|(member, _)| !self.is_too_new(*member, self.own));
        let others = others.map(|(_, it)| Duration::from_micros(it.high_micros.into()));
        let is_late = median(others).is_some_and(|others| is_far_longer(own, others));
        self.suspicion.tick(is_late.then_some(own), slot);

        // The others learn of a restart from their next echo, which must come before they would yield to this member.
        let is_urgent = slot < self.urgent_until || !is_warm;
        self.links.begin_round(EchoRequest { is_urgent }, is_urgent || slot < self.alert_until, now)
    }

    /// Each echo of a [`Round`] must get its outcome.
    pub(crate) fn note_echo(&mut self, member: u64, outcome: Result<Bytes, RequestError>, now: Duration) {
        self.links.note_outcome(member, outcome, now);
    }

    /// Responds to the echo of another member.
    pub(crate) fn respond(&mut self, request: EchoRequest) -> Bytes {
        if request.is_urgent {
            self.alert_until = self.slots.at(self.now) + ALERT_SLOTS;
        }
        let response = EchoResponse {
            start: self.start,
            high_micros: self.waits(|it| it.high).longest().as_micros() as u32,
            usual: self.usual_waits(),
            doubted: self.links.doubted(self.now).collect(),
            uptime_millis: self.uptime().as_millis() as u64,
        };
        response.to_bytes()
    }

    fn uptime(&self) -> Duration {
        self.first_tick.map_or(Duration::ZERO, |first| self.now.saturating_sub(first))
    }

    /// True if `member` may only seem quicker than `other`: it has not filled its window yet, and has run for less than half as long.
    pub(super) fn is_too_new(&self, member: u64, other: u64) -> bool {
        let uptime_of =
            |id| if id == self.own { Some(self.uptime()) } else { self.links.uptime_of(id, self.now) };
        let is_new = |uptime: &Duration| *uptime < self.slots.length * (WARM_UP_SLOTS + WINDOW_SLOTS) as u32;
        let Some(uptime) = uptime_of(member).filter(is_new) else { return false };
        uptime_of(other).is_some_and(|other| uptime < other / 2) && Rule::NewMemberIsNoQuicker.holds()
    }

    /// The waits of this member as the leader of its own group.
    fn waits(&self, percentile: fn(Percentiles) -> Duration) -> Waits {
        if self.links.has_earlier_release(self.now) {
            coarse::noticed(self.measured_waits(|it| it.usual), self.slots.length)
        } else {
            self.measured_waits(percentile)
        }
    }

    fn measured_waits(&self, percentile: fn(Percentiles) -> Duration) -> Waits {
        let micros = |percentiles| percentile(percentiles).as_micros() as u32;
        Waits {
            pauses: micros(self.pauses.percentiles()),
            syncs: micros(self.syncs.percentiles()),
            turns: micros(self.turns.percentiles()),
            applies: micros(self.applies.percentiles()),
            echoes: self.links.majority_wait(percentile, self.now).as_micros() as u32,
        }
    }

    /// The parts of this member's delay, each with the name that the metrics give it.
    pub(crate) fn parts(&self) -> Vec<(&'static str, Duration)> {
        let Waits { pauses, syncs, turns, applies, echoes } = self.measured_waits(|it| it.high);
        [("network", echoes), ("disk", syncs), ("cpu", pauses.max(turns)), ("state_machine", applies)]
            .map(|(name, micros)| (name, Duration::from_micros(micros.into())))
            .into()
    }

    /// The waits by which a member is named as slow.
    pub(crate) fn usual_waits(&self) -> Waits {
        self.waits(|it| it.usual)
    }

    /// The delay of this member as the leader of a group whose other voters are at these members. `age` is that of the group's oldest
    /// unapplied entry.
    pub(super) fn delay_with(&self, others: impl Iterator<Item = u64>, age: Duration) -> Delay {
        let network = self.links.delay_of_majority(others, self.now);
        let local = [&self.pauses, &self.syncs, &self.turns, &self.applies].map(|it| it.percentiles().high);
        let excess = if self.links.has_earlier_release(self.now) {
            self.usual_waits().longest()
        } else {
            local.into_iter().fold(network.excess.max(age), Duration::max)
        };
        Delay { excess, ..network }
    }

    /// The delay that this member reports, if it has measured this one.
    pub(super) fn with_suspicion(&self, delay: Delay) -> Delay {
        Delay { excess: delay.excess.max(self.suspicion.delay()), ..delay }
    }

    /// The longest wait that this member would also have as a follower: that for its disk, or a pause that no CPU limit explains.
    pub(super) fn wait_in_any_role(&self) -> Duration {
        let pause = self.pauses.percentiles().high;
        // A pause of the process lengthens its fsyncs too.
        let disk = self.syncs.percentiles().high.saturating_sub(pause);
        if pause > THROTTLED_PAUSE_MAX && Rule::LongPauseIsNotInherited.holds() {
            disk.max(pause)
        } else {
            disk
        }
    }

    /// True while this member is late, and for a while afterwards.
    pub(super) const fn is_suspect(&self) -> bool {
        !self.suspicion.delay().is_zero()
    }

    /// The shortest round trip to this member, or zero before its first answer.
    pub(super) fn distance_of(&self, member: u64) -> Duration {
        self.links.distance_of(member).unwrap_or_default()
    }

    /// For how long an echo to this member has been awaited.
    pub(crate) fn silence_of(&self, member: u64) -> Duration {
        self.links.silence_of(member, self.now)
    }

    /// The members that have not answered this one for this time, although they answer others.
    pub(super) fn cut_off_members(&self, time: Duration) -> impl Iterator<Item = u64> {
        self.links.cut_off(time, self.now)
    }

    /// The slow members, and what each one waits for. `reported` has the delays that members report in another way. They count for
    /// release 0.5.0, whose echoes say nothing.
    pub(crate) fn slow_members(
        &self,
        reported: impl Iterator<Item = (u64, Duration)>,
    ) -> Vec<(u64, Option<Part>)> {
        let others = self.links.responses(self.now).map(|(id, response)| MemberWaits {
            id,
            usual: response.usual,
            high: Duration::from_micros(response.high_micros.into()),
        });
        let own =
            MemberWaits { id: self.own, usual: self.usual_waits(), high: self.waits(|it| it.high).longest() };
        let measured = Vec::from_iter(others.chain([own]));
        blame::slow_members(
            &measured,
            reported.filter(|(member, _)| self.links.is_of_earlier_release(*member)),
            |member, other| self.is_too_new(member, other),
        )
    }
}

#[cfg(test)]
mod tests;
