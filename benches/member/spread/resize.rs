//! Three members grow to six and shrink to three. The first three write at a fixed rate, and latencies count from the time at which a
//! write was due. A change lasts until replicas and leaders are even.

use std::thread;
use std::time::{Duration, Instant};

use crate::cluster::Cluster;
use crate::member::{Request, Shape};
use crate::usage::Disk;
use crate::{MIB, Result, print_head};

const SHAPE: Shape = Shape { shards: 64, state_bytes: MIB, replace_after: None };
const ADDED: [usize; 3] = [3, 4, 5];

const WRITES_PER_SECOND: u32 = 600;
const WRITE_BYTES: usize = 256;

const WARM_UP: Duration = Duration::from_secs(2);
const REST: Duration = Duration::from_secs(8);

pub(crate) fn run() -> Result<()> {
    let mut cluster = Cluster::bootstrap(3, SHAPE)?;
    // After three times `log_bytes` the journal has its full size, and each shard has a snapshot.
    cluster.fill(3)?;
    cluster.ask_all::<()>(&Request::Pace { per_second: WRITES_PER_SECOND / 3, bytes: WRITE_BYTES })?;
    thread::sleep(WARM_UP);
    let mut failed = cluster.lap()?.failed();

    println!("\n{} shards of 1 MiB, {WRITES_PER_SECOND} writes/s of {WRITE_BYTES} bytes", SHAPE.shards);
    print_head(
        "members | replicas even | leaders even | writes | failed | p50 | p99 | max | shards, MiB | journal, MiB",
    );
    failed += rest(&mut cluster)?;
    failed +=
        change(&mut cluster, "3 to 6", |cluster| ADDED.into_iter().try_for_each(|at| cluster.start(at)))?;
    failed += rest(&mut cluster)?;
    failed += change(&mut cluster, "6 to 3", |cluster| cluster.remove(&ADDED))?;
    cluster.verify()?;
    match failed + cluster.lap()?.failed() {
        0 => Ok(()),
        failed => Err(format!("{failed} writes have failed").into()),
    }
}

fn rest(cluster: &mut Cluster) -> Result<usize> {
    thread::sleep(REST);
    print_row(cluster, &format!("{} | |", cluster.members().len()))
}

fn change(
    cluster: &mut Cluster,
    name: &str,
    begin: impl FnOnce(&mut Cluster) -> Result<()>,
) -> Result<usize> {
    let began = Instant::now();
    begin(cluster)?;
    cluster.wait_for_replicas()?;
    let replicas = began.elapsed();
    cluster.wait_for_leaders()?;
    print_row(cluster, &format!("{name} | {replicas:.1?} | {:.1?}", began.elapsed()))
}

/// Returns the number of failed writes.
fn print_row(cluster: &mut Cluster, first_columns: &str) -> Result<usize> {
    let lap = cluster.lap()?;
    let [p50, p99, max] = [50, 99, 100].map(|percent| lap.percentile(percent));
    let disks = Vec::from_iter(cluster.members().into_iter().map(|at| Disk::of(&cluster.dir(at))));
    let each = |part: fn(&Disk) -> u64| {
        Vec::from_iter(disks.iter().map(|it| (part(it) / MIB).to_string())).join(" ")
    };
    println!(
        "| {first_columns} | {} | {} | {p50:.1?} | {p99:.1?} | {max:.1?} | {} | {} |",
        lap.micros.len(),
        lap.failed(),
        each(|disk| disk.shards),
        each(|disk| disk.journal)
    );
    Ok(lap.failed())
}
