//! Snapshots between transports and with scripted peers: each arrives complete or not at all, raft gets
//! exactly one report, and nothing is left behind.

mod changes;
#[cfg(feature = "zstd")]
mod compressed;
mod disk;
mod ends;
mod files;
pub(crate) mod fixtures;
mod limits;
pub(crate) mod receive;
mod resume;
mod send;
