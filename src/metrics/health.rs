//! What a member reports about its cluster and its room for snapshots. These metrics are for a transport with one group.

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

/// A field is `None` or empty until the member reports it.
#[derive(Debug, Default)]
pub(super) struct Health {
    pub(super) members: Vec<ListedMember>,
    pub(super) can_lose_voter: Option<bool>,
    pub(super) is_superseded: Option<bool>,
    pub(super) snapshot_room_bytes: Option<u64>,
    pub(super) snapshot_size_bytes: Option<u64>,
}

impl Health {
    pub(super) fn export(&self, families: &mut Families, local: MemberId) {
        for (name, help, level) in [
            (
                "raftring_member_can_lose_voter",
                "1 if the cluster would survive the loss of any one voter.",
                self.can_lose_voter.map(u64::from),
            ),
            (
                "raftring_member_superseded",
                "1 if this member has heard that its cluster was recovered or restored elsewhere.",
                self.is_superseded.map(u64::from),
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
        ] {
            families.begin(Kind::Gauge, name, &["Local"], help);
            level.into_iter().for_each(|level| families.sample([&local], Value::Level(level as f64)));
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
