//! Fault injection for tests of applications: messages are dropped, delayed, duplicated or reordered.
//!
//! ```text
//!   push -> cut, drop -> duplicate -> reorder -> delay -> pause -> poll
//!           reported      a copy       window     due      gate
//! ```
//!
//! A [`FaultQueue`] holds the messages of one peer in one direction; its rules are the [`Injection`]s that
//! apply to it. The rules, their seeds and the order of the pushed messages determine which messages are
//! released, how often and in which order. The clock determines when.

mod injection;
mod queue;

pub use injection::{Fault, Injection, InjectionId, Side};
pub(crate) use queue::{FaultQueue, RULES_MAX, Rule};
