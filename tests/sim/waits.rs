//! How an engine gets its input: the simulator is the thread's kernel, or the task's runtime.

use std::cell::RefCell;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::mpsc::TryRecvError;
use std::task::{Context, Poll, Waker};

use raftring::internals::simulation::{ThreadInputs, Woken, start_task};
use raftring::{Config, Cores, Input, InputSender, Peers, TokioInputs};

use crate::plan::Face;

type Task<T> = Pin<Box<dyn Future<Output = T>>>;

pub(crate) struct Waits<T> {
    on: On<T>,
    /// The engine's input queue, or its own yield, has woken it.
    pub(crate) woken: Arc<Woken>,
}

enum On<T> {
    Thread {
        inputs: Box<ThreadInputs<T>>,
        /// During a wait, true if the thread sleeps.
        is_asleep: Option<bool>,
    },
    Task {
        inputs: Rc<RefCell<TokioInputs<T>>>,
        /// The call of `recv` that is pending.
        call: Option<Task<Option<Input<T>>>>,
        flusher: Task<()>,
        flusher_woken: Arc<Woken>,
    },
}

impl<T: Send + 'static> Waits<T> {
    pub(crate) fn start(config: Config, cores: &Cores, face: Face) -> (Peers, InputSender<T>, Self) {
        let woken = Arc::<Woken>::default();
        if face == Face::Thread {
            let (peers, inputs) = ThreadInputs::start(config, cores, Arc::clone(&woken).into());
            return (
                peers,
                inputs.0.sender(),
                Self { on: On::Thread { inputs: Box::new(inputs), is_asleep: None }, woken },
            );
        }
        let (peers, inputs, flusher) = start_task(config, cores);
        let sender = inputs.sender();
        let flusher_woken = Arc::<Woken>::default();
        Waker::from(Arc::clone(&flusher_woken)).wake();
        let on = On::Task { inputs: Rc::new(inputs.into()), call: None, flusher, flusher_woken };
        (peers, sender, Self { on, woken })
    }

    /// Runs `recv` until it returns, or waits. The engine is woken if it must not sleep.
    #[expect(clippy::await_holding_refcell_ref, reason = "the call is the only user of the inputs")]
    pub(crate) fn poll(&mut self) -> Poll<Option<Input<T>>> {
        self.woken.take();
        let waker = Waker::from(Arc::clone(&self.woken));
        match &mut self.on {
            On::Thread { inputs, is_asleep } => {
                is_asleep.take().inspect(|_| inputs.end_wait());
                if let Poll::Ready(input) = inputs.poll() {
                    return Poll::Ready(input);
                }
                if !*is_asleep.insert(inputs.begin_wait()) {
                    waker.wake();
                }
                Poll::Pending
            }
            On::Task { inputs, call, .. } => {
                let inputs = Rc::clone(inputs);
                let receive = || Box::pin(async move { inputs.borrow_mut().recv().await }) as _;
                let polled = call.get_or_insert_with(receive).as_mut().poll(&mut Context::from_waker(&waker));
                call.take_if(|_| polled.is_ready());
                polled
            }
        }
    }

    /// The engine does something else, as after a timeout or in another branch of a `select!`.
    pub(crate) fn cancel(&mut self) {
        match &mut self.on {
            On::Thread { inputs, is_asleep } => _ = is_asleep.take().map(|_| inputs.end_wait()),
            On::Task { call, .. } => *call = None,
        }
    }

    pub(crate) fn try_recv(&mut self) -> Result<Input<T>, TryRecvError> {
        self.cancel();
        match &mut self.on {
            On::Thread { inputs, .. } => inputs.0.try_recv(),
            On::Task { inputs, .. } => inputs.borrow_mut().try_recv(),
        }
    }

    pub(crate) fn has_other_tasks(&self) -> bool {
        matches!(&self.on, On::Task { flusher_woken, .. } if flusher_woken.is_set())
    }

    /// The engine's task is suspended, so its runtime runs the others.
    pub(crate) fn run_other_tasks(&mut self) {
        let On::Task { flusher, flusher_woken, .. } = &mut self.on else { return };
        let waker = Waker::from(Arc::clone(flusher_woken));
        while flusher_woken.take() {
            assert!(flusher.as_mut().poll(&mut Context::from_waker(&waker)).is_pending());
        }
    }
}
