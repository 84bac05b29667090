//! The part of a peer that all threads share.

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::Instant;

use crate::data_path::measure::answers::Answers;
use crate::data_path::measure::stats::PeerStats;
use crate::data_path::requests::pending::Pending;
use crate::data_path::send::account::Account;
use crate::data_path::send::drops::Drops;
use crate::data_path::send::stream::meter::Meters;
use crate::data_path::send::stream::{Carries, SendState, StreamSender, enqueue};
use crate::data_path::shared::activity::Connected;
use crate::data_path::shared::faults::{MessagePath, PeerFaults};
use crate::data_path::shared::transport::TransportShared;
use crate::event::DropReason;
use crate::id::MemberId;
use crate::metrics::{Follower, PeerMetrics, RoundTrips};
use crate::net::resolve::Resolver;
use crate::proto::codec::StreamKind;
use crate::proto::frame::Frame;
use crate::proto::link::processes::Processes;
use crate::proto::peer_url::{PeerUrl, PeerUrls};
use crate::proto::picker::Picker;
use crate::proto::pipeline::POSTS_IN_FLIGHT_MAX;
use crate::proto::probe::ProbeStats;
use crate::proto::status::Status;
use crate::proto::stream::StreamWriterConfig;
use crate::raftpb::{ClassCounts, Message, MessageClass};
use crate::rules::Rule;
use crate::runtime::clock;
use crate::runtime::message::{CoreMessage, CoreShared, Dirty};
use crate::sync::{Mutex, QueueLimits, SendQueue};
use crate::transfer::Retries;

/// The role of another member, as seen from this member.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Role {
    /// A member with streams.
    Peer,
    /// A member without streams, to which messages are posted. The application has added it.
    Remote,
    /// Like `Remote`, but the member has announced itself.
    LearnedRemote,
}

pub(crate) type AfterEnd = Box<dyn FnOnce(&PeerShared) + Send>;

pub(crate) struct PeerShared {
    pub(crate) id: MemberId,
    pub(crate) role: Role,
    pub(crate) picker: Mutex<Picker>,
    pub(crate) core: Arc<CoreShared>,
    /// The peer's slot on the core; `usize::MAX` before the core has added it.
    pub(crate) slot: AtomicUsize,
    /// The sender of each stream, indexed by `StreamKind`.
    pub(crate) senders: [StreamSender; 2],
    /// Messages to post, and messages being posted, which are released when their post has completed. While
    /// no stream is up all messages come here, so appends, which never stop, must leave room for votes.
    pub(crate) pipeline: SendQueue<Message>,
    pub(crate) faults: PeerFaults,
    /// The messages that `pipeline` has accepted.
    pub(crate) posts: Account,
    pub(crate) stopped: AtomicBool,
    /// The peer is stopped, and has no task any more.
    pub(in crate::data_path) has_ended: AtomicBool,
    /// What follows the end of a peer that moves to another core.
    pub(crate) after_end: Mutex<Option<AfterEnd>>,
    pub(crate) drops: Drops,
    pub(crate) answers: Answers,
    /// Our requests to the member.
    pub(crate) requests: Pending,
    /// The member's requests that the application has not responded to yet.
    pub(crate) unanswered: AtomicUsize,
    pub(crate) status: Mutex<Status>,
    /// Only the peer's core changes this, which disconnects a process that it displaces.
    pub(crate) processes: Arc<Mutex<Processes>>,
    /// The results of its probers, indexed by `RoundTripper`.
    pub(crate) probes: Mutex<[ProbeStats; 2]>,
    /// How often each stream has closed because nothing arrived, indexed by `StreamKind`.
    pub(crate) read_timeouts: [AtomicU64; 2],
    /// etcd's metrics of the member, kept when the peer is removed.
    pub(crate) metrics: Arc<PeerMetrics>,
    /// The member's part of etcd's leader statistics, removed with the peer.
    pub(crate) follower_stats: Arc<Follower>,
    pub(crate) awaited: Arc<Connected>,
    pub(crate) snapshot_retries: Arc<Mutex<Retries>>,
}

impl Drop for PeerShared {
    fn drop(&mut self) {
        if self.role == Role::Peer {
            self.core.load.remove();
            self.core.budget.remove_peer();
        }
    }
}

impl PeerShared {
    /// `former` is the same peer on the core from which it moves.
    pub(crate) fn new(
        id: MemberId,
        role: Role,
        urls: PeerUrls,
        transport: &TransportShared,
        core: Arc<CoreShared>,
        former: Option<&Self>,
    ) -> Self {
        let config = &transport.config;
        let follower_stats = former.map_or_else(Arc::default, |former| Arc::clone(&former.follower_stats));
        if role == Role::Peer {
            core.load.add();
            core.budget.add_peer();
        }
        let now = clock::now();
        let limits = QueueLimits { messages_max: config.lane_messages_max, bytes_max: config.lane_bytes_max };
        let meters = Meters {
            transport: Arc::clone(&transport.metrics),
            peer: match role {
                Role::Peer | Role::Remote => transport.metrics.of_member(id),
                Role::LearnedRemote => transport.metrics.of(id),
            },
            compressed: transport.metrics.compressed(id),
            follower: Arc::clone(&follower_stats),
            stages: Arc::clone(&core.stages),
        };
        // After a move, the engine learns of its losses before it can send again.
        let is_new_peer = role == Role::Peer && former.is_none();
        let awaits_link =
            is_new_peer && transport.application.is_engine() && Rule::MessagesWaitForFirstLink.holds();
        let sender = |kind| {
            let writer = StreamWriterConfig {
                kind,
                dialect: config.dialect,
                local: config.id,
                remote: id,
                heartbeat_interval: config.heartbeat_interval,
                stall_timeout: config.write_timeout,
            };
            let limits = match kind {
                // Most of this stream's messages are appends. A link also carries acks and requests.
                StreamKind::Msgapp => limits.for_bulk(),
                StreamKind::Message => limits,
            };
            let queue = SendQueue::new(limits, Arc::clone(&core.budget));
            let account = former.map_or_else(Arc::default, |former| Arc::clone(&former.sender(kind).account));
            let state = SendState::new(writer, core.pool.clone(), meters.clone(), account, now);
            StreamSender::new(queue, state, awaits_link)
        };
        let posts =
            QueueLimits { messages_max: config.pipeline_messages_max + POSTS_IN_FLIGHT_MAX, ..limits };
        Self {
            id,
            role,
            picker: Mutex::new(Picker::new(urls)),
            senders: [sender(StreamKind::Msgapp), sender(StreamKind::Message)],
            pipeline: SendQueue::new(posts, Arc::clone(&core.budget)),
            core,
            slot: AtomicUsize::new(usize::MAX),
            faults: PeerFaults::new(id),
            posts: Account::default(),
            stopped: AtomicBool::new(false),
            has_ended: AtomicBool::new(false),
            after_end: Mutex::default(),
            drops: Drops::default(),
            answers: Answers::default(),
            requests: Pending::default(),
            unanswered: AtomicUsize::new(0),
            status: Mutex::default(),
            processes: former.map_or_else(Arc::default, |former| Arc::clone(&former.processes)),
            probes: Mutex::default(),
            read_timeouts: Default::default(),
            metrics: meters.peer,
            follower_stats,
            awaited: former.map_or_else(Arc::default, |former| Arc::clone(&former.awaited)),
            snapshot_retries: former.map_or_else(Arc::default, |former| Arc::clone(&former.snapshot_retries)),
        }
    }

    /// True from the call that removes or moves the peer, even before its core learns of it. The member may already have new
    /// connections on another core, so a message that is delivered now could arrive out of order.
    pub(crate) fn is_retired(&self) -> bool {
        self.stopped.load(Ordering::Acquire)
    }

    #[inline]
    pub(crate) fn has_ended(&self) -> bool {
        self.has_ended.load(Ordering::SeqCst)
    }

    /// True if no accepted message is in doubt. Call this after the peer has ended.
    pub(crate) fn is_delivered(&self) -> bool {
        self.posts.is_balanced() && self.senders.iter().all(|sender| sender.account.is_balanced())
    }

    /// Queues a message for `POST /raft`.
    pub(in crate::data_path) fn post(&self, message: Message) -> Result<(), DropReason> {
        // The message is counted first, because the core may complete its POST at once.
        self.posts.accept(1);
        let check = |_: &Message| if self.is_retired() { Err(DropReason::Stopped) } else { Ok(()) };
        enqueue(&self.pipeline, message, clock::now(), check).inspect_err(|_| self.posts.settle(1))
    }

    /// True if the peer's connections have closed, and all its URLs refuse new ones.
    pub(crate) fn is_refusing(&self) -> bool {
        // A peer that does not listen can still dial this member.
        let is_connected = self.senders.iter().any(StreamSender::is_up);
        !is_connected && self.picker.lock().all_refuse()
    }

    /// True if a link shows that the peer takes the bytes of an engine instead of Raft messages.
    #[inline]
    pub(crate) fn is_engine(&self) -> bool {
        self.senders.iter().any(|sender| sender.carries(Carries::Bytes))
    }

    /// A copy of the member for another core.
    pub(crate) fn moved(&self, transport: &TransportShared, core: Arc<CoreShared>) -> Self {
        let urls = self.picker.lock().urls().clone();
        let moved = Self::new(self.id, self.role, urls, transport, core, Some(self));
        moved.faults.take_over(&self.faults);
        moved
    }

    pub(crate) const fn sender(&self, kind: StreamKind) -> &StreamSender {
        &self.senders[kind as usize]
    }

    /// Notifies the core that a queue has messages, without waking it.
    pub(crate) fn post_dirty(&self, queue: Dirty) {
        let slot = self.slot.load(Ordering::Acquire);
        self.core.mailbox.push(CoreMessage::Dirty { slot, queue });
    }

    /// Like [`PeerShared::post_dirty`], but wakes the core.
    pub(crate) fn notify_core(&self, queue: Dirty) {
        self.post_dirty(queue);
        self.core.doorbell.ring();
    }

    /// Adds messages to a path with faults, on any thread, and returns those that the faults drop.
    pub(crate) fn hold(
        &self,
        path: MessagePath,
        now: Instant,
        messages: impl IntoIterator<Item = Frame>,
    ) -> Vec<Frame> {
        let dropped = self.faults.hold(path, now, messages);
        if self.faults.notifies_core() {
            self.notify_core(Dirty::Delayed);
        }
        dropped
    }

    /// True if one of the peer's URLs has this address, or a name that resolved to it at the last lookup.
    pub(crate) fn lives_at(&self, address: IpAddr, resolver: &Resolver) -> bool {
        let lives = |url: &PeerUrl| match url.port() {
            Some(_) => match url.host().parse::<IpAddr>() {
                // A dual-stack listener reports IPv4 addresses as mapped IPv6 ones.
                Ok(ip) => ip.to_canonical() == address.to_canonical(),
                Err(_) => resolver.was_at(url.host(), address),
            },
            // A unix socket: all its clients have the unspecified address.
            None => address.is_unspecified(),
        };
        self.picker.lock().urls().as_slice().iter().any(lives)
    }

    /// Empties a stream's queue, on any thread, and returns the number of its messages by class.
    pub(crate) fn drain(&self, kind: StreamKind) -> ClassCounts {
        let sender = self.sender(kind);
        let mut state = sender.state.claim();
        let lost = state.drain(&sender.queue);
        if state.leave() {
            self.notify_core(Dirty::Stream(kind));
        }
        lost
    }

    /// Counts dropped messages, which the caller reports to the observer.
    pub(crate) fn count_reported(&self, reason: DropReason, class: MessageClass, messages: usize) {
        self.drops.count_reported(reason, class, messages);
        self.metrics.dropped.count(reason, class, messages);
        if matches!(reason, DropReason::LaneFull(_)) {
            self.metrics.sent_failures.add(messages as u64);
        }
    }

    /// Only for the core, because it waits for a thread that holds an encoder's lock.
    pub(crate) fn stats(&self, round_trips: Option<RoundTrips>) -> PeerStats {
        let [msgapp, message] = self.senders.each_ref().map(StreamSender::stats);
        let dropped = self.drops.snapshot();
        let answer_times = self.answers.times();
        PeerStats { core: self.core.index, msgapp, message, dropped, round_trips, answer_times }
    }
}
