//! A reusable batch of messages for one `send`.

use std::ops::Deref;

use raftring::raftpb::Message;

/// A batch whose messages are passed by reference and overwritten afterwards.
#[derive(Debug, Default)]
pub struct Batch {
    messages: Vec<Message>,
    /// Number of messages in the batch; the others are spare.
    len: usize,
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

    /// Empties the batch but keeps its messages for reuse.
    pub fn clear(&mut self) {
        self.len = 0;
    }
}

impl Deref for Batch {
    type Target = [Message];

    fn deref(&self) -> &[Message] {
        &self.messages[..self.len]
    }
}
