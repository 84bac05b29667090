//! Received messages that wait because the application has not accepted them. They are offered again in
//! order, ahead of newer messages, and are bounded: "Backpressure" in `docs/transport/limits.md`.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use super::{OFFER_INTERVAL_MAX, OFFER_INTERVAL_MIN};
use crate::id::{GroupId, MemberId};
use crate::proto::codec::StreamKind;
use crate::raftpb::{ClassCounts, Message, MessageClass};

/// Limit on the received messages of one stream that wait for the application: the size of rafthttp's receive
/// queue.
const WAITING_MESSAGES_MAX: usize = 4096;

/// Limit on their memory: the size of a send queue. A single message is kept whatever its size.
const WAITING_BYTES_MAX: usize = 64 << 20;

/// A number of messages, and their memory.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Backlog {
    messages: usize,
    bytes: usize,
}

impl Backlog {
    /// The limit for one stream.
    pub const MAX: Self = Self { messages: WAITING_MESSAGES_MAX, bytes: WAITING_BYTES_MAX };

    fn of(messages: &[Message]) -> Self {
        Self { messages: messages.len(), bytes: messages.iter().map(memory_of).sum() }
    }

    const fn plus(self, more: Self) -> Self {
        Self { messages: self.messages + more.messages, bytes: self.bytes + more.bytes }
    }

    const fn less(self, less: Self) -> Self {
        Self {
            messages: self.messages.saturating_sub(less.messages),
            bytes: self.bytes.saturating_sub(less.bytes),
        }
    }

    const fn is_empty(self) -> bool {
        self.messages == 0 || self.bytes == 0
    }

    const fn half(self) -> Self {
        Self { messages: self.messages / 2, bytes: self.bytes / 2 }
    }

    fn at_least(self, other: Self) -> Self {
        Self { messages: self.messages.max(other.messages), bytes: self.bytes.max(other.bytes) }
    }

    /// More than one message, and more than `max`.
    const fn exceeds(self, max: Self) -> bool {
        self.messages > 1 && (self.messages > max.messages || self.bytes > max.bytes)
    }
}

/// Payloads, and the entry structures: an empty entry takes two bytes on the wire and many in memory.
fn memory_of(message: &Message) -> usize {
    message.payload_bytes() + size_of_val(&message.entries[..])
}

/// The messages that were offered to one raft and not accepted.
#[derive(Debug, Default)]
pub struct Arrivals {
    waiting: Vec<Message>,
    size: Backlog,
    /// When the oldest waiting message was first offered.
    since: Option<Instant>,
}

/// Messages that are offered to the application, which takes them from the front.
#[derive(Debug)]
pub struct Offer {
    /// The messages that have waited, followed by new messages.
    pub messages: Vec<Message>,
    count: usize,
    waited: Backlog,
    /// When the oldest of the messages was first offered.
    pub since: Instant,
}

impl Arrivals {
    /// The number of messages that wait.
    pub const fn len(&self) -> usize {
        self.waiting.len()
    }

    /// True if the application has accepted all messages.
    pub const fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Takes all waiting messages, followed by `batch`. Nothing waits until [`Arrivals::end_offer`].
    pub fn begin_offer(&mut self, now: Instant, batch: &mut Vec<Message>) -> Offer {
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
    pub fn end_offer(&mut self, offer: Offer, batch: &mut Vec<Message>) -> usize {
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
        (self.waiting, self.since) = (messages, Some(since));
        taken
    }

    /// Adds messages after the waiting messages, to be offered with them.
    fn push(&mut self, now: Instant, mut messages: Vec<Message>) {
        self.size = self.size.plus(Backlog::of(&messages));
        self.since.get_or_insert(now);
        if self.waiting.is_empty() {
            self.waiting = messages;
        } else {
            self.waiting.append(&mut messages);
        }
    }

    /// Drops messages until both limits hold or one message is left: the least important classes first, and the newest first
    /// within a class. The others keep their order.
    pub fn limit(&mut self, max: Backlog) -> ClassCounts {
        let mut dropped = ClassCounts::default();
        // Usually the newest messages are appends, which go first.
        while self.size.exceeds(max)
            && let Some(last) = self.waiting.last()
            && last.class().importance() == 0
            && (memory_of(last) > 0 || self.size.messages > max.messages)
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
                let bytes = memory_of(message);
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

    /// Takes all waiting messages, because they will not be offered again.
    pub fn drain(&mut self) -> Vec<Message> {
        std::mem::take(self).waiting
    }
}

/// A replica of a raft group, and the stream that a message to it belongs to.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct ReplicaStream {
    /// The group.
    pub group: GroupId,
    /// Our replica. A later replica of the same group gets no messages that were meant for its predecessor.
    pub replica: MemberId,
    /// Appends belong to `msgapp`, all others to `message`.
    pub kind: StreamKind,
}

/// The messages from one peer that raft groups have not accepted. All groups together share the limit of one
/// stream.
#[derive(Debug, Default)]
pub struct GroupArrivals {
    groups: BTreeMap<ReplicaStream, OfGroup>,
    total: Backlog,
}

#[derive(Debug)]
struct OfGroup {
    arrivals: Arrivals,
    offer_at: Instant,
    interval: Duration,
}

impl GroupArrivals {
    /// True if messages wait for this replica: later messages must queue after them.
    pub fn is_waiting(&self, to: ReplicaStream) -> bool {
        self.groups.contains_key(&to)
    }

    /// Queues messages after the waiting messages. A replica may use half of the space that the other
    /// replicas leave, and keeps what it has. Returns the counts of dropped messages.
    pub fn push(&mut self, now: Instant, to: ReplicaStream, messages: Vec<Message>) -> ClassCounts {
        let of_group = self.groups.entry(to).or_insert_with(|| OfGroup {
            arrivals: Arrivals::default(),
            offer_at: now + OFFER_INTERVAL_MIN,
            interval: OFFER_INTERVAL_MIN,
        });
        let before = of_group.arrivals.size;
        of_group.arrivals.push(now, messages);
        self.settle(to, before)
    }

    /// The time of the next offer; `None` if nothing waits.
    pub fn next_offer(&self) -> Option<Instant> {
        self.groups.values().map(|of_group| of_group.offer_at).min()
    }

    /// The replicas to which messages are to be offered at `now`.
    pub fn due(&self, now: Instant) -> Vec<ReplicaStream> {
        let due = self.groups.iter().filter(|(_, of_group)| of_group.offer_at <= now);
        due.map(|(&to, _)| to).collect()
    }

    /// Takes the messages that wait for a replica, to offer them.
    pub fn begin_offer(&mut self, now: Instant, to: ReplicaStream) -> Option<Offer> {
        Some(self.groups.get_mut(&to)?.arrivals.begin_offer(now, &mut Vec::new()))
    }

    /// Keeps the messages that the replica has left. They are offered again at growing intervals while the
    /// replica accepts none.
    pub fn end_offer(&mut self, now: Instant, to: ReplicaStream, offer: Offer) -> ClassCounts {
        // Drained meanwhile.
        let Some(of_group) = self.groups.get_mut(&to) else { return offer.messages.iter().collect() };
        let before = offer.waited;
        let taken = of_group.arrivals.end_offer(offer, &mut Vec::new());
        of_group.interval =
            if taken > 0 { OFFER_INTERVAL_MIN } else { OFFER_INTERVAL_MAX.min(2 * of_group.interval) };
        of_group.offer_at = now + of_group.interval;
        self.settle(to, before)
    }

    /// Applies the limits to a replica whose messages had the size `before`.
    fn settle(&mut self, to: ReplicaStream, before: Backlog) -> ClassCounts {
        let Some(OfGroup { arrivals, .. }) = self.groups.get_mut(&to) else { return ClassCounts::default() };
        let of_others = self.total.less(before);
        let room = Backlog::MAX.less(of_others);
        let dropped = match room.is_empty() {
            true => arrivals.drain().iter().collect(),
            false => arrivals.limit(room.half().at_least(before)),
        };
        self.total = of_others.plus(arrivals.size);
        if arrivals.is_empty() {
            self.groups.remove(&to);
        }
        debug_assert_eq!(
            self.groups.is_empty(),
            self.total.messages == 0,
            "a queue and its size are empty together"
        );
        dropped
    }

    /// Takes all waiting messages, because they will not be offered again.
    pub fn drain(&mut self) -> ClassCounts {
        let groups = std::mem::take(self).groups;
        groups.values().flat_map(|of_group| &of_group.arrivals.waiting).collect()
    }
}

#[cfg(test)]
mod tests;
