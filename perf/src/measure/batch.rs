//! A reusable batch of messages for one `send`.

use std::ops::Deref;
use std::sync::Arc;

use raftring::raftpb::Message;

/// A batch whose messages are passed by reference and overwritten afterwards.
#[derive(Debug, Default)]
pub struct Batch {
    messages: Vec<Message>,
    /// Number of messages in the batch; the others are spare.
    len: usize,
    receivers: Option<Arc<[u64]>>,
}

impl Batch {
    /// Adds a message: `write` fills a reused or a default one.
    pub fn push_with(&mut self, write: impl FnOnce(&mut Message)) {
        if self.len == self.messages.len() {
            self.messages.push(Message::default());
        }
        write(&mut self.messages[self.len]);
        self.len += 1;
    }

    /// Makes the batch a broadcast to these members.
    pub(crate) fn share_among(&mut self, receivers: &Arc<[u64]>) {
        self.receivers = Some(Arc::clone(receivers));
    }

    /// The members that each get all messages, if this is a broadcast. Otherwise each message is for its own `to`.
    #[must_use]
    pub fn receivers(&self) -> Option<&[u64]> {
        self.receivers.as_deref()
    }

    /// Empties the batch but keeps its messages for reuse.
    pub fn clear(&mut self) {
        self.len = 0;
        self.receivers = None;
    }
}

impl Deref for Batch {
    type Target = [Message];

    fn deref(&self) -> &[Message] {
        &self.messages[..self.len]
    }
}
