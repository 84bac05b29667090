//! The benchmarks of this package share their rounds and their child processes.

pub mod latency;
pub mod process;
pub mod rounds;
