//! What the other raftring crates and the tests need. Any release may change it.

#[cfg(all(feature = "io", feature = "test-support"))]
mod counters;
#[cfg(all(feature = "io", feature = "test-support"))]
pub mod simulation;

/// Keeps stored data from the other users of the machine.
#[cfg(feature = "io")]
pub mod private_files {
    pub use crate::private_files::*;
}

#[cfg(feature = "io")]
pub use crate::error::Shortage;
#[cfg(feature = "raft-rs-any-codec")]
pub use crate::raft_rs::{
    shared::{SharedAppends, take_shared},
    ticker::Ticker,
};

#[cfg(all(feature = "io", feature = "test-support"))]
pub use self::counters::Counters;
#[cfg(all(feature = "rustls", feature = "test-support"))]
pub use crate::net::tls::records as tls_records;
#[cfg(all(feature = "raft-rs-any-codec", feature = "test-support"))]
pub use crate::raft_rs::{
    proposals::{PROPOSALS_MAX, RETRY_BYTES_MAX},
    step::PROPOSAL_BYTES_MAX,
};
#[cfg(all(feature = "io", feature = "test-support"))]
pub use crate::sync::{
    QueueBudget, QueueLimits, Rank, SendQueue, Weighed, pin_current_thread, queue_budget::SHARED_BYTES_MIN,
    send_queue::SPARE_ITEMS, unpin_current_thread,
};
#[cfg(feature = "test-support")]
pub use crate::{
    buf::BLOCK_BYTES,
    proto::codec::link::{Greeting, LinkDecoded, LinkDecoder, LinkEncoder, parse_greeting},
    proto::connection::Retransmitting,
    proto::probe::write_probe_answer,
    proto::stats::follower::MINIMUM_START,
    rules::Rule,
};
