//! Three members grow to six and shrink to three. The first three write at a fixed rate, and latencies count from the time at which a
//! write was due. A change lasts until replicas and leaders are even.

use std::io::Write;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};

use super::cluster::{Shape, SpreadCluster};
use super::{SpreadArgs, print_head, print_row};
use crate::usage::{Disk, MIB};
use raftring_perf::output::Output;

const SHARDS: usize = 64;
const INITIAL: usize = 3;
const ADDED: [usize; 3] = [3, 4, 5];

const WRITES_PER_SECOND: usize = 600;
const WRITE_BYTES: u64 = 256;

const WARM_UP: Duration = Duration::from_secs(2);
const REST: Duration = Duration::from_secs(8);

struct Resize<'a> {
    cluster: SpreadCluster,
    out: &'a mut Output,
    failed: usize,
}

pub(super) fn run(args: &SpreadArgs, out: &mut Output) -> Result<()> {
    let shape = Shape { shards: args.shards(SHARDS), state_bytes: MIB, replace_after: None };
    let mut cluster = SpreadCluster::bootstrap(args, INITIAL, shape)?;
    // After three times `log_bytes` the journal has its full size, and each shard has a snapshot.
    cluster.fill(3)?;
    for member in 0..INITIAL {
        cluster.pace(member, WRITES_PER_SECOND / INITIAL, WRITE_BYTES)?;
    }
    thread::sleep(args.time(WARM_UP));
    let failed = cluster.lap()?.failed;

    writeln!(out, "\n{} shards of 1 MiB, {WRITES_PER_SECOND} writes/s of {WRITE_BYTES} bytes", shape.shards)?;
    print_head(
        out,
        &[
            "members",
            "replicas even",
            "leaders even",
            "writes",
            "failed",
            "p50",
            "p99",
            "max",
            "shards, MiB",
            "journal, MiB",
        ],
    )?;
    let mut resize = Resize { cluster, out, failed };
    resize.rest(args.time(REST))?;
    resize.change("3 to 6", |cluster| ADDED.into_iter().try_for_each(|member| cluster.start(member)))?;
    resize.rest(args.time(REST))?;
    resize.change("6 to 3", |cluster| cluster.remove(&ADDED))?;
    resize.cluster.verify(resize.out)?;
    let failed = resize.failed + resize.cluster.lap()?.failed;
    ensure!(failed == 0, "{failed} writes have failed");
    Ok(())
}

impl Resize<'_> {
    fn rest(&mut self, duration: Duration) -> Result<()> {
        thread::sleep(duration);
        self.print_row(&self.cluster.processes.members().len().to_string(), Default::default())
    }

    fn change(&mut self, name: &str, begin: impl FnOnce(&mut SpreadCluster) -> Result<()>) -> Result<()> {
        let began = Instant::now();
        begin(&mut self.cluster)?;
        self.cluster.wait_for_replicas()?;
        let replicas = began.elapsed();
        self.cluster.wait_for_leaders()?;
        self.print_row(name, [replicas, began.elapsed()].map(|time| format!("{time:.1?}")))
    }

    /// Takes the times until replicas and leaders were even.
    fn print_row(&mut self, members: &str, [replicas, leaders]: [String; 2]) -> Result<()> {
        let lap = self.cluster.lap()?;
        self.failed += lap.failed;
        let [p50, p99, max] = [50, 99, 100].map(|percent| format!("{:.1?}", lap.percentile(percent)));
        let disks = self.cluster.disks();
        let each = |part: fn(&Disk) -> u64| {
            Vec::from_iter(disks.iter().map(|it| (part(it) / MIB).to_string())).join(" ")
        };
        let (writes, failed) = (lap.micros.len(), lap.failed);
        let (shards, journal) = (each(|disk| disk.shards), each(|disk| disk.journal));
        Ok(print_row(
            self.out,
            &[&members, &replicas, &leaders, &writes, &failed, &p50, &p99, &max, &shards, &journal],
        )?)
    }
}
