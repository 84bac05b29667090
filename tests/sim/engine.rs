//! An engine that reads its links itself. It handles one input in each step, so its core can run between any two.

use std::cell::{Cell, RefCell};
use std::time::{Duration, Instant};

use bytes::Bytes;
use raftring::simulation::{Inputs, now};
use raftring::{Engine as _, Input, InputSender, PeerRequests, Peers, Priority, SendError};

use crate::application::{Application, takes};
use crate::chance::{count, ms, note, us};
use crate::host::{IDS, index_of};
use crate::ledger::{Awaited, ledger};
use crate::load::{Topic, of_body};
use crate::world::World;

/// The messages of an engine that blocks leave within this time, and the delay of its core.
pub(crate) const FLUSH_BOUND: Duration = ms(101);

/// The time to handle one input.
const STEP_TIME: Duration = us(2);

/// A blocked engine asks this often whether it may go on.
const BLOCK_TIME: Duration = ms(20);

/// What the engine does for a local input.
type Job = Box<dyn FnOnce(&World) + Send>;

pub(crate) struct Engine {
    member: usize,
    inputs: RefCell<Inputs<Job>>,
    sender: InputSender<Job>,
    pub(crate) peers: Peers,
    /// The time of the next step. It is `None` while the engine waits for input.
    due: Cell<Option<Instant>>,
    is_waiting: Cell<bool>,
    sent_at: Cell<Instant>,
}

impl Engine {
    pub(crate) fn new(member: usize, inputs: Inputs<Job>) -> Self {
        Self {
            member,
            sender: inputs.sender(),
            peers: inputs.peers(),
            inputs: RefCell::new(inputs),
            due: Cell::new(Some(now())),
            is_waiting: Cell::new(false),
            sent_at: Cell::new(now()),
        }
    }

    pub(crate) fn leases(&self) -> usize {
        self.inputs.borrow().leases()
    }

    pub(crate) fn post(&self, job: impl FnOnce(&World) + Send + 'static) {
        assert!(self.sender.try_send(Box::new(job)).is_ok(), "no run has so many local inputs");
    }

    pub(crate) fn send(&self, to: usize, priority: Priority, body: Bytes) {
        self.sent_at.set(now());
        let awaited = match self.peers.try_send(IDS[to], priority, body) {
            Ok(()) => return,
            Err(SendError::Full) => Awaited::Room,
            Err(SendError::NotConnected | SendError::NoLink) => Awaited::Connected,
            Err(error) => return assert!(self.peers.transport().is_stopped(), "{error}"),
        };
        ledger(|ledger| ledger.awaited.insert(([self.member, to], priority, awaited)));
    }

    /// A socket may have become readable.
    pub(crate) fn wake(&self) {
        if self.due.get().is_none() {
            self.due.set(Some(now() + STEP_TIME));
        }
    }

    pub(crate) fn due(&self) -> Option<Instant> {
        let inputs = self.inputs.borrow();
        if inputs.is_woken() || inputs.is_flusher_woken() {
            self.wake();
        }
        self.due.get()
    }

    /// The engine blocks while it has no appetite for bulk messages.
    pub(crate) fn step(&self, world: &World) {
        if self.is_waiting.take() {
            self.inputs.borrow().end_wait();
        }
        if !takes(self.member, Topic::Bytes(Priority::Bulk)) {
            return self.block(world);
        }
        self.due.set(Some(now() + STEP_TIME));
        if let Some(input) = self.try_receive() {
            if matches!(input, Input::Stopped) {
                self.due.set(Some(now() + BLOCK_TIME));
            }
            return self.handle(input, Some(world));
        }
        let inputs = self.inputs.borrow();
        self.is_waiting.set(true);
        if inputs.begin_wait() {
            self.due.set(None);
            inputs.yield_now();
            world.check_core_is_woken(self.member);
        }
    }

    /// The engine has not flushed, and blocks its whole runtime.
    fn block(&self, world: &World) {
        count("steps of a blocked engine", 1);
        self.due.set(Some(now() + BLOCK_TIME));
        if now() > self.sent_at.get() + FLUSH_BOUND + world.plan.wake_delay {
            world.check_core_is_woken(self.member);
        }
    }

    fn try_receive(&self) -> Option<Input<Job>> {
        let before = self.leases();
        let input = self.inputs.borrow_mut().try_receive();
        count("leases that an engine has got", self.leases().saturating_sub(before));
        count("leases that have ended", before.saturating_sub(self.leases()));
        input
    }

    /// Takes the input that is left after the transport has stopped.
    pub(crate) fn finish(&self) {
        loop {
            match self.try_receive().expect("a stopped transport always has input") {
                Input::Stopped => return,
                input => self.handle(input, None),
            }
        }
    }

    fn handle(&self, input: Input<Job>, world: Option<&World>) {
        let application = Application { member: self.member, group: None };
        let pair_to = |peer| [self.member, index_of(peer).expect("it is a member")];
        match input {
            Input::Message { from, priority, bytes } => {
                let [to, from] = pair_to(from);
                ledger(|ledger| ledger.deliver([from, to], Some(Topic::Bytes(priority)), &of_body(&bytes)));
            }
            Input::Request { from, body, responder } => application.serve(from, body, responder),
            Input::Connected { peer, priority } => application.report_connected(peer, priority),
            Input::Loss { peer, priority } => {
                note("inputs of losses", (pair_to(peer), priority));
                application.report_loss(peer, priority);
            }
            Input::Room { peer, priority } => {
                note("inputs of room", (pair_to(peer), priority));
                ledger(|ledger| ledger.awaited.remove(&(pair_to(peer), priority, Awaited::Room)));
            }
            Input::Local(job) => {
                if let Some(world) = world.filter(|_| !self.peers.transport().is_stopped()) {
                    job(world);
                }
            }
            _ => {}
        }
    }
}
