//! Decides whether a stream is read while the application does not accept received messages, and when those are offered again.
//!
//! ```text
//!            messages left over           for too long
//!   Flowing ------------------> Holding ---------------------> Flooding
//!    read                      wait until <-----------------  read on, drop
//!                                          the sender's writes moved,
//!                                          and the application accepts again
//! ```
//!
//! Both return to `Flowing` as soon as nothing is left over.
//!
//! Data that is not read fills the TCP window and then the sender's queue. But a sender whose write makes no
//! progress cuts the stream, so holding has a time budget that only reading renews. The links of an engine have no such budget:
//! they never flood, and their sender waits for as long as heartbeats arrive.

use std::time::{Duration, Instant};

use crate::proto::codec::StreamKind;

/// A stream is left unread for at most this long before its sender's writes make progress again. etcd cuts a
/// stream whose write made no progress for 5 s, and the data that has piled up by then takes time to read.
pub const HOLD_MAX: Duration = Duration::from_secs(3);

/// After reading this many bytes, or all that had arrived, the sender's writes have certainly made progress.
/// Linux reopens a closed window when a sixteenth of the receive buffer is free (2 MiB of the largest usual
/// one, 32 MiB), and resumes writing when a third of the send buffer is free (4 MiB).
pub const CATCH_UP_BYTES: usize = 4 << 20;

/// Time between two offers while the application accepts messages.
pub const OFFER_INTERVAL_MIN: Duration = Duration::from_millis(1);

/// Each offer that was not accepted at all doubles the interval, up to this: half a tick of a core.
pub const OFFER_INTERVAL_MAX: Duration = Duration::from_millis(50);

/// When a waiting list is offered again.
#[derive(Clone, Copy, Debug)]
pub(super) struct Retry {
    pub(super) at: Instant,
    interval: Duration,
}

impl Retry {
    pub(super) fn first(now: Instant) -> Self {
        Self { at: now + OFFER_INTERVAL_MIN, interval: OFFER_INTERVAL_MIN }
    }

    /// The application has taken this many messages of an offer, and has left some.
    pub(super) fn next(self, now: Instant, taken: usize) -> Self {
        let interval = if taken > 0 { OFFER_INTERVAL_MIN } else { OFFER_INTERVAL_MAX.min(2 * self.interval) };
        Self { at: now + interval, interval }
    }
}

/// What the reader of a stream does next.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Decision {
    /// Keep reading: every message was accepted, or may wait.
    Read,
    /// Do not read. Then offer the remaining messages again, and call again.
    WaitUntil(Instant),
    /// Keep reading, and drop the waiting messages that exceed the limits.
    Drop,
}

/// How well the application keeps up with one stream. Outlives connections, as the remaining messages do.
#[derive(Clone, Debug)]
pub struct Backpressure {
    /// `None` if the stream is held for as long as messages are left over.
    hold_max: Option<Duration>,
    state: State,
    /// How long the stream was left unread since its sender's writes are known to have made progress.
    held: Duration,
    /// Bytes read since then.
    read_bytes: usize,
}

#[derive(Clone, Copy, Debug)]
enum State {
    /// No messages are left over.
    Flowing,
    /// Messages are left over, and the stream is not read.
    Holding { since: Instant, retry: Retry },
    /// Messages are left over, and the stream is read anyway. `taking` is true if the application has
    /// accepted some since.
    Flooding { taking: bool },
}

impl Backpressure {
    /// For a stream between members that cut a write without progress after `write_timeout`. The `message`
    /// stream is never held because it carries raft's heartbeats.
    pub fn new(kind: StreamKind, write_timeout: Duration) -> Self {
        let hold_max = match kind {
            // Scaled in proportion for a timeout shorter than etcd's.
            StreamKind::Msgapp => HOLD_MAX.min(write_timeout * 3 / 5),
            StreamKind::Message => Duration::ZERO,
        };
        Self { hold_max: Some(hold_max), ..Self::lossless() }
    }

    /// For a link whose receiver drops nothing: the decision is never [`Decision::Drop`].
    pub const fn lossless() -> Self {
        Self { hold_max: None, state: State::Flowing, held: Duration::ZERO, read_bytes: 0 }
    }

    /// True while no messages are left over: there is nothing to decide.
    pub const fn is_flowing(&self) -> bool {
        matches!(self.state, State::Flowing)
    }

    /// Messages were offered: the application accepted `taken`, and `left` remain.
    pub fn handle_offer(&mut self, now: Instant, taken: usize, left: usize) {
        self.state = match self.state {
            State::Holding { since, .. } if left == 0 => {
                self.held += now.saturating_duration_since(since);
                State::Flowing
            }
            _ if left == 0 => State::Flowing,
            State::Flowing => hold(now),
            State::Holding { since, retry } => State::Holding { since, retry: retry.next(now, taken) },
            State::Flooding { taking } => State::Flooding { taking: taking || taken > 0 },
        };
    }

    /// A read returned `count` bytes; `all` is true if it drained the socket. If the application accepts
    /// messages again, the stream may be held again once the sender's writes have made progress.
    pub fn handle_read(&mut self, now: Instant, count: usize, all: bool) {
        self.read_bytes += count;
        if all || self.read_bytes >= CATCH_UP_BYTES {
            self.held = Duration::ZERO;
            self.read_bytes = 0;
            if let State::Flooding { taking: true } = self.state {
                self.state = hold(now);
            }
        }
    }

    /// What to do at `now`.
    pub fn decide(&mut self, now: Instant) -> Decision {
        match self.state {
            State::Flowing => return Decision::Read,
            State::Holding { since, retry: Retry { at: offer_at, .. } } => {
                let Some(hold_max) = self.hold_max else { return Decision::WaitUntil(offer_at) };
                let until = since + hold_max.saturating_sub(self.held);
                if now < until {
                    return Decision::WaitUntil(offer_at.min(until));
                }
                self.held = hold_max;
                self.state = State::Flooding { taking: false };
            }
            State::Flooding { .. } => {}
        }
        Decision::Drop
    }
}

fn hold(now: Instant) -> State {
    State::Holding { since: now, retry: Retry::first(now) }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);
    const WRITE_TIMEOUT: Duration = Duration::from_secs(5);

    fn msgapp(write_timeout: Duration) -> Backpressure {
        Backpressure::new(StreamKind::Msgapp, write_timeout)
    }

    /// Offers messages whenever it is time, of which the application accepts `taken`, until the decision is
    /// not to wait. Returns the time that passed and the number of offers.
    fn wait(pressure: &mut Backpressure, mut now: Instant, taken: usize, left: usize) -> (Duration, usize) {
        let (began, mut offers) = (now, 0);
        while let Decision::WaitUntil(at) = pressure.decide(now) {
            assert!(at > now && at <= now + OFFER_INTERVAL_MAX, "{:?}", at - now);
            now = at;
            pressure.handle_offer(now, taken, left);
            offers += 1;
        }
        (now - began, offers)
    }

    #[test]
    fn the_stream_is_read_while_the_application_accepts_everything() {
        let now = Instant::now();
        let mut pressure = msgapp(WRITE_TIMEOUT);
        pressure.handle_offer(now, 7, 0);
        assert_eq!(pressure.decide(now), Decision::Read);
        assert!(pressure.is_flowing());
    }

    #[test]
    fn remaining_messages_are_offered_at_growing_intervals() {
        let mut now = Instant::now();
        let mut pressure = msgapp(WRITE_TIMEOUT);
        pressure.handle_offer(now, 3, 4);
        for interval in [1, 2, 4, 8, 16, 32, 50, 50] {
            assert_eq!(pressure.decide(now), Decision::WaitUntil(now + interval * MS));
            now += interval * MS;
            pressure.handle_offer(now, 0, 4);
        }
        pressure.handle_offer(now, 1, 3);
        assert_eq!(pressure.decide(now), Decision::WaitUntil(now + MS), "it accepts messages again");
        pressure.handle_offer(now, 3, 0);
        assert_eq!(pressure.decide(now), Decision::Read);
    }

    #[test]
    fn an_application_that_accepts_nothing_holds_the_stream_only_once() {
        let now = Instant::now();
        let mut pressure = msgapp(WRITE_TIMEOUT);
        pressure.handle_offer(now, 0, 4);
        let (time, offers) = wait(&mut pressure, now, 0, 4);
        assert_eq!(time, HOLD_MAX);
        assert!(offers < 80, "{offers} offers");
        pressure.handle_read(now + time, 1, true);
        assert_eq!(pressure.decide(now + time), Decision::Drop, "it has accepted nothing");
        pressure.handle_offer(now + time, 1, 3);
        assert_eq!(pressure.decide(now + time), Decision::Drop, "its sender still waits");
        pressure.handle_read(now + time, 1, true);
        assert!(matches!(pressure.decide(now + time), Decision::WaitUntil(_)));
        pressure.handle_offer(now + time, 3, 0);
        assert!(pressure.is_flowing());
    }

    #[test]
    fn an_application_that_accepts_too_slowly_does_not_keep_the_stream_unread() {
        let now = Instant::now();
        let mut pressure = msgapp(WRITE_TIMEOUT);
        pressure.handle_offer(now, 1, 9_999);
        assert_eq!(wait(&mut pressure, now, 1, 9_999).0, HOLD_MAX);
    }

    #[test]
    fn waits_add_up_until_the_senders_writes_make_progress() {
        let mut now = Instant::now();
        let mut pressure = msgapp(WRITE_TIMEOUT);
        // A block of the largest size is read, and the application is slow with each piece of it.
        let mut hold = |pressure: &mut Backpressure, time| {
            pressure.handle_offer(now, 0, 1);
            assert!(matches!(pressure.decide(now), Decision::WaitUntil(_)));
            now += time;
            let decision = pressure.decide(now);
            pressure.handle_offer(now, 1, 0);
            pressure.handle_read(now, CATCH_UP_BYTES / 3, false);
            decision
        };
        let third = HOLD_MAX / 3;
        assert!(matches!(hold(&mut pressure, third), Decision::WaitUntil(_)));
        assert!(matches!(hold(&mut pressure, third), Decision::WaitUntil(_)));
        assert_eq!(hold(&mut pressure, third), Decision::Drop);
        pressure.handle_offer(now, 0, 1);
        assert_eq!(pressure.decide(now), Decision::Drop, "nothing is left of the budget");
        pressure.handle_offer(now, 1, 0);
        pressure.handle_read(now, CATCH_UP_BYTES / 3, false);
        pressure.handle_offer(now, 0, 1);
        assert!(matches!(pressure.decide(now), Decision::WaitUntil(_)), "enough was read");
    }

    #[test]
    fn the_message_stream_is_always_read() {
        let now = Instant::now();
        let mut pressure = Backpressure::new(StreamKind::Message, WRITE_TIMEOUT);
        for taken in [0, 1, 0] {
            pressure.handle_offer(now, taken, 9);
            assert_eq!(pressure.decide(now), Decision::Drop);
            pressure.handle_read(now, 1, true);
            assert_eq!(pressure.decide(now), Decision::Drop);
        }
        pressure.handle_offer(now, 9, 0);
        assert_eq!(pressure.decide(now), Decision::Read);
    }

    #[test]
    fn a_shorter_write_timeout_shortens_the_wait() {
        let now = Instant::now();
        let mut pressure = msgapp(500 * MS);
        pressure.handle_offer(now, 0, 1);
        assert_eq!(wait(&mut pressure, now, 0, 1).0, 300 * MS);
        let mut patient = msgapp(Duration::from_secs(60));
        patient.handle_offer(now, 0, 1);
        assert_eq!(wait(&mut patient, now, 0, 1).0, HOLD_MAX, "etcd's timeout is fixed");
    }
}
