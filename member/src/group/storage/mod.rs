//! What a node keeps in memory and on disk.
//!
//! | module | job |
//! |---|---|
//! | [`log`] | is the log as raft-rs reads it |
//! | [`checkpoints`] | decides when the state is made durable and the log is truncated |
//! | [`catch_up`] | finds the old entries and snapshots that followers need |
//! | [`resource_limits`] | says how much memory and disk a node may use |

pub(crate) mod catch_up;
pub(crate) mod checkpoints;
pub(crate) mod log;
pub(crate) mod resource_limits;
