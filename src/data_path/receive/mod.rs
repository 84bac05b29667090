//! Receiving: the one way of a message, on whichever thread reads its connection.
//!
//! ```text
//!   socket --> Receiver: decode, count, screen --> Recipient
//!                                                    |-- on the core: Delivery --> faults --> the application, or a waiting list
//!                                                    '-- on the application's thread: DirectDelivery
//! ```
//!
//! | step | rule | its file |
//! |---|---|---|
//! | 1 | One thread at a time reads a connection: its core, or an engine that reads its links. | `half.rs` |
//! | 2 | All complete frames are decoded and counted. Screening rejects the messages that could make Raft panic. | this one |
//! | 3 | An engine's thread takes bytes and requests itself, and hands off all else to the core. | `half.rs` |
//! | 4 | The core applies injected faults, and calls the destination: Raft, a group, an engine or the handler of requests. | `delivery.rs`, `application.rs` |
//! | 5 | What the destination does not take stays in its waiting list. | [backpressure](crate::proto::backpressure) |

pub(crate) mod application;
mod delivery;
pub(crate) mod half;

use std::sync::Arc;
use std::time::{Duration, Instant};

pub(crate) use self::delivery::Delivery;
use crate::data_path::shared::peer::PeerShared;
use crate::data_path::shared::transport::TransportShared;
use crate::event::RejectReason;
use crate::id::MemberId;
use crate::metrics::Stage;
use crate::proto::backpressure::credit::GRANT_MIN;
use crate::proto::codec::{Batch, Implausible, StreamKind, message_size, screen};
use crate::proto::http::body::BodyDecoder;
use crate::proto::stream::{ReadError, Received, Step, StreamReader, StreamReaderConfig};
use crate::raftpb::{ClassCounts, Message, MessageType};
use crate::runtime::clock;

/// Takes what a [`Receiver`] has decoded.
pub(crate) trait Recipient {
    /// This is called only if a signal has changed.
    fn take_signals(&mut self, signals: Signals);

    /// Takes the messages and the frames of one step. Returns false if no further step may follow now.
    fn deliver(&mut self, arrival: Arrival, batch: &mut Batch) -> bool;
}

/// What a connection has brought for the writer of the opposite direction.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(crate) struct Signals {
    /// So many heartbeats of the other end have arrived in all.
    pub(crate) heartbeats: u64,
    /// Its latest answer to ours, if that is new.
    pub(crate) echo: Option<u8>,
    /// It is stopping, so its echoes confirm no message.
    pub(crate) is_discarding: bool,
    /// The limit that it has granted last.
    pub(crate) credit: u64,
    /// The [cost](crate::proto::backpressure::credit) of all of its urgent messages.
    pub(crate) cost: u64,
}

/// How a batch has arrived.
#[derive(Clone, Copy)]
pub(crate) struct Arrival {
    pub(crate) kind: StreamKind,
    pub(crate) decoded_at: Instant,
    /// A link carries acks together with appends. The acks belong to the `message` stream.
    is_link: bool,
    /// All Raft messages of the batch are appends, as in most batches.
    has_only_appends: bool,
}

/// The reading end of one connection.
pub(crate) struct Receiver {
    transport: Arc<TransportShared>,
    peer: Arc<PeerShared>,
    kind: StreamKind,
    is_link: bool,
    pub(crate) decoder: StreamReader,
    counts: Counts,
    /// The last signals that a recipient has got.
    reported: Signals,
}

/// The counts that are not in the metrics yet, which all threads share.
#[derive(Default)]
struct Counts {
    bytes: u64,
    appends: u64,
    append_bytes: u64,
    /// Messages that were decoded singly, which takes less than a microsecond.
    singles: usize,
}

impl Receiver {
    /// `body` is that of etcd's stream, and a link has none. `rest` has followed the handshake.
    pub(crate) fn new(
        transport: &Arc<TransportShared>,
        peer: &Arc<PeerShared>,
        kind: StreamKind,
        body: Option<BodyDecoder>,
        rest: &[u8],
    ) -> Self {
        let config = &transport.config;
        let settings = StreamReaderConfig {
            kind,
            local: config.id,
            remote: peer.id,
            limits: config.frames,
            dialect: config.dialect,
            read_timeout: config.read_timeout,
        };
        let pool = peer.core.pool.clone();
        let is_link = body.is_none();
        let decoder = match body {
            Some(body) => StreamReader::new(&settings, body, rest, pool, clock::now()),
            None => StreamReader::for_link(&settings, rest, pool, clock::now()),
        };
        let transport = Arc::clone(transport);
        Self {
            transport,
            peer: Arc::clone(peer),
            kind,
            is_link,
            decoder,
            counts: Counts::default(),
            reported: Signals::default(),
        }
    }

    /// Decodes what was read at `read_at`, and passes it on in steps that fit the processor's cache: etcd's `decodeLoop`. Returns
    /// [`Step::More`] if the recipient has stopped that early. `batch` is empty before and after.
    #[inline]
    pub(crate) fn decode(
        &mut self,
        read_at: Instant,
        batch: &mut Batch,
        recipient: &mut impl Recipient,
    ) -> Result<Step, ReadError> {
        batch.keep_frames_apart();
        loop {
            let step = self.decoder.decode_step(read_at, batch);
            let received = if step.is_ok() { self.decoder.take_received() } else { self.measure(batch) };
            if self.has_signals() {
                recipient.take_signals(self.take_signals());
            }
            let arrival = self.screen(read_at, batch, received);
            let goes_on = recipient.deliver(arrival, batch)
                && matches!(step, Ok(Step::More))
                && !self.decoder.take_turn_is_over();
            debug_assert_eq!(batch.count(), batch.len(), "the recipient takes all frames");
            if !goes_on {
                batch.recycle();
                return step;
            }
            batch.reuse();
        }
    }

    /// The decoder does not report the size of messages that precede a broken frame.
    #[cold]
    fn measure(&mut self, batch: &Batch) -> Received {
        self.decoder.take_received();
        let of_frames = batch.frames.iter().map(|frame| frame.view().payload_bytes());
        let of_others = of_frames.chain(batch.bytes.iter().map(|bytes| bytes.len())).sum::<usize>() as u64;
        let message_bytes = batch.iter().map(|message| self.size(message)).sum::<u64>() + of_others;
        Received { message_bytes, ..Received::default() }
    }

    /// A cost matters only when it allows a new grant.
    #[inline]
    fn has_signals(&self) -> bool {
        self.decoder.link_heartbeats() != self.reported.heartbeats
            || self.decoder.link().is_some_and(|link| {
                let allows_grant =
                    self.kind == StreamKind::Message && link.cost >= self.reported.cost + GRANT_MIN;
                link.echo.is_some() || link.credit != self.reported.credit || allows_grant
            })
    }

    #[cold]
    fn take_signals(&mut self) -> Signals {
        self.reported.heartbeats = self.decoder.link_heartbeats();
        self.reported.echo = self.decoder.take_echo();
        if let Some(link) = self.decoder.link() {
            self.reported.is_discarding = link.is_peer_discarding;
            self.reported.credit = link.credit;
            self.reported.cost = link.cost;
        }
        self.reported
    }

    /// Counts the batch, and rejects the Raft messages that the application must not get. An engine takes none.
    #[inline]
    fn screen(&mut self, read_at: Instant, batch: &mut Batch, received: Received) -> Arrival {
        let decoded_at = self.count(read_at, batch.count(), received);
        let has_only_appends = received.screened == batch.count() && !self.transport.application.is_engine();
        if has_only_appends {
            self.counts.appends += batch.len() as u64;
            self.counts.append_bytes += received.message_bytes;
        } else if let Some(rejected) = batch.iter().position(|message| !self.admits(message, read_at)) {
            self.screen_rest(batch, rejected, read_at);
        }
        Arrival { kind: self.kind, decoded_at, is_link: self.is_link, has_only_appends }
    }

    #[cold]
    fn screen_rest(&mut self, batch: &mut Batch, rejected: usize, read_at: Instant) {
        batch.edit(|messages| {
            messages.remove(rejected);
            messages.extract_if(rejected.., |message| !self.admits(message, read_at)).for_each(drop);
        });
    }

    fn admits(&mut self, message: &Message, read_at: Instant) -> bool {
        if message.from() != self.peer.id.0 {
            // A forwarded message, such as a proposal, counts for its first sender.
            let bytes = self.size(message);
            self.transport.metrics.of(MemberId(message.from())).received_bytes.add(bytes);
            self.counts.bytes = self.counts.bytes.saturating_sub(bytes);
        }
        if message.is(MessageType::MsgApp) {
            self.counts.appends += 1;
            self.counts.append_bytes += self.size(message);
        }
        let screened = match self.transport.application.engine() {
            Some(_) => Err(Implausible::To),
            None => screen(message, self.transport.config.id, self.peer.id),
        };
        match screened {
            Ok(()) => self.transport.note_received(&self.peer, message, read_at),
            Err(implausible) => self.reject(ClassCounts::of(message.class(), 1), implausible),
        }
        screened.is_ok()
    }

    fn reject(&self, counts: ClassCounts, implausible: Implausible) {
        let reason = RejectReason::Implausible(implausible);
        self.transport.report_rejected(self.peer.id, &self.peer.metrics, counts, reason);
    }

    /// Counts what a step has decoded, and returns when that was. A single message is not worth reading the clock.
    #[inline]
    fn count(&mut self, read_at: Instant, messages: usize, received: Received) -> Instant {
        if received.link_heartbeat_bytes > 0 {
            self.transport.metrics.id_zero().received_bytes.add(received.link_heartbeat_bytes);
        }
        self.counts.bytes += received.message_bytes;
        if messages <= 1 {
            self.counts.singles += messages;
            return read_at;
        }
        let now = clock::now();
        self.peer.core.stages.record(Stage::Received, now.saturating_duration_since(read_at), messages);
        now
    }

    fn size(&self, message: &Message) -> u64 {
        message_size(message, self.transport.config.dialect) as u64
    }

    /// Adds the counts to the metrics. The core does that every 100 ms.
    pub(crate) fn publish_counts(&mut self) {
        let Counts { bytes, appends, append_bytes, singles } = std::mem::take(&mut self.counts);
        if bytes > 0 {
            self.peer.metrics.received_bytes.add(bytes);
        }
        self.peer.core.stages.record(Stage::Received, Duration::ZERO, singles);
        if appends > 0 {
            self.transport.metrics.server.received().add_at(clock::now(), appends, append_bytes);
        }
    }
}

impl Drop for Receiver {
    fn drop(&mut self) {
        self.publish_counts();
    }
}
