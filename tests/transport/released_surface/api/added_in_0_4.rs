//! What 0.4.0 (a152860e) has added.

use raftring::metrics::{ListedMember, MemberMetrics, ShardCounts, SpreadCounts};
use raftring::{GetOptions, MemberId};

fields!(GetOptions { bearer_token: Option<String> } ..);

fields!(ListedMember { id: MemberId, url: String, role: &'static str, lag: Option<u64> } ..);

fields!(ShardCounts { all: u64, led: u64, leaderless: u64, under_replicated: u64, failed: u64,
    spread: Option<SpreadCounts> } ..);

fields!(
    SpreadCounts {
        local: u64,
        moving: u64,
        moves_left: u64,
        absent_members: u64,
        is_suspended: bool,
        is_blocked: bool
    }..
);

function!(fn MemberMetrics::report_members(this: &MemberMetrics, members: Vec<ListedMember>));
function!(fn MemberMetrics::report_superseded(this: &MemberMetrics, is_superseded: bool));
function!(fn MemberMetrics::report_snapshot_room(this: &MemberMetrics, room_bytes: u64, size_bytes: u64));
function!(fn MemberMetrics::report_shards(this: &MemberMetrics, shards: ShardCounts));
function!(fn MemberMetrics::count_snapshot_failure(this: &MemberMetrics));

#[cfg(feature = "raft-rs-any-codec")]
mod raft_rs {
    use std::fmt::Debug;

    use raft::{RawNode, Storage};
    use raftring::raft_rs::{Failover, Saves};

    implements!(impl for Failover: Debug + Default + Send + Sync + Unpin);
    function!(fn Failover::forget_leader[T: Storage](this: &mut Failover, node: &mut RawNode<T>, gone: u64) -> bool);
    function!(fn Failover::before_tick[T: Storage](this: &mut Failover, node: &mut RawNode<T>));

    function!(fn Saves::always_async() -> Saves);
    function!(const fn Saves::note_read(this: &mut Saves));
}
