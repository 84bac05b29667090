//! Decides whether a message may be sent, and in which queue.
//!
//! The sender refuses each message that a receiver would discard for its type, form or size, because only the sender's application
//! can correct that.

use super::peer::{PeerShared, Role};
use super::requests::HEAD_OVERHEAD_MAX;
use super::stream::Carries;
use crate::config::Config;
use crate::event::DropReason;
use crate::id::MemberId;
use crate::proto::codec::{FrameLimits, Implausible, StreamKind, fits_decoder, screen};
use crate::proto::link::Part;
use crate::proto::route::{self, Working};
use crate::raft::Via;
use crate::raftpb::{Message, MessageType, Priority};

/// The most bytes that an entry takes in a frame besides its data: two lengths, a key, three scalars.
const ENTRY_OVERHEAD_MAX: usize = 64;

/// Where a message waits for its connection.
#[derive(Clone, Copy)]
pub(super) enum Queue {
    Stream(StreamKind),
    Pipeline,
}

/// Applies the receiver's checks to a Raft message that the member or replica `from` sends.
#[inline]
pub(super) fn check_form(message: &Message, from: MemberId) -> Result<(), DropReason> {
    if Part::of(message).is_some() || Priority::of(message).is_some() {
        return Err(DropReason::ReservedType);
    }
    screen(message, MemberId(message.to()), from).map_err(|implausible| match implausible {
        // The receiver is the right one, so the message looks like the wrapper of a group's message.
        Implausible::To => DropReason::ReservedType,
        Implausible::From => DropReason::WrongFrom,
        Implausible::Entries => DropReason::GapInEntries,
        Implausible::Lacking => DropReason::LacksEntry,
    })
}

#[inline]
fn fits_frame(message: &Message, limits: &FrameLimits) -> bool {
    let message = message.of_group().map_or(message, |(_, message)| message);
    let bytes = message.payload_bytes() + message.entries.len() * ENTRY_OVERHEAD_MAX + HEAD_OVERHEAD_MAX;
    bytes <= limits.frame_bytes_max && fits_decoder(message, limits)
}

/// The queue for a message, or the reason to drop it.
#[inline]
pub(super) fn queue(peer: &PeerShared, message: &Message, config: &Config) -> Result<Queue, DropReason> {
    if !fits_frame(message, &config.frames) {
        return Err(DropReason::TooLarge);
    }
    let link_with = |carries, kind, otherwise| {
        if peer.sender(kind).carries(carries) { Ok(Queue::Stream(kind)) } else { Err(otherwise) }
    };
    if let Some(priority) = Priority::of(message) {
        let kind = priority.into();
        return peer.sender(kind).check_takes_bytes().map(|()| Queue::Stream(kind));
    }
    if let Some((_, kind)) = Part::of(message) {
        return link_with(Carries::Requests, kind, DropReason::StreamLost);
    }
    if let Some((_, message)) = message.of_group() {
        let is_bulk = matches!(message.r#type(), MessageType::MsgApp | MessageType::MsgAppResp);
        let kind = if is_bulk { StreamKind::Msgapp } else { StreamKind::Message };
        return link_with(Carries::Groups, kind, DropReason::NoGroups);
    }
    raft_queue(peer, message.r#type(), config)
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
