//! The application of a member: it takes each kind of input, sends the backlogs of its flows, and records both.

use std::future::{poll_fn, ready};
use std::pin::pin;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

use raftring::{
    Bytes, Engine, Input, Inputs, MemberId, Peers, Priority, Responder, SendError, StopHandle, TokioInputs,
    Transport,
};
use raftring_testkit::PATIENCE;

use crate::flow::{Attempt, Flow, Signal};
use crate::history::{Close, CloseKind, Span, Tick, tick};
use crate::payload;
use crate::plan::{FlowId, Id, MemberSetup, Sender, ms};
use crate::requests::Server;
use crate::world::World;

/// A sender looks this often for a new backlog.
const SENDER_POLL: Duration = ms(1);

/// After `Step::SlowDown` this many inputs, or items of the busy branch, are slow.
const SLOW_ITEMS: usize = 16;

/// A slow item of the busy branch lasts longer than the time after which `receive` yields.
const SLOW_ITEM_TIME: Duration = ms(12);

/// A biased `select!` lets no item of its second branch pass a ready channel. `receive` may also yield to the runtime.
const OVERTAKING_ITEMS_MAX: usize = 8;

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
            paused_until: Mutex::new(Instant::now()),
            slow_items: AtomicUsize::new(0),
            open_closes: AtomicUsize::new(0),
            has_stopped: AtomicBool::new(false),
        })
    }

    pub(crate) fn pause(&self, time: Duration) {
        *self.paused_until.lock().expect("no panic") = Instant::now() + time;
    }

    fn rest_of_pause(&self) -> Duration {
        self.paused_until.lock().expect("no panic").saturating_duration_since(Instant::now())
    }

    pub(crate) fn slow_down(&self) {
        self.slow_items.store(SLOW_ITEMS, SeqCst);
    }

    /// True if the next item is a slow one.
    fn take_slow_item(&self) -> bool {
        self.slow_items.fetch_update(SeqCst, SeqCst, |count| count.checked_sub(1)).is_ok()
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
        if !handle.wait(PATIENCE) {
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

    fn flow_to(&self, peer: MemberId, priority: Priority) -> &Flow {
        self.world.flow(FlowId { from: self.setup.id, to: peer.0, priority })
    }

    fn take_message(&self, from: MemberId, priority: Priority, bytes: &[u8]) {
        let flow = FlowId { from: from.0, to: self.setup.id, priority };
        match payload::decode(flow, bytes) {
            Some(number) => self.world.flow(flow).record_arrival(number),
            None => self.world.violate("a message arrives whole", format!("{flow:?}: {} bytes", bytes.len())),
        }
    }

    fn take_loss(&self, peer: MemberId, priority: Priority, call: Span) {
        let flow = self.flow_to(peer, priority);
        flow.record_loss(call);
        self.world.note(format!("Loss of {:?}, in {call:?}", flow.id));
        self.world.count("reports: Loss");
    }

    fn take_connected(&self, peer: MemberId, priority: Priority) {
        let flow = self.flow_to(peer, priority);
        flow.signal(Signal::Connected);
        self.world.note(format!("Connected of {:?}", flow.id));
    }

    /// Handles an input other than `Stopped`. The call that has returned it began at `began`.
    fn handle(self: &Arc<Self>, peers: &Peers, input: Input<Command>, began: Tick) {
        match input {
            Input::Message { from, priority, bytes } => self.take_message(from, priority, &bytes),
            Input::Request { from, body, responder } => self.serve(from, &body, responder),
            Input::Loss { peer, priority } => self.take_loss(peer, priority, Span::since(began)),
            Input::Connected { peer, priority } => self.take_connected(peer, priority),
            Input::Room { peer, priority } => {
                self.flow_to(peer, priority).signal(Signal::Room);
                self.world.count("reports: Room");
            }
            Input::Local(Command::Stop) => {
                self.send_as_engine(peers);
                self.stop(peers.transport());
            }
            _ => {}
        }
    }

    /// Handles `Input::Stopped`. A second stop races with the first, as it does when an engine drops its inputs.
    fn handle_stopped(self: &Arc<Self>, peers: &Peers) {
        self.stop(peers.transport());
        self.world.note(format!("Stopped of {}", self.setup.id));
    }

    fn check_input_after_stopped(&self, input: Option<Input<Command>>) {
        if !matches!(input, Some(Input::Stopped)) {
            let details = format!("member {} gets {input:?}", self.setup.id);
            self.world.violate("nothing follows `Stopped`", details);
        }
    }

    fn send_as_engine(&self, peers: &Peers) {
        self.send_backlogs(Sender::Engine, |flow, bytes| peers.try_send(flow.to, flow.priority, bytes));
    }

    /// Sends the backlogs of this sender's flows, each until a message is refused.
    fn send_backlogs(&self, sender: Sender, send: impl Fn(FlowId, Bytes) -> Result<(), SendError>) {
        for flow in self.world.flows_from(self.setup.id).filter(|flow| flow.sender == sender) {
            while let Some(attempt) = flow.begin_attempt() {
                let began = tick();
                let result = send(flow.id, attempt.bytes.clone());
                self.record_send(flow, &attempt, Span::since(began), result);
                if result.is_err() {
                    break;
                }
            }
        }
    }

    fn record_send(&self, flow: &Flow, attempt: &Attempt, call: Span, result: Result<(), SendError>) {
        let Err(error) = result else { return flow.accept(attempt, call) };
        flow.refuse(attempt, error);
        self.world.count(&format!("refusals: {error:?}"));
        if error != SendError::Full {
            self.world.note(format!("{error:?} for {:?}, in {call:?}", flow.id));
        }
        let is_impossible = match error {
            SendError::Full => flow.sender == Sender::Task,
            SendError::TooLarge | SendError::Unsupported => true,
            _ => false,
        };
        if is_impossible {
            self.world.violate("a refusal names its reason", format!("{error:?}: {}", flow.describe()));
        }
    }

    /// Runs the sender of the flows with [`Sender::Thread`], until the member has stopped.
    pub(crate) fn run_sending_thread(&self, send: impl Fn(FlowId, Bytes) -> Result<(), SendError>) {
        while !self.has_stopped() {
            self.send_backlogs(Sender::Thread, &send);
            thread::sleep(SENDER_POLL);
        }
    }

    /// Runs the senders of the flows with [`Sender::Task`], until the member has stopped.
    pub(crate) async fn run_sending_tasks(self: Arc<Self>, peers: Peers) {
        let mut tasks = tokio::task::JoinSet::new();
        for flow in self.world.flows_from(self.setup.id).filter(|flow| flow.sender == Sender::Task) {
            tasks.spawn(Arc::clone(&self).run_sending_task(flow.id, peers.clone()));
        }
        while tasks.join_next().await.is_some() {}
    }

    async fn run_sending_task(self: Arc<Self>, flow: FlowId, peers: Peers) {
        let flow = self.world.flow(flow);
        while !self.has_stopped() {
            let Some(attempt) = flow.begin_attempt() else {
                tokio::time::sleep(SENDER_POLL).await;
                continue;
            };
            let mut send = pin!(peers.send(flow.id.to, flow.id.priority, attempt.bytes.clone()));
            // Only the last poll can have sent the message.
            let timed_send = poll_fn(|context| {
                let began = tick();
                send.as_mut().poll(context).map(|result| (Span::since(began), result))
            });
            let is_impatient = attempt.number % 3 == 0;
            let outcome = if is_impatient {
                tokio::time::timeout(ms(1), timed_send).await
            } else {
                Ok(timed_send.await)
            };
            match outcome {
                Ok((call, result)) => self.record_send(flow, &attempt, call, result),
                Err(_) => self.world.count("cancelled sends"),
            }
            tokio::task::consume_budget().await;
        }
    }

    /// Runs an engine on its own thread.
    pub(crate) fn run_on_thread(self: &Arc<Self>, peers: &Peers, mut inputs: Inputs<Command>) {
        loop {
            let began = tick();
            let batched = if self.setup.collects_batches { inputs.try_receive() } else { None };
            match batched.or_else(|| inputs.receive(None)) {
                Some(Input::Stopped) => break,
                Some(input) => self.handle(peers, input, began),
                None => {}
            }
            thread::sleep(self.delay_after_input());
            self.send_as_engine(peers);
        }
        self.handle_stopped(peers);
        if !self.setup.returns_at_once {
            while !self.has_stopped() {
                thread::sleep(SENDER_POLL);
            }
            self.check_input_after_stopped(inputs.try_receive());
        }
    }

    /// Runs an engine as a task. With `is_busy` it selects between its input and a branch that is always ready.
    pub(crate) async fn run_on_tokio(
        self: Arc<Self>,
        peers: Peers,
        mut inputs: TokioInputs<Command>,
        is_busy: bool,
    ) {
        let mut busy_branch = BusyBranch::default();
        loop {
            let began = tick();
            let input = if is_busy {
                busy_branch.select(&self, &mut inputs).await
            } else if let Some(input) = self.setup.collects_batches.then(|| inputs.try_receive()).flatten() {
                Some(input)
            } else {
                Some(inputs.receive().await)
            };
            match input {
                Some(Input::Stopped) => break,
                Some(input) => self.handle(&peers, input, began),
                None => continue,
            }
            let delay = if is_busy { self.rest_of_pause() } else { self.delay_after_input() };
            if !delay.is_zero() {
                tokio::time::sleep(delay).await;
            }
            self.send_as_engine(&peers);
        }
        self.handle_stopped(&peers);
        if !self.setup.returns_at_once {
            while !self.has_stopped() {
                tokio::time::sleep(SENDER_POLL).await;
            }
            self.check_input_after_stopped(Some(inputs.receive().await));
        }
    }

    fn delay_after_input(&self) -> Duration {
        if self.take_slow_item() { ms(2) } else { self.rest_of_pause() }
    }
}

/// The second branch of a `select!`, like a channel of client writes that never runs empty.
#[derive(Default)]
struct BusyBranch {
    /// A [`Command::Marker`] waits for the engine.
    has_marker: bool,
    /// The items that have passed since the last input, although the marker was waiting.
    overtaking_items: usize,
}

impl BusyBranch {
    /// Returns an input, or handles one item and returns `None`.
    async fn select(
        &mut self,
        application: &Application,
        inputs: &mut TokioInputs<Command>,
    ) -> Option<Input<Command>> {
        let input = tokio::select! {
            biased;
            input = inputs.receive() => Some(input),
            () = ready(()) => None,
        };
        match &input {
            Some(Input::Local(Command::Marker)) => {
                *self = Self::default();
                application.world.count("inputs beside a busy branch");
            }
            Some(_) => self.overtaking_items = 0,
            None => self.handle_item(application, inputs).await,
        }
        input
    }

    async fn handle_item(&mut self, application: &Application, inputs: &mut TokioInputs<Command>) {
        self.overtaking_items += usize::from(self.has_marker);
        if self.overtaking_items == OVERTAKING_ITEMS_MAX + 1 {
            let details =
                format!("{} items pass an input of {}", self.overtaking_items, application.setup.id);
            application.world.violate("`receive` does not starve in a `select!`", details);
        }
        let is_slow = application.take_slow_item();
        if is_slow && !self.has_marker {
            self.has_marker = inputs.sender().try_send(Command::Marker).is_ok();
        }
        tokio::time::sleep(if is_slow { SLOW_ITEM_TIME } else { ms(1) }).await;
    }
}

/// An engine that runs on the cores.
pub(crate) struct OnCores(pub(crate) Arc<Application>);

impl OnCores {
    fn check_is_running(&self, callback: &str) {
        if self.0.has_stopped() {
            let details = format!("member {} gets `{callback}`", self.0.setup.id);
            self.0.world.violate("no callback follows the end of a stop", details);
        }
    }
}

impl Engine for OnCores {
    fn receive(&self, from: MemberId, priority: Priority, messages: &[Bytes]) -> usize {
        self.check_is_running("receive");
        if !self.0.rest_of_pause().is_zero() {
            return 0;
        }
        let count = if self.0.take_slow_item() { messages.len() / 2 } else { messages.len() };
        for bytes in &messages[..count] {
            self.0.take_message(from, priority, bytes);
        }
        count
    }

    fn report_loss(&self, peer: MemberId, priority: Priority) {
        let call = Span::since(tick());
        self.check_is_running("report_loss");
        self.0.take_loss(peer, priority, call);
    }

    fn report_connected(&self, peer: MemberId, priority: Priority) {
        self.check_is_running("report_connected");
        self.0.take_connected(peer, priority);
    }
}
