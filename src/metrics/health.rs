//! What a member reports about its cluster and its room for snapshots. These metrics are for a transport with one group.

use std::collections::BTreeMap;

use super::family::{Families, Kind, Value};
use crate::id::MemberId;

/// A member of the cluster, for [`MemberMetrics::report_members`](super::MemberMetrics::report_members).
#[derive(Clone, Debug, Default, Eq, PartialEq)]
#[non_exhaustive]
pub struct ListedMember {
    /// Its raft id.
    pub id: MemberId,
    /// Where the other members reach it.
    pub url: String,
    /// `voter`, `learner` while it joins, or `replica` if it never votes.
    pub role: &'static str,
    /// The committed entries that it has not applied. Only the leader knows that.
    pub lag: Option<u64>,
}

/// The shards of a cluster as one member sees them, for [`MemberMetrics::report_shards`](super::MemberMetrics::report_shards).
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
#[non_exhaustive]
pub struct ShardCounts {
    /// All shards.
    pub all: u64,
    /// Those that this member leads.
    pub led: u64,
    /// Those of which it hears no leader.
    pub leaderless: u64,
    /// Those with a replica that is down, lags or does not vote yet.
    pub under_replicated: u64,
    /// Those whose state machine has failed at this member.
    pub failed: u64,
    /// `None` if every member has every shard.
    pub spread: Option<SpreadCounts>,
}

/// The placement of shards that are spread over the members, for [`ShardCounts::spread`].
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
#[non_exhaustive]
pub struct SpreadCounts {
    /// The shards of which this member has a replica that votes.
    pub local: u64,
    /// The shards that are gaining or losing a replica.
    pub moving: u64,
    /// The replicas that have still to move.
    pub moves_left: u64,
    /// The members that have been silent for too long to keep their replicas.
    pub absent_members: u64,
    /// An operator has suspended the moves.
    pub is_suspended: bool,
    /// Moves that are due cannot begin, for another cause than a suspension.
    pub is_blocked: bool,
}

/// A field is `None` or empty until the member reports it.
#[derive(Debug, Default)]
pub(super) struct Health {
    pub(super) members: Vec<ListedMember>,
    pub(super) can_lose_voter: Option<bool>,
    pub(super) is_superseded: Option<bool>,
    pub(super) last_backup_seconds: Option<u64>,
    pub(super) snapshot_room_bytes: Option<u64>,
    pub(super) snapshot_size_bytes: Option<u64>,
    pub(super) shards: Option<ShardCounts>,
    /// The number of problems of each kind.
    pub(super) problems: BTreeMap<&'static str, u64>,
}

impl Health {
    pub(super) fn export(&self, families: &mut Families, local: MemberId) {
        let shards = |count: fn(ShardCounts) -> u64| self.shards.map(count);
        let spread = |count: fn(SpreadCounts) -> u64| self.shards?.spread.map(count);
        for (name, help, level) in [
            (
                "raftring_member_can_lose_voter",
                "1 if the cluster would survive the loss of any one voter.",
                self.can_lose_voter.map(u64::from),
            ),
            (
                "raftring_member_superseded",
                "1 if this member has heard that its cluster was recovered elsewhere.",
                self.is_superseded.map(u64::from),
            ),
            (
                "raftring_member_last_backup_timestamp_seconds",
                "When `raftring-ctl` last saved a whole backup, in seconds since 1970.",
                self.last_backup_seconds,
            ),
            (
                "raftring_member_snapshot_room_bytes",
                "Free bytes of the volume beyond the reserve.",
                self.snapshot_room_bytes,
            ),
            (
                "raftring_member_snapshot_size_bytes",
                "The estimated size of the next snapshot.",
                self.snapshot_size_bytes,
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
        for (kind, count) in &self.problems {
            families.sample([&local, kind], Value::Level(*count as f64));
        }
        let mut export = |name, help, level: fn(&ListedMember) -> Option<u64>| {
            families.begin(Kind::Gauge, name, &["Local", "Member", "Url", "Role"], help);
            for member in &self.members {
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
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metrics::{MemberMetrics, MemberState, MemberStorage};

    #[test]
    fn health_is_exported_from_its_report_until_the_member_stops() {
        let metrics = MemberMetrics::default();
        let text = || {
            let mut families = Families::default();
            metrics.export(&mut families, MemberId(1));
            families.to_text()
        };
        let lines = [
            r#"raftring_member_superseded{Local="1"} 1"#,
            r#"raftring_member_problems{Local="1",Kind="broken_link"} 2"#,
            r#"raftring_member_snapshot_room_bytes{Local="1"} 700"#,
            r#"raftring_member_snapshot_size_bytes{Local="1"} 300"#,
            r#"raftring_member_info{Local="1",Member="1a",Url="http://a:1",Role="voter"} 1"#,
            r#"raftring_member_lag_entries{Local="1",Member="1a",Url="http://a:1",Role="voter"} 5"#,
        ];
        let exported = || lines.into_iter().filter(|line| text().lines().any(|it| it == *line)).count();
        metrics.report(MemberState::default());
        metrics.report_storage(MemberStorage::default());
        assert!(!text().contains("room") && text().contains(r#"snapshot_failures_total{Local="1"} 0"#));

        metrics.report_superseded(true);
        metrics.report_problems(["broken_link", "full_disk", "broken_link"]);
        metrics.report_snapshot_room(700, 300);
        metrics.count_snapshot_failure();
        let url = "http://a:1".to_owned();
        metrics.report_members(vec![ListedMember { id: MemberId(26), url, role: "voter", lag: Some(5) }]);
        assert_eq!(exported(), lines.len(), "{}", text());
        metrics.clear();
        assert!(exported() == 0 && text().contains(r#"snapshot_failures_total{Local="1"} 1"#));
    }
}
