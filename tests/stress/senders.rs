//! The three kinds of sender. Each sends the backlogs of its flows, and records the results.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use raftring::{Bytes, Peers, SendError};

use crate::application::Application;
use crate::flow::{Attempt, Flow};
use crate::history::{Span, tick};
use crate::plan::{FlowId, Sender, ms};

/// A sender looks this often for a new backlog.
const SENDER_POLL: Duration = ms(1);

impl Application {
    pub(crate) fn send_as_engine(&self, peers: &Peers) {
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
}
