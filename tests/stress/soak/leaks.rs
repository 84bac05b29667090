//! Checks that stopped members have freed their tasks, operations, blocks, descriptors, threads and memory.

use std::fs;
use std::sync::LazyLock;

use raftring::internals::BLOCK_BYTES;
use raftring::{CoreStats, Cores};
use raftring_testkit::{own_host, wait_within};

use super::TIMEOUT;
use crate::common::{CORE_OPERATIONS, core_stats, descriptors, resident_bytes};
use crate::{counting, payload};

/// The system allocator may retain this much memory after the load.
const RESIDENT_TOLERANCE_BYTES: usize = 16 << 20;

/// This much memory may stay allocated besides pooled blocks: two cores with their tables at maximum size.
const LIVE_TOLERANCE_BYTES: usize = 2 << 20;

/// What the process has used before the first member started.
pub(super) struct Baseline {
    descriptors: usize,
    threads: usize,
    live_bytes: usize,
    resident_bytes: usize,
}

impl Baseline {
    pub(super) fn measure() -> Self {
        counting::fix_trim_threshold();
        // The process keeps the filling, and the descriptor that claims its addresses, until it exits.
        LazyLock::force(&payload::FILLING);
        own_host();
        Self {
            descriptors: descriptors(),
            threads: threads(),
            live_bytes: counting::live_bytes(),
            resident_bytes: trimmed_resident_bytes(),
        }
    }

    /// Measures the resident memory again, because the first messages touch code and stacks that stay resident.
    pub(super) fn measure_under_load(&mut self) {
        self.resident_bytes = trimmed_resident_bytes();
    }

    pub(super) fn assert_no_leaks(&self, cores: &Cores) {
        wait_within(TIMEOUT, "all tasks end", || stats(cores).iter().all(|core| core.tasks == 0));
        wait_within(TIMEOUT, "descriptors are closed", || descriptors() <= self.descriptors);
        wait_within(TIMEOUT, "threads exit", || threads() <= self.threads);
        for core in stats(cores) {
            assert_eq!(core.blocks.out_bytes(), 0, "all blocks are returned");
            assert_eq!(core.operations, CORE_OPERATIONS, "all operations are complete");
        }
        // Blocks above the largest size are not in the statistics. Pools free them while they are idle.
        let pooled = || stats(cores).iter().map(pooled_bytes).sum::<usize>();
        let live = || counting::live_bytes().saturating_sub(self.live_bytes + pooled());
        wait_within(TIMEOUT, "memory is freed", || live() < LIVE_TOLERANCE_BYTES);
        let (live, pooled, resident) = (live(), pooled(), trimmed_resident_bytes());
        println!("pools keep {} KiB; {} KiB more are allocated than before", pooled >> 10, live >> 10);
        println!("resident before {} KiB, after {} KiB", self.resident_bytes >> 10, resident >> 10);
        assert!(resident < self.resident_bytes + pooled + RESIDENT_TOLERANCE_BYTES, "memory comes back");
    }
}

pub(super) fn stats(cores: &Cores) -> Vec<CoreStats> {
    (0..cores.count()).map(|core| core_stats(cores, core)).collect()
}

fn pooled_bytes(core: &CoreStats) -> usize {
    core.blocks.idle.iter().zip(BLOCK_BYTES).map(|(count, bytes)| count * bytes).sum()
}

fn trimmed_resident_bytes() -> usize {
    counting::trim();
    resident_bytes()
}

/// Counts the threads of the process without the workers of io_uring, which the kernel keeps as long as their ring.
fn threads() -> usize {
    let tasks = fs::read_dir("/proc/self/task").expect("a list").flatten();
    let names = tasks.filter_map(|task| fs::read_to_string(task.path().join("comm")).ok());
    names.filter(|name| !name.starts_with("iou-")).count()
}
