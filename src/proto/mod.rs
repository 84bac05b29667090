//! The protocol without I/O: functions and state machines that take bytes, messages and the current time, and
//! return bytes, messages and events.
//!
//! Nothing here reads a clock, logs, or touches a socket, so it works with any runtime, or none.

pub(crate) mod address_race;
#[cfg(feature = "io")]
pub(crate) mod address_turns;
pub(crate) mod answers;
pub(crate) mod backpressure;
pub mod codec;
pub(crate) mod compression;
pub(crate) mod connection;
pub(crate) mod fault;
pub(crate) mod frame;
pub mod handshake;
pub mod http;
pub(crate) mod incoming;
pub(crate) mod limiter;
pub(crate) mod link;
pub mod peer_url;
pub(crate) mod picker;
pub(crate) mod pipeline;
pub(crate) mod postponed;
pub(crate) mod probe;
pub(crate) mod remotes;
pub(crate) mod route;
#[cfg(feature = "io")]
pub(crate) mod shut_out;
pub(crate) mod snapshot;
pub(crate) mod stats;
pub(crate) mod status;
pub mod stream;
pub(crate) mod stream_kind;
pub mod version;
