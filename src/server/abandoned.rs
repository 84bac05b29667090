//! Connections that a member closed during their handshake. A member closes its own dial when ours becomes
//! the link, so such connections are reported only if the member is not connected a moment later.

use std::net::SocketAddr;
use std::time::Instant;

use super::endpoint::Endpoint;
use crate::data_path::send::stream::StreamSender;
use crate::data_path::shared::peer::PeerShared;
use crate::event::Event;
use crate::id::MemberId;
use crate::peer::Unserved;
use crate::runtime::clock;
use crate::tls::TlsError;

pub(super) enum Abandoned {
    /// During the TLS handshake, when only the address of the client is known.
    Tls { from: SocketAddr, error: TlsError },
    /// After the request for a link.
    Link { from: SocketAddr, peer: MemberId },
}

impl Endpoint {
    pub(super) fn postpone(&self, abandoned: Abandoned) {
        let oldest = self.abandoned.borrow_mut().push(abandoned, clock::now());
        oldest.into_iter().for_each(|oldest| self.report_unless_connected(oldest));
    }

    /// Every 100 ms.
    pub(super) fn report_abandoned(&self, now: Instant) {
        let next = || self.abandoned.borrow_mut().poll(now);
        std::iter::from_fn(next).for_each(|abandoned| self.report_unless_connected(abandoned));
    }

    fn report_unless_connected(&self, abandoned: Abandoned) {
        let is_linked = |peer: &PeerShared| peer.senders.iter().all(StreamSender::is_link);
        match abandoned {
            Abandoned::Tls { from, error } => {
                let resolver = self.cores.resolver();
                let is_needless = self
                    .shared
                    .peers()
                    .values()
                    .any(|peer| is_linked(peer) && peer.lives_at(from.ip(), resolver));
                if !is_needless && !self.is_stopping() {
                    self.shared.metrics.tls_failures.add(1);
                    self.emit(&Event::TlsFailed { from, error });
                }
            }
            Abandoned::Link { from, peer } => {
                if self.shared.peer(peer).is_some_and(|peer| !is_linked(&peer)) {
                    self.report_dropped(from, Unserved::IncompleteLink);
                }
            }
        }
    }
}
