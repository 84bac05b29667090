//! What a member does about two processes with one ID. Each peer's transport refuses the one that does not answer at the member's URL.
//!
//! A refusal alone stops no member, because that peer may have an outdated address. A refused member asks its own URL, and stops if
//! another process answers. The URL of a clone may also lead to the clone itself, as a host's own name does. So a member also stops
//! when a majority has refused it for longer than a DNS record is usually cached.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::wire::hello::{Hello, Identity};
use crate::wire::membership::Membership;

/// The transport repeats the report of a twin every 10 s, and a refused process dials every second.
const MEMORY: Duration = Duration::from_secs(15);

/// A member stops when a majority has refused it for this long.
const REFUSAL_TIME_MAX: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(crate) struct Twins {
    /// For each peer that refuses this process, its first and its last refusal.
    refusals: BTreeMap<u64, (Duration, Duration)>,
    /// For each peer with two processes, the address of the refused one, and when that was last reported.
    of_peers: BTreeMap<u64, (String, Duration)>,
}

impl Twins {
    pub(crate) fn note_refusal(&mut self, by: u64, now: Duration) {
        self.refusals.entry(by).or_insert((now, now)).1 = now;
    }

    pub(crate) fn note_connected(&mut self, peer: u64) {
        self.refusals.remove(&peer);
    }

    pub(crate) fn note_twin(&mut self, peer: u64, address: String, now: Duration) {
        self.of_peers.insert(peer, (address, now));
    }

    pub(crate) fn expire(&mut self, now: Duration) {
        self.refusals.retain(|_, (_, last)| now < *last + MEMORY);
        self.of_peers.retain(|_, (_, last)| now < *last + MEMORY);
    }

    pub(crate) fn is_refused(&self) -> bool {
        !self.refusals.is_empty()
    }

    pub(crate) fn is_outvoted(&self, membership: &Membership) -> bool {
        let has_lasted = |(first, last): &(Duration, Duration)| *last >= *first + REFUSAL_TIME_MAX;
        let refuses = |id: &&u64| self.refusals.get(id).is_some_and(has_lasted);
        2 * membership.members.keys().filter(refuses).count() > membership.members.len()
    }

    /// The IDs of the peers that have a twin, each with the twin's address.
    pub(crate) fn of_peers(&self) -> impl Iterator<Item = (u64, &str)> {
        self.of_peers.iter().map(|(id, (address, _))| (*id, address.as_str()))
    }
}

/// True if this hello, from the member's own URL, is that of another process of the member.
pub(crate) fn is_of_twin(hello: &Hello, own: &Identity, own_process: u64) -> bool {
    let is_of_member =
        hello.cluster == own.cluster && hello.url == own.url && hello.members.contains_key(&own.id);
    is_of_member && hello.process != Some(own_process)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::membership::MemberInfo;

    #[test]
    fn only_the_lasting_refusals_of_a_majority_stop_a_member() {
        let mut membership = Membership::default();
        membership.members.extend([1, 2, 3].map(|id| (id, MemberInfo::default())));
        let mut twins = Twins::default();
        let mut refuse = |peers: &[u64], seconds: std::ops::Range<u64>| {
            for now in seconds.map(Duration::from_secs) {
                twins.expire(now);
                peers.iter().for_each(|peer| twins.note_refusal(*peer, now));
            }
            twins.is_outvoted(&membership)
        };
        assert!(!refuse(&[2, 9], 0..100), "one of them is no member");
        assert!(!refuse(&[2, 3], 100..160));
        assert!(refuse(&[2, 3], 160..161));
        assert!(!refuse(&[2, 3], 200..201), "the time begins again after a pause");
    }

    #[test]
    fn a_member_tells_its_own_hello_from_that_of_a_twin() {
        let own = Identity { url: "http://a:1".to_owned(), cluster: 7, id: 1, ..Identity::default() };
        let members = [(own.id, own.url.clone())].into();
        let hello = Hello { url: own.url.clone(), cluster: 7, members, process: Some(5), ..Hello::default() };
        assert!(!is_of_twin(&hello, &own, 5));
        assert!(is_of_twin(&hello, &own, 6));
        assert!(
            !is_of_twin(&Hello { url: "http://b:1".to_owned(), ..hello }, &own, 6),
            "it has this address now"
        );
    }
}
