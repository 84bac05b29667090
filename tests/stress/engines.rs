//! The three kinds of engine: on a thread, on tokio, and on the cores.

use std::sync::Arc;
use std::sync::mpsc::TryRecvError;
use std::task::Poll;
use std::thread;
use std::time::Duration;

use raftring::{Bytes, Engine, Input, Inputs, MemberId, Peers, Priority, TokioInputs};

use crate::application::{Application, Command};
use crate::busy_branch::BusyBranch;
use crate::flow::Signal;
use crate::history::{Span, Tick, tick};
use crate::plan::ms;

impl Application {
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
            Input::Unreachable { .. } => self.world.count("reports: Unreachable"),
            Input::Restarted { peer } => {
                self.world.count("reports: Restarted");
                self.world.history().restarts.push((peer.0, self.setup.id, tick()));
                let starts = self.world.history().starts.iter().filter(|(id, _)| *id == peer.0).count();
                if starts < 2 {
                    self.world.violate("only a restart is reported as one", format!("member {peer}"));
                }
            }
            Input::DuplicateId { peer, .. } => {
                self.world.violate("a restart is no second process", format!("member {peer}"))
            }
            Input::Local(Command::Stop) => {
                self.send_as_engine(peers);
                self.stop(peers.transport());
            }
            _ => {}
        }
    }

    /// Handles the end of the input. A second stop races with the first, as it does when an engine drops its inputs.
    fn handle_stopped(self: &Arc<Self>, peers: &Peers) {
        self.stop(peers.transport());
        self.world.note(format!("Stopped of {}", self.setup.id));
    }

    fn check_input_after_stopped(&self, input: Result<Input<Command>, TryRecvError>) {
        if !matches!(input, Err(TryRecvError::Disconnected)) {
            let details = format!("member {} gets {input:?}", self.setup.id);
            self.world.violate("nothing follows the end of the input", details);
        }
    }

    /// Runs an engine on its own thread.
    pub(crate) fn run_on_thread(self: &Arc<Self>, peers: &Peers, mut inputs: Inputs<Command>) {
        loop {
            let began = tick();
            let batched = if self.setup.collects_batches { inputs.try_recv().ok() } else { None };
            match batched.or_else(|| inputs.recv()) {
                Some(input) => self.handle(peers, input, began),
                None => break,
            }
            thread::sleep(self.delay_after_input());
            self.send_as_engine(peers);
        }
        self.handle_stopped(peers);
        if !self.setup.returns_at_once {
            while !self.has_stopped() {
                thread::sleep(ms(1));
            }
            self.check_input_after_stopped(inputs.try_recv());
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
            } else if let Some(input) = self.setup.collects_batches.then(|| inputs.try_recv().ok()).flatten()
            {
                Poll::Ready(Some(input))
            } else {
                Poll::Ready(inputs.recv().await)
            };
            match input {
                Poll::Ready(Some(input)) => self.handle(&peers, input, began),
                Poll::Ready(None) => break,
                Poll::Pending => continue,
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
                tokio::time::sleep(ms(1)).await;
            }
            self.check_input_after_stopped(inputs.recv().await.ok_or(TryRecvError::Disconnected));
        }
    }

    fn delay_after_input(&self) -> Duration {
        if self.take_slow_item() { ms(2) } else { self.rest_of_pause() }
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
        let count = self.0.acceptable(messages.len());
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
