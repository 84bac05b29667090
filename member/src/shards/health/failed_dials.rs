//! Finds the members that this one hears, and cannot dial.
//!
//! Reports and pings take a link that either end may have dialled. So they still arrive if a firewall blocks the dials in one
//! direction, but snapshots do not.

use std::collections::BTreeMap;

use super::member_reports::MemberReports;
use crate::rules::Rule;
use crate::wire::ids::MemberId;
use crate::wire::report::MemberReport;

/// A member cannot be dialled after this many lost probes in a row. The first one may have begun before that member had started.
const LOST_PROBES_MIN: u64 = 2;

/// The transport's probes of one other member. Like a snapshot, a probe needs a connection that this member dials.
#[derive(Clone, Copy, Default)]
pub(crate) struct Probes {
    pub(crate) lost: u64,
    pub(crate) is_last_lost: bool,
}

struct LostProbes {
    all: u64,
    in_row: u64,
}

#[derive(Default)]
pub(crate) struct FailedDials {
    heard: BTreeMap<MemberId, LostProbes>,
}

impl FailedDials {
    /// The coordinator calls this at each tick.
    pub(crate) fn observe(
        &mut self,
        own: MemberId,
        reports: &MemberReports,
        probes_of: impl Fn(MemberId) -> Probes,
    ) {
        self.heard.retain(|member, _| reports.hears(*member));
        let receives = |member| reports.of(member).is_some_and(MemberReport::receives_snapshot);
        for (member, _) in reports.iter() {
            let Probes { lost, is_last_lost } = probes_of(member);
            let counted = self.heard.entry(member).or_insert(LostProbes { all: lost, in_row: 0 });
            if !is_last_lost {
                counted.in_row = 0;
            } else if !receives(member) && !receives(own) {
                // A snapshot may fill a slow link, so that probes time out.
                counted.in_row += lost.saturating_sub(counted.all);
            }
            counted.all = lost;
        }
    }

    pub(crate) fn contains(&self, member: MemberId) -> bool {
        let has_failed = self.heard.get(&member).is_some_and(|lost| lost.in_row >= LOST_PROBES_MIN);
        has_failed && Rule::UndialableLinkIsBroken.holds()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shards::test_support::reports;

    #[test]
    fn two_lost_probes_count_until_a_probe_succeeds() {
        let heard = reports([MemberReport::default()]);
        let mut dials = FailedDials::default();
        let has_failed = |second: &u64| {
            let probes = Probes { lost: 7 + second.min(&11) / 4, is_last_lost: *second < 12 };
            dials.observe(MemberId(2), &heard, |_| probes);
            dials.contains(MemberId(1))
        };
        assert_eq!(Vec::from_iter((0..20).filter(has_failed)), [8, 9, 10, 11]);
    }
}
