//! Judges the [links](super::link) of a member.
//!
//! A leader needs only its quickest majority. But a call also travels from its member to the leader, so each link matters. **A link is
//! broken if its wait is far longer than that of a detour over a third voter, and than the delays of its ends.** Silence is the longest
//! wait. A member that is down or late has no quick detour, so its links are not broken. A link that loses only its bulk
//! stream needs no detour, because its other end is known to run.
//!
//! Time queued on only one stream is ignored, and so is a detour whose round trip is longer.

use std::collections::BTreeMap;
use std::time::Duration;

use raftring::Priority;

use super::comparison::{MARGIN, is_worth_naming, median};
use super::link::{Link, Moment};
use super::recent_waits::{Percentiles, WAIT_MAX};
use crate::rules::Rule;
use crate::wire::health::Delay;
use crate::wire::membership::Membership;
use crate::wire::ping::PingResponse;

/// An idle member sends its pings at this interval, which costs a few percent of its CPU time.
const IDLE_SLOTS: u32 = 30;

#[derive(Default)]
pub(super) struct Links {
    pub(super) by_member: BTreeMap<u64, Link>,
    pub(super) last_tick: Moment,
    last_round: Duration,
    /// Since when each link has seemed broken.
    suspects: BTreeMap<u64, Duration>,
}

impl Links {
    pub(super) fn set_members(&mut self, own: u64, membership: &Membership) {
        self.by_member.retain(|id, _| membership.members.contains_key(id));
        for (id, member) in membership.members.iter().filter(|(id, _)| **id != own) {
            self.by_member.entry(*id).or_default().leads_to_voter = member.is_voter;
        }
    }

    /// The last response of each member that still answers.
    pub(super) fn responses(&self) -> impl Iterator<Item = (u64, &PingResponse)> {
        let answering = self.by_member.iter().filter(|(_, link)| link.is_answering(self.last_tick.now));
        answering.filter_map(|(id, link)| Some((*id, link.response.as_ref()?)))
    }

    /// Files the round trips, and judges the links. `own` is what this member, `own_id`, says about itself.
    pub(super) fn tick(&mut self, own_id: u64, own: &PingResponse, own_delay: Duration) {
        let responses = self.responses().map(|(_, response)| response).chain([own]);
        let snapshot_ends = Vec::from_iter(responses.flat_map(|it| &it.snapshot_ends).copied());
        for (id, link) in &mut self.by_member {
            link.carries_snapshot = snapshot_ends.contains(id) || snapshot_ends.contains(&own_id);
            link.tick(self.last_tick);
        }
        self.last_tick.majority_wait = self.majority_wait(|it| it.high);
        let voters = self.by_member.iter().filter(|(_, link)| link.leads_to_voter);
        let suspects = voters.filter(|(id, link)| {
            link.drops_large_packets(self.last_tick.now) || self.is_late(**id, own_delay)
        });
        let since = |(id, _): (&u64, _)| (*id, self.suspects.get(id).copied().unwrap_or(self.last_tick.now));
        self.suspects = suspects.map(since).collect();
    }

    /// What the network adds to a call to this member. Both streams cross it, so a wait that only one of them has is its own queue.
    fn network_wait(&self, member: u64, percentile: fn(Percentiles) -> Duration) -> Duration {
        let link = &self.by_member[&member];
        let [urgent, bulk] = [&link.urgent, &link.bulk].map(|stream| {
            let overdue = link.excess_of(stream.silence(self.last_tick.now));
            percentile(stream.waits.percentiles()).max(overdue)
        });
        if Rule::QuickerStreamCounts.holds() { urgent.min(bulk) } else { urgent }
    }

    /// The link's usual wait is compared with the high waits of the others, which need fewer samples. A long link hides jitter, so a
    /// third voter offers no detour if it is more distant than the link is slow.
    fn is_late(&self, member: u64, own_delay: Duration) -> bool {
        let wait = self.network_wait(member, |it| it.usual);
        let is_outlier = |other| is_worth_naming(wait, other);
        let round_trip = self.by_member[&member].distance.unwrap_or(WAIT_MAX) + wait;
        let offers_detour = |link: &Link| link.leads_to_voter && link.distance < Some(round_trip);
        let mut thirds =
            self.responses().filter(|(id, _)| *id != member && offers_detour(&self.by_member[id]));
        is_outlier(own_delay)
            && self.responses().all(|(id, end)| id != member || !end.is_suspect && is_outlier(end.high()))
            && thirds.any(|(id, third)| {
                is_outlier(self.network_wait(id, |it| it.high).max(third.wait_for(member)))
            })
    }

    /// The voters whose links are broken. That must last for an election timeout, because the others report a death later.
    pub(super) fn broken(&self) -> impl Iterator<Item = u64> {
        let Moment { slots, now, .. } = self.last_tick;
        let lasting = self.suspects.iter().filter(move |(_, since)| now >= **since + slots.stall());
        lasting.map(|(id, _)| *id).filter(|_| Rule::LateLinkIsBroken.holds())
    }

    /// The links that others should not take for a quick detour, each with its wait in milliseconds.
    pub(super) fn doubted(&self) -> impl Iterator<Item = (u64, u32)> {
        let waits = self.by_member.keys().map(|id| (*id, self.network_wait(*id, |it| it.high)));
        waits.filter(|(_, wait)| *wait > MARGIN / 2).map(|(id, wait)| (id, wait.as_millis() as u32))
    }

    /// Returns the member and the stream of each ping to send.
    pub(super) fn begin_round(&mut self, is_alert: bool) -> Vec<(u64, Priority)> {
        let moment @ Moment { slots, now, .. } = self.last_tick;
        let is_due = is_alert || now >= self.last_round + slots.length * IDLE_SLOTS;
        if is_due {
            self.last_round = now;
        }
        let links = self.by_member.iter_mut();
        links.flat_map(|(id, link)| link.begin_pings(is_due, moment).map(|on| (*id, on))).collect()
    }

    /// The delay of the slowest link that a leader needs for a majority, if the other voters are at these members.
    pub(super) fn delay_of_majority(&self, others: impl Iterator<Item = u64>) -> Delay {
        let Moment { slots, now, .. } = self.last_tick;
        let delay_to = |member| match self.by_member.get(&member) {
            Some(link) if link.bulk.silence(now) > slots.stall() => (WAIT_MAX, WAIT_MAX),
            Some(link) => (link.bulk.waits.percentiles().high, link.distance.unwrap_or(WAIT_MAX)),
            None => (Duration::ZERO, WAIT_MAX),
        };
        let totals = others.map(delay_to).map(|(excess, distance)| (excess + distance, excess));
        let (total, excess) = median(totals).unwrap_or_default();
        Delay { excess, distance: Some(total - excess) }
    }

    /// The same for the wait alone, among the voters that answer. Voters that are down make no other member slow.
    pub(super) fn majority_wait(&self, percentile: fn(Percentiles) -> Duration) -> Duration {
        let links =
            self.by_member.values().filter(|it| it.leads_to_voter && it.is_answering(self.last_tick.now));
        median(links.map(|it| percentile(it.bulk.waits.percentiles()))).unwrap_or_default()
    }
}
