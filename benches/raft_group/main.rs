//! Writes a second of a raft-rs group in which only the transport differs: raftring, gRPC with tonic, plain TCP on
//! tokio, and none at all.
//!
//! One leader and its followers are in this process, on two CPUs. A fixed number of clients write 64 bytes each, wait
//! until the leader has applied them, and write again. With the log in memory, members run on the threads that
//! receive their messages. A log on disk blocks, so there each member has a thread of its own.

mod log;
mod member;
mod transport;

use std::fmt;

use divan::Bencher;
use divan::counter::ItemsCount;

use log::Medium;
use member::Group;
use transport::Kind;

/// Writes that wait to be applied at any time.
const CLIENTS: usize = 64;

/// Writes of one iteration.
const WRITES: u64 = 256;

#[derive(Clone, Copy)]
struct Case {
    followers: usize,
    kind: Kind,
}

fn main() {
    divan::main();
}

fn cases() -> impl Iterator<Item = Case> {
    let kinds = [Kind::Raftring, Kind::Tonic, Kind::Tcp, Kind::Memory];
    [2, 15, 63].into_iter().flat_map(move |followers| kinds.map(|kind| Case { followers, kind }))
}

#[divan::bench(args = cases(), min_time = 1, max_time = 2)]
fn in_memory(bencher: Bencher<'_, '_>, case: Case) {
    measure(bencher, case, Medium::Memory);
}

/// Every member writes its entries to a file and waits for `fdatasync` before it acknowledges them.
#[divan::bench(args = cases(), min_time = 1, max_time = 2)]
fn on_disk(bencher: Bencher<'_, '_>, case: Case) {
    measure(bencher, case, Medium::Disk);
}

fn measure(bencher: Bencher<'_, '_>, case: Case, medium: Medium) {
    let group = Group::start(case.followers, case.kind, medium).expect("the group starts");
    bencher.counter(ItemsCount::new(WRITES)).bench_local(|| group.wait_for(WRITES));
    group.stop().expect("the group stops");
}

impl fmt::Display for Case {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} followers, {}", self.followers, self.kind)
    }
}
