//! The bytes on a link, which members of the previous release write and expect too. A socket plays the peer.

pub(crate) mod closing;
#[cfg(feature = "zstd")]
mod compression;
mod credits;
mod hello;
