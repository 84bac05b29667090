//! Builds records, replicas and reports for the unit tests of the shards.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use crate::Config;
use crate::shards::health::member_reports::MemberReports;
use crate::shards::storage::journal::ShardRecord;
use crate::snapshot::base::MemberBase;
use crate::snapshot::checkpoint::{Checkpoint, SnapshotMeta};
use crate::test_support::SimDir;
use crate::wal::record::{HardState, Record, StoredEntry};
use crate::wal::segments::{Job, Keep};
use crate::wire::hello::Identity;
use crate::wire::ids::MemberId;
use crate::wire::membership::Membership;
use crate::wire::report::MemberReport;

pub(super) const SHARDS: u16 = 8;

/// This gives the journal its smallest generation.
pub(super) const LOG_BYTES: u64 = 4 << 10;

pub(super) fn config() -> Config {
    Config { shards: SHARDS, log_bytes: LOG_BYTES, ..Config::new("shop", "http://a:1", ["http://a:1"]) }
}

/// A record of this term, with entries at these indexes.
pub(super) fn record(term: u64, indexes: Range<u64>, commit: u64) -> Record {
    let entry = |index| StoredEntry { index, term, is_change: false, data: format!("{term}-{index}").into() };
    Record {
        hard_state: HardState { term, commit, ..HardState::default() },
        entries: indexes.map(entry).collect(),
    }
}

pub(super) fn shard_record(shard: u16, replica: u64, record: Record) -> ShardRecord {
    ShardRecord { shard: shard.into(), replica, record, installed: None }
}

pub(super) fn indexes(entries: &[StoredEntry]) -> Vec<u64> {
    entries.iter().map(|entry| entry.index).collect()
}

/// The base of a replica's log, with a checkpoint that has no snapshot file.
pub(super) fn base(shard: u16, replica: u64, index: u64, term: u64) -> MemberBase {
    let identity = Identity { shard: Some(shard.into()), ..Identity::new(&config(), 0xc1, replica) };
    let snapshot = SnapshotMeta { index, term, ..SnapshotMeta::default() };
    MemberBase { identity, checkpoint: Checkpoint { snapshot, ..Checkpoint::default() } }
}

/// The job that follows a checkpoint. A follower needs the entries from `keep_from` on.
pub(super) fn truncation(base: MemberBase, keep_from: u64) -> Job<MemberBase> {
    Job::Truncate(Box::new(base), Keep { from: keep_from, bytes_min: 0, bytes_max: u64::MAX })
}

/// A copy of the directory as a power cut could leave it.
pub(super) fn after_power_cut(dir: &SimDir, seed: u64) -> SimDir {
    SimDir { disk: dir.disk.after_power_cut(seed), ..SimDir::default() }
}

/// A root group whose voters have the ids from 1 on.
pub(super) fn members(count: u64) -> Membership {
    let mut root = Membership::default();
    for id in 1..=count {
        root.add(id, &format!("http://m{id}:1"));
        root.promote(id);
    }
    root
}

/// Reports that have just arrived, from the members with the ids from 1 on.
pub(super) fn reports(all: impl IntoIterator<Item = MemberReport>) -> MemberReports {
    let last =
        (1..).zip(all).map(|(id, report)| (MemberId(id), (Duration::ZERO, Arc::new(report)))).collect();
    MemberReports::new(&config(), &last, Duration::ZERO)
}
