//! What applications call.

pub(crate) mod admin;
pub(crate) mod arena;
mod check;
pub(crate) mod events;
pub(crate) mod local;
pub(crate) mod local_member;
#[cfg(feature = "tracing")]
pub(crate) mod logging;
pub(crate) mod member;
pub(crate) mod offline;
pub(crate) mod power_cut;
pub(crate) mod shards;
pub(crate) mod starting;
