//! The encoder of one stream and its socket, used by one thread at a time.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::io;
use std::mem::{replace, take};
use std::sync::Arc;
use std::time::Instant;

use super::Remaining;
use super::meter::{Meter, Meters};
use crate::buf::{Chain, Pool, drop_catching_panics, prefetch};
use crate::data_path::send::account::Account;
use crate::data_path::send::drop_policy::drain;
use crate::net::stream_socket::{StreamSocket, fits_direct_send};
use crate::proto::frame::Frame;
use crate::proto::stream::policy::{
    CATCH_UP_WRITES_MAX, CallShape, SendRate, Sender, Way, Write, WritePolicy,
};
use crate::proto::stream::{FLUSH_BYTES, StreamFormat, StreamWriter, StreamWriterConfig};
use crate::raftpb::ClassCounts;
use crate::rules::Rule;
use crate::runtime::clock;
use crate::sync::SendQueue;

/// The memory of a burst is freed after this many ticks. Not sooner, because the next burst may follow at once.
const IDLE_TICKS: u32 = 5;

/// The two cache lines after that of the last byte written. A small append ends within them.
const PREFETCHED_OFFSETS: [usize; 2] = [64, 128];

thread_local! {
    /// How this thread sends, over all peers of all transports.
    static SEND_RATE: RefCell<SendRate> = RefCell::default();
}

#[derive(Debug)]
pub(crate) struct SendState {
    pub(crate) writer: StreamWriter,
    /// Taken from the queue and not yet encoded; the queue's depth still includes them.
    taken: VecDeque<Frame>,
    /// When the oldest taken message was queued.
    queued_at: Option<Instant>,
    /// Messages that tasks of the core have queued since the writer task last took a chain.
    pub(super) queued_by_core: usize,
    /// Since then, a task of the core has left more than half a buffer behind a write in flight.
    has_core_waited: bool,
    /// The socket of the writer's connection.
    socket: Option<StreamSocket>,
    /// What a direct send did not write, or its error; the writer task takes it.
    unsent: Option<io::Result<Box<Chain>>>,
    /// A chain that is too long for a direct send, or its rest. The writer task compresses or encrypts a piece for each write.
    unsealed: Option<Box<Chain>>,
    /// An empty chain, to be filled while the writer task writes the other chain.
    spare: Option<Box<Chain>>,
    /// Ticks since the spare chain or the queue was used.
    idle_ticks: u32,
    /// What the core was asked to do, and has not begun: to flush held messages, or to write.
    asked: Remaining,
    policy: WritePolicy,
    pub(super) direct_writes: u64,
    pub(super) ring_writes: u64,
    meter: Meter,
    pub(super) account: Arc<Account>,
    /// How many of the encoded messages the account has.
    counted: u64,
}

impl SendState {
    pub(crate) fn new(
        config: StreamWriterConfig,
        pool: Pool,
        meters: Meters,
        account: Arc<Account>,
        now: Instant,
    ) -> Self {
        Self {
            policy: WritePolicy::new(config.kind),
            meter: Meter::new(meters, config.kind),
            writer: StreamWriter::new(config, pool, now),
            taken: VecDeque::new(),
            queued_at: None,
            queued_by_core: 0,
            has_core_waited: false,
            socket: None,
            unsent: None,
            unsealed: None,
            spare: None,
            idle_ticks: 0,
            asked: Remaining::Nothing,
            direct_writes: 0,
            ring_writes: 0,
            account,
            counted: 0,
        }
    }

    /// Encodes what is queued, as far as there is room.
    #[inline]
    pub(super) fn encode_queued(&mut self, queue: &SendQueue<Frame>) {
        if !queue.is_empty() {
            self.encode_backlog(queue);
        }
    }

    #[inline(never)]
    fn encode_backlog(&mut self, queue: &SendQueue<Frame>) {
        while !queue.is_empty() && self.writer.has_room() {
            if self.taken.is_empty() {
                self.queued_at = queue.take(&mut self.taken);
                if self.taken.is_empty() {
                    return;
                }
                self.idle_ticks = 0;
            }
            let mut release = queue.release();
            let count = self.taken.len();
            while self.writer.has_room()
                && let Some(message) = self.taken.pop_front()
            {
                release.add(&message);
                self.writer.push_frame(message.view());
            }
            drop(release);
            debug_assert!(queue.depth().0 >= self.taken.len(), "the queue counts what is not yet encoded");
            self.meter.dequeued(self.queued_at, count - self.taken.len());
        }
    }

    /// Closes the chain if there is something to write and no write is in flight.
    #[inline]
    fn begin_write(&mut self, queue: &SendQueue<Frame>) -> bool {
        if queue.is_empty() || self.writer.awaits_credit() {
            self.writer.queue_drained();
        }
        let begins = self.writer.begin_write();
        if let Some(flushed) = self.writer.in_flight().filter(|_| begins) {
            self.meter.leaves(flushed);
            if let Some(socket) = &mut self.socket {
                socket.begin_write(self.writer.chain());
            }
        }
        begins
    }

    /// At the end of a run: writes it now, or leaves it to the core, as the [`WritePolicy`] decides.
    #[inline]
    pub(super) fn flush(&mut self, queue: &SendQueue<Frame>, sender: Sender) -> Remaining {
        self.encode_queued(queue);
        let bytes = self.writer.unflushed_bytes();
        if bytes > FLUSH_BYTES && matches!(sender, Sender::OwnCore { .. }) && !self.is_free() {
            self.has_core_waited = true;
        }
        if self.has_rest() {
            return self.ask(Remaining::NewWork);
        }
        if bytes == 0 {
            // The parts of a long run were written before.
            return Remaining::Nothing;
        }
        self.meter.encoded();
        let write = match sender {
            Sender::Engine { is_drained } => Write::of_engine(is_drained, bytes),
            Sender::OwnCore { is_first } => Write::of_core(is_first, bytes),
            Sender::Thread(shape) => {
                return self.flush_for_thread(queue, shape, bytes);
            }
        };
        self.follow(write, queue)
    }

    /// The rules for a thread need its pace, and the time that its writes take.
    #[inline(never)]
    fn flush_for_thread(&mut self, queue: &SendQueue<Frame>, shape: CallShape, bytes: usize) -> Remaining {
        let now = clock::now();
        let write = SEND_RATE
            .with_borrow_mut(|rate| self.policy.who_writes(shape, bytes, now, rate, clock::preemptions));
        let remaining = self.follow(write, queue);
        if write == Write::Here {
            SEND_RATE.with_borrow_mut(|rate| rate.handle_written(now, clock::now()));
        }
        remaining
    }

    #[inline]
    fn follow(&mut self, write: Write, queue: &SendQueue<Frame>) -> Remaining {
        match write {
            Write::Here if self.send_directly(queue) => Remaining::Nothing,
            Write::Here => self.ask(Remaining::NewWork),
            Write::ByCore => {
                self.prefetch_next_message();
                self.ask(Remaining::NewWork)
            }
            Write::Later => self.ask(Remaining::Gathered),
            Write::WhenDrained => Remaining::Nothing,
        }
    }

    /// The blocks of hundreds of streams do not fit into the cache, and an unlock waits for the stores to them. The next
    /// message of a fan-out finds its place in the cache after this.
    #[inline]
    fn prefetch_next_message(&self) {
        let unused = self.writer.chain().unused();
        PREFETCHED_OFFSETS.iter().filter_map(|offset| unused.get(*offset)).for_each(prefetch);
    }

    /// True if a write has begun, and waits for the writer task.
    const fn has_rest(&self) -> bool {
        self.unsent.is_some() || self.unsealed.is_some()
    }

    /// True if something is still to be encoded or written.
    pub(super) fn has_work(&self, queue: &SendQueue<Frame>) -> bool {
        self.has_rest() || self.writer.unflushed_bytes() > 0 || !queue.is_empty()
    }

    /// Leaves work to the core, which is notified only once.
    fn ask(&mut self, work: Remaining) -> Remaining {
        let later = self.asked.max(work);
        match replace(&mut self.asked, later) {
            before if before < work => work,
            _ if work == Remaining::NewWork => Remaining::NotifiedWork,
            _ => Remaining::Nothing,
        }
    }

    /// True if no write is in flight or has failed.
    pub(super) fn is_free(&self) -> bool {
        self.unsent.is_none() && self.writer.in_flight().is_none()
    }

    /// Writes the encoded messages to the socket without io_uring, unless a write is in flight. False if the
    /// writer task has something left to do.
    pub(super) fn send_directly(&mut self, queue: &SendQueue<Frame>) -> bool {
        if !self.begin_write(queue) {
            return true;
        }
        debug_assert!(self.unsent.is_none(), "one write is pending for a connection");
        let socket = self.socket.as_mut().expect("it is attached with the connection");
        let chain = self.writer.chain_mut();
        if socket.is_too_long(chain) {
            self.unsealed = Some(self.take_chain());
            return false;
        }
        match socket.seal(chain).and_then(|()| socket.send_now(chain)) {
            Ok(count) if count == chain.len() => {
                self.direct_writes += 1;
                self.note_written();
                self.writer.handle_sent();
                // The writer task encodes what had no room before.
                queue.is_empty()
            }
            sent => {
                self.leave_rest(sent);
                false
            }
        }
    }

    #[cold]
    fn leave_rest(&mut self, sent: io::Result<usize>) {
        let mut chain = self.take_chain();
        self.unsent = Some(match sent {
            Err(error) if error.kind() != io::ErrorKind::WouldBlock => Err(error),
            sent => {
                chain.advance(sent.unwrap_or(0));
                Ok(chain)
            }
        });
    }

    fn take_chain(&mut self) -> Box<Chain> {
        self.idle_ticks = 0;
        self.writer.exchange_chain(self.spare.take().unwrap_or_default())
    }

    #[inline]
    fn note_written(&mut self) {
        if let Some(flushed) = self.writer.in_flight() {
            self.meter.written(flushed);
        }
    }

    /// Called by the core after a notification. Returns true if the writer task has something to write.
    pub(crate) fn handle_notified(&mut self, queue: &SendQueue<Frame>) -> bool {
        self.asked = Remaining::Nothing;
        self.policy.handle_notified(clock::now);
        self.encode_queued(queue);
        self.has_rest() || self.writer.unflushed_bytes() > 0
    }

    /// True if there are encoded bytes, and the core should write them in its round.
    pub(crate) fn joins_round(&self) -> bool {
        let bytes = self.writer.unflushed_bytes();
        bytes > 0 && Way::of(bytes, false) == Way::InRound && self.is_free() && self.writer.is_working()
    }

    /// The stream is next in its core's round: writes everything that it has by now.
    pub(crate) fn send_scheduled(&mut self, queue: &SendQueue<Frame>) {
        self.encode_queued(queue);
        if self.joins_round() {
            self.send_directly(queue);
        }
    }

    /// Writes as many messages of a backlog directly as tasks of the core have added to it, while the socket accepts them.
    /// Older messages are left to the ring, so that a backlog does not starve other streams.
    fn catch_up(&mut self, queue: &SendQueue<Frame>) {
        let older = queue.depth().0.saturating_sub(take(&mut self.queued_by_core));
        // A tail that went by the ring would still be in flight at the next batch, which would then leave another tail.
        let writes_tail = take(&mut self.has_core_waited) && older == 0 && Rule::BacklogEndsDirectly.holds();
        for _ in 0..CATCH_UP_WRITES_MAX {
            let may_write = self.is_free() && self.writer.is_working() && Rule::BacklogCatchesUp.holds();
            let has_more = queue.depth().0 > older || writes_tail && self.writer.has_unflushed();
            if !has_more || !may_write || !fits_direct_send(self.writer.chain()) {
                return;
            }
            self.send_directly(queue);
            self.encode_queued(queue);
        }
    }

    /// The next chain for the writer task, or the error of the last direct send.
    pub(crate) fn poll_transmit(
        &mut self,
        queue: &SendQueue<Frame>,
        now: Instant,
    ) -> Option<io::Result<Box<Chain>>> {
        self.asked = Remaining::Nothing;
        self.encode_queued(queue);
        self.catch_up(queue);
        let chain = match self.unsent.take() {
            Some(unsent) => unsent,
            None if self.unsealed.is_some() || self.begin_write(queue) => self.seal_next(),
            None => return None,
        };
        self.writer.handle_progress(now);
        self.ring_writes += u64::from(chain.is_ok());
        // The next chain fills while this one is written.
        self.encode_queued(queue);
        Some(chain)
    }

    /// Returns the chain of the write that has begun, as the socket must get it, or its next piece.
    fn seal_next(&mut self) -> io::Result<Box<Chain>> {
        let is_rest = self.unsealed.is_some();
        let mut chain = self.unsealed.take().unwrap_or_else(|| self.take_chain());
        let socket = self.socket.as_mut().expect("it is attached with the connection");
        if socket.is_sealed() && (is_rest || socket.is_too_long(&chain)) {
            let piece = socket.seal_piece(&mut chain);
            self.unsealed = Some(chain).filter(|rest| !rest.is_empty());
            return piece;
        }
        socket.seal(&mut chain)?;
        Ok(chain)
    }

    pub(crate) fn handle_written(&mut self, mut chain: Box<Chain>, now: Instant) {
        debug_assert!(self.writer.in_flight().is_some(), "only the pending write completes");
        if self.unsealed.is_some() {
            return self.writer.handle_progress(now);
        }
        self.note_written();
        self.writer.handle_written();
        self.writer.empty(&mut chain);
        self.spare = Some(chain);
    }

    pub(crate) fn attach(&mut self, format: StreamFormat, socket: StreamSocket) {
        debug_assert!(
            self.socket.is_none() && self.unsent.is_none(),
            "nothing is left of the last connection"
        );
        debug_assert_eq!(self.uncounted(), 0, "the messages of the last connection are in the account");
        self.writer.attach_as(format);
        self.socket = Some(socket);
    }

    /// Turns compression on or off for the next writes of a link whose peer accepts it.
    pub(crate) fn set_compression(&mut self, is_on: bool) {
        if let Some(socket) = &mut self.socket {
            socket.set_compression(is_on);
        }
    }

    fn count_compressed(&mut self) {
        if let Some(socket) = &mut self.socket {
            self.meter.compressed(socket.take_compressed_sizes());
        }
    }

    /// Detaches the connection; returns the encoded messages that are not known to be written.
    pub(crate) fn detach(&mut self) -> ClassCounts {
        // The core may handle a pending notification while there is no connection: the next connection needs
        // its own notification.
        self.asked = Remaining::Nothing;
        self.count_compressed();
        self.socket = None;
        self.spare = None;
        drop_catching_panics((self.unsent.take(), self.unsealed.take()));
        self.meter.detach();
        self.writer.detach()
    }

    /// The number of messages that were encoded for the current connection, and that the account lacks.
    pub(crate) const fn uncounted(&self) -> u64 {
        self.writer.counters().messages - self.counted
    }

    /// Adds these messages to the account, and returns their number. Each accepted message is either encoded or drained.
    pub(crate) fn count_encoded(&mut self) -> u64 {
        let encoded = self.uncounted();
        self.counted += encoded;
        self.account.accept(encoded);
        encoded
    }

    /// Empties the queue of a writer without a connection, frees its memory and returns what it held.
    pub(crate) fn drain(&mut self, queue: &SendQueue<Frame>) -> ClassCounts {
        let lost = drain(queue, take(&mut self.taken));
        self.count_encoded();
        self.account.accept(lost.total() as u64);
        lost
    }

    /// Every 100 ms: adds the send counters to the metrics. Frees the memory of earlier bursts once the
    /// stream has been idle for a while.
    pub(crate) fn tick(&mut self, queue: &SendQueue<Frame>) {
        self.meter.tick(self.writer.in_flight().is_some());
        self.count_compressed();
        self.idle_ticks = self.idle_ticks.saturating_add(1);
        if self.idle_ticks == IDLE_TICKS && queue.is_empty() {
            // The box stays: the next heartbeat needs it.
            if let Some(chain) = &mut self.spare {
                **chain = Chain::default();
            }
            self.taken.shrink_to(0);
            queue.trim();
        }
    }
}
