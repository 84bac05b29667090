//! Passes the messages of one peer to their destinations, on its core. What the application does not take stays in the
//! [waiting lists](crate::proto::backpressure::waiting), whose header says what happens then.
//!
//! A panic of a group loses only the messages that it was offered. Any other panic unwinds to the caller, which closes the connection.

use std::mem;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;

use super::Arrival;
use crate::data_path::measure::sampler::Sampler;
use crate::data_path::requests::take_rpc;
use crate::data_path::shared::faults::MessagePath;
use crate::data_path::shared::peer::PeerShared;
use crate::data_path::shared::transport::TransportShared;
use crate::event::RejectReason;
use crate::id::GroupId;
use crate::metrics::Stage;
use crate::proto::backpressure::waiting::{Destination, Taken, WaitingLists};
use crate::proto::codec::{Batch, Implausible, StreamKind};
use crate::proto::frame::Frame;
use crate::raft::{Origin, Raft};
use crate::raftpb::{ClassCounts, Message, MessageType, Priority};
use crate::rules::Rule;
use crate::runtime::clock;
use crate::runtime::core::Core;

/// The most messages in one call of `Engine::receive`.
const ENGINE_BATCH_MAX: usize = 64;

pub(crate) struct Delivery {
    transport: Arc<TransportShared>,
    peer: Arc<PeerShared>,
    /// The core whose statistics count the calls.
    core: Option<Rc<Core>>,
    pub(crate) lists: WaitingLists,
    /// A list has begun to wait for an offer, and the caller has not scheduled that yet.
    needs_offer: bool,
    /// It chooses among the calls of `process_ref`.
    sampler: Sampler,
    last_sample: Duration,
    /// The messages that count with that time, and are not recorded yet.
    lent: usize,
}

/// The stream to which a Raft message belongs that has arrived on this link.
fn stream_of(message: &Message, link: StreamKind) -> StreamKind {
    if message.is(MessageType::MsgApp) { link } else { StreamKind::Message }
}

fn is_proposal(message: &Message) -> bool {
    message.is(MessageType::MsgProp) && Rule::ProposalsWaitApart.holds()
}

/// The application may remove the peer during any call, so this is checked before each.
fn delivers(peer: &PeerShared) -> bool {
    !peer.is_retired() || !Rule::RetiredPeerDeliversNothing.holds()
}

impl Delivery {
    pub(crate) fn new(transport: &Arc<TransportShared>, peer: &Arc<PeerShared>) -> Self {
        Self {
            transport: Arc::clone(transport),
            peer: Arc::clone(peer),
            core: Core::current(),
            lists: WaitingLists::new(transport.application.is_engine(), transport.config.write_timeout),
            needs_offer: false,
            sampler: Sampler::default(),
            last_sample: Duration::ZERO,
            lent: 0,
        }
    }

    /// True once after a list has begun to wait. The caller then offers it at [`WaitingLists::next_offer`].
    pub(crate) const fn take_needs_offer(&mut self) -> bool {
        mem::replace(&mut self.needs_offer, false)
    }

    /// Delivers one step of a connection. Leaves garbage in the messages of `batch`.
    #[inline]
    pub(crate) fn receive(&mut self, arrival: Arrival, batch: &mut Batch) {
        let Arrival { kind, decoded_at, is_link, has_only_appends } = arrival;
        if self.peer.faults.any() {
            return self.receive_with_faults(arrival, batch);
        }
        if !batch.bytes.is_empty() {
            self.offer_stream(kind, decoded_at, &mut Vec::new(), &mut batch.bytes);
        }
        if !batch.frames.is_empty() {
            self.deliver_frames(kind, decoded_at, &mut batch.frames);
        }
        let Some((first, rest)) = batch.split_first() else { return };
        let is_sorted = has_only_appends || !is_link;
        let own = if is_sorted { kind } else { stream_of(first, kind) };
        if is_sorted || rest.iter().all(|message| stream_of(message, kind) == own) {
            self.deliver_batch(own, decoded_at, batch);
        } else {
            self.deliver_to_both_streams(own, arrival, batch);
        }
    }

    /// The first message belongs to the stream `own`.
    #[inline(never)]
    fn deliver_to_both_streams(
        &mut self,
        own: StreamKind,
        Arrival { kind, decoded_at, .. }: Arrival,
        batch: &mut Batch,
    ) {
        let is_of_other = |message: &mut Message| stream_of(message, kind) != own;
        let others = batch.edit(|messages| Vec::from_iter(messages.extract_if(.., is_of_other)));
        self.deliver_batch(own, decoded_at, batch);
        self.deliver_batch(stream_of(&others[0], kind), decoded_at, &mut Batch::from(others));
    }

    /// Lends a batch of one stream to the transport's own Raft if no earlier message waits, and offers it the rest.
    #[inline]
    fn deliver_batch(&mut self, kind: StreamKind, decoded_at: Instant, batch: &mut Batch) {
        let has_proposals = kind == StreamKind::Message && batch.iter().any(is_proposal);
        let is_first = self.lists.is_flowing(kind) || !Rule::WaitingGoFirst.holds();
        let mut lent = 0;
        if let Some(raft) = self.transport.application.raft()
            && !has_proposals
            && is_first
            && delivers(&self.peer)
        {
            lent = raft.process_ref(self.origin(Destination::Raft(kind)), batch).min(batch.len());
            if lent > 0 {
                self.count_lent(lent, decoded_at);
            }
        }
        if lent < batch.len() {
            batch.edit(|messages| {
                messages.drain(..lent);
                self.offer_stream(kind, decoded_at, messages, &mut Vec::new());
            });
        }
    }

    /// Holds back or drops the frames to which injected faults apply, and delivers the others.
    #[cold]
    fn receive_with_faults(&mut self, Arrival { kind, decoded_at, is_link, .. }: Arrival, batch: &mut Batch) {
        let mut by_stream = [Vec::new(), Vec::new()];
        by_stream[kind as usize].extend(batch.bytes.drain(..).map(|bytes| Frame::Bytes(kind, bytes)));
        by_stream[kind as usize].append(&mut batch.frames);
        for message in batch.edit(mem::take) {
            let stream = if is_link { stream_of(&message, kind) } else { kind };
            by_stream[stream as usize].push(Frame::Raft(message));
        }
        for (kind, mut frames) in StreamKind::ALL.into_iter().zip(by_stream).filter(|it| !it.1.is_empty()) {
            let path = MessagePath::of(kind);
            if self.peer.faults.is_paused() {
                self.reject(frames.iter().collect(), RejectReason::Paused);
            } else if self.peer.faults.affect(path) {
                let dropped = self.peer.hold(path, clock::now(), frames);
                self.reject(dropped.iter().collect(), RejectReason::Injected);
            } else {
                self.deliver_frames(kind, decoded_at, &mut frames);
            }
        }
    }

    /// Delivers frames of this stream that have passed the faults, each to its destination. Leaves `frames` empty.
    pub(crate) fn deliver_frames(&mut self, kind: StreamKind, decoded_at: Instant, frames: &mut Vec<Frame>) {
        let mut messages = Vec::new();
        let mut bytes = Vec::new();
        // Consecutive messages of one group and stream are delivered in one call.
        let mut run = (GroupId(0), kind);
        let mut of_run = Vec::new();
        for frame in frames.drain(..) {
            match frame {
                Frame::Raft(message) => messages.push(message),
                Frame::Group(group, message) => {
                    let next = (group, stream_of(&message, kind));
                    if next != run {
                        self.deliver_to_group(run, &mut of_run);
                        run = next;
                    }
                    of_run.push(message);
                }
                Frame::Bytes(_, body) => bytes.push(body),
                Frame::Rpc(rpc) => take_rpc(&self.transport, &self.peer, rpc, |body, responder| {
                    self.transport.serve(self.peer.id, kind, body, responder);
                }),
            }
        }
        self.deliver_to_group(run, &mut of_run);
        if !messages.is_empty() || !bytes.is_empty() {
            self.offer_stream(kind, decoded_at, &mut messages, &mut bytes);
        }
    }

    /// Offers what waits for this stream again, unless the peer is paused.
    pub(crate) fn offer_again(&mut self, kind: StreamKind) {
        if self.lists.left_of(kind) == 0 {
            return;
        }
        if self.peer.faults.is_paused() {
            self.settle_stream(kind, 0);
        } else {
            self.offer_stream(kind, clock::now(), &mut Vec::new(), &mut Vec::new());
        }
    }

    /// Offers the waiting and then the new messages of a stream to the engine, or to the transport's own Raft.
    fn offer_stream(
        &mut self,
        kind: StreamKind,
        decoded_at: Instant,
        messages: &mut Vec<Message>,
        bytes: &mut Vec<Bytes>,
    ) {
        let mut taken = self.offer_to_engine(kind, decoded_at, bytes);
        if kind == StreamKind::Message {
            let mut proposals = Vec::from_iter(messages.extract_if(.., |message| is_proposal(message)));
            taken += self.offer_to_raft(Destination::Proposals, decoded_at, &mut proposals);
        }
        taken += self.offer_to_raft(Destination::Raft(kind), decoded_at, messages);
        if self.peer.is_retired() {
            self.reject_waiting(kind);
        }
        if !self.lists.is_flowing(kind) || self.lists.left_of(kind) > 0 {
            self.settle_stream(kind, taken);
        }
    }

    fn settle_stream(&mut self, kind: StreamKind, taken: usize) {
        // The clock is read again, because the application may have taken long.
        let now = clock::now();
        let dropped = self.lists.settle_stream(kind, now, taken);
        self.needs_offer |= self.lists.held_until(kind, now).is_some();
        self.reject(dropped, RejectReason::HostFull);
    }

    fn offer_to_engine(&mut self, kind: StreamKind, decoded_at: Instant, batch: &mut Vec<Bytes>) -> usize {
        let Self { transport, peer, core, lists, .. } = self;
        let Some(engine) = transport.application.engine() else {
            if !batch.is_empty() {
                let counts = ClassCounts::of(Priority::from(kind).into(), mem::take(batch).len());
                self.reject(counts, RejectReason::Implausible(Implausible::To));
            }
            return 0;
        };
        let taken = lists.offer_bytes(kind, decoded_at, batch, |messages| {
            let mut taken = 0;
            for part in messages.chunks(ENGINE_BATCH_MAX).take_while(|_| delivers(peer)) {
                count_call(core.as_deref(), part.len());
                let count = engine.receive(peer.id, kind.into(), part);
                taken += count.min(part.len());
                if count < part.len() {
                    break;
                }
            }
            taken
        });
        self.report_restarts();
        self.count_taken(taken)
    }

    /// Another process of the peer gets a link. An engine with inputs learns of it after the messages that wait.
    pub(crate) fn handle_restart(&mut self) {
        let Some(engine) = self.transport.application.reading_engine() else { return };
        engine.begin_restart(self.peer.id, self.lists.push_barrier());
        self.report_restarts();
    }

    #[inline]
    fn report_restarts(&mut self) {
        while self.lists.pop_barrier() {
            self.transport.application.reading_engine().inspect(|engine| engine.report_restart(self.peer.id));
        }
    }

    fn offer_to_raft(&mut self, to: Destination, decoded_at: Instant, batch: &mut Vec<Message>) -> usize {
        if batch.is_empty() && !self.lists.has_waiting(to) {
            return 0;
        }
        let origin = self.origin(to);
        let Self { transport, peer, core, lists, .. } = self;
        let taken = lists.offer(to, decoded_at, batch, |messages| {
            if let Some(raft) = transport.application.raft()
                && delivers(peer)
            {
                count_call(core.as_deref(), messages.len());
                raft.process(origin, messages);
            }
        });
        self.count_taken(taken)
    }

    /// Delivers messages to one group, or adds them to its waiting list. Leaves `batch` empty.
    fn deliver_to_group(&mut self, (id, kind): (GroupId, StreamKind), batch: &mut Vec<Message>) {
        if batch.is_empty() {
            return;
        }
        let Some(group) = self.transport.groups.get(id) else {
            for message in batch.iter().take_while(|_| delivers(&self.peer)) {
                let Some(raft) = self.transport.application.raft() else { break };
                self.transport.guard("unknown_group", || raft.unknown_group(id, message));
            }
            self.reject(batch.iter().collect(), RejectReason::UnknownGroup);
            return batch.clear();
        };
        batch.retain(|message| {
            let screened = group.screen(message, self.peer.id, &self.transport.config);
            if let Err(implausible) = screened {
                self.reject(ClassCounts::of(message.class(), 1), RejectReason::Implausible(implausible));
            }
            screened.is_ok()
        });
        let to = Destination::Group { group: id, replica: group.replica, kind };
        if self.lists.has_waiting(to) {
            self.lists.offer(to, self.transport.epoch, batch, |_| ());
            self.settle_group(to, None);
        } else {
            self.offer_to_group(to, Some(&*group.raft), batch);
        }
    }

    pub(crate) fn offer_to_due_groups(&mut self) {
        for to in self.lists.due_groups(clock::now()) {
            let Destination::Group { group, replica, .. } = to else { continue };
            // The group may have been closed, and perhaps reopened for another replica.
            let group = self.transport.groups.get(group).filter(|group| group.replica == replica);
            self.offer_to_group(to, group.as_ref().map(|group| &*group.raft), &mut Vec::new());
        }
    }

    fn offer_to_group(&mut self, to: Destination, raft: Option<&dyn Raft>, batch: &mut Vec<Message>) {
        let had_list = self.lists.has_waiting(to);
        let origin = self.origin(to);
        let Self { transport, peer, core, lists, .. } = self;
        // The time of a group's wait is not measured.
        let taken = lists.offer(to, transport.epoch, batch, |messages| {
            let reason = match raft {
                Some(raft) if delivers(peer) => {
                    count_call(core.as_deref(), messages.len());
                    if !transport.guard("process of a group", || raft.process(origin, messages)) {
                        messages.clear();
                    }
                    return;
                }
                Some(_) => RejectReason::Stopped,
                None => RejectReason::UnknownGroup,
            };
            transport.report_rejected(peer.id, &peer.metrics, messages.iter().collect(), reason);
            messages.clear();
        });
        if had_list || self.lists.has_waiting(to) {
            self.needs_offer |= !had_list;
            self.settle_group(to, Some(taken.messages));
        }
    }

    fn settle_group(&mut self, to: Destination, taken: Option<usize>) {
        let dropped = self.lists.settle_group(to, clock::now(), taken);
        self.reject(dropped, RejectReason::HostFull);
    }

    /// No more messages will arrive on this stream: reports those that wait as rejected.
    pub(crate) fn end(&mut self, kind: StreamKind) {
        self.record_lent();
        let held_back = self.peer.faults.drain(MessagePath::of(kind));
        self.reject(held_back.iter().collect(), RejectReason::Injected);
        self.reject_waiting(kind);
    }

    fn reject_waiting(&mut self, kind: StreamKind) {
        let left = self.lists.drain(kind);
        self.reject(left, RejectReason::Stopped);
        self.report_restarts();
    }

    fn origin(&self, to: Destination) -> Origin {
        Origin { peer: self.peer.id, via: to.kind().into(), proposals: to == Destination::Proposals }
    }

    fn reject(&self, counts: ClassCounts, reason: RejectReason) {
        self.transport.report_rejected(self.peer.id, &self.peer.metrics, counts, reason);
    }

    #[inline]
    fn count_lent(&mut self, messages: usize, decoded_at: Instant) {
        count_call(self.core.as_deref(), messages);
        if self.sampler.is_due() {
            self.record_lent();
            self.last_sample = clock::now().saturating_duration_since(decoded_at);
        }
        self.sampler.advance();
        self.lent += messages;
    }

    #[cold]
    fn record_lent(&mut self) {
        self.peer.core.stages.record(Stage::HandedOver, self.last_sample, mem::take(&mut self.lent));
    }

    pub(crate) fn tick(&mut self) {
        self.record_lent();
        self.sampler.tick();
    }

    fn count_taken(&self, Taken { messages, since }: Taken) -> usize {
        if messages > 0 {
            self.peer.core.stages.record(
                Stage::HandedOver,
                clock::now().saturating_duration_since(since),
                messages,
            );
        }
        messages
    }
}

fn count_call(core: Option<&Core>, messages: usize) {
    if let Some(core) = core {
        core.note_processed(messages);
    }
}
