//! Statistics of one peer.

use crate::event::DropReason;
use crate::metrics::{Latency, RoundTrips};
use crate::proto::stream::WriterCounters;
use crate::raftpb::MessageClass;

/// One stream writer of a peer.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct LinkStats {
    /// It writes to a connection that carries both directions, as between raftring members.
    pub is_link: bool,
    /// Messages and payload bytes in the queue, not yet encoded.
    pub queued_messages: usize,
    /// See `queued_messages`.
    pub queued_bytes: usize,
    /// Encoded bytes of which no write has begun.
    pub unflushed_bytes: usize,
    /// Writes directly to the socket that were complete, and writes by the core through io_uring.
    pub direct_writes: u64,
    /// See `direct_writes`.
    pub ring_writes: u64,
    /// Encoded messages, and flushes by reason.
    pub writer: WriterCounters,
}

/// One peer.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct PeerStats {
    /// The core that owns it.
    pub core: usize,
    /// Its `msgapp` stream.
    pub msgapp: LinkStats,
    /// Its `message` stream.
    pub message: LinkStats,
    /// Round-trip times of both streams; `None` before the first, and always for etcd members.
    pub round_trips: Option<RoundTrips>,
    /// Times from an append to the peer's answer, of at most ten appends a second; `None` before the first. They are at most
    /// 1/16 too low.
    pub answer_times: Option<Latency>,
    /// By reason and class.
    pub(crate) dropped: [[u64; MessageClass::ALL.len()]; DropReason::ALL.len()],
}

impl PeerStats {
    /// Messages to the peer that were dropped and reported for this reason.
    #[must_use]
    pub fn dropped(&self, reason: DropReason) -> u64 {
        self.dropped[reason.index()].iter().sum()
    }

    /// The same for one class of messages.
    #[must_use]
    pub fn dropped_of(&self, reason: DropReason, class: MessageClass) -> u64 {
        self.dropped[reason.index()][class.index()]
    }
}
