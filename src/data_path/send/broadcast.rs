//! Sends the same messages to many peers. Appends are checked and encoded once, and each link takes the bytes.
//!
//! A link takes them only where [`SendCall::send`] would have encoded them at once. In every other case the peer gets copies of the
//! messages on the ordinary way, so both calls have the same result.

use smallvec::SmallVec;

use super::admission::{check_form, fits_frame};
use super::{SendCall, SendGuards, Sent};
use crate::data_path::shared::peer::PeerShared;
use crate::id::MemberId;
use crate::proto::codec::StreamKind;
use crate::proto::frame::FrameRef;
use crate::proto::stream::{RUN_MESSAGES_MAX, SharedFrames};
use crate::raftpb::Message;

/// Consecutive messages of a call.
struct Part<'m> {
    messages: &'m [Message],
    /// `None` for a message that is not a valid append.
    frames: Option<SharedFrames>,
}

impl SendCall<'_> {
    pub(crate) fn broadcast(
        mut self,
        to: &mut dyn ExactSizeIterator<Item = MemberId>,
        messages: &[Message],
    ) -> Sent {
        if messages.is_empty() {
            return self.sent;
        }
        self.is_fan_out = to.len() > 1;
        let parts = self.encode_parts(messages);
        let published = self.transport.peers.published();
        for id in to.filter(|id| id.0 != 0) {
            let Some(peer) = self.peer(&published, id) else {
                self.drop_unknown(id, messages.iter().collect());
                continue;
            };
            let mut guards = SendGuards::default();
            for part in &parts {
                if !self.push_shared(&peer, &mut guards, part) {
                    self.push_copies(&peer, &mut guards, part.messages);
                }
            }
            self.finish_run(&peer, &mut guards);
        }
        self.sent
    }

    fn encode_parts<'m>(&self, mut rest: &'m [Message]) -> SmallVec<Part<'m>, 2> {
        let config = &self.transport.config;
        let pool = self.current_core.as_ref().map_or(&self.transport.cores[0].pool, |core| &core.pool);
        let is_valid = |message: &Message| {
            let frame = FrameRef::Raft(message);
            check_form(frame, config.id).is_ok() && fits_frame(frame, &config.frames)
        };
        let mut parts = SmallVec::new();
        while !rest.is_empty() {
            let frames = SharedFrames::encode(rest, config.id, pool, is_valid);
            let (messages, later) = rest.split_at(frames.as_ref().map_or(1, |frames| frames.messages));
            parts.push(Part { messages, frames });
            rest = later;
        }
        parts
    }

    /// Returns false, and has no effect, unless the peer's bulk link can take the encoded part now.
    #[inline]
    fn push_shared<'p>(
        &mut self,
        peer: &'p PeerShared,
        guards: &mut SendGuards<'p>,
        part: &Part<'_>,
    ) -> bool {
        let Some(frames) = &part.frames else { return false };
        if peer.faults.any() || peer.is_engine() || !peer.sender(StreamKind::Msgapp).is_link() {
            return false;
        }
        let guard = guards.of(peer, StreamKind::Msgapp);
        if !guard.takes_shared(frames) {
            return false;
        }
        if let Some(append) = part.messages.iter().find(|append| !append.entries.is_empty()) {
            peer.answers.note_sent(append);
        }
        guard.push_shared(frames);
        self.sent.accepted += frames.messages;
        true
    }

    /// The caller still has the payloads, so dropping a copy runs none of the application's code under the encoder's lock.
    #[inline(never)]
    fn push_copies<'p>(&mut self, peer: &'p PeerShared, guards: &mut SendGuards<'p>, messages: &[Message]) {
        let copy = |message: &Message| Message { to: Some(peer.id.0), ..message.clone() };
        for run in messages.chunks(RUN_MESSAGES_MAX) {
            let mut copies: SmallVec<Message, 1> = run.iter().map(copy).collect();
            self.push_run(peer, guards, &mut copies[..]);
        }
    }
}
