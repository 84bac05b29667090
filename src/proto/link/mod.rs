//! Decides which connection two raftring members use for both directions. See [the link protocol](crate::manual::link).
//!
//! ```text
//!                       both dial
//!   lower id   <------------------------->   higher id
//!   chooses one connection                   uses the one that was chosen
//! ```

mod fallback;
#[cfg(feature = "io")]
pub(crate) mod processes;

pub(crate) use fallback::Fallback;
pub use fallback::NoLinkReason;

use std::time::Instant;

use super::codec::link::{CREDITS, DECOMPRESSES, ENGINE, GROUPS, Hello};
use super::compression;
use crate::id::MemberId;

/// An option of `Connection`: offered by the client, confirmed by the server. etcd ignores it.
pub(crate) const LINK_OPTION: &str = "raftring-link";

/// The links of one kind between the local member and one peer.
#[derive(Debug)]
pub(crate) struct Negotiation {
    /// The local member has the lower id.
    chooses: bool,
    start: u64,
    features: u64,
    /// The number of links that have been up here.
    links: u64,
    /// The peer's hello for the link that is up. A client that knows this link has at least the same `links`
    /// count.
    current: Option<Hello>,
    /// A hello was sent, and the server's hello has not arrived.
    is_dialling: bool,
    /// Reset with each link.
    pub fallback: Fallback,
}

impl Negotiation {
    /// `start` is the random number that the transport has chosen.
    pub(crate) fn new(local: MemberId, remote: MemberId, start: u64) -> Self {
        Self {
            chooses: local.0 < remote.0,
            start,
            features: if compression::IS_BUILT { GROUPS | DECOMPRESSES } else { GROUPS },
            links: 0,
            current: None,
            is_dialling: false,
            fallback: Fallback::default(),
        }
    }

    /// Tells the peer that the local member takes the bytes of an engine.
    pub(crate) const fn announce_engine(&mut self) {
        self.features |= ENGINE | CREDITS;
    }

    /// Says whether the next hellos offer to decompress.
    #[cfg(feature = "io")]
    pub(crate) const fn offer_compression(&mut self, has_memory: bool) {
        self.features = if has_memory { self.features | DECOMPRESSES } else { self.features & !DECOMPRESSES };
    }

    /// The hello of a client whose offer was confirmed; `None` if a link is up already.
    pub(crate) fn begin_dial(&mut self) -> Option<Hello> {
        if self.current.is_some() {
            return None;
        }
        self.is_dialling = true;
        Some(self.hello())
    }

    /// The server has responded to the client's hello: the link is up. Returns its number.
    pub(crate) fn handle_answer(&mut self, theirs: &Hello) -> u64 {
        self.is_dialling = false;
        self.begin(theirs);
        self.links
    }

    /// No hello came back. That is not a failure if the server has declined, or another link is up.
    pub(crate) fn handle_failure(&mut self, is_declined: bool, now: Instant) {
        self.is_dialling = false;
        if !is_declined && self.current.is_none() {
            self.fallback.handle_failure(NoLinkReason::HelloFailed, now);
        }
    }

    /// The server's response to a client's hello. Its `links` is the number of the new link, which replaces
    /// the current link.
    ///
    /// # Errors
    /// The reason for an `end` frame, if the local member prefers another connection.
    pub(crate) fn accept(&mut self, theirs: &Hello) -> Result<Hello, &'static str> {
        if self.chooses && self.is_dialling {
            return Err("a dial in the other direction is under way");
        }
        let is_outdated = |link: Hello| link.start == theirs.start && theirs.links < link.links;
        if self.chooses && self.current.is_some_and(is_outdated) {
            return Err("another link is up");
        }
        self.begin(theirs);
        Ok(self.hello())
    }

    pub(crate) const fn end(&mut self, number: u64) {
        if self.links == number {
            self.current = None;
        }
    }

    /// True while the link with this number is the one to use.
    pub(crate) const fn is_current(&self, number: u64) -> bool {
        self.is_up() && self.links == number
    }

    #[cfg(feature = "io")]
    pub(crate) const fn is_dialling(&self) -> bool {
        self.is_dialling
    }

    pub(crate) const fn is_up(&self) -> bool {
        self.current.is_some()
    }

    fn begin(&mut self, theirs: &Hello) {
        self.links += 1;
        self.fallback = Fallback::default();
        self.current = Some(*theirs);
    }

    const fn hello(&self) -> Hello {
        Hello { start: self.start, links: self.links, features: self.features }
    }
}

#[cfg(test)]
mod tests;
