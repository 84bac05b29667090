//! What a member reports about its cluster and its room for snapshots.

use std::collections::BTreeMap;

use raftring::MemberId;
use raftring::metrics::{Families, Kind, Value};

/// A member of the cluster.
#[derive(Debug)]
pub(crate) struct ListedMember {
    /// Its raft id.
    pub(crate) id: MemberId,
    /// Where the other members reach it.
    pub(crate) url: String,
    /// `voter`, `learner` while it joins, or `replica` if it never votes.
    pub(crate) role: &'static str,
    /// The committed entries that it has not applied. Only the leader knows that.
    pub(crate) lag: Option<u64>,
}

/// The shards of a cluster as one member sees them.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ShardCounts {
    /// All shards.
    pub(crate) all: u64,
    /// Those that this member leads.
    pub(crate) led: u64,
    /// Those of which it hears no leader.
    pub(crate) leaderless: u64,
    /// Those with a replica that is down, lags or does not vote yet.
    pub(crate) under_replicated: u64,
    /// Those whose state machine has failed at this member.
    pub(crate) failed: u64,
    /// `None` if every member has every shard.
    pub(crate) spread: Option<SpreadCounts>,
}

/// The placement of shards that are spread over the members, for [`ShardCounts::spread`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct SpreadCounts {
    /// The shards of which this member has a replica that votes.
    pub(crate) local: u64,
    /// The shards that are gaining or losing a replica.
    pub(crate) moving: u64,
    /// The replicas that have still to move.
    pub(crate) moves_left: u64,
    /// The members that have been silent for too long to keep their replicas.
    pub(crate) absent_members: u64,
    /// An operator has suspended the moves.
    pub(crate) is_suspended: bool,
    /// Moves that are due cannot begin, for another cause than a suspension.
    pub(crate) is_blocked: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Health {
    pub(crate) members: Vec<ListedMember>,
    pub(crate) can_lose_voter: bool,
    pub(crate) is_superseded: bool,
    pub(crate) last_backup_seconds: Option<u64>,
    pub(crate) snapshot_room_bytes: u64,
    pub(crate) snapshot_size_bytes: u64,
    pub(crate) shards: Option<ShardCounts>,
    /// The number of problems of each kind.
    pub(crate) problems: BTreeMap<&'static str, u64>,
}

/// Without `health`, these metrics have no samples.
pub(super) fn export(health: Option<&Health>, families: &mut Families, local: MemberId) {
    let shards = |count: fn(ShardCounts) -> u64| health?.shards.map(count);
    let spread = |count: fn(SpreadCounts) -> u64| health?.shards?.spread.map(count);
    for (name, help, level) in [
        (
            "raftring_member_can_lose_voter",
            "1 if the cluster would survive the loss of any one voter.",
            health.map(|it| it.can_lose_voter.into()),
        ),
        (
            "raftring_member_superseded",
            "1 if this member has heard that its cluster was recovered elsewhere.",
            health.map(|it| it.is_superseded.into()),
        ),
        (
            "raftring_member_last_backup_timestamp_seconds",
            "When `raftring-ctl` last saved a whole backup, in seconds since 1970.",
            health.and_then(|it| it.last_backup_seconds),
        ),
        (
            "raftring_member_snapshot_room_bytes",
            "Free bytes of the volume beyond the reserve.",
            health.map(|it| it.snapshot_room_bytes),
        ),
        (
            "raftring_member_snapshot_size_bytes",
            "The estimated size of the next snapshot.",
            health.map(|it| it.snapshot_size_bytes),
        ),
        ("raftring_member_shards", "The shards of the cluster.", shards(|it| it.all)),
        ("raftring_member_shards_led", "Shards that this member leads.", shards(|it| it.led)),
        (
            "raftring_member_shards_leaderless",
            "Shards of which this member hears no leader.",
            shards(|it| it.leaderless),
        ),
        (
            "raftring_member_shards_under_replicated",
            "Shards with a replica that is down, lags or does not vote yet.",
            shards(|it| it.under_replicated),
        ),
        (
            "raftring_member_shards_failed",
            "Shards whose state machine has failed at this member.",
            shards(|it| it.failed),
        ),
        (
            "raftring_member_shards_local",
            "Spread shards of which this member has a replica that votes.",
            spread(|it| it.local),
        ),
        (
            "raftring_member_shards_moving",
            "Shards that are gaining or losing a replica.",
            spread(|it| it.moving),
        ),
        ("raftring_member_moves_left", "Replicas that have still to move.", spread(|it| it.moves_left)),
        (
            "raftring_member_moves_suspended",
            "1 while an operator has suspended the moves of replicas.",
            spread(|it| it.is_suspended.into()),
        ),
        (
            "raftring_member_moves_blocked",
            "1 if moves that are due cannot begin, for another cause than a suspension.",
            spread(|it| it.is_blocked.into()),
        ),
        (
            "raftring_member_absent_members",
            "Members that have been silent for too long to keep their replicas.",
            spread(|it| it.absent_members),
        ),
    ] {
        families.begin(Kind::Gauge, name, &["Local"], help);
        level.into_iter().for_each(|level| families.sample([&local], Value::Level(level as f64)));
    }
    let help = "Impaired members, links, disks and clocks, and risks in the placement of replicas.";
    families.begin(Kind::Gauge, "raftring_member_problems", &["Local", "Kind"], help);
    for (kind, count) in health.iter().flat_map(|it| &it.problems) {
        families.sample([&local, kind], Value::Level(*count as f64));
    }
    let mut export = |name, help, level: fn(&ListedMember) -> Option<u64>| {
        families.begin(Kind::Gauge, name, &["Local", "Member", "Url", "Role"], help);
        for member in health.iter().flat_map(|it| &it.members) {
            let Some(level) = level(member) else { continue };
            families.sample([&local, &member.id, &member.url, &member.role], Value::Level(level as f64));
        }
    };
    export("raftring_member_info", "1 for each member of the cluster, this one included.", |_| Some(1));
    export(
        "raftring_member_lag_entries",
        "At the leader, the committed entries that another member has not applied.",
        |member| member.lag,
    );
}
