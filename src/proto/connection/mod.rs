//! Which connection a stream uses: one state for each direction. A link is the same connection in both.
//!
//! ```text
//!   Inbound    Down --> Dialling --> Up --> Down       from any state: the peer dials a link --> Arrived --> Up
//!   Outbound   Down --> Opening --> Up --> Ending      from any state: a failure, a newer connection --> Down
//! ```
//!
//! Both are generic over the handle with which the caller shuts a connection down.
//! [`Negotiation`](super::link::Negotiation) agrees with the peer beforehand on which of two links survives.

#[cfg(feature = "io")]
pub(crate) mod breaks;
#[cfg(feature = "io")]
pub(crate) mod handshake_time;
mod inbound;
mod outage;
mod outbound;
mod redial;
#[cfg(feature = "io")]
pub(crate) mod send_buffer;
#[cfg(feature = "io")]
pub(crate) mod session;
mod stall;
#[cfg(feature = "io")]
pub(crate) mod unreachable;

pub(crate) use inbound::Inbound;
pub(crate) use outage::Outage;
pub(crate) use outbound::{Admission, Outbound};
pub(crate) use redial::Redial;
pub use stall::Retransmitting;
pub(crate) use stall::Stall;
