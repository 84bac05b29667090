//! Measures this member's *delay*: how long a call would wait if the member led. All groups of a member share one [`DelayMeter`].
//!
//! | a call waits for | sample | taken by |
//! |---|---|---|
//! | the network | the round trip of a [ping](link), beyond the link's distance | the meter's thread and the transport |
//! | the disk | each write of the log or the journal with its fsync, and each probe | the thread that writes |
//! | the CPU | how late the meter's thread wakes, and how late a raft thread begins its tick | those threads |
//! | the state machine | the age of the [oldest entry](unapplied) that is committed and not applied, and the time of a write or a query | each node, and the applier |
//!
//! Each kind has its [percentiles](recent_waits) over 30 s, and the delay is the longest of them. They are not added, because a pause
//! shows in all four. The delay has three readers:
//!
//! - [`impairment`](crate::group::health::impairment) compares the voters of a group, and their leader yields by that.
//! - [`suspicion`] keeps the delay high for a while after the member was late.
//! - [`blame`] names the slow members, and what they wait for.
//!
//! None of them counts a member as quicker than another one while it [is too new](DelayMeter::is_too_new) for that. The meter also
//! finds the broken [`links`].

pub(crate) mod blame;
mod comparison;
mod link;
mod links;
mod recent_waits;
mod suspicion;
pub(super) mod unapplied;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use raftring::internals::Ticker;
use raftring::{Priority, RequestError};

use self::blame::Part;
pub(super) use self::comparison::is_far_longer;
use self::comparison::median;
use self::link::Moment;
pub(crate) use self::link::PING_TIMEOUT;
use self::links::Links;
pub(super) use self::recent_waits::WINDOW_SLOTS;
use self::recent_waits::{Percentiles, RecentWaits, Slots};
use self::suspicion::Suspicion;
use crate::rules::Rule;
use crate::wire::health::Delay;
use crate::wire::membership::Membership;
use crate::wire::ping::{PingRequest, PingResponse, Waits};

/// The waits of this many first slots do not count, because a start replays logs and opens files.
const WARM_UP_SLOTS: u64 = 20;

/// A member sends a ping at each tick for this many slots after it had a reason to, and otherwise only now and then.
const ALERT_SLOTS: u64 = 10;

/// Load can cause pauses up to this length. A CPU limit stops a process for the rest of a period of 100 ms, and a thread may miss
/// its turn in the next one.
const THROTTLED_PAUSE_MAX: Duration = Duration::from_millis(250);

/// The member that gets a ping, and the stream that carries it.
pub(crate) type Ping = (u64, Priority);

pub(crate) type SharedMeter = Arc<Mutex<DelayMeter>>;

/// The ticks of the meter's thread. They are a little longer than the node's, so that they meet every phase of a periodic pause. A
/// CPU limit has a period of 100 ms, like the default tick.
pub(crate) fn ticker(now: Duration, tick: Duration) -> Ticker<Duration> {
    Ticker::new(now, tick * 17 / 16)
}

/// The threads that take samples need no clock in common: a sample counts at the meter's next tick.
#[derive(Default)]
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
    /// Until which slot this member counts as sending a snapshot to each of these members.
    snapshot_receivers: BTreeMap<u64, u64>,
    suspicion: Suspicion,
}

impl DelayMeter {
    pub(crate) fn shared(tick: Duration) -> SharedMeter {
        Arc::new(Mutex::new(Self { slots: Slots::new(tick), ..Self::default() }))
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

    /// A committed entry has waited this long for a state machine, or a query has taken this long.
    pub(crate) fn note_state_wait(&mut self, wait: Duration) {
        self.applies.note(wait);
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

    /// A group of this member sends a snapshot to this one.
    pub(super) fn note_snapshot(&mut self, receiver: u64) {
        self.snapshot_receivers.insert(receiver, self.slots.at(self.now) + ALERT_SLOTS);
        self.note_load();
    }

    /// Files the samples, and returns a request with the pings that must carry it. The meter's thread was to call this at `due`.
    pub(crate) fn tick(&mut self, due: Duration, now: Duration) -> (Bytes, Vec<Ping>) {
        self.now = now;
        self.links.last_tick = Moment { slots: self.slots, now, ..self.links.last_tick };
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
        self.snapshot_receivers.retain(|_, until| slot <= *until);
        let own = self.response();
        self.links.tick(self.own, &own, own.high().max(self.suspicion.delay()));
        let compared = self.links.responses().filter(|(member, _)| !self.is_too_new(*member, self.own));
        let is_late =
            median(compared.map(|(_, it)| it.high())).is_some_and(|it| is_far_longer(own.high(), it));
        self.suspicion.tick(is_late.then(|| own.high()), slot);
        if self.links.by_member.values().any(|link| link.is_slow(now)) {
            self.note_load();
        }

        // The others learn of a restart from their next ping, which must come before they would yield to this member.
        let is_urgent = slot < self.urgent_until || !is_warm;
        let pings = self.links.begin_round(is_urgent || slot < self.alert_until);
        (PingRequest { is_urgent }.to_bytes(), pings)
    }

    /// Each ping of a tick must get its outcome.
    pub(crate) fn end_ping(&mut self, ping: Ping, outcome: Result<Bytes, RequestError>, now: Duration) {
        if let Some(link) = self.links.by_member.get_mut(&ping.0) {
            link.end_ping(ping.1, outcome, Moment { now, ..self.links.last_tick });
        }
    }

    /// Responds to the ping of another member.
    pub(crate) fn respond(&mut self, request: PingRequest) -> Bytes {
        if request.is_urgent {
            self.alert_until = self.slots.at(self.now) + ALERT_SLOTS;
        }
        self.response().to_bytes()
    }

    /// What this member says about itself.
    pub(crate) fn response(&self) -> PingResponse {
        let (doubted, doubted_millis) = self.links.doubted().unzip();
        let sender = (!self.snapshot_receivers.is_empty()).then_some(self.own);
        PingResponse {
            start: self.start,
            high_micros: self.waits(|it| it.high).longest().as_micros() as u32,
            usual: self.waits(|it| it.usual),
            doubted,
            doubted_millis,
            uptime_millis: self.uptime().as_millis() as u64,
            is_suspect: self.is_suspect(),
            snapshot_ends: self.snapshot_receivers.keys().copied().chain(sender).collect(),
        }
    }

    fn uptime(&self) -> Duration {
        self.first_tick.map_or(Duration::ZERO, |first| self.now.saturating_sub(first))
    }

    /// For how long a member has measured its waits, and whether it is suspect.
    fn standing_of(&self, member: u64) -> Option<(Duration, bool)> {
        if member == self.own {
            return Some((self.uptime(), self.is_suspect()));
        }
        let link = self.links.by_member.get(&member)?;
        let PingResponse { uptime_millis, is_suspect, .. } = *link.response.as_ref()?;
        Some((Duration::from_millis(uptime_millis) + self.now.saturating_sub(link.answered_at), is_suspect))
    }

    /// True if `member` may only seem quicker than `other`: it has not filled its window yet, and has run for less than half as long.
    /// A member that is suspect already gets no such benefit.
    pub(super) fn is_too_new(&self, member: u64, other: u64) -> bool {
        let Some((uptime, _)) = self.standing_of(member) else { return false };
        let Some((other_uptime, is_suspect)) = self.standing_of(other) else { return false };
        let is_new = uptime < self.slots.length * (WARM_UP_SLOTS + WINDOW_SLOTS) as u32;
        let is_known_as_late = is_suspect && Rule::SuspectYieldsToNewMember.holds();
        is_new && uptime < other_uptime / 2 && !is_known_as_late && Rule::NewMemberIsNoQuicker.holds()
    }

    /// The waits of this member as the leader of its own group.
    fn waits(&self, percentile: fn(Percentiles) -> Duration) -> Waits {
        let micros = |percentiles| percentile(percentiles).as_micros() as u32;
        Waits {
            pauses: micros(self.pauses.percentiles()),
            syncs: micros(self.syncs.percentiles()),
            turns: micros(self.turns.percentiles()),
            applies: micros(self.applies.percentiles()),
            pings: self.links.majority_wait(percentile).as_micros() as u32,
        }
    }

    /// The parts of this member's delay, each with the name that the metrics give it.
    pub(crate) fn parts(&self) -> Vec<(&'static str, Duration)> {
        let Waits { pauses, syncs, turns, applies, pings } = self.waits(|it| it.high);
        [("network", pings), ("disk", syncs), ("cpu", pauses.max(turns)), ("state_machine", applies)]
            .map(|(name, micros)| (name, Duration::from_micros(micros.into())))
            .into()
    }

    /// The delay of this member as the leader of a group whose other voters are at these members. `age` is that of the group's oldest
    /// unapplied entry.
    pub(super) fn delay_with(&self, others: impl Iterator<Item = u64>, age: Duration) -> Delay {
        let network = self.links.delay_of_majority(others);
        let local = [&self.pauses, &self.syncs, &self.turns, &self.applies].map(|it| it.percentiles().high);
        Delay { excess: local.into_iter().fold(network.excess.max(age), Duration::max), ..network }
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
    pub(crate) const fn is_suspect(&self) -> bool {
        !self.suspicion.delay().is_zero()
    }

    /// The shortest round trip to this member, or zero before its first answer.
    pub(super) fn distance_of(&self, member: u64) -> Duration {
        self.links.by_member.get(&member).and_then(|link| link.distance).unwrap_or_default()
    }

    /// For how long a ping to this member has been awaited.
    pub(crate) fn silence_of(&self, member: u64) -> Duration {
        self.links.by_member.get(&member).map_or(Duration::ZERO, |link| link.bulk.silence(self.now))
    }

    /// The voters to which this member has a broken link.
    pub(crate) fn broken_links(&self) -> impl Iterator<Item = u64> {
        self.links.broken()
    }

    /// The slow members, and what each one waits for.
    pub(crate) fn slow_members(&self) -> Vec<(u64, Part)> {
        let own = self.response();
        let members = Vec::from_iter(self.links.responses().chain([(self.own, &own)]));
        blame::slow_members(&members, |member, other| self.is_too_new(member, other))
    }
}

#[cfg(test)]
mod tests;
