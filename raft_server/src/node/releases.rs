//! Keeps the releases that the etcd members have had, because the effect of some entries depends on them.
//!
//! ```text
//!   /version of all members ──▶ add        entries from now on: the old releases or the new ones
//!   a read index after it   ──▶ settle     entries after it: only the new releases
//! ```

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};

use super::Node;
use super::members::{Kind, kind};
use crate::etcd::history::History;
use crate::etcd::releases::{Release, Releases};
use crate::log::Log;
use crate::logging;

/// If the members have not reported their releases for this long, they are queried again before an entry that
/// depends on the releases is applied.
const FRESH: Duration = Duration::from_secs(15);

/// The history, and how new it is.
pub(super) struct ReleaseLog {
    history: History,
    /// Entries up to this index were committed during an earlier run of this member, and are in the history.
    replayed: u64,
    /// When members last reported their releases.
    told: Option<Instant>,
    /// The context of a ReadIndex request, and the releases that were reported before it.
    request: Option<(u64, BTreeSet<(u64, Release)>)>,
    /// Releases that apply to all entries after an index. Not in the history yet.
    confirmed: Option<(BTreeSet<(u64, Release)>, u64)>,
}

impl ReleaseLog {
    pub(super) fn load(log: &Log) -> Result<Self> {
        let history = match log.releases() {
            Some(bytes) => serde_json::from_slice(&bytes).context("the releases of the etcd members")?,
            None => History::default(),
        };
        Ok(Self { history, replayed: log.committed(), told: None, request: None, confirmed: None })
    }

    /// Whether the history is reliable for an entry.
    pub(super) fn are_known(&self, index: u64, now: Instant) -> bool {
        let is_fresh = || self.told.is_some_and(|told| now < told + FRESH);
        self.history.at(index).is_some() && (index <= self.replayed || is_fresh())
    }

    /// The releases at an entry, if they are known.
    pub(super) fn at(&self, index: u64, now: Instant) -> Option<&Releases> {
        self.history.at(index).filter(|_| self.are_known(index, now))
    }

    /// Handles the result of a ReadIndex request, which may instead belong to client reads.
    pub(super) fn confirm(&mut self, context: u64, index: u64) {
        if let Some((_, etcds)) = self.request.take_if(|(sent, _)| *sent == context) {
            self.confirmed = Some((etcds, index));
        }
    }
}

impl Node {
    /// Queries all members, and waits for their responses. This is rare: see [`FRESH`].
    pub(super) fn ask_for_releases(&mut self) -> Result<()> {
        let members: Vec<_> = self.others().map(|member| (member.id, member.peer_urls.clone())).collect();
        logging::info("the next entry depends on the releases of the etcd members, which are asked");
        for (id, answer) in self.client.versions(members, false) {
            self.kinds.insert(id, kind(&answer));
        }
        self.releases_told(Instant::now())
    }

    /// Called after members have reported their kinds.
    pub(super) fn releases_told(&mut self, now: Instant) -> Result<()> {
        let kinds: Vec<_> =
            self.others().map(|member| (member.id, self.kinds.get(&member.id).copied())).collect();
        let Some(etcds) = etcd_members(&kinds, self.releases.history.last()) else { return Ok(()) };
        self.releases.told = Some(now);
        if self.releases.history.is_settled(&etcds) {
            return Ok(());
        }
        if self.releases.history.add(&etcds, self.state.applied() + 1) {
            self.save_releases()?;
        }
        let context = self.ids.next_id();
        self.releases.request = Some((context, etcds));
        self.raft.read_index(context.to_be_bytes().to_vec());
        Ok(())
    }

    /// Persists the releases that a read index has confirmed.
    pub(super) fn settle_releases(&mut self) -> Result<()> {
        let Some((etcds, index)) = self.releases.confirmed.take() else { return Ok(()) };
        self.releases.history.settle(etcds, index);
        self.save_releases()
    }

    fn save_releases(&mut self) -> Result<()> {
        let log = self.raft.mut_store();
        self.releases.history.forget(log.snapshot_metadata().index);
        log.set_releases(serde_json::to_vec(&self.releases.history)?)
    }
}

/// The etcd members with their releases; `None` if there may be some and none has responded. A member that
/// has not responded is assumed to be unchanged (`last`), or else an etcd member of the same release as
/// another.
fn etcd_members(kinds: &[(u64, Option<Kind>)], last: Option<&Releases>) -> Option<BTreeSet<(u64, Release)>> {
    let release = kinds.iter().find_map(|(_, kind)| match kind {
        Some(Kind::Etcd(release)) => Some(*release),
        _ => None,
    });
    let of_member = |&(id, kind): &(u64, Option<Kind>)| match kind {
        Some(Kind::Ours) => None,
        Some(Kind::Etcd(release)) => Some(Some((id, release))),
        None => match last {
            Some(last) => last.members.iter().rfind(|(member, _)| *member == id).copied().map(Some),
            None => Some(release.map(|release| (id, release))),
        },
    };
    kinds.iter().filter_map(of_member).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_that_has_not_answered_is_taken_for_an_etcd() {
        let release = Release::parse("3.6.14").expect("a release");
        let (ours, etcd) = (Some(Kind::Ours), Some(Kind::Etcd(release)));
        let count = |kinds: &[(u64, Option<Kind>)]| etcd_members(kinds, None).map(|etcds| etcds.len());
        assert_eq!(count(&[(1, ours), (2, etcd), (3, None)]), Some(2));
        assert_eq!((count(&[(1, ours)]), count(&[(1, ours), (2, None)])), (Some(0), None));
        let last = Releases { members: BTreeSet::from([(2, release)]), is_earlier: false };
        let etcds = etcd_members(&[(1, None), (2, None), (3, ours)], Some(&last));
        assert_eq!(etcds, Some(last.members), "as before a restart");
    }

    #[test]
    fn releases_are_relied_on_while_the_members_are_heard_and_for_entries_of_before() {
        let folder = tempfile::tempdir().expect("a folder");
        let (mut log, now) = (Log::open(folder.path()).expect("a log"), Instant::now());
        log.begin(Vec::new()).expect("begun");
        let etcds = BTreeSet::from([(1, Release::parse("3.7.4").expect("a release"))]);
        let mut releases = ReleaseLog::load(&log).expect("none yet");
        assert!(!releases.are_known(1, now));
        releases.history.add(&etcds, 1);
        releases.replayed = 5;
        let known = |releases: &ReleaseLog, now| [5, 6].map(|index| releases.at(index, now).is_some());
        assert_eq!(known(&releases, now), [true, false], "they may have been upgraded meanwhile");
        releases.told = Some(now);
        assert_eq!(known(&releases, now), [true, true]);
        assert_eq!(known(&releases, now + FRESH), [true, false]);

        releases.request = Some((7, etcds.clone()));
        releases.confirm(6, 99);
        assert!(releases.confirmed.is_none(), "of a read");
        releases.confirm(7, 8);
        assert_eq!(releases.confirmed, Some((etcds, 8)));
    }
}
