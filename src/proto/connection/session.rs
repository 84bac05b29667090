//! What the writer of a connection tracks besides its phase: the credits of a link, and the steps of an orderly close.

use std::time::Instant;

use crate::proto::backpressure::credit::Grants;

#[derive(Debug, Default)]
pub(crate) struct Session {
    /// `None` unless this is a link with credits.
    pub(crate) credits: Option<Credits>,
    /// This is a bulk link whose peer accepts compression.
    pub(crate) may_compress: bool,
    pub(crate) closing: Option<Closing>,
    /// The peer is stopping too, so its echoes confirm no message.
    pub(crate) is_peer_discarding: bool,
    /// After a stop, the connection is closed at this time even if its last write is incomplete.
    pub(crate) ends_by: Option<Instant>,
}

#[derive(Debug, Default)]
pub(crate) struct Credits {
    /// `None` until the link is read. The reader may still be delivering the messages of its predecessor.
    grants: Option<Grants>,
    /// The limit for the peer, until it can be encoded.
    pub(crate) owed: Option<u64>,
    /// The limit that the peer has granted.
    pub(crate) limit: u64,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Closing {
    /// The queue is being encoded.
    Draining,
    /// The heartbeat with this number follows the last of the connection's messages.
    Confirming { heartbeat: u64, messages: u64 },
    /// That heartbeat has its echo.
    Echoed,
}

impl Credits {
    /// The link has brought messages of this cost in all, and this limit. Returns true if the limit has grown.
    pub(crate) fn handle_read(&mut self, cost: u64, limit: u64) -> bool {
        let grants = self.grants.get_or_insert_default();
        debug_assert!(cost >= grants.received, "the cost of one connection only grows");
        grants.received = cost;
        let has_grown = limit > self.limit;
        self.limit = self.limit.max(limit);
        has_grown
    }

    /// The messages that the engine has not taken have this cost. Returns true if a grant is owed now.
    pub(crate) fn handle_waiting(&mut self, cost: u64) -> bool {
        let limit = self.grants.as_mut().and_then(|grants| grants.poll(cost));
        debug_assert!(limit.is_none() || limit > self.owed, "a limit only grows");
        self.owed = limit.or(self.owed);
        limit.is_some()
    }
}
