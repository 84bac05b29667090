//! The state machine's side of a member. This layer gets committed commands in order, and knows nothing of Raft.

pub(crate) mod applier;
pub(crate) mod checks;
pub(crate) mod clients;
pub(crate) mod digests;
pub(crate) mod hashing;
pub(crate) mod kept_answers;
pub(crate) mod progress;
pub(crate) mod saving;
pub(crate) mod tally;
pub(crate) mod work;
