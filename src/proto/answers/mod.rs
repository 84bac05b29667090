//! How long followers take to ack appends, and which followers are much slower than the others. See
//! [the manual](crate::manual::metrics_and_events).
//!
//! One append is timed per follower, at most every 100 ms, so thousands of fast acks cannot hide a stall. An append
//! yields no sample if it is rejected, retransmitted, acked in another term or unanswered for 60 s.
//!
//! The leader compares its followers once a second, or less often if acks are rare. With two followers the faster one
//! is the median. No recovery is reported if the leader steps down first.

mod slow;
#[cfg(test)]
mod tests;
mod timer;

pub(crate) use slow::{Change, SlowFollowers};
pub(crate) use timer::{Answer, AppendTimer, Filter};
