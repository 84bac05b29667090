//! A connection whose handshake is complete, as its reader sees it.

use super::writer::Writing;
use crate::data_path::receive::Signals;
use crate::net::conn::Conn;
use crate::proto::http::body::BodyDecoder;
use crate::proto::stream::Echo;
use crate::rules::Rule;

/// A connection to be read.
pub(super) struct Established {
    pub(super) conn: Conn,
    /// Bytes received after the handshake.
    pub(super) rest: Vec<u8>,
    /// Counts the echoed heartbeats, if the other end wants echoes.
    pub(super) echo: Option<Echo>,
    pub(super) incoming: Incoming,
}

pub(super) enum Incoming {
    /// One of etcd's streams.
    Stream(BodyDecoder),
    /// A link, with its number in the negotiation.
    Link(u64, Writing),
}

impl Established {
    /// True if this member has closed the connection. A link's writer has its own descriptor.
    pub(super) fn is_closed(&self) -> bool {
        let has_lost_writer = matches!(&self.incoming, Incoming::Link(_, writing) if !writing.is_current());
        self.conn.socket().is_shut_down() || has_lost_writer && Rule::HeldLinkEndsWithWriter.holds()
    }

    /// Echoes the other end's heartbeats, and passes the other signals to the writer.
    pub(super) fn take_signals(&mut self, signals: Signals) {
        let owed = self.echo.as_mut().and_then(|answered| answered.poll(signals.heartbeats));
        match (&self.incoming, owed) {
            (Incoming::Link(_, writing), _) => writing.take_signals(owed, signals),
            // If the socket is full the echo is lost, and the next one covers its heartbeats.
            (Incoming::Stream(_), Some(owed)) => self.conn.send_byte(owed),
            (Incoming::Stream(_), None) => {}
        }
    }
}
