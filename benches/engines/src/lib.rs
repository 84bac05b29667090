//! The benchmarks of this package share their rounds, their tables and their child processes.

pub mod latency;
pub mod process;
pub mod table;
