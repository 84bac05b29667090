//! What other threads see of a node.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use raft::StateRole;

use super::obstacle::MoveObstacle;
use super::problem::Details;
use super::problem::Problem;
use crate::apply::progress::Progress;
use crate::group::contacts::Contact;
use crate::group::health::readiness::{PATIENCE_TICKS, Readiness, Unready};
use crate::group::raft_state::RaftState;
use crate::group::storage::catch_up::CatchUp;
use crate::group::time::Reading;
use crate::limits::{ELECTION_TICKS, RECENT_TICKS};
use crate::rules::Rule;
use crate::wire::membership::Membership;

/// Another member, as the leader sees it.
#[derive(Clone, Debug, Eq, PartialEq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[non_exhaustive]
pub struct Peer {
    /// The member's URL.
    pub url: String,
    /// The committed Raft entries that the member has not reported as applied. An entry may have several writes.
    pub lag: u64,
    /// False until the member has responded to this leader. Until then `lag` counts all entries, whatever the member has.
    pub is_lag_known: bool,
    /// The time since the member's last message, or since the election, in whole heartbeat intervals.
    pub silence: Duration,
}

/// The shards of a cluster, as one member sees them. Each list has the numbers of shards, in order.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[non_exhaustive]
pub struct ShardHealth {
    /// The number of shards.
    pub count: u16,
    /// How many shards this member leads.
    pub led: u16,
    /// The shards whose leader this member does not hear. Unless the shards are spread, the list also has those whose local
    /// replica has not started. Calls wait for a leader.
    ///
    /// With spread shards, a member behind a [broken link](Problem::BrokenLink) takes this list, `under_replicated`, `moves_left`
    /// and `obstacle` from a member that hears more of the cluster.
    pub leaderless: Vec<u16>,
    /// The shards that have a leader, and a replica that is down, lags or does not vote yet.
    pub under_replicated: Vec<u16>,
    /// The shards whose replica has [failed](Problem::FailedReplica) at this member. A restart tries them again. A replica that
    /// has [failed during a replica move](Problem::FailedMove) stays listed after its deletion.
    pub failed: Vec<u16>,
    /// The shards whose replica at this member [differs](Problem::DifferentReplica) from the others.
    #[cfg_attr(feature = "serde", serde(skip_serializing_if = "Vec::is_empty"))]
    pub different: Vec<u16>,
    /// True if this member's disk is too full for its replicas to accept writes.
    pub is_disk_full: bool,
    /// The number of replicas that each shard should have with [`Layout::spread`](crate::Layout::spread). With
    /// [`Layout::everywhere`](crate::Layout::everywhere) it is 0, and the fields after `local` are empty, apart from those of kept replicas.
    pub replicas: u8,
    /// The shards of which this member has a replica that votes.
    pub local: Vec<u16>,
    /// The [zone](crate::Config::zone) of this member.
    pub zone: Option<String>,
    /// The shards with a replica move under way: they are gaining or losing a replica. URL changes are in
    /// [`Status::moving`](crate::Status::moving).
    pub moving: Vec<u16>,
    /// About how many replica moves are left, including those under way. It is 0 when all shards are repaired and spread evenly.
    pub moves_left: usize,
    /// Why replica moves that are due do not go on, or a silent member is not replaced.
    pub obstacle: Option<MoveObstacle>,
    /// The URLs of the members that have been silent for [too long](crate::Config::replace_after), or that have hung
    /// or lagged for as long, sorted. They lose their replicas, and stay members until they return or are removed.
    pub absent: Vec<String>,
    /// The end of a [suspension](crate::Shards::suspend_moves) of replica moves that is in force.
    pub suspended_until: Option<SystemTime>,
    /// The directories, in this member's data directory, of replicas that may have writes which a
    /// [recovery](crate::Shard::recover) has lost. They stay until an operator has
    /// [read](crate::read_set_aside) and deleted them.
    pub set_aside: Vec<String>,
    /// The name and the bytes of each directory of a former replica that this member keeps, including those in `set_aside`. No
    /// member deletes a replica that was rebuilt, or that its shard had at a verdict, a [choice](crate::Shard::choose) or a
    /// recovery. A [start](crate::Shards::open) in such a directory saves its state there as `state.backup`, which
    /// [`fill_backup`](crate::fill_backup) takes.
    #[cfg_attr(feature = "serde", serde(skip_serializing_if = "Vec::is_empty"))]
    pub kept: Vec<(String, u64)>,
    /// One file in the data directory for each kept replica whose state is not saved, such as `unsaved-shard-7-2`. The file
    /// keeps the replica's rows in a [shared database](crate::SharedDatabase), which `kept` does not count.
    #[cfg_attr(feature = "serde", serde(skip_serializing_if = "Vec::is_empty"))]
    pub unsaved: Vec<String>,
    /// The URL and the last known zone of each member that has a zone, sorted.
    pub zones: Vec<(String, String)>,
    /// The shards and the root group would keep their majorities if any one zone failed now. If this is false because of where
    /// the replicas or the members are, [`Status::problems`](crate::Status::problems) has the cause. It is `None` if no member
    /// has a zone.
    pub can_lose_zone: Option<bool>,
}

#[derive(Clone, Default)]
pub(crate) struct View {
    pub(crate) membership: Arc<Membership>,
    pub(crate) role: StateRole,
    pub(crate) leader: u64,
    pub(crate) term: u64,
    pub(crate) committed: u64,
    /// [`Position::shift`](crate::apply::progress::Position::shift) of the last applied entry.
    pub(crate) shift: u64,
    /// True while the state machine restores a received snapshot. The node would drop another snapshot.
    pub(crate) is_restoring: bool,
    /// The size of the log on disk.
    pub(crate) log_bytes: u64,
    /// The size of the last snapshot, or 0 if this process has seen none.
    pub(crate) snapshot_bytes: u64,
    /// True once the node has started. Until then the membership may be an earlier one, and the start may fail.
    pub(crate) has_started: bool,
    pub(crate) has_stopped: bool,
    pub(crate) progress: Arc<Progress>,
    pub(crate) can_lose_voter: bool,
    /// [`Successors::ready_voters`](crate::group::leadership::successors::Successors::ready_voters).
    pub(crate) ready_voters: u64,
    /// [`Placement::is_settled`](crate::group::membership::placement::Placement::is_settled).
    pub(crate) is_settled: bool,
    pub(crate) has_failed_snapshot: bool,
    /// The bytes of the applied entries that the last checkpoint lacks.
    pub(crate) unsaved_bytes: u64,
    /// The bytes of the entries that wait for the state machine.
    pub(crate) unapplied_bytes: u64,
    /// [`is_shard_full`](crate::group::health::tracker::is_shard_full).
    pub(crate) is_shard_full: bool,
    pub(crate) catch_up: CatchUp,
    /// [`StateWatch::hangs`](crate::group::health::state_watch::StateWatch::hangs).
    pub(crate) is_state_hung: bool,
    pub(crate) readiness: Readiness,
    /// True if the node's thread has published no later view for a long time. [`View::at`] sets it.
    pub(crate) is_hung: bool,
    /// In the root group of a cluster with shards, why the replicas of the shards are not ready.
    pub(crate) unready_shards: Option<Unready>,
    pub(crate) problems: Vec<Problem>,
    pub(crate) details: Details,
    /// The term and the index of the last entry that survives a crash.
    pub(crate) last_durable_entry: (u64, u64),
    /// At the leader of a shard, the clock with which it stamps writes.
    pub(crate) next_stamp: Option<Reading>,
    /// The health of the shards, in the root group of a cluster with shards.
    pub(crate) shards: Option<Arc<ShardHealth>>,
    /// When `shards` was determined, on the clock of the shards.
    pub(crate) health_time: Duration,
    /// The free bytes that a snapshot of a shard may take. The root group does not know what is set aside for the journal.
    pub(crate) shard_room: Option<u64>,
    pub(crate) is_superseded: bool,
    pub(crate) peers: Vec<Peer>,
    /// When the node published this view. The next view follows within a tick.
    pub(crate) time: Duration,
    pub(crate) tick: Duration,
}

impl View {
    /// True if the member with this id has reported this zone.
    pub(crate) fn is_in_zone(&self, id: u64, zone: &str) -> bool {
        let (Some(member), Some(shards)) = (self.membership.members.get(&id), &self.shards) else {
            return false;
        };
        shards.zones.iter().any(|(url, theirs)| *url == member.url && theirs == zone)
    }

    /// True if a majority of the voters responds and keeps up.
    pub(crate) fn has_ready_majority(&self) -> bool {
        2 * self.ready_voters.count_ones() as usize > self.membership.voters().count()
    }

    /// Returns the view without the claims that have expired by `now`. A raft thread that hangs cannot withdraw them itself.
    pub(crate) fn at(mut self, now: Duration) -> Self {
        self.can_lose_voter &= !self.is_late(now);
        self.is_hung = self.has_hung(now);
        if self.is_older(ELECTION_TICKS, now) {
            self.leader = raft::INVALID_ID;
            self.peers.clear();
            self.problems.clear();
        }
        self
    }

    /// Returns why the member with this view is not ready. With shards, this must be the amended view of the root group.
    pub(crate) fn unready(&self) -> Option<Unready> {
        match self.readiness {
            _ if self.is_hung => Some(Unready::Hung),
            _ if self.progress.checks.withholds_answers() => Some(Unready::Different),
            Readiness::Leaderless => Some(Unready::NoLeader),
            Readiness::Behind => Some(Unready::Behind),
            Readiness::CaughtUp => self.unready_shards,
        }
    }

    /// True if the thread that has published this view has published no other for too long.
    pub(crate) fn has_hung(&self, now: Duration) -> bool {
        self.is_older(PATIENCE_TICKS, now)
    }

    /// True if the view is too old to vouch for the health of any member.
    pub(crate) fn is_late(&self, now: Duration) -> bool {
        self.is_older(RECENT_TICKS + 1, now)
    }

    pub(crate) fn is_older(&self, ticks: usize, now: Duration) -> bool {
        now > self.time + self.tick * ticks as u32 && Rule::OldViewExpires.holds()
    }
}

/// At the leader, the other members.
pub(crate) fn describe_peers(state: &RaftState) -> Vec<Peer> {
    let describe = |id| {
        let Contact { health, silent_ticks, .. } = state.contacts.contact(id);
        let applied = health.map_or_else(|| state.matched(id), |health| health.applied);
        Peer {
            url: state.membership.url_of(id).to_owned(),
            // The peer's report is from the last heartbeat, so it is compared with the commit index of that time.
            lag: state.indexes_ago(2).committed.saturating_sub(applied),
            is_lag_known: applied > 0 || health.is_some(),
            // The tick that is under way is counted already.
            silence: state.tick.saturating_mul(silent_ticks.saturating_sub(1) as u32),
        }
    };
    let mut peers: Vec<_> = state.contacts.others().filter(|_| state.is_leader()).map(describe).collect();
    peers.sort_by(|one, other| one.url.cmp(&other.url));
    peers
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::membership::MemberInfo;

    #[test]
    fn only_a_member_that_has_reported_the_same_zone_is_in_it() {
        let url = |id: u64| format!("http://m{id}:1");
        let mut membership = Membership::default();
        for id in 1..=3 {
            membership.members.insert(id, MemberInfo { url: url(id), ..MemberInfo::default() });
        }
        let zones = vec![(url(1), "north".to_owned()), (url(2), "south".to_owned())];
        let shards = Some(Arc::new(ShardHealth { zones, ..ShardHealth::default() }));
        let view = View { membership: Arc::new(membership), shards, ..View::default() };
        assert_eq!([1, 2, 3, 4].map(|id| view.is_in_zone(id, "north")), [true, false, false, false]);
    }
}
