//! Times one append to a follower at a time, and returns the first time that ends after each tick.
//!
//! The next append is timed as soon as one is answered, because raft soon sends nothing more to a follower that stalls. Not all
//! times are returned, because each stall would then be one among thousands of short times.

use std::time::{Duration, Instant};

use crate::raftpb::{Message, MessageType};

/// An append that has no answer after this time is no longer timed.
pub(super) const ANSWER_TIME_MAX: Duration = Duration::from_secs(60);

/// The answer to a timed append.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Answer {
    /// The term of both.
    pub term: u64,
    /// The time from the append to its answer.
    pub took: Duration,
}

/// Selects the few messages that an [`AppendTimer`] has to see. It is one number, so that threads can share it without a lock:
/// the index that the timer waits for, the largest one while it is ready, and 0 while it is idle.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Filter(pub u64);

impl Filter {
    const IDLE: Self = Self(0);
    const READY: Self = Self(u64::MAX);

    /// True for an append that can be timed, or that repeats entries of the timed one.
    #[inline]
    pub fn passes_sent(self, message: &Message) -> bool {
        message.index() < self.0 && message.is(MessageType::MsgApp) && !message.entries.is_empty()
    }

    /// True for the answer to the timed append, and for a rejection while one is timed.
    #[inline]
    pub fn passes_received(self, message: &Message) -> bool {
        let is_timing = self != Self::IDLE && self != Self::READY;
        is_timing && message.is(MessageType::MsgAppResp) && (message.index() >= self.0 || message.reject())
    }
}

/// The timer of one follower.
#[derive(Debug, Default)]
pub struct AppendTimer {
    state: State,
    /// There was a tick since the last time was returned.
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
    /// The messages that can change its present state.
    pub const fn filter(&self) -> Filter {
        match self.state {
            State::Idle => Filter::IDLE,
            State::Ready => Filter::READY,
            State::Timing { last_index, .. } => Filter(last_index),
        }
    }

    /// Asks for the next time.
    pub fn handle_tick(&mut self, now: Instant) {
        self.is_due = true;
        match self.state {
            State::Timing { since, .. } if now.saturating_duration_since(since) < ANSWER_TIME_MAX => {}
            _ => self.state = State::Ready,
        }
    }

    /// A message is sent to the follower.
    pub fn handle_sent(&mut self, now: Instant, message: &Message) {
        if !self.filter().passes_sent(message) {
            return;
        }
        self.state = match self.state {
            State::Ready => {
                let last_index = message.index().saturating_add(message.entries.len() as u64);
                State::Timing { term: message.term(), last_index, since: now }
            }
            // Raft repeats the entries, so the timed append may be lost, and an answer could belong to either.
            _ => State::Idle,
        };
    }

    /// A message of the follower has arrived. Returns a time if one is due and it accepts the timed append.
    pub fn handle_received(&mut self, now: Instant, message: &Message) -> Option<Answer> {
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
