//! What a member reports about itself and its cluster.
//!
//! A node publishes a [`view`], from which a [`Status`] is made. That lists each [`problem`], and the [`obstacle`] to replica moves.

pub(crate) mod obstacle;
pub(crate) mod problem;
pub(crate) mod shard_list;
pub(crate) mod view;

use self::problem::{Details, Problem};
use self::view::{Peer, ShardHealth, View};
use crate::wire::membership::MemberInfo;

/// The cluster as one member sees it. It is updated at each heartbeat and each election, and may be out of date. If the member
/// hangs for an election timeout, for example on its disk, it names no leader.
///
/// From [`Shard::status`](crate::Shard::status) it describes the Raft group of one shard: the lists then have the members with a
/// replica of that shard.
#[derive(Clone, Debug, Eq, PartialEq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[non_exhaustive]
pub struct Status {
    /// The URL of this member, spelled like the others here.
    pub url: String,
    /// False once the member has stopped or failed, and its method `ended` returns the cause. In the status of one shard, it is
    /// also false if this member's replica has failed.
    pub is_running: bool,
    /// The URL of the leader, if this member runs and knows one.
    pub leader: Option<String>,
    /// The URLs of the members that vote, sorted.
    pub voters: Vec<String>,
    /// The URLs of the members that are joining, sorted.
    pub learners: Vec<String>,
    /// The URLs of the read replicas, which never [vote](crate::Config::votes), sorted. They are not the replicas of shards, and
    /// a cluster with shards has none.
    pub replicas: Vec<String>,
    /// The URLs of the members whose removal is pending, sorted. With [`Shards`](crate::Shards) every removal is pending while
    /// the shards remove the member's replicas. Without shards, only a log of release 0.3.0 or earlier can have a
    /// removal pending, until the others are a majority: see [`Member::cancel_removal`](crate::Member::cancel_removal).
    pub leaving: Vec<String>,
    /// The old and the new URL of each member whose [URL change](crate::Member::move_member) is pending, sorted. The other lists
    /// have the old URL. Replica moves are in [`ShardHealth::moving`].
    pub moving: Vec<(String, String)>,
    /// The Raft term, which grows with each election.
    pub term: u64,
    /// The last committed index, counted like [`Entry::index`](crate::Entry::index).
    pub committed: u64,
    /// The last index that this member has applied.
    pub applied: u64,
    /// The cluster would go on serving if any one voter stopped now: wait for this before each step of a rolling restart.
    ///
    /// The leader counts the voters that respond, whose disks and state machines keep up, and that have not
    /// [announced their stop](crate::Member::announce_stop). It reports the result to all members. A member that does not count
    /// itself, hangs, or hears no leader, says `false`. The loss of a voter shows within an election timeout, mostly after four
    /// heartbeats. With shards, the condition must hold for the root group and for each shard.
    pub can_lose_voter: bool,
    /// The [version of the application](crate::Config::app_version) to which the cluster has switched.
    #[cfg_attr(feature = "serde", serde(skip_serializing_if = "is_default"))]
    pub app_version: u16,
    /// True while an operator [holds](crate::Member::hold_app_version) that version.
    #[cfg_attr(feature = "serde", serde(skip_serializing_if = "is_default"))]
    pub is_app_version_held: bool,
    /// At the leader, the other members, sorted by URL. Empty at other members.
    pub peers: Vec<Peer>,
    /// What is wrong although the members run, sorted. With shards, a member lists the problems of all members that it hears.
    /// Without shards, a member lists the [slow members](Problem::SlowMember), its own broken links, and that its own state machine
    /// hangs or differs.
    #[cfg_attr(feature = "serde", serde(skip_serializing_if = "Vec::is_empty"))]
    pub problems: Vec<Problem>,
    /// The health of the shards. Only [`Shards::status`](crate::Shards::status) has it, and the leader, the term and the indexes
    /// are then those of the root group.
    #[cfg_attr(feature = "serde", serde(skip_serializing_if = "Option::is_none"))]
    pub shards: Option<ShardHealth>,
    #[cfg_attr(feature = "serde", serde(skip))]
    pub(crate) details: Details,
}

impl Status {
    pub(crate) fn new(url: &str, view: View) -> Self {
        let urls = |is_listed: fn(&MemberInfo) -> bool| {
            let members = view.membership.members.values().filter(|member| is_listed(member));
            let mut urls: Vec<_> = members.map(|member| member.url.clone()).collect();
            urls.sort();
            urls
        };
        let mut moving = Vec::new();
        for member in view.membership.members.values() {
            if let Some(new_url) = &member.moving_to {
                moving.push((member.url.clone(), new_url.clone()));
            }
        }
        moving.sort();
        let applied = view.progress.write_index();
        Self {
            url: url.to_owned(),
            is_running: !view.has_stopped,
            leader: view.membership.members.get(&view.leader).map(|member| member.url.clone()),
            voters: urls(|member| member.is_voter),
            learners: urls(|member| !member.is_voter && !member.is_read_replica),
            replicas: urls(|member| member.is_read_replica),
            leaving: urls(|member| member.is_leaving),
            moving,
            term: view.term,
            committed: applied.max(view.committed + view.shift),
            applied,
            can_lose_voter: view.can_lose_voter,
            app_version: view.membership.app_version as u16,
            is_app_version_held: view.membership.is_app_version_held,
            peers: view.peers,
            problems: view.problems,
            details: view.details,
            shards: view.shards.as_deref().cloned(),
        }
    }

    /// The message for one of the [`problems`](Self::problems), with what else this member knows: the part of a slow member that is
    /// late, and the last dial error of a broken link that ends here.
    #[must_use]
    pub fn describe(&self, problem: &Problem) -> String {
        problem.diagnose_with(&self.details).to_string()
    }

    /// True if the leader, its term, the members or the version differ.
    pub(crate) fn differs_from(&self, other: &Self) -> bool {
        let outline = |status: &Self| Self {
            url: String::new(),
            committed: 0,
            applied: 0,
            can_lose_voter: false,
            peers: Vec::new(),
            problems: Vec::new(),
            details: Details::new(),
            shards: None,
            ..status.clone()
        };
        outline(self) != outline(other)
    }
}

#[cfg(feature = "serde")]
fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}
