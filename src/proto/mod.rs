//! The protocol without I/O: functions and state machines that take bytes, messages and the current time, and
//! return bytes, messages and events.
//!
//! Nothing here reads a clock, logs, or touches a socket, so it works with any runtime, or none.

#[doc(hidden)]
pub mod address_race;
#[doc(hidden)]
pub mod answers;
pub(crate) mod backpressure;
pub mod codec;
#[cfg_attr(not(feature = "io"), allow(dead_code, reason = "only the transport compresses"))]
pub(crate) mod compression;
#[doc(hidden)]
pub mod connection;
#[doc(hidden)]
pub mod fault;
#[doc(hidden)]
pub mod frame;
pub mod handshake;
pub mod http;
#[doc(hidden)]
pub mod incoming;
#[doc(hidden)]
pub mod limiter;
#[doc(hidden)]
pub mod link;
pub mod peer_url;
#[doc(hidden)]
pub mod picker;
#[doc(hidden)]
pub mod pipeline;
#[doc(hidden)]
pub mod postponed;
#[doc(hidden)]
pub mod probe;
#[doc(hidden)]
pub mod remotes;
#[doc(hidden)]
pub mod route;
#[doc(hidden)]
pub mod snapshot;
#[doc(hidden)]
pub mod stats;
#[doc(hidden)]
pub mod status;
pub mod stream;
#[doc(hidden)]
pub mod stream_kind;
pub mod version;
