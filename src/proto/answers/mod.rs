//! How long followers take to ack appends, and which followers are much slower than the others. See
//! `docs/transport/metrics-and-events.md`.

mod slow;
#[cfg(test)]
mod tests;
mod timer;

pub use slow::{Change, SlowFollowers};
pub use timer::{Answer, AppendTimer, Filter};
