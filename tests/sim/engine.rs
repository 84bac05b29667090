//! An engine that reads its links itself. It handles one input in each step, so its core can run between any two.

use std::cell::{Cell, RefCell};
use std::sync::mpsc::TryRecvError;
use std::task::Poll;
use std::time::{Duration, Instant};

use bytes::Bytes;
use raftring::internals::simulation::now;
use raftring::{Config, Cores, Engine as _, Input, InputSender, PeerRequests, Peers, Priority, SendError};

use crate::application::{Application, takes};
use crate::chance::{count, ms, note, us};
use crate::ledger::{Awaited, ledger};
use crate::load::{Topic, of_body};
use crate::node::{IDS, index_of};
use crate::plan::Face;
use crate::waits::Waits;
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
    pub(crate) waits: RefCell<Waits<Job>>,
    sender: InputSender<Job>,
    pub(crate) peers: Peers,
    /// The time of the next step. It is `None` while the engine waits for input.
    due: Cell<Option<Instant>>,
    /// A socket has had an event since the last wait, which ends the next one.
    has_event: Cell<bool>,
    sent_at: Cell<Instant>,
}

impl Engine {
    pub(crate) fn start(member: usize, config: Config, cores: &Cores, face: Face) -> Self {
        let (peers, sender, waits) = Waits::start(config, cores, face);
        Self {
            member,
            sender,
            peers,
            waits: RefCell::new(waits),
            due: Cell::new(Some(now())),
            has_event: Cell::new(false),
            sent_at: Cell::new(now()),
        }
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
        self.has_event.set(true);
    }

    pub(crate) fn due(&self) -> Option<Instant> {
        let waits = self.waits.borrow();
        if self.due.get().is_none()
            && (self.has_event.take() || waits.woken.is_set() || waits.has_other_tasks())
        {
            self.due.set(Some(now() + STEP_TIME));
        }
        self.due.get()
    }

    /// The engine blocks while it has no appetite for bulk messages.
    pub(crate) fn step(&self, world: &World) {
        let mut waits = self.waits.borrow_mut();
        if !takes(self.member, Topic::Bytes(Priority::Bulk)) {
            waits.cancel();
            return self.block(world);
        }
        if world.plan.strikes(world.plan.cancel) {
            count("cancelled waits", 1);
            waits.cancel();
        }
        let Poll::Ready(input) = waits.poll() else {
            self.due.set(None);
            waits.run_other_tasks();
            return world.check_core_is_woken(self.member);
        };
        drop(waits);
        self.due.set(Some(now() + if input.is_some() { STEP_TIME } else { BLOCK_TIME }));
        if let Some(input) = input {
            self.handle(input, Some(world));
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

    /// Takes the input that is left after the transport has stopped.
    pub(crate) fn finish(&self) {
        loop {
            let input = self.waits.borrow_mut().try_recv();
            match input {
                Ok(input) => self.handle(input, None),
                Err(TryRecvError::Disconnected) => return,
                Err(TryRecvError::Empty) => panic!("a stopped transport always has input"),
            }
        }
    }

    fn handle(&self, input: Input<Job>, world: Option<&World>) {
        let application = Application { member: self.member, group: None };
        let pair_to = |peer| [self.member, index_of(peer).expect("it is a member")];
        if let Input::Message { from, bytes: body, .. } | Input::Request { from, body, .. } = &input {
            let [to, from] = pair_to(*from);
            ledger(|ledger| ledger.check_process([from, to], &of_body(body)));
        }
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
            Input::Unreachable { peer, reason } => {
                note("inputs of unreachable peers", (pair_to(peer), reason))
            }
            Input::Restarted { peer } => {
                assert!(crate::chance::tally().contains_key("restarts"), "{peer} has not restarted");
                let [to, from] = pair_to(peer);
                note("inputs of restarts", [to, from]);
                ledger(|ledger| ledger.report_restart([from, to]));
            }
            Input::Removed { .. } | Input::DuplicateId { .. } => {
                panic!("no process of this world is shut out")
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
