//! The state of a transport that all threads share: its peers, their queues and encoders, and the paths of sending and receiving.

pub(crate) mod account;
pub(crate) mod activity;
mod admission;
mod answers;
pub(crate) mod application;
pub(crate) mod drop_policy;
pub(crate) mod drops;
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
pub(crate) mod stream;
pub(crate) mod transport;
