//! Times one append to a follower at a time, and reports the first measurement that completes after each
//! tick.
//!
//! The next append is timed as soon as the previous is acked, because raft soon stops sending to a stalled
//! follower. Not all measurements are reported, because each stall would then be one among thousands of short
//! times.

use std::time::{Duration, Instant};

use crate::raftpb::{Message, MessageType};

/// An append that is not acked within this time is no longer timed.
pub(super) const ANSWER_TIME_MAX: Duration = Duration::from_secs(60);

/// The ack of a timed append.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct Answer {
    /// The term of the append and its ack.
    pub term: u64,
    /// The time from the append to its ack.
    pub took: Duration,
}

/// Selects the few messages that an [`AppendTimer`] must see. It is a single number, so that threads can
/// share it without a lock: the index that the timer waits for, the maximum while the timer is ready, and 0
/// while it is idle.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct Filter(pub u64);

impl Filter {
    const IDLE: Self = Self(0);
    const READY: Self = Self(u64::MAX);

    /// True for an append that can be timed, or that repeats entries of the timed append.
    #[inline]
    pub(crate) fn passes_sent(self, message: &Message) -> bool {
        message.index() < self.0 && message.is(MessageType::MsgApp) && !message.entries.is_empty()
    }

    /// True for the ack of the timed append, and for a rejection while an append is timed.
    #[inline]
    pub(crate) fn passes_received(self, message: &Message) -> bool {
        let is_timing = self != Self::IDLE && self != Self::READY;
        is_timing && message.is(MessageType::MsgAppResp) && (message.index() >= self.0 || message.reject())
    }
}

/// The timer of one follower.
#[derive(Debug, Default)]
pub(crate) struct AppendTimer {
    state: State,
    /// There was a tick since the last measurement was returned.
    is_due: bool,
}

#[derive(Clone, Copy, Debug, Default)]
enum State {
    /// Until the next tick.
    #[default]
    Idle,
    /// The next append with entries is timed.
    Ready,
    Timing {
        term: u64,
        last_index: u64,
        since: Instant,
    },
}

impl AppendTimer {
    /// The messages that can change the timer's current state.
    pub(crate) const fn filter(&self) -> Filter {
        match self.state {
            State::Idle => Filter::IDLE,
            State::Ready => Filter::READY,
            State::Timing { last_index, .. } => Filter(last_index),
        }
    }

    /// Requests the next measurement.
    pub(crate) fn handle_tick(&mut self, now: Instant) {
        self.is_due = true;
        match self.state {
            State::Timing { since, .. } if now.saturating_duration_since(since) < ANSWER_TIME_MAX => {}
            _ => self.state = State::Ready,
        }
    }

    /// A message is sent to the follower.
    pub(crate) fn handle_sent(&mut self, now: Instant, message: &Message) {
        if !self.filter().passes_sent(message) {
            return;
        }
        self.state = match self.state {
            State::Ready => {
                let last_index = message.index().saturating_add(message.entries.len() as u64);
                State::Timing { term: message.term(), last_index, since: now }
            }
            // Raft resends the entries, so the timed append may be lost, and an ack could belong to either
            // append.
            _ => State::Idle,
        };
    }

    /// Handles a message from the follower. Returns a measurement if one is due and the message acks the
    /// timed append.
    pub(crate) fn handle_received(&mut self, now: Instant, message: &Message) -> Option<Answer> {
        let State::Timing { term, since, .. } = self.state else { return None };
        if !self.filter().passes_received(message) {
            return None;
        }
        if message.reject() || message.term() != term {
            self.state = State::Idle;
            return None;
        }
        self.state = State::Ready;
        std::mem::take(&mut self.is_due).then(|| Answer { term, took: now.saturating_duration_since(since) })
    }
}
