//! The messages of one peer that the application has not taken. Each destination has one waiting list, in the order of arrival.
//!
//! | destination | while its list has messages | the list is offered again | at its limit |
//! |---|---|---|---|
//! | Raft, on the `msgapp` stream | the stream is not read, for [3 s](super::hold::HOLD_MAX) at most | after 1 ms, then less often | drops the least important |
//! | Raft, on the `message` stream; proposals | the stream is read, because it has the heartbeats | with each new message, and every 100 ms | drops the least important |
//! | a group | the stream is read, so that no group delays another | after 1 ms, then less often | drops the least important. A group gets half of the room that the other groups leave |
//! | an engine's bulk messages, on `msgapp` | the stream is not read, for any time | after 1 ms, then less often | none: the list has only what one read has brought |
//! | an engine's urgent messages, on `message` | the stream is read, and the sender gets no more [credit]. Without credits, as above | after 1 ms, then less often, and with each new message | none: the credit limits the list |
//!
//! The limit is 4,096 messages or 64 MiB (`arrivals.rs`). `peer/offers.rs` makes the offers, at least every 50 ms. With `Inputs` the
//! destination is the engine's input queue (`inputs/queue.rs`), which takes messages until it is full.
//!
//! A restart of the peer is a barrier in both lists of an engine. No message after it is offered while one before it waits.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use bytes::Bytes;

use super::arrivals::{Arrivals, Backlog, Waits};
use super::credit;
use super::hold::{Backpressure, Decision, Retry};
use crate::id::{GroupId, MemberId};
use crate::proto::stream_kind::StreamKind;
use crate::raftpb::{ClassCounts, Message, Priority};
use crate::rules::Rule;

/// Who takes a Raft message. An append belongs to the stream that has carried it, and all other messages to the `message` stream.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) enum Destination {
    /// The transport's own Raft.
    Raft(StreamKind),
    /// The same Raft. Proposals may wait for a leader, and must displace nothing else meanwhile.
    Proposals,
    /// Our replica of a group. A later replica of that group gets no messages that were meant for its predecessor.
    Group { group: GroupId, replica: MemberId, kind: StreamKind },
}

impl Destination {
    pub(crate) const fn kind(self) -> StreamKind {
        match self {
            Self::Raft(kind) | Self::Group { kind, .. } => kind,
            Self::Proposals => StreamKind::Message,
        }
    }

    /// The lists of the transport's own Raft that hold this stream back.
    const fn of_stream(kind: StreamKind) -> &'static [Self] {
        match kind {
            StreamKind::Msgapp => &[Self::Raft(StreamKind::Msgapp)],
            StreamKind::Message => &[Self::Proposals, Self::Raft(StreamKind::Message)],
        }
    }
}

/// What the application has taken of an offer.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Taken {
    pub(crate) messages: usize,
    /// When the first message of the offer was decoded.
    pub(crate) since: Instant,
}

#[derive(Debug)]
pub(crate) struct WaitingLists {
    /// Only the lists that have messages.
    lists: BTreeMap<Destination, Arrivals<Message>>,
    /// An engine's lists, by [`StreamKind`].
    bytes: [Arrivals<Bytes>; 2],
    /// For each restart that is not reported yet, the number of messages before it in each of these lists.
    barriers: VecDeque<[usize; 2]>,
    pressure: [Backpressure; 2],
    /// For each group with a list, its next offer, and the size with which it counts in `of_groups`.
    groups: BTreeMap<Destination, (Retry, Backlog)>,
    of_groups: Backlog,
}

impl WaitingLists {
    pub(crate) fn new(is_engine: bool, write_timeout: Duration) -> Self {
        let pressure =
            |kind| if is_engine { Backpressure::lossless() } else { Backpressure::new(kind, write_timeout) };
        Self {
            lists: BTreeMap::new(),
            bytes: Default::default(),
            barriers: VecDeque::new(),
            pressure: StreamKind::ALL.map(pressure),
            groups: BTreeMap::new(),
            of_groups: Backlog::default(),
        }
    }

    /// True while the transport's own Raft or its engine takes every message of this stream.
    #[inline]
    pub(crate) const fn is_flowing(&self, kind: StreamKind) -> bool {
        self.pressure[kind as usize].is_flowing()
    }

    pub(crate) fn has_waiting(&self, to: Destination) -> bool {
        self.lists.contains_key(&to)
    }

    /// The number of messages of this stream that the transport's own Raft or its engine has left.
    #[inline]
    pub(crate) fn left_of(&self, kind: StreamKind) -> usize {
        let lists = Destination::of_stream(kind).iter().filter_map(|to| self.lists.get(to));
        lists.map(Arrivals::len).sum::<usize>() + self.bytes[kind as usize].len()
    }

    /// The [cost](credit) of the urgent messages that an engine has left.
    pub(crate) const fn urgent_cost(&self) -> u64 {
        let list = &self.bytes[StreamKind::Message as usize];
        credit::cost(list.len(), list.size().bytes())
    }

    /// True if the last urgent message was sent without credit.
    pub(crate) fn exceeds_credit(&self) -> bool {
        let last = self.bytes[StreamKind::Message as usize].last();
        last.is_some_and(|last| self.urgent_cost() - credit::cost(1, last.len()) >= credit::WINDOW)
    }

    /// Lets `take` take from the front of the waiting messages, which `batch` follows. The rest waits, and `batch` is left empty.
    /// Call the `settle` method of the destination afterwards.
    pub(crate) fn offer(
        &mut self,
        to: Destination,
        decoded_at: Instant,
        batch: &mut Vec<Message>,
        take: impl FnOnce(&mut Vec<Message>),
    ) -> Taken {
        let mut list = self.lists.remove(&to).unwrap_or_default();
        let taken = offer(&mut list, decoded_at, batch, take);
        if !list.is_empty() {
            self.lists.insert(to, list);
        }
        taken
    }

    /// Like [`WaitingLists::offer`], for an engine. `take` returns how many messages it has taken.
    pub(crate) fn offer_bytes(
        &mut self,
        kind: StreamKind,
        decoded_at: Instant,
        batch: &mut Vec<Bytes>,
        take: impl FnOnce(&[Bytes]) -> usize,
    ) -> Taken {
        let barriers = &mut self.barriers;
        offer(&mut self.bytes[kind as usize], decoded_at, batch, |messages| {
            let offered = barriers.front().map_or(messages.len(), |before| before[kind as usize]);
            let taken = take(&messages[..offered]);
            messages.drain(..taken);
            barriers.iter_mut().for_each(|before| before[kind as usize] -= taken);
        })
    }

    /// Puts a barrier after the messages that wait for an engine. Returns false if the last barrier is there already.
    pub(crate) fn push_barrier(&mut self) -> bool {
        let before = self.bytes.each_ref().map(Arrivals::len);
        let is_new = self.barriers.back() != Some(&before);
        self.barriers.extend(is_new.then_some(before));
        is_new
    }

    /// Removes the first barrier, and returns true, if no message precedes it.
    #[inline]
    pub(crate) fn pop_barrier(&mut self) -> bool {
        self.barriers.pop_front_if(|barrier| *barrier == [0, 0]).is_some()
    }

    /// The lists of a stream were offered, and the application has taken this many messages. Returns those that are dropped.
    pub(crate) fn settle_stream(&mut self, kind: StreamKind, now: Instant, taken: usize) -> ClassCounts {
        let left = self.left_of(kind);
        let pressure = &mut self.pressure[kind as usize];
        pressure.handle_offer(now, taken, left);
        let mut dropped = ClassCounts::default();
        if pressure.decide(now) == Decision::Drop && Rule::ListsAreLimited.holds() {
            debug_assert!(self.bytes[kind as usize].is_empty(), "the stream of an engine never floods");
            for to in Destination::of_stream(kind) {
                if let Some(list) = self.lists.get_mut(to) {
                    dropped += list.limit(Backlog::MAX);
                }
            }
        }
        dropped
    }

    /// The list of a group has changed. `taken` is `None` if messages were only added to it. Returns those that are dropped.
    pub(crate) fn settle_group(
        &mut self,
        to: Destination,
        now: Instant,
        taken: Option<usize>,
    ) -> ClassCounts {
        let former = self.groups.remove(&to);
        let former_size = former.map_or_else(Backlog::default, |(_, size)| size);
        self.of_groups = self.of_groups.less(former_size);
        let Some(mut list) = self.lists.remove(&to) else { return ClassCounts::default() };

        let room = Backlog::MAX.less(self.of_groups);
        if room.is_empty() {
            return list.drain().iter().collect();
        }
        // A group keeps the room that it has.
        let share = if Rule::GroupWaitsInHalf.holds() { room.half() } else { room };
        let dropped = list.limit(share.at_least(former_size));
        let retry = match (former, taken) {
            (None, _) => Retry::first(now),
            (Some((retry, _)), None) => retry,
            (Some((retry, _)), Some(taken)) => retry.next(now, taken),
        };
        debug_assert!(!list.is_empty(), "a limit leaves one message");
        self.of_groups = self.of_groups.plus(list.size());
        self.groups.insert(to, (retry, list.size()));
        self.lists.insert(to, list);
        dropped
    }

    /// A read of this stream has returned `count` bytes; `all` is true if it drained the socket.
    pub(crate) fn handle_read(&mut self, kind: StreamKind, now: Instant, count: usize, all: bool) {
        self.pressure[kind as usize].handle_read(now, count, all);
    }

    /// While this stream must not be read, returns the time of its next offer.
    pub(crate) fn held_until(&mut self, kind: StreamKind, now: Instant) -> Option<Instant> {
        match self.pressure[kind as usize].decide(now) {
            // A panic of the application loses the offered messages, so there may be nothing to wait for.
            Decision::WaitUntil(at) if self.left_of(kind) > 0 && Rule::StreamIsHeld.holds() => Some(at),
            _ => None,
        }
    }

    pub(crate) fn next_offer(&mut self, now: Instant) -> Option<Instant> {
        let of_streams = StreamKind::ALL.map(|kind| self.held_until(kind, now));
        self.groups.values().map(|(retry, _)| retry.at).chain(of_streams.into_iter().flatten()).min()
    }

    pub(crate) fn due_groups(&self, now: Instant) -> Vec<Destination> {
        self.groups.iter().filter(|(_, (retry, _))| retry.at <= now).map(|(to, _)| *to).collect()
    }

    /// Drops the messages of this stream and of all groups, because they will not be offered again.
    pub(crate) fn drain(&mut self, kind: StreamKind) -> ClassCounts {
        let bytes = self.bytes[kind as usize].drain();
        self.barriers.iter_mut().for_each(|before| before[kind as usize] = 0);
        let mut dropped = ClassCounts::of(Priority::from(kind).into(), bytes.len());
        let groups = std::mem::take(&mut self.groups);
        self.of_groups = Backlog::default();
        for to in groups.keys().chain(Destination::of_stream(kind)) {
            dropped += self.lists.remove(to).unwrap_or_default().drain().iter().collect();
        }
        dropped
    }
}

#[inline]
fn offer<T: Waits>(
    list: &mut Arrivals<T>,
    decoded_at: Instant,
    batch: &mut Vec<T>,
    take: impl FnOnce(&mut Vec<T>),
) -> Taken {
    if list.is_empty() && batch.is_empty() {
        return Taken { messages: 0, since: decoded_at };
    }
    let mut offer = list.begin_offer(decoded_at, batch);
    let since = offer.since;
    take(&mut offer.messages);
    Taken { messages: list.end_offer(offer, batch), since }
}

#[cfg(test)]
mod tests;
