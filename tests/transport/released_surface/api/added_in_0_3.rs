//! What 0.3.0 (bc0ce962) has added. The new methods of traits are at `Complete` in `root.rs` and `raft_rs.rs`.

use std::fmt::Debug;
use std::hash::Hash;
use std::time::Duration;

use raftring::metrics::{MemberMetrics, MemberStorage};
use raftring::{Config, Event, MemberId, NoLinkReason, SinkFailure, SnapshotError, StreamKind};

fields!(Config { snapshot_low_priority: bool }..);

variants!(Event { NoLink { peer: MemberId, kind: StreamKind, reason: NoLinkReason } } ..);
variants!(NoLinkReason { NotConfirmed, Proxied, HelloFailed }..);
implements!(impl for NoLinkReason: Copy + Eq + Hash + Send + Sync + Unpin + std::error::Error);

function!(fn SnapshotError::sink_failure(this: &SnapshotError) -> Option<SinkFailure>);
variants!(SinkFailure { Open { 0: String }, Write { 0: String }, Space } ..);

fields!(MemberStorage { log_bytes: u64, unsent_bytes: u64, unrestored_bytes: u64 }..);
implements!(impl for MemberStorage: Copy + Debug + Default + Eq + Send + Sync + Unpin);
function!(fn MemberMetrics::count_tick(this: &MemberMetrics));
function!(fn MemberMetrics::report_storage(this: &MemberMetrics, storage: MemberStorage));
function!(fn MemberMetrics::report_can_lose_voter(this: &MemberMetrics, can: bool));
function!(fn MemberMetrics::observe_snapshot(this: &MemberMetrics, took: Duration, bytes: u64));

#[cfg(feature = "raft-rs-any-codec")]
mod raft_rs {
    use std::collections::BTreeSet;

    use raft::eraftpb::Message;
    use raft::{RawNode, Storage};
    use raftring::MemberId;
    use raftring::raft_rs::{Mail, StepError, drop_superseded_acks, forget_leader};

    fields!(Mail<T>[T] { refused: BTreeSet<MemberId> } ..);
    variants!(StepError { SavedCount { saved: u64, begun: u64 } } ..);
    function!(fn drop_superseded_acks(messages: &mut Vec<Message>));
    function!(fn forget_leader[T: Storage](node: &mut RawNode<T>, gone: u64) -> bool);
}
