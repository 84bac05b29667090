//! Concurrency and rate limits: [`Slots`] and [`Bucket`]. Above all they limit the resources that unknown
//! senders can use with handshakes:
//!
//! ```text
//!   accept(2) ──▶ Slots::displace ──▶ read the head ──▶ accepted: Slots::leave, served
//!                  full: close the oldest   │
//!                                           └──▶ rejected: HandshakeLimiter::answers
//!                                                           yes: respond, close      no: close
//! ```
//!
//! Successful handshakes are not counted, so a working cluster is never limited. A member that is only unknown or removed always gets
//! its response, and so does a request that finds the server busy.

mod bucket;
mod handshakes;
mod slots;

pub(crate) use bucket::Bucket;
pub(crate) use handshakes::{HandshakeLimiter, Standing};
pub use slots::NoSlot;
pub(crate) use slots::Slots;

use std::net::{IpAddr, Ipv6Addr};

use crate::id::MemberId;

/// The sender of a request, whose requests are limited together.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub(crate) enum Sender {
    /// A member that the application knows, according to the request. Any sender can claim to be a member, so requests from
    /// other addresses than the member's do not take its slots.
    Member(MemberId, Standing),
    /// An unknown sender, identified only by its address: the IPv4 address, or the /64 prefix for IPv6,
    /// because one machine usually owns the whole prefix.
    Address(IpAddr),
}

impl Sender {
    /// The unknown sender at this address.
    pub(crate) fn at(address: IpAddr) -> Self {
        Self::Address(match address.to_canonical() {
            IpAddr::V6(v6) => Ipv6Addr::from_bits(v6.to_bits() >> 64 << 64).into(),
            v4 => v4,
        })
    }
}
