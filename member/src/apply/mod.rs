//! The state machine's side of a member. This layer gets committed commands in order, and knows nothing of Raft.

pub(crate) mod applier;
pub(crate) mod clients;
pub(crate) mod progress;
pub(crate) mod saving;
pub(crate) mod work;
