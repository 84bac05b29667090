//! How long followers take to answer appends, and which of them are much slower than the others. See "A slow follower" in
//! `docs/metrics-and-events.md`.

mod slow;
#[cfg(test)]
mod tests;
mod timer;

pub use slow::{Change, SlowFollowers};
pub use timer::{Answer, AppendTimer, Filter};
