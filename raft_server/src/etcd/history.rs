//! The releases of the etcd members over time. An entry that is applied again after a restart must have the same effect as
//! before, whatever the members were upgraded to meanwhile.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::releases::{Release, Releases};

/// Kept in the log, as JSON.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub(crate) struct History {
    /// The first entry of each period, ascending, and the releases in it.
    periods: Vec<(u64, Releases)>,
}

/// Limit on the stored periods. Each upgrade of a member adds two, and a snapshot makes older periods
/// unnecessary.
const PERIODS_MAX: usize = 1_000;

impl History {
    /// The releases when an entry was committed; `None` if the members were never queried.
    pub(crate) fn at(&self, index: u64) -> Option<&Releases> {
        let behind = self.periods.partition_point(|(from, _)| *from <= index);
        self.periods.get(behind.checked_sub(1)?).map(|(_, releases)| releases)
    }

    /// The releases in the last period.
    pub(crate) fn last(&self) -> Option<&Releases> {
        self.periods.last().map(|(_, releases)| releases)
    }

    /// Whether the last period has exactly these members.
    pub(crate) fn is_settled(&self, members: &BTreeSet<(u64, Release)>) -> bool {
        self.periods.last().is_some_and(|(_, last)| !last.is_earlier && last.members == *members)
    }

    /// Records the releases that the members have reported. Entries from `next` on may have been committed
    /// before the report, so the earlier releases apply to them as well, until [`settle`](Self::settle).
    /// Returns whether anything has changed.
    pub(crate) fn add(&mut self, members: &BTreeSet<(u64, Release)>, next: u64) -> bool {
        let Some((_, last)) = self.periods.last() else {
            self.periods.push((0, Releases { members: members.clone(), is_earlier: true }));
            return true;
        };
        if members.is_subset(&last.members) {
            return false;
        }
        let members = last.members.union(members).copied().collect();
        let releases = Releases { members, is_earlier: last.is_earlier };
        self.begin(next, releases);
        true
    }

    /// Records that the members had reported these releases before any entry after `index` was committed.
    pub(crate) fn settle(&mut self, members: BTreeSet<(u64, Release)>, index: u64) {
        self.begin(index + 1, Releases { members, is_earlier: false });
    }

    /// Discards the periods that cover only entries up to `index`.
    pub(crate) fn forget(&mut self, index: u64) {
        let behind = self.periods.partition_point(|(from, _)| *from <= index + 1);
        self.periods.drain(..behind.saturating_sub(1));
    }

    fn begin(&mut self, from: u64, releases: Releases) {
        self.periods.retain(|(other, _)| *other < from);
        self.periods.push((from, releases));
        let excess = self.periods.len().saturating_sub(PERIODS_MAX);
        self.periods.drain(..excess);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn members(texts: &[&str]) -> BTreeSet<(u64, Release)> {
        (1..).zip(texts).map(|(id, text)| (id, Release::parse(text).expect("a release"))).collect()
    }

    fn count(history: &History, index: u64) -> Option<usize> {
        history.at(index).map(|releases| releases.members.len())
    }

    #[test]
    fn entries_about_the_time_of_an_upgrade_are_under_both_releases() {
        let (old, new) = (members(&["3.6.11"]), members(&["3.6.12"]));
        let mut history = History::default();
        assert_eq!(history.at(5), None);
        assert!(history.add(&old, 7) && !history.is_settled(&old));
        assert!(history.at(0).is_some_and(|releases| releases.is_earlier), "also those before");
        history.settle(old.clone(), 9);
        assert!(history.is_settled(&old) && !history.add(&old, 12));
        assert!(history.add(&new, 20) && !history.add(&new, 22) && !history.is_settled(&new));
        history.settle(new.clone(), 24);
        assert_eq!([9, 10, 19, 20, 24, 25].map(|index| count(&history, index)), [1, 1, 1, 2, 2, 1].map(Some));
        assert_eq!(history.at(19).map(|releases| &releases.members), Some(&old));
        assert_eq!(history.at(99).map(|releases| &releases.members), Some(&new));

        let saved = serde_json::to_vec(&history).expect("JSON");
        assert_eq!(serde_json::from_slice::<History>(&saved).expect("the same"), history);
        history.forget(21);
        assert_eq!([22, 25].map(|index| count(&history, index)), [2, 1].map(Some));
        history.forget(100);
        assert_eq!((history.periods.len(), count(&history, 101)), (1, Some(1)));
    }

    #[test]
    fn it_does_not_grow_without_end() {
        let mut history = History::default();
        for index in 0..2 * PERIODS_MAX as u64 {
            history.settle(members(&["3.7.4"]), index);
        }
        assert_eq!(history.periods.len(), PERIODS_MAX);
    }
}
