//! Sending: the one way of a message, on any thread. It never blocks, and runs none of the application's callbacks.
//!
//! ```text
//!   batch --> runs, one for each peer --> admission --> faults --> the stream's encoder or queue, or the pipeline
//!                                                                  '--> at the end of the run: the write policy
//! ```
//!
//! | step | rule | its file |
//! |---|---|---|
//! | 1 | A batch is grouped into one run for each peer, and keeps its order within the run. | `batches.rs`, `by_peer.rs`, `run.rs` |
//! | 2 | A message that its receiver would discard is refused. Any other gets a stream, or the pipeline. | `admission.rs` |
//! | 3 | If the stream's encoder is free, the caller encodes. Otherwise it queues the message for the core. | `stream/` |
//! | 4 | A full queue drops the new message, and less important classes may fill only a share of it. | `drop_policy.rs` |
//! | 5 | A drop is counted at once, and the peer's core reports it later. | `drops.rs` |
//! | 6 | The caller writes at the end of the run, or leaves that to the core. | `proto/stream/policy.rs` |
//! | 7 | An accepted message is in doubt until its peer confirms it, or its loss is reported. | `account.rs` |
//!
//! `broadcast.rs` takes steps 2 and 3 once for all peers whose encoder is free.
//!
//! A call wakes each core at its end. A fan-out to many peers also wakes it earlier, so that it writes while the caller encodes.

pub(crate) mod account;
mod admission;
mod batches;
mod broadcast;
mod by_peer;
pub(crate) mod drop_policy;
pub(crate) mod drops;
mod run;
pub(crate) mod stream;

use std::borrow::{Borrow, Cow};
use std::mem;
use std::ops::AddAssign;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;

use self::admission::{Queue, check_form, queue};
use self::drops::ReportTo;
use self::run::{InRun, Run};
use self::stream::{Outgoing, Remaining, SendGuard};
use crate::data_path::shared::faults::MessagePath;
use crate::data_path::shared::peer::PeerShared;
use crate::data_path::shared::peer_table::Published;
use crate::data_path::shared::transport::TransportShared;
use crate::event::{DropReason, Event};
use crate::id::MemberId;
use crate::proto::codec::StreamKind;
use crate::proto::frame::{Frame, FrameRef};
use crate::proto::stream::policy::{CallShape, GATHER_WAIT_MAX, Sender, Way};
use crate::raftpb::{ClassCounts, Message, MessageClass, MessageType};
use crate::runtime::clock;
use crate::runtime::core::Core;
use crate::runtime::message::Dirty;

/// The result of sending a batch.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Sent {
    /// Messages that were sent or queued.
    pub accepted: usize,
    /// Messages that were dropped. The reasons are reported to the observer, and the peer to raft as unreachable, unless the peer
    /// is unknown or paused, or the message is invalid. For a MsgSnap raft always gets a `report_snapshot`.
    pub dropped: usize,
}

impl AddAssign for Sent {
    fn add_assign(&mut self, other: Self) {
        self.accepted += other.accepted;
        self.dropped += other.dropped;
    }
}

/// The senders of one peer that a run has used.
#[derive(Default)]
struct SendGuards<'p> {
    senders: [Option<SendGuard<'p>>; 2],
    /// True if the run has queued messages for the pipeline.
    pipeline: bool,
}

impl<'p> SendGuards<'p> {
    #[inline]
    fn of(&mut self, peer: &'p PeerShared, kind: StreamKind) -> &mut SendGuard<'p> {
        match &mut self.senders[kind as usize] {
            Some(guard) => guard,
            none => none.insert(peer.sender(kind).begin_run()),
        }
    }
}

/// One call of `send`, on any thread.
pub(crate) struct SendCall<'a> {
    transport: &'a Arc<TransportShared>,
    current_core: Option<Rc<Core>>,
    /// Set if the caller is an engine that reads its links itself.
    engine: Option<Sender>,
    /// The caller waits for room and sends again, so a full queue drops nothing.
    retries: bool,
    sent: Sent,
    last_drop: Option<DropReason>,
    /// The batch has messages for several peers.
    is_fan_out: bool,
    /// One bit for each core that was notified, so that it is woken once for the call.
    cores_to_wake: u64,
    /// How many peers of other threads the call has reached, and the last of them.
    foreign_peers: usize,
    last_foreign: MemberId,
}

impl<'a> SendCall<'a> {
    #[inline]
    pub(crate) fn new(transport: &'a Arc<TransportShared>) -> Self {
        let current_core = Core::current();
        if current_core.is_none() {
            transport.cores[0].cpu_users.note_current_thread();
        }
        Self::at(transport, current_core)
    }

    #[inline]
    fn at(transport: &'a Arc<TransportShared>, current_core: Option<Rc<Core>>) -> Self {
        Self {
            transport,
            current_core,
            engine: None,
            retries: false,
            sent: Sent::default(),
            last_drop: None,
            is_fan_out: false,
            cores_to_wake: 0,
            foreign_peers: 0,
            last_foreign: MemberId(0),
        }
    }

    /// A call whose messages wait for [`SendCall::flush`]. The core of such an engine runs none of its code, and never polls.
    #[inline]
    pub(crate) fn of_engine(transport: &'a Arc<TransportShared>) -> Self {
        let mut call = Self::at(transport, None);
        call.engine = Some(Sender::Engine { is_drained: false });
        call
    }

    pub(crate) const fn that_retries(mut self, retries: bool) -> Self {
        self.retries = retries;
        self
    }

    /// Writes what an engine has sent to this stream.
    #[inline]
    pub(crate) fn flush(mut self, peer: &Arc<PeerShared>, kind: StreamKind) {
        self.engine = Some(Sender::Engine { is_drained: true });
        peer.sender(kind).mark_flushed();
        self.finish_stream(peer, kind, &mut peer.sender(kind).begin_run());
    }

    /// Sends a request or a response, or returns why that was dropped.
    #[inline]
    pub(crate) fn send_frame(
        mut self,
        peer: &Arc<PeerShared>,
        frame: impl Outgoing,
    ) -> Result<(), DropReason> {
        let mut guards = SendGuards::default();
        self.push_through_faults(peer, &mut guards, frame);
        self.finish_run(peer, &mut guards);
        self.last_drop.map_or(Ok(()), Err)
    }

    /// Sends the bytes of an engine in one run, up to the first message that is refused. Returns how many precede that one.
    ///
    /// An injected fault is silent, as the network that it stands for.
    #[inline]
    pub(crate) fn send_bytes(
        mut self,
        peer: &Arc<PeerShared>,
        kind: StreamKind,
        messages: &[Bytes],
    ) -> (usize, Result<(), DropReason>) {
        let mut guards = SendGuards::default();
        let refused = messages.iter().position(|bytes| {
            self.push_through_faults(peer, &mut guards, (kind, bytes));
            self.last_drop.take_if(|reason| matches!(reason, DropReason::Paused | DropReason::Injected));
            self.last_drop.is_some()
        });
        self.finish_run(peer, &mut guards);
        (refused.unwrap_or(messages.len()), self.last_drop.map_or(Ok(()), Err))
    }

    /// Sends messages that injected faults have held back.
    pub(crate) fn send_released(mut self, peer: &Arc<PeerShared>, frames: &mut [Frame]) {
        let mut guards = SendGuards::default();
        for frame in frames {
            self.push(peer, &mut guards, frame);
        }
        self.finish_run(peer, &mut guards);
    }

    /// Sends the messages of groups, which come in one batch for each member. Messages that must be queued are moved.
    pub(crate) fn send_of_groups<'m>(
        mut self,
        batches: impl ExactSizeIterator<Item = (MemberId, &'m mut [Frame])>,
    ) -> Sent {
        self.is_fan_out = batches.len() > 1;
        for (to, frames) in batches {
            let published = self.transport.peers.published();
            let Some(peer) = self.peer(&published, to) else {
                self.drop_unknown(to, frames.iter().collect());
                continue;
            };
            let mut guards = SendGuards::default();
            for frame in frames {
                if self.admit(&peer, Frame::view(frame)) {
                    self.push_through_faults(&peer, &mut guards, frame);
                }
            }
            self.finish_run(&peer, &mut guards);
        }
        self.sent
    }

    #[inline]
    fn peer<'p>(&self, published: &'p Published, id: MemberId) -> Option<Cow<'p, Arc<PeerShared>>> {
        let remote = || self.transport.remotes.lock().used(id, clock::now()).cloned().map(Cow::Owned);
        self.transport.peers.find(published, id).or_else(remote)
    }

    /// Sends the messages at the front of `run` that go to one peer, and returns their number.
    fn send_run(&mut self, run: &mut (impl Run + ?Sized)) -> usize {
        let Some(first) = run.all().first() else { return 0 };
        let to = MemberId(first.borrow().to());
        let published = self.transport.peers.published();
        let Some(peer) = self.peer(&published, to) else {
            let count = count_to(run.all(), to);
            self.drop_unknown(to, run.all()[..count].iter().map(Borrow::<Message>::borrow).collect());
            return count;
        };
        let mut guards = SendGuards::default();
        let done = self.push_run(&peer, &mut guards, run);
        self.is_fan_out |= done < run.all().len();
        self.finish_run(&peer, &mut guards);
        done
    }

    /// Pushes the messages at the front of `run` that go to `peer`, and returns their number.
    fn push_run<'p>(
        &mut self,
        peer: &'p PeerShared,
        guards: &mut SendGuards<'p>,
        run: &mut (impl Run + ?Sized),
    ) -> usize {
        let has_faults = peer.faults.any();
        let mut done = 0;
        while let rest @ [next, ..] = &run.all()[done..] {
            if (*next).borrow().to() != peer.id.0 {
                break;
            }
            peer.answers.note_sent((*next).borrow());
            let has_begun = guards.senders[StreamKind::Msgapp as usize].is_some();
            let takes_appends = || peer.sender(StreamKind::Msgapp).is_up() && !peer.is_engine();
            let begins_appends = || (*next).borrow().is(MessageType::MsgApp) && takes_appends();
            let mut encoded = 0;
            // `push_appends` takes only valid appends of one entry, so they need no `admit`.
            if !has_faults && (has_begun || begins_appends()) {
                encoded = guards.of(peer, StreamKind::Msgapp).push_appends(rest);
                self.sent.accepted += encoded;
            }
            if encoded == 0 && self.admit(peer, FrameRef::Raft(run.all()[done].borrow())) {
                self.push_through_faults(peer, guards, InRun(run, done));
            }
            done += encoded.max(1);
        }
        done
    }

    /// Drops a message of the application that its receiver would discard. Returns true for any other.
    #[inline]
    fn admit(&mut self, peer: &PeerShared, frame: FrameRef<'_>) -> bool {
        let checked = check_form(frame, self.transport.config.id);
        if let Err(reason) = checked {
            self.drop_message(peer, reason, Dropped::of(frame));
        }
        checked.is_ok()
    }

    #[inline]
    fn push_through_faults<'p>(
        &mut self,
        peer: &'p PeerShared,
        guards: &mut SendGuards<'p>,
        message: impl Outgoing,
    ) {
        if peer.faults.is_paused() {
            self.drop_message(peer, DropReason::Paused, Dropped::of(message.view()));
        } else if peer.faults.affect(MessagePath::Sent) {
            self.delay_by_fault(peer, message.into_frame());
        } else {
            self.push(peer, guards, message);
        }
    }

    #[cold]
    fn delay_by_fault(&mut self, peer: &PeerShared, frame: Frame) {
        let dropped = peer.hold(MessagePath::Sent, clock::now(), [frame]);
        self.sent.accepted += usize::from(dropped.is_empty());
        for lost in &dropped {
            self.drop_message(peer, DropReason::Injected, Dropped::of(lost.view()));
        }
    }

    /// Pushes a message into its stream or the pipeline.
    #[inline]
    fn push<'p>(&mut self, peer: &'p PeerShared, guards: &mut SendGuards<'p>, message: impl Outgoing) {
        let dropped = Dropped::of(message.view());
        let pushed = match queue(peer, message.view(), &self.transport.config) {
            Ok(Queue::Stream(kind)) => guards.of(peer, kind).push(message),
            Ok(Queue::Pipeline) => {
                guards.pipeline = true;
                peer.post(message.into_frame().into_raft().expect("no other kind is posted"))
            }
            Err(reason) => Err(reason),
        };
        match pushed {
            Ok(()) => self.sent.accepted += 1,
            Err(reason) => self.handle_refusal(peer, reason, dropped),
        }
    }

    #[cold]
    fn handle_refusal(&mut self, peer: &PeerShared, reason: DropReason, dropped: Dropped) {
        match reason {
            // The message was merged into a queued heartbeat.
            DropReason::Superseded => {
                self.sent.accepted += 1;
                self.count_drop(peer, reason, dropped);
            }
            DropReason::LaneFull(_) if self.retries => self.last_drop = Some(reason),
            _ => self.drop_message(peer, reason, dropped),
        }
    }

    /// The peer's core, if this thread is that core. For other peers a core is an ordinary thread.
    fn core_of(&self, peer: &PeerShared) -> Option<&Rc<Core>> {
        self.current_core.as_ref().filter(|core| Arc::ptr_eq(&core.shared, &peer.core))
    }

    #[inline]
    fn finish_run(&mut self, peer: &Arc<PeerShared>, guards: &mut SendGuards<'_>) {
        if guards.pipeline {
            self.notify_pipeline(peer);
        }
        for kind in StreamKind::ALL {
            if let Some(guard) = &mut guards.senders[kind as usize] {
                self.finish_stream(peer, kind, guard);
            }
        }
        // The peer has no task any more that would report the drops of this call. That is not done here, because a payload that
        // sends when it is dropped may hold the encoder's lock.
        if peer.has_ended() {
            self.transport.report_unsent_later(peer);
        }
    }

    #[inline]
    fn shape(&self) -> CallShape {
        CallShape::of(self.sent.accepted, self.is_fan_out, self.foreign_peers)
    }

    fn finish_stream(&mut self, peer: &Arc<PeerShared>, kind: StreamKind, guard: &mut SendGuard<'_>) {
        let sender = match (self.engine, self.core_of(peer)) {
            (Some(engine), _) => engine,
            (None, Some(core)) => Sender::OwnCore { is_first: core.begin_batch() },
            (None, None) => {
                self.foreign_peers += usize::from(mem::replace(&mut self.last_foreign, peer.id) != peer.id);
                Sender::Thread(self.shape())
            }
        };
        match guard.finish(sender) {
            Remaining::Nothing => {}
            Remaining::NewWork => self.leave_to_core(peer, kind),
            Remaining::NotifiedWork => self.wake_later(peer),
            Remaining::Gathered => {
                peer.post_dirty(Dirty::Stream(kind));
                peer.core.wake_timer.fire_by(clock::now() + GATHER_WAIT_MAX);
            }
        }
    }

    /// Leaves a write to the core: directly on the peer's own core, by a message from other threads.
    #[inline(never)]
    fn leave_to_core(&mut self, peer: &Arc<PeerShared>, kind: StreamKind) {
        let slot = peer.slot.load(Ordering::Acquire);
        match self.core_of(peer) {
            // The size is checked when the stream is next in the round.
            Some(core) => match Way::of(0, !self.is_fan_out) {
                Way::InRound => core.schedule_write(slot, kind),
                Way::ByRing => core.wake_service(slot, kind),
            },
            None => {
                peer.post_dirty(Dirty::Stream(kind));
                self.wake_later(peer);
            }
        }
    }

    /// Notifies the core that there are messages to post. This uses a message even on the peer's own core,
    /// because a task must not start in the middle of this call.
    #[cold]
    fn notify_pipeline(&mut self, to: &PeerShared) {
        let mut guard = to.pipeline.lock();
        let is_new = guard.announce();
        let is_notified = guard.is_announced();
        drop(guard);
        if is_new {
            to.post_dirty(Dirty::Pipeline);
        }
        if is_notified {
            self.wake_later(to);
        }
    }

    fn wake_later(&mut self, to: &PeerShared) {
        match 1_u64.checked_shl(to.core.index as u32) {
            Some(bit) => {
                // The core begins to write while the caller encodes the rest.
                if self.cores_to_wake & bit == 0 && self.shape() == CallShape::WideFanOut {
                    to.core.doorbell.ring();
                }
                self.cores_to_wake |= bit;
            }
            None => to.core.doorbell.ring(),
        }
    }

    /// Drops messages to an unknown member. No core owns it, so the observer is called here, and a lost
    /// snapshot is reported to raft on the first core.
    #[cold]
    fn drop_unknown(&mut self, to: MemberId, counts: ClassCounts) {
        self.sent.dropped += counts.total();
        let shared = self.transport;
        let reason = DropReason::UnknownPeer;
        shared.report_snapshots_lost(&shared.cores[0], to, counts.get(MessageClass::Snapshot));
        for (class, messages) in counts.iter() {
            shared.metrics.other().dropped.count(reason, class, messages);
            shared.observe(&Event::Dropped { peer: to, class, messages, reason });
        }
    }

    #[cold]
    fn drop_message(&mut self, to: &PeerShared, reason: DropReason, dropped: Dropped) {
        self.sent.dropped += 1;
        self.last_drop = Some(reason);
        self.count_drop(to, reason, dropped);
        if dropped.class == MessageClass::Snapshot {
            self.transport.report_snapshots_lost(&to.core, to.id, 1);
        }
    }

    /// Counts a drop, which the peer's core reports later: raft's callbacks never run inside `send`.
    fn count_drop(&mut self, to: &PeerShared, reason: DropReason, dropped: Dropped) {
        if to.drops.count(reason, dropped.class, dropped.report_to) {
            to.post_dirty(Dirty::Drops);
            self.wake_later(to);
        }
    }
}

impl Drop for SendCall<'_> {
    /// On drop, so that the cores are woken even if the application's iterator panics.
    #[inline]
    fn drop(&mut self) {
        while self.cores_to_wake != 0 {
            let index = self.cores_to_wake.trailing_zeros();
            self.cores_to_wake ^= 1 << index;
            self.transport.cores[index as usize].doorbell.ring();
        }
    }
}

/// What is known of a dropped message.
#[derive(Clone, Copy)]
struct Dropped {
    class: MessageClass,
    report_to: ReportTo,
}

impl Dropped {
    #[inline]
    fn of(frame: FrameRef<'_>) -> Self {
        let report_to = match frame {
            FrameRef::Raft(_) | FrameRef::Rpc(_) => ReportTo::Raft,
            FrameRef::Group(group, message) => ReportTo::Group(group, MemberId(message.to())),
            FrameRef::Bytes(..) => ReportTo::Caller,
        };
        Self { class: frame.class(), report_to }
    }
}

/// Returns how many messages at the front go to this member.
fn count_to(messages: &[impl Borrow<Message>], to: MemberId) -> usize {
    messages.iter().take_while(|message| (*message).borrow().to() == to.0).count()
}
