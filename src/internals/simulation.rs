//! What the simulator in `tests/sim/` needs to run a transport without threads, sockets or a clock.
//!
//! A [`Member`] has a real [`Transport`] and a real core. The caller is its kernel and all of its threads: it calls the transport as a
//! thread of the application would, and runs a turn of the core at [`Member::wakes_at`]. The time is that of the current thread.

#![allow(missing_docs, missing_debug_implementations, reason = "only the simulator uses this")]

use std::cell::RefCell;
use std::net::SocketAddr;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};
use std::time::{Duration, Instant};

use crate::buf::Pool;
use crate::config::Config;
use crate::cores::Cores;
use crate::data_path::measure::stats::PeerStats;
use crate::id::MemberId;
use crate::inputs::ready::ReadyInputs;
#[cfg(feature = "tokio")]
use crate::inputs::task::{TokioInputs, flush};
use crate::inputs::{Input, Inputs, Peers};
use crate::net::conn::SocketHandle;
use crate::peer::Peer;
use crate::proto::codec::StreamKind;
use crate::runtime::clock::SIMULATED;
use crate::runtime::core::Core;
use crate::runtime::driver::BoxedTask;
use crate::runtime::driver::Socket;
use crate::runtime::driver::stand_in::SIMULATED_KERNEL;
pub use crate::runtime::driver::stand_in::{SimulatedKernel, SimulatedSocket};
use crate::server::endpoint::Endpoint;
use crate::server::serve;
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

/// Remembers that a task or a thread was woken.
#[derive(Default)]
pub struct Woken(AtomicBool);

impl Woken {
    pub fn is_set(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }

    pub fn take(&self) -> bool {
        self.0.swap(false, Ordering::Relaxed)
    }
}

impl Wake for Woken {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::Relaxed);
    }
}

fn start_ready<T: Send + 'static>(config: Config, cores: &Cores) -> ReadyInputs<T> {
    let start = |config, application| Transport::start_valid(config, cores, application);
    ReadyInputs::start_with(config, start).expect("the settings are valid")
}

/// Also returns the task that flushes, which the caller polls.
#[cfg(feature = "tokio")]
pub fn start_task<T: Send + 'static>(config: Config, cores: &Cores) -> (Peers, TokioInputs<T>, BoxedTask) {
    let (peers, inputs) = TokioInputs::new(start_ready(config, cores));
    (peers.clone(), inputs, Box::pin(flush(peers, 0)))
}

/// The steps of [`Inputs::recv`], between which the caller sleeps.
pub struct ThreadInputs<T>(pub Inputs<T>);

impl<T: Send + 'static> ThreadInputs<T> {
    pub fn start(config: Config, cores: &Cores, waker: Waker) -> (Peers, Self) {
        let (peers, inputs) = Inputs::new(start_ready(config, cores)).expect("an epoll opens");
        inputs.ready.set_waker(waker);
        (peers, Self(inputs))
    }

    pub fn poll(&mut self) -> Poll<Option<Input<T>>> {
        if self.0.poll_input(now(), false) { Poll::Ready(self.0.ready.next()) } else { Poll::Pending }
    }

    pub fn begin_wait(&self) -> bool {
        self.0.begin_wait()
    }

    pub fn end_wait(&mut self) {
        self.0.wait(Duration::ZERO);
    }
}

/// The state of one stream. The connections are named by [`SimulatedSocket::id`].
#[derive(Clone, Copy, Debug, Default)]
pub struct StreamState {
    pub written: Option<usize>,
    pub read: Option<usize>,
    pub awaits_credit: bool,
}

pub struct Member {
    pub transport: Transport,
    core: Rc<Core>,
    tasks: RefCell<Vec<(BoxedTask, Arc<Woken>)>>,
}

impl Member {
    /// `start` starts a transport that does not listen.
    pub fn start(
        kernel: SimulatedKernel,
        queued_bytes_max: Option<usize>,
        start: impl FnOnce(&Cores) -> Transport,
    ) -> Self {
        now();
        SIMULATED_KERNEL.set(Some(kernel));
        let cores = Cores::simulated(queued_bytes_max).expect("the process has descriptors left");
        let core = Core::new(Arc::clone(&cores.all()[0]), Spin::Never);
        Core::replace_current(Weak::new());
        core.spawned.replace(Some(Vec::new()));
        Self { transport: start(&cores), core, tasks: RefCell::default() }
    }

    /// Serves a connection, as the listener does. Call this in a turn.
    pub fn accept(&self, socket: Arc<dyn SimulatedSocket>, remote: SocketAddr) {
        if let Some(endpoint) = Endpoint::on(&self.core, &self.transport.shared) {
            let socket = Socket::simulated(socket).expect("the process has descriptors left");
            serve::start(&endpoint, socket, remote, false);
        }
    }

    /// Returns `None` unless the member has this peer.
    pub fn stats(&self, id: MemberId) -> Option<PeerStats> {
        let shared = self.transport.shared.peer(id)?;
        Some(shared.stats(Peer::on(&self.core, &shared).and_then(|peer| peer.context.round_trips())))
    }

    /// Returns `None` unless this peer runs on the core.
    pub fn stream(&self, id: MemberId, kind: StreamKind) -> Option<StreamState> {
        let peer = Peer::on(&self.core, &self.transport.shared.peer(id)?)?;
        let id_of = |socket: Rc<SocketHandle>| {
            socket.descriptor.with(|socket| Ok(socket.stand_in.get().map(SimulatedSocket::id))).ok()?
        };
        let state = peer.context.shared.sender(kind).state.try_lock();
        Some(StreamState {
            written: peer.writer(kind).socket().and_then(id_of),
            read: peer.dialer(kind).socket().and_then(id_of),
            awaits_credit: state.is_some_and(|state| state.writer.awaits_credit()),
        })
    }

    pub fn pool(&self) -> Pool {
        self.core.pool.clone()
    }

    /// When the core has its next turn, unless a socket wakes it earlier.
    pub fn wakes_at(&self) -> Instant {
        let core = &self.core.shared;
        core.wake_timer.fires_at().filter(|_| core.doorbell.is_asleep()).unwrap_or_else(now)
    }

    /// Runs one turn of the core, in which `application` is the first task.
    pub fn turn(&self, application: impl FnOnce()) {
        let core = &self.core;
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
        if self.poll_tasks() || !may_sleep {
            core.awake();
        }
        Core::replace_current(outer);
    }

    /// Polls the tasks that are new or woken. Returns true if a task was woken meanwhile.
    fn poll_tasks(&self) -> bool {
        let spawned = self.core.spawned.replace(Some(Vec::new())).unwrap_or_default();
        let mut tasks = self.tasks.borrow_mut();
        tasks.extend(spawned.into_iter().map(|task| (task, Arc::new(Woken(AtomicBool::new(true))))));
        tasks.retain_mut(|(task, woken)| {
            if !woken.take() {
                return true;
            }
            let waker = Waker::from(Arc::clone(woken));
            task.as_mut().poll(&mut Context::from_waker(&waker)).is_pending()
        });
        let has_new = self.core.spawned.borrow().iter().any(|spawned| !spawned.is_empty());
        has_new || tasks.iter().any(|(_, woken)| woken.is_set())
    }

    /// The process exits: drops the tasks and the peers, which refer to the member.
    pub fn exit(&self) {
        let core = &self.core;
        core.has_ended.set(true);
        self.tasks.take();
        core.spawned.replace(Some(Vec::new()));
        core.remove_all_services();
        core.shared.mailbox.close();
    }
}
