//! Received messages that wait because the application has not accepted them. They are offered again in
//! order, ahead of newer messages, and are bounded: "Backpressure" in [the limits](crate::manual::limits).

use std::time::Instant;

use bytes::Bytes;

use crate::raftpb::{ClassCounts, Message, MessageClass};

/// Limit on the received messages of one stream that wait for the application: the size of rafthttp's receive
/// queue.
const WAITING_MESSAGES_MAX: usize = 4096;

/// Limit on their memory: the size of a send queue. A single message is kept whatever its size.
const WAITING_BYTES_MAX: usize = 64 << 20;

/// A number of messages, and their memory.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(crate) struct Backlog {
    messages: usize,
    bytes: usize,
}

impl Backlog {
    /// The limit for one stream.
    pub(crate) const MAX: Self = Self { messages: WAITING_MESSAGES_MAX, bytes: WAITING_BYTES_MAX };

    fn of(messages: &[impl Waits]) -> Self {
        Self { messages: messages.len(), bytes: messages.iter().map(Waits::memory).sum() }
    }

    pub(crate) const fn bytes(self) -> usize {
        self.bytes
    }

    pub(crate) const fn plus(self, more: Self) -> Self {
        Self { messages: self.messages + more.messages, bytes: self.bytes + more.bytes }
    }

    pub(crate) const fn less(self, less: Self) -> Self {
        Self {
            messages: self.messages.saturating_sub(less.messages),
            bytes: self.bytes.saturating_sub(less.bytes),
        }
    }

    pub(crate) const fn is_empty(self) -> bool {
        self.messages == 0 || self.bytes == 0
    }

    pub(crate) const fn half(self) -> Self {
        Self { messages: self.messages / 2, bytes: self.bytes / 2 }
    }

    pub(crate) fn at_least(self, other: Self) -> Self {
        Self { messages: self.messages.max(other.messages), bytes: self.bytes.max(other.bytes) }
    }

    /// More than one message, and more than `max`.
    const fn exceeds(self, max: Self) -> bool {
        self.messages > 1 && (self.messages > max.messages || self.bytes > max.bytes)
    }
}

/// A message that can wait.
pub(crate) trait Waits {
    fn memory(&self) -> usize;
}

impl Waits for Message {
    /// Payloads, and the entry structures: an empty entry takes two bytes on the wire and many in memory.
    fn memory(&self) -> usize {
        self.payload_bytes() + size_of_val(&self.entries[..])
    }
}

impl Waits for Bytes {
    fn memory(&self) -> usize {
        self.len()
    }
}

/// One waiting list: the messages that were offered to one destination and not taken.
#[derive(Debug)]
pub(crate) struct Arrivals<T = Message> {
    waiting: Vec<T>,
    size: Backlog,
    /// When the oldest waiting message was decoded.
    since: Option<Instant>,
}

impl<T> Default for Arrivals<T> {
    fn default() -> Self {
        Self { waiting: Vec::new(), size: Backlog::default(), since: None }
    }
}

/// Messages that are offered to the application, which takes them from the front.
#[derive(Debug)]
pub(crate) struct Offer<T = Message> {
    /// The messages that have waited, followed by new messages.
    pub messages: Vec<T>,
    count: usize,
    waited: Backlog,
    /// When the oldest of the messages was decoded.
    pub since: Instant,
}

impl<T: Waits> Arrivals<T> {
    /// The number of messages that wait.
    pub(crate) const fn len(&self) -> usize {
        self.waiting.len()
    }

    /// True if the application has accepted all messages.
    pub(crate) const fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    pub(crate) fn last(&self) -> Option<&T> {
        self.waiting.last()
    }

    pub(crate) const fn size(&self) -> Backlog {
        self.size
    }

    /// Takes all waiting messages, followed by `batch`. Nothing waits until [`Arrivals::end_offer`].
    pub(crate) fn begin_offer(&mut self, now: Instant, batch: &mut Vec<T>) -> Offer<T> {
        let mut messages = std::mem::take(&mut self.waiting);
        if messages.is_empty() {
            std::mem::swap(&mut messages, batch);
        } else {
            messages.append(batch);
        }
        let waited = std::mem::take(&mut self.size);
        Offer { count: messages.len(), waited, since: self.since.take().unwrap_or(now), messages }
    }

    /// Keeps the messages that the application has left, and returns how many it accepted. If it accepted
    /// all, `batch` gets the memory back.
    pub(crate) fn end_offer(&mut self, offer: Offer<T>, batch: &mut Vec<T>) -> usize {
        debug_assert!(self.is_empty() && batch.is_empty(), "the offer has all messages");
        let Offer { mut messages, count, waited, since } = offer;
        let taken = count.saturating_sub(messages.len());
        if messages.is_empty() {
            std::mem::swap(&mut messages, batch);
            return taken;
        }
        // While the application accepts nothing, only new messages are measured.
        self.size = match messages.get(waited.messages..) {
            Some(new) if taken == 0 => waited.plus(Backlog::of(new)),
            _ => Backlog::of(&messages),
        };
        self.waiting = messages;
        self.since = Some(since);
        taken
    }

    /// Takes all waiting messages, because they will not be offered again.
    pub(crate) fn drain(&mut self) -> Vec<T> {
        std::mem::take(self).waiting
    }
}

impl Arrivals {
    /// Drops messages until both limits hold or one message is left: the least important classes first, and the newest first
    /// within a class. The others keep their order.
    pub(crate) fn limit(&mut self, max: Backlog) -> ClassCounts {
        let mut dropped = ClassCounts::default();
        // Usually the newest messages are appends, which go first.
        while self.size.exceeds(max)
            && let Some(last) = self.waiting.last()
            && last.class().importance() == 0
            && (last.memory() > 0 || self.size.messages > max.messages)
        {
            dropped.add(last.class(), 1);
            self.size = self.size.less(Backlog::of(std::slice::from_ref(last)));
            self.waiting.pop();
        }
        if self.size.exceeds(max) {
            self.drop_least_important(max, &mut dropped);
        }
        dropped
    }

    fn drop_least_important(&mut self, max: Backlog, dropped: &mut ClassCounts) {
        let mut kept = vec![true; self.waiting.len()];
        for importance in 0..=MessageClass::IMPORTANCE_MAX {
            for (message, is_kept) in self.waiting.iter().zip(&mut kept).rev() {
                if !self.size.exceeds(max) {
                    break;
                }
                let bytes = message.memory();
                // Dropping a message without weight does not help against the byte limit.
                let helps = bytes > 0 || self.size.messages > max.messages;
                if message.class().importance() == importance && helps {
                    *is_kept = false;
                    self.size = self.size.less(Backlog { messages: 1, bytes });
                    dropped.add(message.class(), 1);
                }
            }
        }
        let mut kept = kept.into_iter();
        self.waiting.retain(|_| kept.next().unwrap_or(true));
    }
}

#[cfg(test)]
mod tests;
