//! Checks who has sent a request: the certificate must allow the ID of the message, and the process must be the one that speaks
//! for that ID. A stream or a link has the same checks: here, in its `Receiver`, and at the peer's `Gate`.

use std::rc::Rc;

use super::serve::{Served, member_of};
use crate::data_path::shared::transport::TransportShared;
use crate::event::{Event, RejectReason};
use crate::id::MemberId;
use crate::proto::codec::{Implausible, is_forwarded};
use crate::proto::handshake::Refusal;
use crate::proto::http::head::RequestHead;
use crate::proto::link::processes::{Address, Claim, Verdict};
use crate::raftpb::{ClassCounts, Message};
use crate::rules::Rule;
use crate::runtime::{clock, oneshot};
use crate::tls::CertifiedMember;

/// The claim of a request that arrives now. The request may have waited in a backlog or a proxy until its sender gave it up.
pub(super) fn claim_of_request(transport: &TransportShared, start: u64, address: Address) -> Claim {
    let arrived_at = clock::now();
    let alive_at = arrived_at.checked_sub(transport.config.dial_timeout).unwrap_or(transport.epoch);
    Claim { start, address, alive_at, arrived_at }
}

impl Served<'_> {
    /// Asks the application whether the client with this certificate may be this member, and reports if not.
    pub(super) fn is_certified_as(&self, id: Option<MemberId>) -> bool {
        let endpoint = self.endpoint;
        let address = self.conn.remote;
        let client = CertifiedMember { certificate: self.certificate.as_deref(), id, address };
        let tls = endpoint.shared.config.tls.as_ref().filter(|_| self.is_secure);
        let Some(Err(error)) = tls.map(|tls| tls.verify(&client)) else { return true };
        endpoint.shared.metrics.tls_failures.add(1);
        endpoint.emit(&Event::TlsFailed { from: address, error });
        false
    }

    /// Returns the member that has posted this message or snapshot.
    pub(super) async fn admit_sender(
        &self,
        request: &RequestHead<'_>,
        message: &Message,
    ) -> Result<MemberId, Refusal> {
        // The ID in the head is certified already. As in etcd, it may be missing or differ from that of the message.
        let claimed = member_of(request);
        let sender = claimed.filter(|_| is_forwarded(message)).unwrap_or_else(|| MemberId(message.from()));
        if claimed != Some(sender) && !self.is_certified_as(Some(sender)) {
            let reason = RejectReason::Implausible(Implausible::From);
            self.endpoint.report_rejected(sender, ClassCounts::of(message.class(), 1), reason);
            return Err(Refusal::ImplausibleMessage);
        }
        self.admit_process(request).await.map(|()| sender)
    }

    /// Fails unless a request is from the process that speaks for its member. A remote has no such process, and the requests of etcd
    /// name none.
    pub(super) async fn admit_process(&self, request: &RequestHead<'_>) -> Result<(), Refusal> {
        let shared = &self.endpoint.shared;
        let peer = member_of(request).and_then(|id| shared.peer(id));
        let Some((start, peer)) = self.start.zip(peer) else { return Ok(()) };
        if peer.processes.lock().current() == Some(start) || !Rule::PostsPassGate.holds() {
            return Ok(());
        }
        let claim = claim_of_request(shared, start, Address { remote: self.conn.remote, url: None });
        let (judged, verdict) = oneshot::channel();
        peer.run(move |peer| {
            let gate = Rc::clone(&peer.gate);
            peer.context.spawn("claim of a post", async move { judged.send(gate.admit(&claim).await) });
        });
        match verdict.receive().await {
            Some(Verdict::Admitted) => Ok(()),
            Some(Verdict::Duplicate) => Err(Refusal::DuplicateId),
            // Without a verdict the peer was removed, or is on its way to another core.
            Some(Verdict::Outdated) | None => Err(Refusal::ProcessMessage),
        }
    }
}
