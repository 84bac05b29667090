//! Remotes: members that are known by id and URLs but are not peers (yet). They are added by the application, or they announced
//! themselves. See [the protocol](crate::manual::protocol), "Members that announce themselves", "Remotes" and "Input that etcd does not
//! survive".

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use crate::id::MemberId;

/// Maximum number of self-announced remotes: more than a cluster ever adds while one of its members lags
/// behind.
const LEARNED_MAX: usize = 16;

/// A self-announced remote that was sent nothing for this long is removed; it may announce itself again.
const LEARNED_TTL: Duration = Duration::from_secs(600);

/// Minimum time between two announcements that are accepted.
const LEARN_INTERVAL: Duration = Duration::from_secs(1);

/// When the table is full, a remote that was sent nothing for this long is replaced. Raft responds to a
/// leader's heartbeats ten times a second, so a remote in use stays, whatever unknown senders do.
const SPARED_FOR: Duration = Duration::from_secs(10);

/// All remotes of a transport, each with a value of the caller.
#[derive(Clone, Debug)]
pub(crate) struct Remotes<T> {
    remotes: BTreeMap<MemberId, Remote<T>>,
    learned_at: Option<Instant>,
}

#[derive(Clone, Debug)]
struct Remote<T> {
    value: T,
    /// When it was learned or last sent something; `None` if the application added it.
    used_at: Option<Instant>,
}

#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) enum Learned<T> {
    Known,
    /// The member is a remote now, possibly replacing another remote.
    New {
        /// The replaced remote, to be stopped.
        evicted: Option<T>,
    },
    /// Another remote was learned less than a second ago.
    TooSoon,
    /// All entries are in use.
    Full,
}

impl<T> Default for Remotes<T> {
    fn default() -> Self {
        Self { remotes: BTreeMap::new(), learned_at: None }
    }
}

impl<T> Remotes<T> {
    pub(crate) fn get(&self, member: MemberId) -> Option<&T> {
        self.remotes.get(&member).map(|remote| &remote.value)
    }

    /// True if the application added this remote.
    pub(crate) fn is_of_host(&self, member: MemberId) -> bool {
        self.remotes.get(&member).is_some_and(|remote| remote.used_at.is_none())
    }

    /// The value of a remote that is being sent something at `now`.
    pub(crate) fn used(&mut self, member: MemberId, now: Instant) -> Option<&T> {
        let remote = self.remotes.get_mut(&member)?;
        remote.used_at = remote.used_at.map(|_| now);
        Some(&remote.value)
    }

    /// Adds a permanent remote for the application. It replaces a self-announced remote with the same id,
    /// whose URLs may be false.
    pub(crate) fn add(&mut self, member: MemberId, value: impl FnOnce() -> T) -> Learned<T> {
        if self.is_of_host(member) {
            return Learned::Known;
        }
        let replaced = self.remotes.insert(member, Remote { value: value(), used_at: None });
        Learned::New { evicted: replaced.map(|remote| remote.value) }
    }

    /// Adds a remote that announced itself.
    pub(crate) fn learn(&mut self, member: MemberId, now: Instant, value: impl FnOnce() -> T) -> Learned<T> {
        if self.remotes.contains_key(&member) {
            return Learned::Known;
        }
        if self.learned_at.is_some_and(|at| now < at + LEARN_INTERVAL) {
            return Learned::TooSoon;
        }
        let mut evicted = None;
        if self.remotes.values().filter(|remote| remote.used_at.is_some()).count() >= LEARNED_MAX {
            let Some(least_used) = self.least_used(now) else { return Learned::Full };
            evicted = self.remotes.remove(&least_used).map(|remote| remote.value);
        }
        self.learned_at = Some(now);
        self.remotes.insert(member, Remote { value: value(), used_at: Some(now) });
        Learned::New { evicted }
    }

    /// The self-announced remote that has been unused for longest, if that exceeds [`SPARED_FOR`].
    fn least_used(&self, now: Instant) -> Option<MemberId> {
        let learned = self.remotes.iter().filter_map(|(member, remote)| Some((remote.used_at?, *member)));
        let (used_at, member) = learned.min()?;
        (now >= used_at + SPARED_FOR).then_some(member)
    }

    /// Removes the self-announced remotes that were sent nothing for [`LEARNED_TTL`].
    pub(crate) fn expire(&mut self, now: Instant) -> Vec<T> {
        let is_expired = |remote: &Remote<T>| remote.used_at.is_some_and(|at| now >= at + LEARNED_TTL);
        let expired = self.remotes.iter().filter(|(_, remote)| is_expired(remote));
        let expired: Vec<_> = expired.map(|(member, _)| *member).collect();
        expired.iter().filter_map(|member| self.remotes.remove(member)).map(|remote| remote.value).collect()
    }

    /// Removes a remote, unless the application has added it.
    pub(crate) fn forget(&mut self, member: MemberId) -> Option<T> {
        self.remotes.get(&member)?.used_at?;
        self.remotes.remove(&member).map(|remote| remote.value)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (MemberId, &T)> {
        self.remotes.iter().map(|(member, remote)| (*member, &remote.value))
    }

    pub(crate) fn clear(&mut self) -> impl Iterator<Item = T> {
        std::mem::take(&mut self.remotes).into_values().map(|remote| remote.value)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(id: usize) -> MemberId {
        MemberId(id as u64)
    }

    /// The maximum number of self-announced remotes, one per second from `start` on.
    fn full(start: Instant) -> Remotes<usize> {
        let mut remotes = Remotes::default();
        for n in 0..LEARNED_MAX {
            let now = start + n as u32 * LEARN_INTERVAL;
            assert_eq!(remotes.learn(id(n), now, || n), Learned::New { evicted: None });
        }
        remotes
    }

    #[test]
    fn one_remote_is_learned_per_second() {
        let (mut remotes, start) = (Remotes::default(), Instant::now());
        assert_eq!(remotes.learn(id(1), start, || 1), Learned::New { evicted: None });
        assert_eq!(remotes.learn(id(1), start, || 9), Learned::Known);
        let soon = start + LEARN_INTERVAL - Duration::from_nanos(1);
        assert_eq!(remotes.learn(id(2), soon, || 2), Learned::TooSoon);
        assert_eq!(remotes.learn(id(2), start + LEARN_INTERVAL, || 2), Learned::New { evicted: None });
        assert_eq!((remotes.get(id(1)), remotes.get(id(2)), remotes.get(id(3))), (Some(&1), Some(&2), None));
    }

    #[test]
    fn a_self_announced_remote_is_not_the_applications() {
        let (mut remotes, start) = (Remotes::default(), Instant::now());
        remotes.learn(id(1), start, || 1);
        assert!(!remotes.is_of_host(id(1)) && !remotes.is_of_host(id(2)));
        remotes.add(id(1), || 1);
        remotes.add(id(2), || 2);
        assert!(remotes.is_of_host(id(1)) && remotes.is_of_host(id(2)));
    }

    /// "Input that etcd does not survive" in [the protocol](crate::manual::protocol).
    #[test]
    fn unknown_senders_are_limited_and_replace_only_unused_remotes() {
        let start = Instant::now();
        let mut remotes = full(start);
        remotes.add(id(1000), || 1000);
        let mut now = start + LEARNED_MAX as u32 * LEARN_INTERVAL;
        for n in 100..400 {
            assert!(remotes.used(id(3), now).is_some());
            let learned = remotes.learn(id(n), now, || n);
            assert!(!matches!(learned, Learned::New { evicted: Some(3 | 1000) | None }), "{n}: {learned:?}");
            now += LEARN_INTERVAL;
            assert_eq!(remotes.iter().count(), LEARNED_MAX + 1);
        }
        assert!(remotes.get(id(3)).is_some() && remotes.get(id(1000)).is_some());
    }

    #[test]
    fn remotes_in_use_are_not_replaced() {
        let start = Instant::now();
        let mut remotes = full(start);
        let now = start + LEARNED_MAX as u32 * LEARN_INTERVAL;
        for n in 0..LEARNED_MAX {
            remotes.used(id(n), now);
        }
        let spared = now + SPARED_FOR - Duration::from_nanos(1);
        assert_eq!(remotes.learn(id(100), spared, || 100), Learned::Full);
        assert!(matches!(
            remotes.learn(id(100), now + SPARED_FOR, || 100),
            Learned::New { evicted: Some(_) }
        ));
    }

    #[test]
    fn added_remotes_stay_and_learned_ones_expire() {
        let (mut remotes, start) = (Remotes::default(), Instant::now());
        assert_eq!(remotes.add(id(1), || 1), Learned::New { evicted: None });
        assert_eq!(remotes.add(id(1), || 9), Learned::Known);
        let _ = remotes.learn(id(2), start, || 2);
        let _ = remotes.learn(id(3), start + LEARN_INTERVAL, || 3);
        assert_eq!(
            remotes.add(id(3), || 4),
            Learned::New { evicted: Some(3) },
            "now it is the application's"
        );
        let used = start + LEARNED_TTL / 2;
        assert_eq!(remotes.used(id(2), used), Some(&2));
        assert!(remotes.expire(used + LEARNED_TTL - Duration::from_nanos(1)).is_empty());
        assert_eq!(remotes.expire(used + LEARNED_TTL), [2]);
        let mut left: Vec<_> = remotes.clear().collect();
        left.sort_unstable();
        assert_eq!((left, remotes.iter().count()), (vec![1, 4], 0));
    }
}
