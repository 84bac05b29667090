//! The way of a message between the application and a socket, on any thread.
//!
//! The headers of [`send`] and [`receive`] list their steps, and [backpressure](crate::proto::backpressure) connects the two. The files here have
//! the state that both use: the transport, its peers and groups, requests, injected faults and statistics.

pub(crate) mod activity;
mod answers;
pub(crate) mod faults;
pub(crate) mod groups;
pub(crate) mod peer;
pub(crate) mod peer_table;
mod pending;
pub(crate) mod receive;
pub(crate) mod requests;
mod sampler;
pub(crate) mod send;
pub(crate) mod spare;
pub(crate) mod stats;
pub(crate) mod transport;
