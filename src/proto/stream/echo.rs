//! Measures the round trip of a stream: how long a link heartbeat takes to the other end, and its echo back.
//!
//! If both ends are raftring and have agreed on it, the reader echoes each link heartbeat with one byte
//! against the direction of the stream: the number of heartbeats on the connection, modulo 256. See
//! [the protocol](crate::manual::protocol), "Extensions between raftring members".

use std::collections::VecDeque;
use std::time::{Duration, Instant};

/// Offered in the reader's request, accepted in the writer's response. Go ignores it.
pub const CONNECTION_OPTION: &str = "raftring-echo";

/// Heartbeats remembered: at most three are in flight within the read timeout.
const PENDING_MAX: usize = 8;

/// The writer's side of one connection.
#[derive(Clone, Debug)]
pub struct Echoes {
    /// Heartbeats encoded before this connection.
    before: u64,
    sent: u64,
    received: u64,
    /// The number of the last heartbeat that has its echo.
    echoed: u64,
    /// Number and time of the heartbeats without an echo yet.
    pending: VecDeque<(u64, Instant)>,
}

/// More echoes than heartbeats: the other end is not a stream reader.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct TooManyEchoes;

impl Echoes {
    /// For a connection whose writer has encoded `before` heartbeats on earlier connections.
    pub const fn new(before: u64) -> Self {
        Self { before, sent: 0, received: 0, echoed: 0, pending: VecDeque::new() }
    }

    /// True if this count includes new heartbeats: then report their time to [`Echoes::handle_heartbeats`].
    pub const fn is_behind(&self, heartbeats: u64) -> bool {
        heartbeats > self.before + self.sent
    }

    /// The writer has encoded `heartbeats` since it was created, the last of them at `now`.
    pub fn handle_heartbeats(&mut self, heartbeats: u64, now: Instant) {
        self.sent = heartbeats.saturating_sub(self.before);
        if self.pending.len() == PENDING_MAX {
            self.pending.pop_front();
        }
        self.pending.push_back((self.sent, now));
    }

    /// True if the heartbeat with which the writer had encoded `heartbeats` has its echo.
    pub const fn has_echo_of(&self, heartbeats: u64) -> bool {
        self.before + self.echoed >= heartbeats
    }

    /// An echo arrived. Returns the round trips of its heartbeat and of the earlier heartbeats that the
    /// reader received in the same read. Omitting them would hide the longest round trips.
    ///
    /// # Errors
    /// If no heartbeat matches the echo: close the connection.
    pub fn handle_echo(
        &mut self,
        echo: u8,
        now: Instant,
    ) -> Result<impl Iterator<Item = Duration>, TooManyEchoes> {
        self.received += 1;
        if self.received > self.sent {
            return Err(TooManyEchoes);
        }
        let found = self.pending.iter().position(|(number, _)| *number as u8 == echo);
        self.echoed = found.map_or(self.echoed, |found| self.pending[found].0);
        let back = self.pending.drain(..found.map_or(0, |found| found + 1));
        Ok(back.map(move |(_, since)| now.saturating_duration_since(since)))
    }
}

/// The reader's side of one connection: which echoes to send.
#[derive(Clone, Debug, Default)]
pub struct Echo {
    answered: u64,
}

impl Echo {
    /// Returns the byte to send back after `heartbeats` link heartbeats have arrived on this connection. If
    /// several arrived at once, one echo covers all of them.
    pub fn poll(&mut self, heartbeats: u64) -> Option<u8> {
        if heartbeats == self.answered {
            return None;
        }
        self.answered = heartbeats;
        Some(heartbeats as u8)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    fn handle(echoes: &mut Echoes, echo: u8, now: Instant) -> Result<Vec<Duration>, TooManyEchoes> {
        Ok(echoes.handle_echo(echo, now)?.collect())
    }

    /// A writer and a reader of one connection.
    fn ends() -> (Echoes, Echo, Instant) {
        (Echoes::new(7), Echo::default(), Instant::now())
    }

    #[test]
    fn each_echo_gives_a_round_trip() {
        let (mut echoes, mut echo, start) = ends();
        for n in 1..=600_u64 {
            let at = start + MS * n as u32;
            assert!(echoes.is_behind(7 + n));
            echoes.handle_heartbeats(7 + n, at);
            assert!(!echoes.is_behind(7 + n));
            let back = echo.poll(n).expect("an answer");
            assert_eq!(echo.poll(n), None, "once");
            assert_eq!(handle(&mut echoes, back, at + 3 * MS), Ok(vec![3 * MS]));
        }
    }

    #[test]
    fn one_echo_answers_two_heartbeats_that_arrive_together() {
        let (mut echoes, mut echo, start) = ends();
        echoes.handle_heartbeats(8, start);
        echoes.handle_heartbeats(9, start + 10 * MS);
        let back = echo.poll(2).expect("an answer");
        assert_eq!(handle(&mut echoes, back, start + 11 * MS), Ok(vec![11 * MS, MS]));
        assert_eq!(handle(&mut echoes, 1, start + 11 * MS), Ok(vec![]), "the first is past");
    }

    #[test]
    fn wrong_bytes_are_ignored_and_excess_echoes_end_the_connection() {
        let (mut echoes, _, start) = ends();
        assert_eq!(handle(&mut echoes, 0, start), Err(TooManyEchoes));
        let (mut echoes, _, start) = ends();
        for n in 1..=20 {
            echoes.handle_heartbeats(7 + n, start);
        }
        assert_eq!(handle(&mut echoes, 1, start), Ok(vec![]), "forgotten");
        assert_eq!(handle(&mut echoes, 200, start), Ok(vec![]), "never sent");
        assert_eq!(handle(&mut echoes, 20, start), Ok(vec![Duration::ZERO; PENDING_MAX]));
        assert!((3..20).all(|_| handle(&mut echoes, 0, start) == Ok(vec![])));
        assert_eq!(handle(&mut echoes, 0, start), Err(TooManyEchoes));
    }
}
