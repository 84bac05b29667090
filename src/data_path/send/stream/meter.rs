//! The send counters of one stream. They are updated under the encoder's lock, and the peer's tick adds them
//! to the metrics, which all cores share.

use std::mem::take;
use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::data_path::measure::sampler::Sampler;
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
    sampler: Sampler,
    /// When the oldest message that is not in flight was encoded, if its write is timed.
    encoded_at: Option<Instant>,
    /// When the write in flight began, if it is timed.
    began: Option<Instant>,
    sample: Sample,
    /// Not in the metrics yet.
    sent: Sent,
}

/// The times of the last timed write, and the messages that count with them and are not recorded yet.
#[derive(Debug, Default)]
struct Sample {
    /// How long that write has waited after encoding.
    encoded: Duration,
    encoded_messages: usize,
    /// How long that write has taken.
    written: Duration,
    written_messages: usize,
    appends: u64,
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
        Self {
            meters,
            kind,
            encoded_at: None,
            began: None,
            sample: Sample::default(),
            sampler: Sampler::default(),
            sent: Sent::default(),
        }
    }

    /// Messages were encoded, of which the oldest was queued at `since`.
    pub(super) fn dequeued(&mut self, since: Option<Instant>, messages: usize) {
        let queued = since.map_or(Duration::ZERO, |since| clock::now().saturating_duration_since(since));
        self.meters.stages.record(Stage::Queued, queued, messages);
        self.encoded();
    }

    #[inline]
    pub(super) fn encoded(&mut self) {
        if self.sampler.is_due() {
            self.encoded_at.get_or_insert_with(clock::now);
        }
    }

    /// A write of `flushed` begins.
    #[inline]
    pub(super) fn leaves(&mut self, flushed: &Flushed) {
        let messages = flushed.messages.total();
        self.sent.bytes += flushed.bytes;
        self.sent.flushes.add(flushed.reason as usize, messages);
        if self.sampler.is_due() {
            self.begin_sample();
        }
        self.sampler.advance();
        self.sample.encoded_messages += messages;
    }

    #[cold]
    fn begin_sample(&mut self) {
        self.record_sample();
        let now = *self.began.insert(clock::now());
        self.sample.encoded = now.saturating_duration_since(self.encoded_at.take().unwrap_or(now));
    }

    fn record_sample(&mut self) {
        let Self { meters, sample, .. } = self;
        meters.stages.record(Stage::Encoded, sample.encoded, take(&mut sample.encoded_messages));
        meters.stages.record(Stage::Written, sample.written, take(&mut sample.written_messages));
        let appends = take(&mut sample.appends);
        self.sent.appends += appends;
        if self.kind == StreamKind::Msgapp {
            self.sent.follower.success(appends, sample.encoded + sample.written);
        }
    }

    /// The kernel has accepted all of `flushed`.
    #[inline]
    pub(super) fn written(&mut self, flushed: &Flushed) {
        if let Some(began) = self.began.take() {
            self.sample.written = clock::now().saturating_duration_since(began);
        }
        self.sample.written_messages += flushed.messages.total();
        self.sample.appends += flushed.messages.get(MessageClass::Append) as u64;
        self.sent.append_bytes += flushed.append_bytes;
    }

    /// A write that lasts across a tick is timed from there, so that no stall is missed.
    pub(super) fn tick(&mut self, is_writing: bool) {
        self.sampler.tick();
        if is_writing {
            self.began.get_or_insert_with(clock::now);
        }
        self.publish();
    }

    pub(super) fn compressed(&self, sizes: Sizes) {
        self.meters.compressed.add(sizes);
    }

    pub(super) fn detach(&mut self) {
        self.encoded_at = None;
        self.began = None;
        self.publish();
    }

    fn publish(&mut self) {
        self.record_sample();
        let Sent { bytes, flushes, appends, append_bytes, follower } = take(&mut self.sent);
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
