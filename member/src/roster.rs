//! The members of a cluster, and the changes that were ordered. It is replicated, and part of each snapshot.

use std::collections::BTreeMap;

use prost::Message as _;
use raft::eraftpb::ConfState;

use crate::protocol::PROTOCOL;
use crate::rules::Rule;
use crate::{Refusal, url};

/// Members of one cluster.
pub const MEMBERS_MAX: usize = 64;

/// Removed members that are remembered, so that they learn of their removal.
const REMOVED_MAX: usize = 1_024;

/// A roster at all its limits has less than 48 KiB.
const BYTES_MAX: usize = 64 << 10;

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Roster {
    #[prost(btree_map = "fixed64, message", tag = "1")]
    pub(crate) members: BTreeMap<u64, Seat>,
    /// The oldest first.
    #[prost(fixed64, repeated, tag = "2")]
    pub(crate) removed: Vec<u64>,
    /// URLs at which a member may join once.
    #[prost(string, repeated, tag = "3")]
    pub(crate) allowed: Vec<String>,
    /// The number of first members, until so many vote; then 0.
    #[prost(uint64, tag = "4")]
    first_members: u64,
    /// The version of the [protocol](crate::protocol) that all members must speak. 0 means 1.
    #[prost(uint32, tag = "5")]
    pub(crate) needs: u32,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Seat {
    #[prost(string, tag = "1")]
    pub(crate) url: String,
    #[prost(bool, tag = "2")]
    pub(crate) votes: bool,
    /// Its removal was ordered.
    #[prost(bool, tag = "3")]
    pub(crate) leaves: bool,
}

impl Roster {
    /// That of a new cluster, which has one member and waits for the others of `first`.
    pub(crate) fn founded_by(id: u64, url: &str, first: &[String]) -> Self {
        let first_members = if Rule::FirstMembersAreCounted.holds() { first.len() as u64 } else { 0 };
        let mut roster = Self { allowed: first.to_vec(), first_members, needs: PROTOCOL, ..Self::default() };
        roster.add(id, url);
        roster.promote(id);
        roster
    }

    /// Reads the data of a received snapshot.
    pub(crate) fn read(data: &[u8]) -> Option<Self> {
        let roster = Self::decode(Some(data).filter(|data| data.len() <= BYTES_MAX)?).ok()?;
        let fits = roster.members.len().max(roster.allowed.len()) <= MEMBERS_MAX;
        (fits && roster.members.values().all(|seat| url::is_normal(&seat.url))).then_some(roster)
    }

    pub(crate) const fn is_founded(&self) -> bool {
        self.first_members == 0
    }

    pub(crate) fn votes(&self, id: u64) -> bool {
        self.members.get(&id).is_some_and(|seat| seat.votes)
    }

    pub(crate) fn voters(&self) -> impl Iterator<Item = u64> {
        self.members.iter().filter(|(_, seat)| seat.votes).map(|(id, _)| *id)
    }

    pub(crate) fn id_at(&self, url: &str) -> Option<u64> {
        self.members.iter().find(|(_, seat)| seat.url == url).map(|(id, _)| *id)
    }

    pub(crate) fn is_allowed(&self, url: &str) -> bool {
        self.allowed.iter().any(|allowed| allowed == url)
    }

    pub(crate) fn conf_state(&self) -> ConfState {
        let learners = self.members.keys().copied().filter(|id| !self.votes(*id));
        ConfState::from((self.voters(), learners))
    }

    /// Adds a learner.
    pub(crate) fn add(&mut self, id: u64, url: &str) {
        self.members.entry(id).or_insert_with(|| Seat { url: url.to_owned(), votes: false, leaves: false });
    }

    pub(crate) fn promote(&mut self, id: u64) {
        let Some(seat) = self.members.get_mut(&id) else { return };
        seat.votes = true;
        self.allowed.retain(|url| *url != seat.url);
        if self.voters().count() as u64 >= self.first_members {
            self.first_members = 0;
        }
    }

    pub(crate) fn remove(&mut self, id: u64) {
        self.members.remove(&id);
        self.removed.push(id);
        self.removed.drain(..self.removed.len().saturating_sub(REMOVED_MAX));
    }

    pub(crate) fn allow(&mut self, url: &str) -> Result<(), Refusal> {
        if self.is_allowed(url) {
            return Ok(());
        }
        if self.allowed.len() >= MEMBERS_MAX {
            return Err(Refusal::TooManyAllowed);
        }
        self.allowed.push(url.to_owned());
        Ok(())
    }

    /// Takes back that a URL is allowed, and marks its member for removal. Returns that member, if there is one.
    pub(crate) fn order_removal(&mut self, url: &str) -> Result<Option<u64>, Refusal> {
        if !self.members.values().any(|seat| seat.votes && !seat.leaves && seat.url != url) {
            return Err(Refusal::LastVoter);
        }
        let id = self.id_at(url);
        if id.is_none() && !self.is_allowed(url) {
            return Err(Refusal::NotAMember);
        }
        self.allowed.retain(|allowed| allowed != url);
        self.members.values_mut().for_each(|seat| seat.leaves |= seat.url == url);
        Ok(id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_roster_stays_within_its_limits_and_can_be_read() {
        let long_url = |number: u64| format!("https://{}:{}", vec!["a".repeat(62); 4].join("."), number + 1);
        let mut roster = Roster::founded_by(1, "http://a:1", &[]);
        (0..2 * REMOVED_MAX as u64).for_each(|id| roster.remove(id + 100));
        (1..MEMBERS_MAX as u64).for_each(|id| roster.add(id + 1, &long_url(id)));
        assert!((0..MEMBERS_MAX as u64).all(|number| roster.allow(&long_url(number + 100)).is_ok()));
        assert_eq!(roster.allow("http://b:1"), Err(Refusal::TooManyAllowed));
        assert_eq!(roster.order_removal(&long_url(100)), Ok(None));
        assert_eq!((roster.allow("http://b:1"), roster.removed.len()), (Ok(()), REMOVED_MAX));
        assert_eq!(Roster::read(&roster.encode_to_vec()).as_ref(), Some(&roster));
        roster.add(99, "http://c:1");
        assert_eq!(Roster::read(&roster.encode_to_vec()), None);
    }
}
