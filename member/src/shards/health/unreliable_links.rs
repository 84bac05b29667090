//! Finds the members whose reports arrive here, although other connections to them fail.
//!
//! Reports are small, and take a link that either end may have dialled. So they still arrive if the network drops large packets, or
//! if a firewall blocks the dials in one direction. Appends fail in the first case, and snapshots in both.

use std::collections::BTreeMap;
use std::time::Duration;

use super::member_reports::MemberReports;
use crate::Config;
use crate::rules::Rule;
use crate::wire::ids::MemberId;
use crate::wire::report::MemberReport;

/// A timeout counts if the member has been heard for this long, which is the transport's read timeout. Otherwise the member may have
/// been paused or cut off as a whole.
const STEADY_TIME: Duration = Duration::from_secs(5);

/// A link is unreliable for this long after a timeout, because it fails again only at its next large packet.
const TIMEOUT_MEMORY: Duration = Duration::from_secs(30);

/// A member cannot be dialled after this many lost probes in a row. The first one may have begun before that member had started.
const LOST_PROBES_MIN: u64 = 2;

/// What the transport has counted for one other member.
#[derive(Clone, Copy, Default)]
pub(crate) struct LinkCounters {
    /// How often the link for appends has closed because nothing arrived.
    pub(crate) timeouts: u64,
    /// The probes that have failed. Like a snapshot, a probe needs a connection that this member dials.
    pub(crate) lost_probes: u64,
    pub(crate) is_last_probe_lost: bool,
}

/// A member that has been heard without a gap.
#[derive(Clone, Copy)]
struct Contact {
    heard_since: Duration,
    counters: LinkCounters,
    lost_probes_in_row: u64,
    timed_out_at: Option<Duration>,
}

#[derive(Default)]
pub(crate) struct UnreliableLinks {
    contacts: BTreeMap<MemberId, Contact>,
    observed_at: Duration,
}

impl UnreliableLinks {
    /// The coordinator calls this at each tick.
    pub(crate) fn observe(
        &mut self,
        config: &Config,
        own: MemberId,
        reports: &MemberReports,
        counters_of: impl Fn(MemberId) -> LinkCounters,
        now: Duration,
    ) {
        // A member that was paused has caused the failures of that time itself.
        if now > self.observed_at + config.tick() + STEADY_TIME / 2 {
            self.contacts.clear();
        }
        self.observed_at = now;
        self.contacts.retain(|member, _| reports.hears(*member));
        let receives = |member| reports.of(member).is_some_and(MemberReport::receives_snapshot);
        for (member, _) in reports.iter() {
            let counters = counters_of(member);
            let new = Contact { heard_since: now, counters, lost_probes_in_row: 0, timed_out_at: None };
            let contact = self.contacts.entry(member).or_insert(new);
            // A snapshot that arrives proves both dials and large packets, and it may fill a slow link so that probes time out.
            if receives(member) || receives(own) {
                contact.counters = counters;
            }
            contact.update(counters, now);
        }
    }

    pub(crate) fn contains(&self, member: MemberId) -> bool {
        let is_unreliable =
            |it: &Contact| it.timed_out_at.is_some() || it.lost_probes_in_row >= LOST_PROBES_MIN;
        self.contacts.get(&member).is_some_and(is_unreliable) && Rule::UnreliableLinkIsBroken.holds()
    }
}

impl Contact {
    fn update(&mut self, counters: LinkCounters, now: Duration) {
        if counters.timeouts > self.counters.timeouts && now >= self.heard_since + STEADY_TIME {
            self.timed_out_at = Some(now);
        }
        self.timed_out_at.take_if(|time| now >= *time + TIMEOUT_MEMORY);
        if counters.is_last_probe_lost {
            self.lost_probes_in_row += counters.lost_probes.saturating_sub(self.counters.lost_probes);
        } else {
            self.lost_probes_in_row = 0;
        }
        self.counters = counters;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shards::test_support::{config, reports};

    /// Member 1 is heard from the start. Returns the seconds at which it is unreliable, of those at which this member runs.
    fn unreliable(seconds: impl Iterator<Item = u64>, counters: impl Fn(u64) -> LinkCounters) -> Vec<u64> {
        let heard = reports([MemberReport::default()]);
        let mut links = UnreliableLinks::default();
        let is_unreliable = |second: &u64| {
            links.observe(
                &config(),
                MemberId(2),
                &heard,
                |_| counters(*second),
                Duration::from_secs(*second),
            );
            links.contains(MemberId(1))
        };
        seconds.filter(is_unreliable).collect()
    }

    fn timeout_at(time: u64) -> impl Fn(u64) -> LinkCounters {
        move |second| LinkCounters { timeouts: u64::from(second >= time), ..LinkCounters::default() }
    }

    #[test]
    fn a_timeout_counts_for_a_while_unless_it_follows_a_start_or_a_pause() {
        assert_eq!(unreliable(0..60, timeout_at(10)), Vec::from_iter(10..40));
        assert_eq!(unreliable(0..60, timeout_at(2)), [0_u64; 0]);
        assert_eq!(unreliable((0..10).chain(16..60), timeout_at(17)), [0_u64; 0]);
    }

    #[test]
    fn two_lost_probes_count_until_a_probe_succeeds() {
        let counters = |second: u64| LinkCounters {
            lost_probes: 7 + second.min(11) / 4,
            is_last_probe_lost: second < 12,
            ..LinkCounters::default()
        };
        assert_eq!(unreliable(0..20, counters), [8, 9, 10, 11]);
    }
}
