//! The metrics that a member adds to those of its transport. The transport has the metrics of Raft itself.

mod health;
mod storage;

use std::sync::{Arc, Mutex};
use std::time::Duration;

use raftring::MemberId;
use raftring::metrics::Families;

pub(crate) use self::health::{Health, ListedMember, ShardCounts, SpreadCounts};
use self::storage::Storage;
pub(crate) use self::storage::StorageLevels;
use crate::error::lock;
use crate::work_metrics::{self, WorkMetrics};

/// The root group and all shards of a member share one value.
#[derive(Debug, Default)]
pub(crate) struct Metrics {
    pub(crate) work: Arc<WorkMetrics>,
    /// `None` until the first report or snapshot.
    storage: Mutex<Option<Storage>>,
    /// `None` unless the member runs.
    health: Mutex<Option<Health>>,
}

impl Metrics {
    pub(crate) fn report(&self, health: Health, levels: StorageLevels) {
        lock(&self.storage).get_or_insert_default().levels = levels;
        *lock(&self.health) = Some(health);
    }

    /// A member whose raft thread is blocked cannot vouch for its last report.
    pub(crate) fn clear_can_lose_voter(&self) {
        if let Some(health) = &mut *lock(&self.health) {
            health.can_lose_voter = false;
        }
    }

    /// Ends the export of the health and of the work, because the member has stopped.
    pub(crate) fn clear(&self) {
        *lock(&self.health) = None;
    }

    pub(crate) fn count_snapshot_failure(&self) {
        lock(&self.storage).get_or_insert_default().snapshot_failures += 1;
    }

    /// Records a snapshot that the member has taken.
    pub(crate) fn observe_snapshot(&self, took: Duration, bytes: u64) {
        let mut storage = lock(&self.storage);
        let storage = storage.get_or_insert_default();
        storage.snapshots += 1;
        storage.snapshot_bytes = storage.snapshot_bytes.wrapping_add(bytes);
        storage.last_snapshot_time = took;
    }

    pub(crate) fn export(&self, families: &mut Families, local: MemberId) {
        let storage = *lock(&self.storage);
        storage::export(storage, families, local);
        let is_running = lock(&self.health).is_some();
        work_metrics::export(is_running.then_some(&self.work), families, local);
        health::export(lock(&self.health).as_ref(), families, local);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn health_and_work_are_exported_from_the_first_report_until_the_member_stops() {
        let metrics = Metrics::default();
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
            r#"raftring_member_applied_writes_total{Local="1"} 0"#,
        ];
        let exported = || lines.into_iter().filter(|line| text().lines().any(|it| it == *line)).count();
        assert_eq!(text(), "");

        let url = "http://a:1".to_owned();
        let health = Health {
            members: vec![ListedMember { id: MemberId(26), url, role: "voter", lag: Some(5) }],
            is_superseded: true,
            snapshot_room_bytes: 700,
            snapshot_size_bytes: 300,
            problems: [("broken_link", 2), ("full_disk", 1)].into(),
            ..Health::default()
        };
        metrics.report(health, StorageLevels::default());
        assert_eq!(exported(), lines.len(), "{}", text());
        assert!(text().contains(r#"snapshot_failures_total{Local="1"} 0"#));

        metrics.count_snapshot_failure();
        metrics.clear();
        assert_eq!(exported(), 0);
        assert!(text().contains(r#"snapshot_failures_total{Local="1"} 1"#));
    }
}
