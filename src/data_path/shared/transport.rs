//! The part of a transport that all threads share.

use std::collections::VecDeque;
use std::net::{IpAddr, SocketAddr};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, RwLockReadGuard};
use std::time::Instant;

use bytes::Bytes;

use crate::data_path::receive::application::Application;
use crate::data_path::send::drop_policy::drain;
use crate::data_path::send::stream::Drained;
use crate::data_path::shared::faults::MessagePath;
use crate::data_path::shared::groups::Groups;
use crate::data_path::shared::peer::PeerShared;
use crate::data_path::shared::peer_table::{PeerTable, Peers, PeersMut};
use arc_swap::ArcSwap;

use crate::config::Config;
use crate::cores::Cores;
use crate::event::{DropReason, Event, RejectReason, TransportId};
use crate::id::MemberId;
use crate::metrics::{Metrics, PeerMetrics};
use crate::net::resolve::Resolver;
use crate::net::tls::Credentials;
use crate::proto::answers::SlowFollowers;
use crate::proto::codec::StreamKind;
use crate::proto::fault::{Injection, InjectionId};
use crate::proto::handshake::Identity;
use crate::proto::probe::WallTime;
use crate::proto::remotes::Remotes;
use crate::proto::shut_out::ShutOut;
use crate::proto::stats::Leadership;
use crate::raftpb::{ClassCounts, MessageClass};
use crate::requests::Responder;
use crate::runtime::core::Core;
use crate::runtime::helpers::Helpers;
use crate::runtime::message::{CoreShared, Dirty};
use crate::sync::Mutex;
use crate::transfer::{CompletionGuard, Incoming};

pub(crate) struct TransportShared {
    pub(crate) config: Config,
    pub(crate) credentials: Option<Credentials>,
    pub(crate) own: ArcSwap<Identity>,
    pub(crate) application: Application,
    /// The result of each call of `Transport::stop`.
    pub(crate) first_stop: std::sync::OnceLock<crate::runtime::stop::StopHandle>,
    pub(crate) epoch: Instant,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) groups: Groups,
    /// A random number, by which other members recognise a restart.
    pub(crate) start: u64,
    pub(crate) peers: PeerTable,
    pub(crate) removed: Mutex<ShutOut>,
    pub(crate) cores: Box<[Arc<CoreShared>]>,
    /// Keeps the threads of the cores running. `None` after the transport was stopped.
    pub(crate) alive: Mutex<Option<Cores>>,
    /// The slot of the endpoint on each core; `usize::MAX` before it is started.
    pub(crate) slots: Box<[AtomicUsize]>,
    pub(crate) injections: Mutex<Injections>,
    /// The listen addresses, without unix sockets.
    pub(crate) local_addrs: Box<[SocketAddr]>,
    pub(crate) started: WallTime,
    pub(crate) leadership: Mutex<Leadership>,
    pub(crate) slow_followers: Mutex<SlowFollowers>,
    pub(crate) remotes: Mutex<Remotes<Arc<PeerShared>>>,
    pub(crate) incoming: Incoming,
}

/// The injected faults that have not been removed, in order.
#[derive(Debug, Default)]
pub(crate) struct Injections {
    pub(crate) all: Vec<Injected>,
    pub(crate) next: u64,
}

#[derive(Clone, Debug)]
pub(crate) struct Injected {
    pub(crate) id: InjectionId,
    pub(crate) injection: Arc<Injection>,
    pub(crate) count: Arc<AtomicU64>,
}

impl TransportShared {
    /// Passes an event to the observer, on any thread. If that panics, the panic is counted and otherwise ignored.
    pub(crate) fn observe(&self, event: &Event) {
        let transport = TransportId { member: self.config.id, cluster: self.config.cluster_id };
        if !transport.notify(&*self.config.observer, event) {
            self.count_panic();
        }
    }

    /// Runs code that calls the application, and reports a panic. Returns false after one.
    pub(crate) fn guard(&self, task: &'static str, call: impl FnOnce()) -> bool {
        let has_returned = catch_unwind(AssertUnwindSafe(call)).is_ok();
        if !has_returned {
            self.count_panic();
            self.observe(&Event::Panicked { task });
        }
        has_returned
    }

    pub(crate) fn count_panic(&self) {
        match Core::current() {
            Some(core) => core.count(|stats| stats.panics += 1),
            None => self.cores[0].count_foreign_panic(),
        }
    }

    /// Reports received messages that are not passed to the application.
    #[cold]
    pub(crate) fn report_rejected(
        &self,
        peer: MemberId,
        metrics: &PeerMetrics,
        counts: ClassCounts,
        reason: RejectReason,
    ) {
        for (class, messages) in counts.iter() {
            metrics.rejected.count(reason, class, messages);
            if reason == RejectReason::HostFull {
                metrics.received_failures.add(messages as u64);
            }
            self.observe(&Event::Rejected { peer, class, messages, reason });
        }
    }

    /// Passes a request to the application's handler. Without one the request is refused.
    pub(crate) fn serve(&self, from: MemberId, kind: StreamKind, body: Bytes, responder: Responder) {
        if let Some(engine) = self.application.reading_engine() {
            engine.post_request(from, kind.into(), body, responder);
        } else if let Some(requests) = &self.config.requests {
            requests.serve(from, body, responder);
        }
    }

    pub(crate) fn is_id_removed(&self, id: MemberId) -> bool {
        self.application
            .raft()
            .map_or_else(|| self.removed.lock().contains(id), |raft| raft.is_id_removed(id))
    }

    pub(crate) fn peers(&self) -> RwLockReadGuard<'_, Peers> {
        self.peers.read()
    }

    pub(crate) fn peers_mut(&self) -> PeersMut<'_> {
        self.peers.write()
    }

    #[inline]
    pub(crate) fn peer(&self, id: MemberId) -> Option<Arc<PeerShared>> {
        self.peers().get(&id).cloned()
    }

    /// Returns the helper threads for snapshot files, or `None` after the transport was stopped.
    pub(crate) fn file_helpers(&self) -> Option<Arc<Helpers>> {
        let alive = self.alive.lock();
        alive.as_ref().map(|cores| cores.snapshots().helpers(self.config.snapshot_low_priority))
    }

    pub(crate) fn is_member_address(&self, address: IpAddr, resolver: &Resolver) -> bool {
        self.peers().values().any(|peer| peer.lives_at(address, resolver))
    }

    /// Reports that the last messages of this stream may be lost. Only an engine has a call for that.
    pub(crate) fn report_loss(&self, peer: &PeerShared, kind: StreamKind) {
        let report = peer.sender(kind).account.report();
        if let Some(engine) = self.application.reading_engine() {
            return engine.post_loss(peer.id, kind.into(), report);
        }
        if let Some(engine) = self.application.engine() {
            self.guard("report_loss", || engine.report_loss(peer.id, kind.into()));
        }
        report.mark_taken();
    }

    /// A queue has refused a message of an engine, which now waits for room.
    pub(crate) fn ask_for_room(&self, peer: &PeerShared, kind: StreamKind) {
        // The queue may have drained since, so the core checks it once now.
        if peer.sender(kind).want_room() {
            peer.notify_core(Dirty::Stream(kind));
        }
        if peer.has_ended() {
            self.report_room(peer, kind, Drained::Any);
        }
    }

    /// Wakes the engine and the tasks that wait for room in this queue, if it has drained so far.
    #[inline]
    pub(crate) fn report_room(&self, peer: &PeerShared, kind: StreamKind, drained: Drained) {
        if let Some(engine) = self.application.reading_engine()
            && peer.sender(kind).take_room(drained)
        {
            peer.awaited.room[kind as usize].complete(Ok(()));
            engine.report_room(peer.id, kind.into());
        }
    }

    /// Reports lost snapshots to raft, on the member's core, because `send` must not call back into the application.
    pub(crate) fn report_snapshots_lost(&self, core: &CoreShared, id: MemberId, count: usize) {
        for _ in 0..count {
            // The guard reports a failure on drop, even if a stopped core drops it.
            let lost = CompletionGuard::new(self.application.raft(), id, 0, None);
            core.run(move |_| drop(lost));
        }
    }

    /// Discards what a stopped peer has not sent. Each peer ends here once: after its last task, or instead of its start.
    pub(crate) fn end_peer(&self, peer: &PeerShared) {
        let has_ended = peer.has_ended.swap(true, Ordering::SeqCst);
        debug_assert!(!has_ended, "a peer ends once");
        for sender in &peer.senders {
            debug_assert!(!sender.is_up(), "a peer without tasks has no connection");
            sender.stop_awaiting_link();
        }
        self.guard("stop", || self.report_unsent(peer));
        self.metrics.note_ended(peer.id);
        let after_end = peer.after_end.lock().take();
        after_end.into_iter().for_each(|after_end| after_end(peer));
    }

    /// Runs [`TransportShared::report_unsent`] on the peer's core, or immediately if that core has stopped.
    pub(crate) fn report_unsent_later(self: &Arc<Self>, peer: &Arc<PeerShared>) {
        let report = ReportOnDrop(Arc::clone(self), Arc::clone(peer));
        peer.core.run(move |_| drop(report));
    }

    /// Reports the messages that are left of a peer which has ended.
    fn report_unsent(&self, peer: &PeerShared) {
        debug_assert!(peer.has_ended(), "only the end of a close discards");
        let of_stream = |kind| (peer.drain(kind), DropReason::Stopped);
        let in_queues = StreamKind::ALL.into_iter().map(of_stream);
        let to_post = (drain(&peer.pipeline, VecDeque::new()), DropReason::Stopped);
        let injected = peer.faults.drain(MessagePath::Sent);
        let held_back = (injected.iter().collect::<ClassCounts>(), DropReason::Injected);
        let snapshots = to_post.0.get(MessageClass::Snapshot) + held_back.0.get(MessageClass::Snapshot);
        self.report_snapshots_lost(&peer.core, peer.id, snapshots);
        let dropped = peer.drops.take();
        let dropped = dropped.own.into_iter().chain(dropped.of_others);
        for (counts, reason) in dropped.chain(in_queues).chain([to_post, held_back]) {
            for (class, messages) in counts.iter() {
                peer.count_reported(reason, class, messages);
                self.observe(&Event::Dropped { peer: peer.id, class, messages, reason });
            }
        }
        for kind in StreamKind::ALL {
            self.report_room(peer, kind, Drained::Any);
        }
    }
}

struct ReportOnDrop(Arc<TransportShared>, Arc<PeerShared>);

impl Drop for ReportOnDrop {
    fn drop(&mut self) {
        self.0.report_unsent(&self.1);
    }
}
