//! Appends whose head is not written as protobuf: what encoders check, and what decoders reconstruct.

use crate::id::MemberId;
use crate::raftpb::{Message, MessageType};

/// The head of an append. All other fields except for the entries are unset.
#[derive(Clone, Copy, Debug)]
pub(super) struct AppendHead {
    pub(super) from: MemberId,
    pub(super) to: MemberId,
    pub(super) term: u64,
    pub(super) log_term: u64,
    pub(super) index: u64,
    pub(super) commit: u64,
}

impl AppendHead {
    #[inline(always)]
    pub(super) const fn put(self, message: &mut Message) {
        message.r#type = Some(MessageType::MsgApp as i32);
        message.to = Some(self.to.0);
        message.from = Some(self.from.0);
        message.term = Some(self.term);
        message.log_term = Some(self.log_term);
        message.index = Some(self.index);
        message.commit = Some(self.commit);
    }

    /// Unsets the fields that [`AppendHead::put`] does not overwrite, except for the entries.
    #[inline]
    pub(super) fn clear_other_fields(message: &mut Message) {
        message.snapshot = None;
        message.reject = None;
        message.reject_hint = None;
        message.context = None;
        message.vote = None;
        if message.responses.capacity() > 0 {
            message.responses = Vec::new();
        }
    }

    /// The commit index of `message`, if all other fields are as after [`AppendHead::put`]. An explicit zero
    /// would be equivalent to an unset field, but a busy leader does not send it.
    ///
    /// Several returns with a few conditions each, because a single combined condition would be evaluated
    /// completely.
    #[inline(always)]
    pub(super) fn commit_of(&self, message: &Message) -> Option<u64> {
        if message.index != Some(self.index)
            || message.log_term != Some(self.log_term)
            || message.term != Some(self.term)
        {
            return None;
        }
        if message.to() != self.to.0 || message.from != Some(self.from.0) || !message.is(MessageType::MsgApp)
        {
            return None;
        }
        if message.reject.is_some() || message.reject_hint.is_some() || message.vote.is_some() {
            return None;
        }
        if message.context.is_some() || message.snapshot.is_some() || !message.responses.is_empty() {
            return None;
        }
        message.commit
    }
}

/// Whether `message` is an append from this sender to this receiver, has no fields that [`AppendHead`] lacks,
/// and has entries that are contiguous with its index.
pub(super) fn is_plain_append(message: &Message, from: MemberId, to: MemberId) -> bool {
    message.is(MessageType::MsgApp)
        && message.from() == from.0
        && message.to() == to.0
        && !message.reject()
        && message.reject_hint() == 0
        && message.vote() == 0
        && message.responses.is_empty()
        // An empty context counts as unset: messages from etcd 3.4 have one.
        && message.context.as_ref().is_none_or(|context| context.is_empty())
        && message.snapshot.as_ref().is_none_or(|snapshot| snapshot.is_blank())
        && message.has_contiguous_entries()
}
