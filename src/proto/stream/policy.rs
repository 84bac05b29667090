//! Decides who writes the encoded messages of a stream, and when. For rule 3, `inputs/` says when an engine's input has drained.
//!
//! A system call takes longer than encoding dozens of small messages, especially if it wakes a receiver. So a sender that has much
//! to send, or many peers, would fall behind if it wrote each batch by itself.
//!
//! A stream has one write at a time. While one is pending, new messages leave with the next, which the core starts. Otherwise
//! the rules are asked at the end of each run, and the first rule that applies wins. The gains are those over a build
//! without the rule, in a load of `perf/run.sh` on two CPUs.
//!
//! | | sender | rule | result | gain |
//! |---|---|---|---|---|
//! | 1 | any | the run is not over, but has [`PART_BYTES`] | here | a p50 of 0.83 in `push --entry-size 1024 --entries-per-message 64 --window 128` |
//! | 2 | any | more than [`FLUSH_BYTES`] wait | here | 20 % in `push`. It is rafthttp's half-buffer threshold, and bounds the delay of rule 3 |
//! | 3 | an engine that reads its links | | when its input has drained, or after [`ROUND_MAX`] | 33 % in `engine --design thread` |
//! | 4 | the peer's core | this is the first batch of its turn, or the answer to a read | here | 12 % in `rtt`, and 30 % with 15 followers in `tables raft-rs` |
//! | 5 | the peer's core | any other batch | by the core | 3.1 times in `push` |
//! | 6 | a thread | it encodes appends without a pause | later, or here at [`GATHERED_BYTES`] | 2.5 times in `push --host thread` |
//! | | | if the thread has paused while appends waited, rule 6 is off for its next 16 to 8,192 batches | | 2.8 times in `push --host thread --window 256` |
//! | 7 | a thread | its writes would take more than half of its time | by the core | a p50 of 0.76 in `load --host thread --followers 15 --rate 10k` |
//! | 8 | a thread | it competes for its CPU, and its single messages [share writes](super::sharing) | by the core | 39 % in `engine --clients 64` |
//! | 9 | a thread | any other batch | here; in a fan-out by the cores after [`CALLERS_PEERS_MAX`] peers | 0.69 of the time to the last of 63 followers, with two cores |
//!
//! The core has two ways to write, between which [`Way::of`] chooses. A backlog that its own tasks feed also gets
//! [direct writes](CATCH_UP_WRITES_MAX).
//!
//! Once a thread has left a write to the core, the core keeps writing while new messages arrive faster than its turns. The sender resumes
//! after a pause of a few turns.

use std::time::{Duration, Instant};

use super::sharing::{Preemptions, Sharing};
use super::writer::FLUSH_BYTES;
use crate::proto::codec::StreamKind;
use crate::rules::Rule;

const _: () = assert!(GATHERED_BYTES <= FLUSH_BYTES, "rule 6 never holds what rule 2 would write");

/// A long run of messages is written in parts of this size. Much more would leave the processor's cache before the
/// kernel has copied it.
pub(crate) const PART_BYTES: usize = 512 << 10;

/// After this many parts the remaining messages are left to the core, so that a run holds neither the thread
/// nor the lock for long.
const PARTS_MAX: usize = 8;

/// A thread writes to at most this many peers of a fan-out itself. That takes about as long as waking a core.
const CALLERS_PEERS_MAX: usize = 4;

/// A thread that gathers batches writes them when this many bytes are encoded.
const GATHERED_BYTES: usize = 32 << 10;

/// Batches are gathered only if the thread encodes [`GATHERED_BYTES`] in this time, for all peers together. At
/// lower rates latency matters more than the cost of a system call for each batch.
const GATHER_TIME: Duration = Duration::from_micros(100);

/// How long a thread is measured before its [`Pace`] may change.
const MEASURED: Duration = Duration::from_millis(1);

/// The duration of a write is averaged over this many writes. A write longer than [`WRITE_MAX`] was
/// interrupted.
const AVERAGED: u32 = 8;
const WRITE_MAX: Duration = Duration::from_micros(100);

/// A thread that leaves its writes to the cores does not measure them. The average decays by this fraction
/// each time, so that the thread occasionally writes again.
const FORGOTTEN: u32 = 64;

/// Encoded messages wait at most this long for more from a thread that has stopped sending.
pub(crate) const GATHER_WAIT_MAX: Duration = Duration::from_millis(2);

/// If no batch came for this long while others were held, the thread has probably stopped sending.
const STOPPED: Duration = Duration::from_micros(500);

/// After such a stop, this many batches are written immediately. The number doubles each time, until
/// [`FILLED_MIN`] writes were filled.
const DIRECT_BATCHES_MIN: u32 = 16;
const DIRECT_BATCHES_MAX: u32 = 1 << 13;
const FILLED_MIN: u32 = 64;

/// A backlog catches up with at most this many direct writes before its next write by the ring.
///
/// Streams without a backlog write their batches inside `send`, which may run several times for each write of the ring. With the
/// ring alone a backlog would get a fraction of their rate, and never shrink. In `push --followers 16 --window 4000` the
/// p99 would be 1.3 times as long.
pub(crate) const CATCH_UP_WRITES_MAX: usize = 8;

/// An engine that always has input still writes its streams and reads its links this often.
pub(crate) const ROUND_MAX: Duration = Duration::from_micros(500);

/// Who has encoded a run.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Sender {
    /// A task on the peer's core. A batch is the first after a turn or a read, unless it would overtake a waiting stream.
    OwnCore { is_first: bool },
    /// Any other thread, also another core.
    Thread(CallShape),
    /// An engine that reads its links itself. Only it knows whether more messages follow, so no rule has to guess.
    Engine { is_drained: bool },
}

/// What a thread sends in its call.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum CallShape {
    OneMessage,
    /// The thread has drained its own backlog already.
    SeveralMessages,
    /// So many peers have preceded this one that the peers' cores should share the remaining writes.
    WideFanOut,
}

impl CallShape {
    /// `peers` counts the peers of other threads that the call has reached, with the present one.
    #[inline]
    pub(crate) const fn of(messages: usize, is_fan_out: bool, peers: usize) -> Self {
        match (is_fan_out, messages) {
            _ if peers > CALLERS_PEERS_MAX => Self::WideFanOut,
            (false, 1) => Self::OneMessage,
            _ => Self::SeveralMessages,
        }
    }
}

/// Who writes the messages that are encoded.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Write {
    /// The sender, now and without blocking. The core writes what the socket refuses.
    Here,
    /// The core, after its tasks have run.
    ByCore,
    /// The sender of a later batch, or else the core within [`GATHER_WAIT_MAX`].
    Later,
    /// The engine, when its input has drained. If it blocks before, the core writes at its next tick, which needs no wake-up.
    WhenDrained,
}

impl Write {
    /// Rule 3, for a run after which `bytes` wait.
    #[inline]
    pub(crate) fn of_engine(is_drained: bool, bytes: usize) -> Self {
        let waits = !is_drained && !is_half_buffer(bytes) && Rule::EngineWritesWhenDrained.holds();
        if waits { Self::WhenDrained } else { Self::Here }
    }

    /// Rules 4 and 5.
    #[inline]
    pub(crate) fn of_core(is_first: bool, bytes: usize) -> Self {
        let leaves_at_once = is_first && Rule::FirstOfTurnLeavesAtOnce.holds();
        let waits = !is_half_buffer(bytes) && !leaves_at_once && Rule::CoreWritesAtEndOfTurn.holds();
        if waits { Self::ByCore } else { Self::Here }
    }
}

/// Rule 2.
#[inline]
fn is_half_buffer(bytes: usize) -> bool {
    bytes > FLUSH_BYTES && Rule::HalfBufferLeavesAtOnce.holds()
}

/// How a core writes.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Way {
    /// With a system call, when the stream is next in the core's round robin.
    InRound,
    /// Through io_uring, which takes one system call for all streams, and does not keep the encoder locked.
    ByRing,
}

impl Way {
    /// `is_to_one_peer` is true for a batch that the core's own task has sent to a single peer.
    pub(crate) const fn of(bytes: usize, is_to_one_peer: bool) -> Self {
        if is_to_one_peer || bytes > FLUSH_BYTES { Self::ByRing } else { Self::InRound }
    }
}

/// How fast a thread sends, not counting the time that it spends in writes.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
enum Pace {
    /// The thread has time for one write per batch.
    #[default]
    Spare,
    /// One write per batch would take more than half of the thread's time.
    Busy,
    /// The thread encodes without a pause.
    Continuous,
}

/// Measures how a thread sends to all its peers.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct SendRate {
    pace: Pace,
    /// When the thread last sent a batch or finished a write.
    last: Option<Instant>,
    /// Since the pace was last decided: the time without writes, the batches, and their bytes.
    time: Duration,
    batches: u32,
    bytes: usize,
    write: Duration,
    preemptions: Preemptions,
}

impl SendRate {
    fn add(&mut self, now: Instant, bytes: usize) -> Pace {
        self.time += self.last.map_or(MEASURED, |last| now.saturating_duration_since(last));
        self.last = self.last.max(Some(now));
        self.batches += 1;
        self.bytes = self.bytes.saturating_add(bytes);
        let writes = self.write * self.batches;
        if self.time + writes >= MEASURED {
            let encoded = self.bytes as u128 * GATHER_TIME.as_nanos() / self.time.as_nanos().max(1);
            self.pace = if encoded >= GATHERED_BYTES as u128 {
                Pace::Continuous
            } else if writes > self.time {
                Pace::Busy
            } else {
                Pace::Spare
            };
            self.write -= self.write / FORGOTTEN;
            self.time = Duration::ZERO;
            self.batches = 0;
            self.bytes = 0;
        }
        self.pace
    }

    /// The thread has written from `began` until `now`.
    pub(crate) fn handle_written(&mut self, began: Instant, now: Instant) {
        let write = now.saturating_duration_since(began).min(WRITE_MAX);
        self.write = (self.write * (AVERAGED - 1) + write) / AVERAGED;
        self.last = Some(now);
    }
}

/// What the rules remember of one stream.
#[derive(Debug)]
pub(crate) struct WritePolicy {
    gathers: bool,
    last_batch: Option<Instant>,
    /// The bytes that the last batch left unwritten.
    waiting: usize,
    /// These bytes are held for a larger write.
    is_holding: bool,
    /// The thread seemed to stop while bytes were held.
    has_stopped: bool,
    direct_batches: u32,
    direct_batches_next: u32,
    filled: u32,
    sharing: Sharing,
}

impl WritePolicy {
    /// Rule 6 applies only to the `msgapp` stream, because the other has the heartbeats.
    pub(crate) const fn new(kind: StreamKind) -> Self {
        Self {
            gathers: matches!(kind, StreamKind::Msgapp),
            last_batch: None,
            waiting: 0,
            is_holding: false,
            has_stopped: false,
            direct_batches: 0,
            direct_batches_next: DIRECT_BATCHES_MIN,
            filled: 0,
            sharing: Sharing::new(),
        }
    }

    /// Rule 1: true if the encoded `bytes` are written before their run ends, after `parts` parts of the run were written.
    pub(crate) fn is_part_full(bytes: usize, parts: usize) -> bool {
        bytes >= PART_BYTES && parts < PARTS_MAX && Rule::LongRunLeavesInParts.holds()
    }

    /// Rules 6 to 9: a thread's run has ended, and `bytes` wait. `rate` is that of the current thread, and `count_preemptions` tells how often that was
    /// preempted.
    pub(crate) fn who_writes(
        &mut self,
        shape: CallShape,
        bytes: usize,
        now: Instant,
        rate: &mut SendRate,
        count_preemptions: impl FnOnce() -> u64,
    ) -> Write {
        let competes = shape == CallShape::OneMessage && rate.preemptions.are_frequent(count_preemptions);
        let pause = self.last_batch.map_or(Duration::MAX, |last| now.saturating_duration_since(last));
        let joins_write = (1..bytes).contains(&self.waiting);
        self.count_batch(now);
        // The core may have written what waited before.
        let batch_bytes = bytes.checked_sub(self.waiting).unwrap_or(bytes);
        let pace = rate.add(now, batch_bytes.min(GATHERED_BYTES));

        let write = match pace {
            Pace::Continuous if self.may_gather() => self.gather(bytes),
            _ if is_half_buffer(bytes) => Write::Here,
            Pace::Continuous | Pace::Busy if Rule::BusyThreadLeavesToCore.holds() => Write::ByCore,
            Pace::Spare if competes && self.sharing.leaves_to_core(pause, joins_write) => Write::ByCore,
            _ if shape == CallShape::WideFanOut => Write::ByCore,
            _ => Write::Here,
        };
        self.waiting = if write == Write::Here { 0 } else { bytes };
        self.is_holding = write == Write::Later;
        debug_assert!(!self.is_holding || self.gathers, "a heartbeat never waits for a later batch");
        write
    }

    fn count_batch(&mut self, now: Instant) {
        self.last_batch = Some(now);
        if std::mem::take(&mut self.has_stopped) && Rule::GathersLessAfterStop.holds() {
            self.direct_batches = self.direct_batches_next;
            self.direct_batches_next = (self.direct_batches_next * 2).min(DIRECT_BATCHES_MAX);
            self.filled = 0;
        }
        self.direct_batches = self.direct_batches.saturating_sub(1);
    }

    fn may_gather(&self) -> bool {
        self.gathers && self.direct_batches == 0 && Rule::ThreadGathers.holds()
    }

    const fn gather(&mut self, bytes: usize) -> Write {
        if bytes < GATHERED_BYTES {
            return Write::Later;
        }
        self.filled += 1;
        if self.filled >= FILLED_MIN {
            self.filled = 0;
            self.direct_batches_next = DIRECT_BATCHES_MIN;
        }
        Write::Here
    }

    /// The core checks on messages that were held.
    pub(crate) fn handle_notified(&mut self, now: impl FnOnce() -> Instant) {
        self.waiting = 0;
        let is_silent = |at| now().saturating_duration_since(at) >= STOPPED;
        self.has_stopped |= std::mem::take(&mut self.is_holding) && self.last_batch.is_some_and(is_silent);
    }
}

#[cfg(test)]
mod tests;
