//! The connection to which a stream is written, and how often it may be replaced.

use std::time::{Duration, Instant};

use crate::proto::stream::Echoes;

/// A connection may be replaced once in this time. Faster dials wait and are not refused, because Go's second
/// dial follows its first immediately.
const REPLACE_INTERVAL: Duration = Duration::from_millis(100);

/// Above this rate the next stream waits for [`REPLACE_PENALTY`]. A link does not: a few seconds of resets
/// reach the rate, and requests and groups have no fallback.
const REPLACEMENTS_A_MINUTE_MAX: u32 = 60;

const REPLACE_PENALTY: Duration = Duration::from_secs(30);

/// `S` is the handle of a socket.
#[derive(Debug)]
pub(crate) struct Outbound<S> {
    connection: Option<Connection<S>>,
    /// The connection that arrived last. Only that connection waits, so that a member that dials too often
    /// cannot pile connections up.
    newest: u64,
    /// When the last connection began, and whether it exceeded the rate.
    began: Option<(Instant, bool)>,
    /// When the current minute began, and the replacements in it.
    minute: Option<(Instant, u32)>,
}

#[derive(Debug)]
struct Connection<S> {
    socket: S,
    phase: Phase,
    since: Instant,
    /// Heartbeats that wait for their echo, if the reader sends echoes.
    echoes: Option<Echoes>,
    /// The echo of a link's heartbeats, until it can be encoded.
    owed_echo: Option<u8>,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Phase {
    /// The response head is being written.
    Opening,
    Up,
    /// The peer was stopped, and the last bytes are being written.
    Ending,
}

/// Identifies a connection that waits to replace the current one.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct Ticket {
    number: u64,
    is_link: bool,
}

/// Whether a connection may replace the current one.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Admission {
    Now,
    /// Ask again at this time.
    At(Instant),
    /// A newer connection has arrived: close this one.
    Superseded,
}

impl<S> Default for Outbound<S> {
    fn default() -> Self {
        Self { connection: None, newest: 0, began: None, minute: None }
    }
}

impl<S> Outbound<S> {
    /// The socket of the current connection, in any phase.
    pub(crate) fn socket(&self) -> Option<&S> {
        self.connection.as_ref().map(|connection| &connection.socket)
    }

    /// True while the connection accepts messages.
    pub(crate) fn is_up(&self) -> bool {
        self.connection.as_ref().is_some_and(|connection| connection.phase == Phase::Up)
    }

    /// The peer has dialled a connection, which supersedes any waiting connections.
    pub(crate) const fn arrive(&mut self, is_link: bool) -> Ticket {
        self.newest += 1;
        Ticket { number: self.newest, is_link }
    }

    /// No connection that waits now may replace the current one.
    #[cfg(feature = "io")]
    pub(crate) const fn supersede(&mut self) {
        self.newest += 1;
    }

    pub(crate) fn admit(&self, ticket: Ticket, now: Instant) -> Admission {
        if ticket.number != self.newest {
            return Admission::Superseded;
        }
        let pause =
            |is_flapping| if is_flapping && !ticket.is_link { REPLACE_PENALTY } else { REPLACE_INTERVAL };
        let replace_at = self.began.map(|(at, is_flapping)| at + pause(is_flapping));
        replace_at.filter(|&at| at > now).map_or(Admission::Now, Admission::At)
    }

    /// Makes a connection the current one, and decides when it may be replaced. It supersedes a connection that waits, whose dial
    /// the peer may have given up long before its turn.
    pub(crate) fn begin(&mut self, socket: S, now: Instant) {
        debug_assert!(self.connection.is_none(), "the old connection is closed first");
        self.newest += 1;
        self.connection =
            Some(Connection { socket, phase: Phase::Opening, since: now, echoes: None, owed_echo: None });
        let minute = self.minute.filter(|&(since, _)| now < since + Duration::from_secs(60));
        let (since, before) = minute.unwrap_or((now, 0));
        let is_flapping = before >= REPLACEMENTS_A_MINUTE_MAX;
        self.minute = (!is_flapping).then_some((since, before + 1));
        self.began = Some((now, is_flapping));
    }

    /// The handshake is written, and messages may follow. `echoes` is set if the reader echoes heartbeats.
    ///
    /// # Panics
    /// Unless the connection has just begun.
    pub(crate) fn open(&mut self, echoes: Option<Echoes>) {
        let opening = self.connection.as_mut().filter(|connection| connection.phase == Phase::Opening);
        let connection = opening.expect("a connection is opened once, after it has begun");
        connection.phase = Phase::Up;
        connection.echoes = echoes;
    }

    /// The peer is stopped: the connection accepts no more messages, and stays open until its last bytes are
    /// written.
    pub(crate) const fn finish(&mut self) {
        if let Some(connection) = &mut self.connection {
            connection.phase = Phase::Ending;
        }
    }

    /// Closes the current connection. Returns its socket to one caller only, which reports the messages lost
    /// with it.
    pub(crate) fn close(&mut self) -> Option<S> {
        self.connection.take().map(|connection| connection.socket)
    }

    /// Whether to close the connection because the peer has been silent for this long on the inbound
    /// connection.
    ///
    /// Some releases of etcd have no read timeout: their reader dials again once it sees that its connection is closed. A reader
    /// that echoes heartbeats needs no such help. Nor does a reader that has dialled since: the member was
    /// restarted, and the silent connection belongs to the previous process.
    pub(crate) fn ends_with_silence(&self, silence: Duration, now: Instant) -> bool {
        self.connection.as_ref().is_some_and(|connection| {
            connection.echoes.is_none() && now.saturating_duration_since(connection.since) >= silence
        })
    }

    pub(crate) fn echoes(&mut self) -> Option<&mut Echoes> {
        self.connection.as_mut()?.echoes.as_mut()
    }

    /// Stores the echo of a link's heartbeats. It is discarded with the connection, because the next
    /// connection counts from the start.
    pub(crate) const fn owe_echo(&mut self, echo: u8) {
        if let Some(connection) = &mut self.connection {
            connection.owed_echo = Some(echo);
        }
    }

    pub(crate) fn take_owed_echo(&mut self) -> Option<u8> {
        self.connection.as_mut()?.owed_echo.take()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_newest_connection_waits_for_its_turn() {
        let mut outbound = Outbound::default();
        let now = Instant::now();
        let first = outbound.arrive(false);
        assert_eq!(outbound.admit(first, now), Admission::Now);
        outbound.begin(1, now);
        let [second, third] = [(); 2].map(|()| outbound.arrive(false));
        assert_eq!(outbound.admit(second, now), Admission::Superseded);
        assert_eq!(outbound.admit(third, now), Admission::At(now + REPLACE_INTERVAL));
        assert_eq!(outbound.admit(third, now + REPLACE_INTERVAL), Admission::Now);
    }

    #[test]
    fn a_connection_that_waits_does_not_replace_a_later_link() {
        let mut outbound = Outbound::default();
        let now = Instant::now();
        let waiting = outbound.arrive(false);
        outbound.begin((), now);
        assert_eq!(outbound.admit(waiting, now + REPLACE_PENALTY), Admission::Superseded);
    }

    #[test]
    fn a_peer_that_replaces_its_connection_too_often_waits_longer() {
        let mut outbound = Outbound::default();
        let now = Instant::now();
        let mut replace = || {
            outbound.close();
            outbound.begin((), now);
            let link = outbound.arrive(true);
            assert_eq!(outbound.admit(link, now), Admission::At(now + REPLACE_INTERVAL));
            let ticket = outbound.arrive(false);
            outbound.admit(ticket, now)
        };
        for _ in 0..REPLACEMENTS_A_MINUTE_MAX {
            assert_eq!(replace(), Admission::At(now + REPLACE_INTERVAL));
        }
        assert_eq!(replace(), Admission::At(now + REPLACE_PENALTY));
        assert_eq!(replace(), Admission::At(now + REPLACE_INTERVAL));
    }

    #[test]
    fn a_connection_is_closed_once_and_leaves_nothing_to_the_next() {
        let mut outbound = Outbound::default();
        let now = Instant::now();
        outbound.begin(1, now);
        assert!(!outbound.is_up());
        outbound.open(Some(Echoes::new(0)));
        assert!(outbound.is_up());
        outbound.owe_echo(7);
        outbound.finish();
        assert!(!outbound.is_up() && outbound.socket() == Some(&1));
        assert_eq!([outbound.close(), outbound.close()], [Some(1), None]);
        outbound.begin(2, now);
        assert!(outbound.take_owed_echo().is_none() && outbound.echoes().is_none());
    }

    #[test]
    fn silence_ends_only_an_old_connection_without_echoes() {
        const SILENCE: Duration = Duration::from_secs(3);
        let now = Instant::now();
        for has_echoes in [false, true] {
            let mut outbound = Outbound::default();
            outbound.begin((), now);
            outbound.open(has_echoes.then(|| Echoes::new(0)));
            assert!(!outbound.ends_with_silence(SILENCE, now + SILENCE / 2));
            assert_eq!(outbound.ends_with_silence(SILENCE, now + SILENCE), !has_echoes);
        }
    }
}
