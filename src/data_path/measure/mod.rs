//! What is timed and counted on the way of a message.

pub(super) mod answers;
pub(super) mod sampler;
pub(crate) mod stats;
