//! The send counters of one stream. They are updated under the encoder's lock, and the peer's tick adds them
//! to the metrics, which all cores share.

use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::metrics::{Compressed, FlushCounts, Follower, Metrics, PeerMetrics, Stage, Stages};
use crate::proto::codec::StreamKind;
use crate::proto::compression::Sizes;
use crate::proto::stats::FollowerStats;
use crate::proto::stream::Flushed;
use crate::raftpb::MessageClass;
use crate::runtime::clock;

#[derive(Clone, Debug)]
pub(crate) struct Meters {
    pub(crate) transport: Arc<Metrics>,
    pub(crate) peer: Arc<PeerMetrics>,
    pub(crate) compressed: Arc<Compressed>,
    pub(crate) follower: Arc<Follower>,
    pub(crate) stages: Arc<Stages>,
}

#[derive(Debug)]
pub(super) struct Meter {
    meters: Meters,
    kind: StreamKind,
    /// When the oldest message that is not in flight was encoded.
    encoded_at: Option<Instant>,
    /// When the write in flight began, and how long its oldest message had waited after encoding.
    began: Option<Instant>,
    encoded: Duration,
    /// Not in the metrics yet.
    sent: Sent,
}

#[derive(Debug, Default)]
struct Sent {
    bytes: u64,
    flushes: FlushCounts,
    appends: u64,
    append_bytes: u64,
    follower: FollowerStats,
}

impl Meter {
    pub(super) fn new(meters: Meters, kind: StreamKind) -> Self {
        Self { meters, kind, encoded_at: None, began: None, encoded: Duration::ZERO, sent: Sent::default() }
    }

    /// Messages were encoded at `now`, of which the oldest was queued at `since`.
    pub(super) fn dequeued(&mut self, since: Option<Instant>, now: Instant, messages: usize) {
        let queued = now.saturating_duration_since(since.unwrap_or(now));
        self.meters.stages.record(Stage::Queued, queued, messages);
        self.encoded(now);
    }

    pub(super) fn encoded(&mut self, now: Instant) {
        self.encoded_at.get_or_insert(now);
    }

    /// A write of `flushed` begins.
    pub(super) fn leaves(&mut self, flushed: &Flushed, now: Instant) {
        let messages = flushed.messages.total();
        self.began = Some(now);
        self.encoded = now.saturating_duration_since(self.encoded_at.take().unwrap_or(now));
        self.sent.bytes += flushed.bytes;
        self.sent.flushes.add(flushed.reason as usize, messages);
        if messages > 0 {
            self.meters.stages.record(Stage::Encoded, self.encoded, messages);
        }
    }

    /// The kernel has accepted all of `flushed`.
    pub(super) fn written(&mut self, flushed: &Flushed, now: Instant) {
        let messages = flushed.messages.total();
        if messages == 0 {
            return;
        }
        let written = now.saturating_duration_since(self.began.take().unwrap_or(now));
        self.meters.stages.record(Stage::Written, written, messages);
        let appends = flushed.messages.get(MessageClass::Append) as u64;
        if self.kind == StreamKind::Msgapp {
            self.sent.follower.success(appends, self.encoded + written);
        }
        self.sent.appends += appends;
        self.sent.append_bytes += flushed.append_bytes;
    }

    pub(super) fn compressed(&self, sizes: Sizes) {
        self.meters.compressed.add(sizes);
    }

    pub(super) fn detach(&mut self) {
        self.encoded_at = None;
        self.publish();
    }

    pub(super) fn publish(&mut self) {
        let Sent { bytes, flushes, appends, append_bytes, follower } = std::mem::take(&mut self.sent);
        if bytes > 0 {
            self.meters.peer.sent_bytes.add(bytes);
            self.meters.transport.flushes(self.kind).add_all(&flushes);
        }
        if appends > 0 {
            self.meters.follower.add(&follower);
            self.meters.transport.server.sent().add_at(clock::now(), appends, append_bytes);
        }
    }
}
