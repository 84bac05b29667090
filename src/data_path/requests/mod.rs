//! Requests from a member, and responses to ours. See [the link protocol](crate::manual::link).

pub(super) mod pending;

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;

use crate::data_path::requests::pending::REQUESTS_MAX;
use crate::data_path::send::SendCall;
use crate::data_path::shared::peer::PeerShared;
use crate::data_path::shared::transport::TransportShared;
use crate::proto::codec::{FrameLimits, StreamKind};
use crate::proto::frame::{Frame, Part, Rpc};
use crate::requests::{RequestError, Responder};

/// The most bytes that a message takes in a frame besides its payloads.
pub(crate) const HEAD_OVERHEAD_MAX: usize = 1 << 10;

/// Whether a request or response with this body fits into a frame.
pub(crate) fn fits(body: &Bytes, limits: &FrameLimits) -> bool {
    body.len().saturating_add(HEAD_OVERHEAD_MAX) <= limits.frame_bytes_max
}

/// Completes one of our requests, or calls `serve` for one of the peer. That is refused if too many await a response, or if the peer
/// was removed or moved.
pub(crate) fn take_rpc(
    transport: &Arc<TransportShared>,
    peer: &Arc<PeerShared>,
    Rpc { part, kind, number, body }: Rpc,
    serve: impl FnOnce(Bytes, Responder),
) {
    match part {
        Part::Request => {
            let is_excess = peer.unanswered.fetch_add(1, Ordering::Relaxed) >= REQUESTS_MAX;
            let responder = responder(transport, peer, kind, number);
            if !is_excess && !peer.is_retired() {
                serve(body, responder);
            }
        }
        Part::Response => peer.requests.complete(number, Ok(body)),
        Part::Refusal => peer.requests.complete(number, Err(RequestError::Refused)),
    }
}

fn responder(
    transport: &Arc<TransportShared>,
    peer: &Arc<PeerShared>,
    kind: StreamKind,
    number: u64,
) -> Responder {
    let transport = Arc::clone(transport);
    let peer = Arc::clone(peer);
    Responder::new(move |body| {
        peer.unanswered.fetch_sub(1, Ordering::Relaxed);
        let body = body.filter(|body| fits(body, &transport.config.frames));
        let part = if body.is_some() { Part::Response } else { Part::Refusal };
        let response = Rpc { part, kind, number, body: body.unwrap_or_default() };
        // The requester learns of a lost response by its timeout, or because the link closes.
        let _ = SendCall::new(&transport).send_frame(&peer, &mut Frame::Rpc(response));
    })
}
