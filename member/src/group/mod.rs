//! One Raft group, without I/O: all outputs go to an [`Executor`](ports::Executor), and time is an argument.
//!
//! [`node`] does the wiring. Each other part owns its state, reads the [`RaftState`](raft_state::RaftState), and returns decisions.
//! Each directory lists its own modules.
//!
//! | module | job |
//! |---|---|
//! | [`calls`] | takes writes and reads to their answers |
//! | [`membership`] | changes the members and their versions |
//! | [`storage`] | decides on the log, checkpoints and snapshots |
//! | [`leadership`] | decides when a leadership moves, and where |
//! | [`delay`] | measures how long calls would wait for this member, and judges its links |
//! | [`health`] | finds out how well the node works, and compares the voters |
//! | [`status`] | says what other threads and the application see |
//! | [`history`] | keeps the events for operators |
//! | [`stop`] | stops the node gracefully |
//! | [`raft_state`], [`contacts`] | have the state that all parts read |
//! | [`ports`], [`time`] | define the node's inputs and outputs |
//! | [`validate`] | checks a message before raft-rs gets it |
//! | [`expectation`] | lets an executor skip turns that would have no effect |
//! | [`blocking_executor`] | carries out the outputs of a `Member` |
//! | [`warnings`] | limits how often a trouble is logged |

pub(crate) mod blocking_executor;
pub(crate) mod calls;
mod contacts;
pub(crate) mod delay;
pub(crate) mod expectation;
pub(crate) mod health;
pub(crate) mod history;
mod leadership;
pub(crate) mod membership;
pub(crate) mod node;
pub(crate) mod ports;
pub(crate) mod raft_state;
pub(crate) mod status;
mod stop;
pub(crate) mod storage;
pub(crate) mod time;
mod validate;
mod warnings;
