//! The state that all threads share: the transport, its peers and groups, and injected faults.

pub(crate) mod activity;
pub(crate) mod faults;
pub(crate) mod groups;
pub(crate) mod peer;
pub(crate) mod peer_table;
pub(crate) mod transport;
