//! Decides whether a message may be sent, and in which queue.
//!
//! The sender refuses each message that a receiver would discard for its type, form or size, because only the sender's application
//! can correct that.

use crate::config::Config;
use crate::data_path::requests::{HEAD_OVERHEAD_MAX, fits};
use crate::data_path::shared::peer::{PeerShared, Role};
use crate::event::DropReason;
use crate::id::MemberId;
use crate::proto::codec::{FrameLimits, Implausible, StreamKind, fits_decoder, screen};
use crate::proto::frame::{Frame, FrameRef, Rpc};
use crate::proto::route::{self, Working};
use crate::raft::Via;
use crate::raftpb::MessageType;
use crate::rules::Rule;

/// The most bytes that an entry takes in a frame besides its data: two lengths, a key, three scalars.
const ENTRY_OVERHEAD_MAX: usize = 64;

/// Where a message waits for its connection.
#[derive(Clone, Copy)]
pub(super) enum Queue {
    Stream(StreamKind),
    Pipeline,
}

/// Applies the receiver's checks to a message that the member `local` sends. The other kinds have no form that could be wrong.
#[inline]
pub(super) fn check_form(frame: FrameRef<'_>, local: MemberId) -> Result<(), DropReason> {
    let (message, from) = match frame {
        _ if !Rule::FormIsChecked.holds() => return Ok(()),
        FrameRef::Raft(message) => (message, local),
        FrameRef::Group(_, message) => (message, MemberId(message.from())),
        FrameRef::Bytes(..) | FrameRef::Rpc(_) => return Ok(()),
    };
    if Frame::is_wrapped(message) {
        return Err(DropReason::ReservedType);
    }
    screen(message, MemberId(message.to()), from).map_err(|implausible| match implausible {
        // The receiver is the right one, and a wrapper was refused above.
        Implausible::To => DropReason::ReservedType,
        Implausible::From => DropReason::WrongFrom,
        Implausible::Entries => DropReason::GapInEntries,
        Implausible::Lacking => DropReason::LacksEntry,
    })
}

#[inline]
pub(super) fn fits_frame(frame: FrameRef<'_>, limits: &FrameLimits) -> bool {
    match frame {
        FrameRef::Raft(message) | FrameRef::Group(_, message) => {
            let bytes = message.payload_bytes() + message.entries.len() * ENTRY_OVERHEAD_MAX;
            bytes + HEAD_OVERHEAD_MAX <= limits.frame_bytes_max && fits_decoder(message, limits)
        }
        FrameRef::Bytes(_, body) | FrameRef::Rpc(Rpc { body, .. }) => fits(body, limits),
    }
}

/// The queue for a message, or the reason to drop it. A stream checks its connection itself, when it takes the message.
#[inline]
pub(super) fn queue(peer: &PeerShared, frame: FrameRef<'_>, config: &Config) -> Result<Queue, DropReason> {
    if !fits_frame(frame, &config.frames) && Rule::FrameMustFit.holds() {
        return Err(DropReason::TooLarge);
    }
    match frame {
        FrameRef::Raft(message) => raft_queue(peer, message.r#type(), config),
        FrameRef::Group(_, message) => {
            let is_bulk = matches!(message.r#type(), MessageType::MsgApp | MessageType::MsgAppResp);
            Ok(Queue::Stream(if is_bulk { StreamKind::Msgapp } else { StreamKind::Message }))
        }
        FrameRef::Bytes(kind, _) | FrameRef::Rpc(&Rpc { kind, .. }) => Ok(Queue::Stream(kind)),
    }
}

#[inline]
fn raft_queue(peer: &PeerShared, kind: MessageType, config: &Config) -> Result<Queue, DropReason> {
    if peer.is_engine() {
        return Err(DropReason::Unsupported);
    }
    let [of_appends, of_others] = &peer.senders;
    let working =
        Working { msgapp: of_appends.is_up(), message: of_others.is_up(), link: of_appends.is_link() };
    let via = if config.post_fallback || peer.role != Role::Peer {
        route::pick(kind, working)
    } else {
        route::pick_without_fallback(kind, working).ok_or(DropReason::NoStream)?
    };
    Ok(match via {
        Via::Msgapp => Queue::Stream(StreamKind::Msgapp),
        Via::Message => Queue::Stream(StreamKind::Message),
        Via::Pipeline | Via::Snapshot => Queue::Pipeline,
    })
}
