//! Statistics of one peer.

use crate::event::DropReason;
use crate::metrics::{Latency, RoundTrips};
use crate::proto::stream::WriterCounters;
use crate::raftpb::MessageClass;

/// Statistics of one stream writer of a peer.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct LinkStats {
    /// Whether the stream uses a link: a connection between raftring members that carries both directions.
    pub is_link: bool,
    /// Messages in the queue, not yet encoded.
    pub queued_messages: usize,
    /// Payload bytes in the queue, not yet encoded.
    pub queued_bytes: usize,
    /// Encoded bytes that no write has started to send.
    pub unflushed_bytes: usize,
    /// Direct writes to the socket that wrote all their bytes.
    pub direct_writes: u64,
    /// Writes by the core through io_uring.
    pub ring_writes: u64,
    /// Encoded messages, and flushes by reason.
    pub writer: WriterCounters,
}

/// Statistics of one peer.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct PeerStats {
    /// The core that owns the peer.
    pub core: usize,
    /// The peer's `msgapp` stream.
    pub msgapp: LinkStats,
    /// The peer's `message` stream.
    pub message: LinkStats,
    /// Round-trip times of both streams; `None` before the first measurement, and always for etcd members.
    pub round_trips: Option<RoundTrips>,
    /// Times from an append to the peer's ack, sampled for at most ten appends a second; `None` before the
    /// first sample. Rounding makes them up to 1/16 too low.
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

    /// [`PeerStats::dropped`] for one class of messages.
    #[must_use]
    pub fn dropped_of(&self, reason: DropReason, class: MessageClass) -> u64 {
        self.dropped[reason.index()][class.index()]
    }
}
