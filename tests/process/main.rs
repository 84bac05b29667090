//! What transports need of their process: memory, descriptors, threads and CPUs. Each test has a process of its own,
//! because all of these are counted for the whole process.
#![cfg(feature = "io")]

#[path = "../common/mod.rs"]
mod common;
mod counting;

mod allocations;
mod cpus;
#[cfg(feature = "zstd")]
mod histories;
#[cfg(feature = "tokio")]
mod limits;
mod queues;
mod scale;
mod shared_cpu;
mod shutdown;

#[global_allocator]
static ALLOCATOR: counting::Counting = counting::Counting;
