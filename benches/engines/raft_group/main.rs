//! Writes a second of a raft-rs group in which only the transport differs: raftring, gRPC with tonic, plain TCP on
//! tokio, and none at all.
//!
//! One leader and its followers are in this process, on two CPUs. A fixed number of clients write 64 bytes each, wait
//! until the leader has applied them, and write again. With the log in memory, members run on the threads that
//! receive their messages. A log on disk blocks, so there each member has a thread of its own.

mod log;
mod member;
mod transport;

use std::{env, fmt};

use divan::Bencher;
use divan::counter::ItemsCount;
use raftring_perf::results::origin::ALLOCATOR_NOTE;

use log::Medium;
use member::Group;
use transport::Kind;

/// So often each client writes in one iteration.
const WRITES_PER_CLIENT: u64 = 4;

#[derive(Clone, Copy)]
struct Case {
    followers: usize,
    /// Writes that wait to be applied at any time.
    clients: usize,
    kind: Kind,
}

fn main() {
    // Test runners parse standard output for the list of benchmarks.
    eprintln!("{ALLOCATOR_NOTE}");
    divan::main();
}

fn cases() -> impl Iterator<Item = Case> {
    let kinds = [Kind::Raftring, Kind::Tonic, Kind::Tcp, Kind::Memory];
    let loads = [(2, 64), (15, 64), (63, 64), (2, 1024), (15, 1024)];
    loads
        .into_iter()
        .flat_map(move |(followers, clients)| kinds.map(|kind| Case { followers, clients, kind }))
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
    let group = Group::start(case.followers, case.clients, case.kind, medium).expect("the group starts");
    let writes = WRITES_PER_CLIENT * case.clients as u64;
    bencher.counter(ItemsCount::new(writes)).bench_local(|| group.wait_for(writes));
    // `cargo bench` passes this flag, and `cargo test` does not.
    let was_measured = env::args().any(|argument| argument == "--bench");
    group.stop(was_measured).expect("the group stops");
}

impl fmt::Display for Case {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} followers, {} clients, {}", self.followers, self.clients, self.kind)
    }
}
