//! A transport without threads, sockets or a clock, for the simulator in `tests/sim/`.
//!
//! A [`Member`] has a real [`Transport`] and a real core. The caller is all of its threads: it calls the transport as a thread of the
//! application would, and runs a turn of the core at [`Member::wakes_at`]. The time is that of the current thread.

#![allow(missing_docs, missing_debug_implementations, reason = "only the simulator uses this")]

mod inputs;

use std::cell::{Cell, RefCell};
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Wake, Waker};
use std::time::{Duration, Instant};

pub use self::inputs::{Face, Inputs};
use crate::buf::Pool;
use crate::cores::Cores;
use crate::id::MemberId;
use crate::peer::context::TransportContext;
use crate::peer::simulated::until;
pub use crate::peer::simulated::{Connection, Peer, Socket};
use crate::runtime::clock::SIMULATED;
use crate::runtime::core::{BoxedTask, Core};
use crate::sync::Spin;
use crate::transport::Transport;

/// The simulated time. The first call stops the clock of this thread.
pub fn now() -> Instant {
    advance(Duration::ZERO, 0)
}

/// Lets time pass, in which the kernel preempts this thread so often. Returns the new time.
pub fn advance(time: Duration, preemptions: u64) -> Instant {
    let (before, count) = SIMULATED.get().unwrap_or_else(|| (Instant::now(), 0));
    SIMULATED.set(Some((before + time, count + preemptions)));
    before + time
}

pub struct Member {
    pub transport: Transport,
    context: Rc<TransportContext>,
    tasks: RefCell<Vec<(BoxedTask, Arc<Woken>)>>,
}

/// Remembers that a task or a thread was woken.
#[derive(Default)]
struct Woken(AtomicBool);

impl Woken {
    fn is_set(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }

    fn take(&self) -> bool {
        self.0.swap(false, Ordering::Relaxed)
    }
}

impl Wake for Woken {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::Relaxed);
    }
}

impl Member {
    /// `start` starts a transport that does not listen.
    pub fn start(queued_bytes_max: Option<usize>, start: impl FnOnce(&Cores) -> Transport) -> Self {
        now();
        let cores = Cores::simulated(queued_bytes_max).expect("the process has descriptors left");
        let core = Core::new(Arc::clone(&cores.all()[0]), Spin::Never);
        Core::replace_current(Weak::new());
        core.spawned.replace(Some(Vec::new()));
        let transport = start(&cores);
        let context = TransportContext {
            core,
            shared: Arc::clone(&transport.shared),
            cores,
            deadlines: Rc::default(),
            stopping: Cell::new(false),
            tasks: Rc::default(),
            batches: Default::default(),
        };
        Self { transport, context: Rc::new(context), tasks: RefCell::default() }
    }

    /// Call this before the first turn.
    pub fn add_peer(&self, id: MemberId, urls: &[String], first_request: u64) -> Rc<Peer> {
        self.transport.add_peer(id, urls).expect("the peer is valid");
        // These messages would start the tasks that need sockets.
        self.context.core.shared.mailbox.take(&mut Vec::new());
        let shared = self.transport.shared.peer(id).expect("it was added");
        shared.requests.number_from(first_request);
        Peer::start(&self.context, shared)
    }

    pub fn pool(&self) -> Pool {
        self.context.core.pool.clone()
    }

    pub fn spawn(&self, task: impl Future<Output = ()> + 'static) {
        self.context.spawn("simulated task", task);
    }

    /// Waits for a condition, which each turn checks.
    pub async fn until(&self, is_over: impl FnMut() -> bool) {
        until(&self.context.core, is_over).await;
    }

    /// When the core has its next turn, unless a socket wakes it earlier.
    pub fn wakes_at(&self) -> Instant {
        let core = &self.context.core.shared;
        core.wake_timer.fires_at().filter(|_| core.doorbell.is_asleep()).unwrap_or_else(now)
    }

    /// Runs one turn of the core, in which `application` is the first task.
    pub fn turn(&self, application: impl FnOnce()) {
        let core = &self.context.core;
        let outer = Core::replace_current(Rc::downgrade(core));
        if core.shared.wake_timer.fires_at().is_some_and(|at| at <= now()) {
            core.shared.wake_timer.clear();
        }
        core.awake();
        core.write_slice();
        let has_worked = core.turn(&mut Vec::new());
        // From here on, `Core::awake` and the doorbell ask for another turn.
        let may_sleep = !has_worked && core.prepare_sleep();
        application();
        core.pollers.wake();
        if self.poll_tasks() || !may_sleep {
            core.awake();
        }
        Core::replace_current(outer);
    }

    /// Polls the tasks that are new or woken. Returns true if a task was woken meanwhile.
    fn poll_tasks(&self) -> bool {
        let spawned = self.context.core.spawned.replace(Some(Vec::new())).unwrap_or_default();
        let mut tasks = self.tasks.borrow_mut();
        tasks.extend(spawned.into_iter().map(|task| (task, Arc::new(Woken(AtomicBool::new(true))))));
        tasks.retain_mut(|(task, woken)| {
            if !woken.take() {
                return true;
            }
            let waker = Waker::from(Arc::clone(woken));
            task.as_mut().poll(&mut Context::from_waker(&waker)).is_pending()
        });
        let has_new = self.context.core.spawned.borrow().iter().any(|spawned| !spawned.is_empty());
        has_new || tasks.iter().any(|(_, woken)| woken.is_set())
    }

    /// The process exits: drops the tasks and the peers, which refer to the member.
    pub fn exit(&self) {
        let core = &self.context.core;
        self.tasks.take();
        core.spawned.replace(Some(Vec::new()));
        for slot in 0..core.free_slot() {
            core.remove_service(slot);
        }
        core.shared.mailbox.close();
    }
}
