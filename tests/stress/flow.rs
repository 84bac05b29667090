//! The sender's side of a flow. After a refusal the sender waits for the event that the contract promises, so a missing event
//! stalls the flow.

use std::collections::VecDeque;
use std::mem;
use std::sync::{Mutex, MutexGuard};

use raftring::{Bytes, SendError};

use crate::history::{Accepted, Arrival, FlowHistory, Span, tick};
use crate::payload;
use crate::plan::{FlowId, Sender};

/// What ends the wait of a sender.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Signal {
    Room,
    Connected,
    PeerAdded,
}

/// How often each [`Signal`] has come.
type SignalCounts = [u64; 3];

pub(crate) struct Flow {
    pub(crate) id: FlowId,
    pub(crate) sender: Sender,
    /// An engine on the cores gets no `Room`, so its sender tries again instead.
    gets_room: bool,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The sizes of the messages that were not accepted yet.
    backlog: VecDeque<usize>,
    next_number: u32,
    signals: SignalCounts,
    /// The signal that the sender waits for, and its count before the refused call.
    awaited: Option<(Signal, u64)>,
    history: FlowHistory,
}

/// One call of a send.
pub(crate) struct Attempt {
    pub(crate) number: u32,
    pub(crate) bytes: Bytes,
    signals: SignalCounts,
}

impl State {
    fn awaited(&self) -> Option<Signal> {
        let (signal, count) = self.awaited?;
        (self.signals[signal as usize] == count).then_some(signal)
    }
}

impl Flow {
    pub(crate) fn new(id: FlowId, sender: Sender, gets_room: bool) -> Self {
        Self { id, sender, gets_room, state: Mutex::default() }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no panic")
    }

    pub(crate) fn add_to_backlog(&self, count: usize, size: usize) {
        self.state().backlog.extend(std::iter::repeat_n(size, count));
    }

    pub(crate) fn has_backlog(&self) -> bool {
        !self.state().backlog.is_empty()
    }

    pub(crate) fn is_waiting(&self) -> bool {
        self.state().awaited().is_some()
    }

    /// Returns the next message, unless the sender has none or must wait.
    pub(crate) fn begin_attempt(&self) -> Option<Attempt> {
        let mut state = self.state();
        if state.awaited().is_some() {
            return None;
        }
        let size = *state.backlog.front()?;
        let number = state.next_number;
        state.next_number += 1;
        let signals = state.signals;
        drop(state);
        Some(Attempt { number, bytes: payload::encode(self.id, number, size), signals })
    }

    pub(crate) fn accept(&self, attempt: &Attempt, call: Span) {
        let mut state = self.state();
        state.backlog.pop_front();
        state.history.accepted.push(Accepted { number: attempt.number, call });
    }

    pub(crate) fn refuse(&self, attempt: &Attempt, error: SendError) {
        let signal = match error {
            SendError::Full if !self.gets_room => return,
            SendError::Full => Signal::Room,
            SendError::UnknownPeer => Signal::PeerAdded,
            _ => Signal::Connected,
        };
        self.state().awaited = Some((signal, attempt.signals[signal as usize]));
    }

    pub(crate) fn signal(&self, signal: Signal) {
        self.state().signals[signal as usize] += 1;
    }

    /// A new transport owes no event for the refusals of the former one.
    pub(crate) fn forget_refusal(&self) {
        self.state().awaited = None;
    }

    pub(crate) fn record_loss(&self, call: Span) {
        self.state().history.losses.push(call);
    }

    pub(crate) fn record_arrival(&self, number: u32) {
        self.state().history.arrivals.push(Arrival { number, at: tick() });
    }

    /// Returns a number that is higher than those of all messages so far, including the backlog.
    pub(crate) fn number_after_backlog(&self) -> u32 {
        let state = self.state();
        state.next_number + state.backlog.len() as u32
    }

    /// True if the backlog is empty, and a message with at least this number has arrived.
    pub(crate) fn has_delivered(&self, number: u32) -> bool {
        let state = self.state();
        state.backlog.is_empty() && state.history.arrivals.last().is_some_and(|last| last.number >= number)
    }

    pub(crate) fn describe(&self) -> String {
        let state = self.state();
        format!(
            "{:?}, sent by {:?}, waits for {:?} with a backlog of {}; last {:?}, last {:?}",
            self.id,
            self.sender,
            state.awaited(),
            state.backlog.len(),
            state.history.accepted.last(),
            state.history.arrivals.last(),
        )
    }

    pub(crate) fn take_history(&self) -> FlowHistory {
        mem::take(&mut self.state().history)
    }
}
