//! What the threads of one member share, and how they record what the transport reports.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

use raftring::{MemberId, Priority, Responder, StopHandle, Transport};

use crate::flow::{Flow, Signal};
use crate::history::{Close, CloseKind, Span, tick};
use crate::payload;
use crate::plan::{FlowId, Id, MemberSetup};
use crate::requests::Server;
use crate::world::World;

/// After `Step::SlowDown` this many inputs, or items of the busy branch, are slow.
const SLOW_ITEMS: usize = 16;

/// The engine's local input.
#[derive(Debug)]
pub(crate) enum Command {
    /// The engine looks at its backlogs and its pause.
    Wake,
    Stop,
    /// The busy branch has sent this, so it knows that an input is ready.
    Marker,
}

/// The state of a member from one start to the end of its stop.
pub(crate) struct Application {
    pub(crate) world: Arc<World>,
    pub(crate) setup: MemberSetup,
    pub(crate) server: Server,
    /// The next call of `Raft::process` panics.
    pub(crate) panics_next: AtomicBool,
    paused_until: Mutex<Instant>,
    slow_items: AtomicUsize,
    /// The closes whose handles have not completed.
    open_closes: AtomicUsize,
    /// The handle of a stop has completed.
    has_stopped: AtomicBool,
}

impl Application {
    pub(crate) fn new(world: Arc<World>, setup: MemberSetup) -> Arc<Self> {
        Arc::new(Self {
            world,
            setup,
            server: Server::default(),
            panics_next: AtomicBool::new(false),
            paused_until: Mutex::new(Instant::now()),
            slow_items: AtomicUsize::new(0),
            open_closes: AtomicUsize::new(0),
            has_stopped: AtomicBool::new(false),
        })
    }

    pub(crate) fn pause(&self, time: Duration) {
        *self.paused_until.lock().expect("no panic") = Instant::now() + time;
    }

    pub(crate) fn rest_of_pause(&self) -> Duration {
        self.paused_until.lock().expect("no panic").saturating_duration_since(Instant::now())
    }

    pub(crate) fn slow_down(&self) {
        self.slow_items.store(SLOW_ITEMS, SeqCst);
    }

    /// True if the next item is a slow one.
    pub(crate) fn take_slow_item(&self) -> bool {
        self.slow_items.try_update(SeqCst, SeqCst, |count| count.checked_sub(1)).is_ok()
    }

    /// Returns how many messages of a batch a callback on the cores accepts now.
    pub(crate) fn acceptable(&self, offered: usize) -> usize {
        if !self.rest_of_pause().is_zero() {
            return 0;
        }
        if self.take_slow_item() { offered / 2 } else { offered }
    }

    pub(crate) fn has_open_closes(&self) -> bool {
        self.open_closes.load(SeqCst) > 0
    }

    pub(crate) fn has_stopped(&self) -> bool {
        self.has_stopped.load(SeqCst)
    }

    /// Calls `close`. Another thread waits for the handle, and records the result.
    pub(crate) fn close(
        self: &Arc<Self>,
        kind: CloseKind,
        peer: Option<Id>,
        close: impl FnOnce() -> Option<StopHandle>,
    ) {
        self.open_closes.fetch_add(1, SeqCst);
        let began = tick();
        let handle = close();
        let call = Span::since(began);
        let this = Arc::clone(self);
        thread::spawn(move || {
            if let Some(handle) = handle {
                this.record_close(kind, peer, call, &handle);
            }
            this.open_closes.fetch_sub(1, SeqCst);
        });
    }

    fn record_close(&self, kind: CloseKind, peer: Option<Id>, call: Span, handle: &StopHandle) {
        let by = self.setup.id;
        if !handle.wait(self.world.setup.patience) {
            self.world.violate("a close completes", format!("{kind:?} by {by} at {call:?}"));
        }
        let close = Close { kind, by, peer, call, completed: tick(), is_delivered: handle.is_delivered() };
        self.world.note(format!("{close:?}"));
        self.world.history().closes.push(close);
        if kind == CloseKind::Stop {
            self.has_stopped.store(true, SeqCst);
        }
    }

    pub(crate) fn stop(self: &Arc<Self>, transport: &Transport) {
        self.close(CloseKind::Stop, None, || Some(transport.stop()));
    }

    pub(crate) fn serve(&self, from: MemberId, body: &[u8], responder: Responder) {
        self.server.serve(&self.world, from.0, self.setup.id, body, responder);
    }

    pub(crate) fn flow_to(&self, peer: MemberId, priority: Priority) -> &Flow {
        self.world.flow(FlowId { from: self.setup.id, to: peer.0, priority })
    }

    pub(crate) fn take_message(&self, from: MemberId, priority: Priority, bytes: &[u8]) {
        let flow = FlowId { from: from.0, to: self.setup.id, priority };
        match payload::decode(flow, bytes) {
            Some(number) => self.world.flow(flow).record_arrival(number),
            None => self.world.violate("a message arrives whole", format!("{flow:?}: {} bytes", bytes.len())),
        }
    }

    pub(crate) fn take_loss(&self, peer: MemberId, priority: Priority, call: Span) {
        let flow = self.flow_to(peer, priority);
        flow.record_loss(call);
        self.world.note(format!("Loss of {:?}, in {call:?}", flow.id));
        self.world.count("reports: Loss");
    }

    pub(crate) fn take_connected(&self, peer: MemberId, priority: Priority) {
        let flow = self.flow_to(peer, priority);
        flow.signal(Signal::Connected);
        self.world.note(format!("Connected of {:?}", flow.id));
    }
}
