//! The state machine's side of a member. It gets committed commands in order, and knows nothing of raft.

pub(crate) mod applier;
pub(crate) mod clients;
pub(crate) mod progress;
pub(crate) mod saving;
pub(crate) mod work;
