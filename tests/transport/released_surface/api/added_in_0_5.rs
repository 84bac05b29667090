//! What 0.5.0 (23462f7c) has added.

use raftring::metrics::MemberMetrics;
use raftring::{Event, GetOptions, MemberId, StreamKind, Tls, Transport};

function!(fn Event::is_writer_replaced(this: &Event) -> bool);

fields!(GetOptions { omit_url_address: bool }..);

function!(fn MemberMetrics::report_problems(this: &MemberMetrics, kinds: impl IntoIterator<Item = &'static str>));

fields!(Tls { vocabulary: fn(&str) -> Option<&'static str> } ..);

function!(fn Transport::is_refusing(this: &Transport, id: impl Into<MemberId>) -> bool);
function!(fn Transport::read_timeouts(this: &Transport, id: impl Into<MemberId>, kind: StreamKind) -> u64);

#[cfg(feature = "raft-rs-any-codec")]
mod raft_rs {
    use raft::eraftpb::Message;
    use raft::{RawNode, Storage};
    use raftring::raft_rs::power_cuts::Disk;
    use raftring::raft_rs::{Failover, Saves};

    function!(fn Disk::list(this: &Disk, directory: &str) -> Option<Vec<String>>);
    function!(fn Disk::create_directory(this: &Disk, name: &str));
    function!(fn Disk::sync_directory(this: &Disk, name: &str));

    function!(fn Failover::forget_leader_preferring[T: Storage](this: &mut Failover, node: &mut RawNode<T>, gone: u64,
        preferred: &[u64]) -> bool);

    function!(fn Saves::take_acks(this: &mut Saves) -> Vec<Message>);
    function!(fn Saves::has_acks(this: &Saves) -> bool);
}
