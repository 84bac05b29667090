//! Applies faults to the messages of one peer in one direction.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use super::injection::{Fault, Injection, InjectionId};
use crate::proto::frame::Frame;
use crate::raftpb::MessageClass;

pub(crate) const RULES_MAX: usize = 64;

/// Maximum number of messages held in one queue, one second at 64,000/s. Further ones are dropped and
/// reported.
const HELD_MESSAGES_MAX: usize = 1 << 16;

/// The same limit in payload bytes: the capacity of a stream's queue.
const HELD_BYTES_MAX: usize = 64 << 20;

/// Longest time that messages wait for others to reorder them with.
const REORDER_WAIT: Duration = Duration::from_millis(20);

/// An injection in one queue, with its own random sequence, limit and reorder window.
#[derive(Clone, Debug)]
pub(crate) struct Rule {
    id: InjectionId,
    injection: Arc<Injection>,
    /// Messages affected, in all queues.
    count: Arc<AtomicU64>,
    random: SplitMix64,
    remaining: u64,
    /// Messages waiting to be reordered, in order of arrival.
    window: VecDeque<Reordered>,
}

#[derive(Clone, Debug)]
struct Reordered {
    message: Frame,
    delay: Duration,
    /// When the message stops waiting for others.
    flush_at: Instant,
    overtaken_by: usize,
}

/// Messages by due time, then by sequence number, so that messages of one class keep their order.
type Scheduled = BTreeMap<(Instant, u64), Frame>;

#[derive(Debug, Default)]
pub(crate) struct FaultQueue {
    rules: Vec<Rule>,
    delayed: Scheduled,
    /// Messages that were due during a pause.
    paused: Scheduled,
    last_due: [Option<Instant>; MessageClass::ALL.len()],
    next_number: u64,
    messages: usize,
    bytes: usize,
    dropped: Vec<Frame>,
}

impl Rule {
    /// `stream` separates the random sequences of queues with the same seed; `count` is shared by all of
    /// them.
    pub(crate) fn new(
        id: InjectionId,
        injection: Arc<Injection>,
        count: Arc<AtomicU64>,
        stream: u64,
    ) -> Self {
        // Mixed once, because otherwise adjacent streams would get the same numbers shifted by one.
        let seed = injection.seed ^ SplitMix64::new(stream).next();
        let remaining = injection.limit.unwrap_or(u64::MAX);
        Self { id, injection, count, random: SplitMix64::new(seed), remaining, window: VecDeque::new() }
    }

    fn pauses(&self, class: MessageClass) -> bool {
        self.injection.fault == Fault::Pause && self.injection.has_class(class)
    }

    fn count_message(&mut self) {
        if self.injection.fault != Fault::Pause {
            self.remaining -= 1;
        }
        self.count.fetch_add(1, Ordering::Relaxed);
    }

    fn draws(&mut self, probability: f64) -> bool {
        let drawn = self.random.chance(probability);
        if drawn {
            self.count_message();
        }
        drawn
    }

    /// Picks the message to release: the oldest if it was overtaken `window` times, otherwise a random one.
    fn pick(&mut self, window: usize) -> Option<Reordered> {
        let oldest = self.window.front()?;
        let any = self.random.below(self.window.len() as u64) as usize;
        let place = if oldest.overtaken_by >= window { 0 } else { any };
        let picked = self.window.remove(place);
        for reordered in self.window.iter_mut().take(place) {
            reordered.overtaken_by += 1;
        }
        picked
    }

    fn flush_at(&self) -> Option<Instant> {
        self.window.front().map(|oldest| oldest.flush_at)
    }
}

impl FaultQueue {
    pub(crate) fn add(&mut self, rule: Rule) {
        self.rules.push(rule);
    }

    /// Removes a rule. Messages that it held are released by the next [`FaultQueue::poll`].
    pub(crate) fn remove(&mut self, now: Instant, id: InjectionId) {
        let Some(place) = self.rules.iter().position(|rule| rule.id == id) else { return };
        self.flush(now, place);
        self.rules.remove(place);
        self.delayed.append(&mut self.paused);
    }

    /// The rules, without the messages that they hold.
    pub(crate) fn rules(&self) -> Vec<Rule> {
        self.rules.iter().map(|rule| Rule { window: VecDeque::new(), ..rule.clone() }).collect()
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.rules.is_empty() && self.messages == 0
    }

    /// Adds a message. Call [`FaultQueue::poll`] for the messages to release.
    pub(crate) fn push(&mut self, now: Instant, message: Frame) {
        let class = message.class();
        let mut delay = Duration::ZERO;
        let mut copies = 1;
        let mut window = None;
        for (place, rule) in self.rules.iter_mut().enumerate() {
            if rule.remaining == 0 || !rule.injection.has_class(class) {
                continue;
            }
            match rule.injection.fault {
                Fault::Cut => {
                    rule.count_message();
                    return self.dropped.push(message);
                }
                Fault::Drop { probability } => {
                    if rule.draws(probability) {
                        return self.dropped.push(message);
                    }
                }
                Fault::Duplicate { probability } => {
                    let is_answered = class == MessageClass::Snapshot || matches!(message, Frame::Rpc(_));
                    if !is_answered && rule.draws(probability) {
                        copies += 1;
                    }
                }
                Fault::Delay { min, max } => {
                    let span = u64::try_from((max - min).as_nanos()).unwrap_or(u64::MAX);
                    delay += min + Duration::from_nanos(rule.random.below(span.saturating_add(1)));
                    rule.count_message();
                }
                Fault::Reorder { window: size } => {
                    if window.is_none() {
                        rule.count_message();
                        window = Some((place, size));
                    }
                }
                Fault::Pause => rule.count_message(),
                Fault::Disconnect => {}
            }
        }
        for _ in 1..copies {
            self.hold(now, message.clone(), delay, window);
        }
        self.hold(now, message, delay, window);
    }

    /// Holds a message, or drops it if the queue is full.
    fn hold(&mut self, now: Instant, message: Frame, delay: Duration, window: Option<(usize, usize)>) {
        let bytes = message.view().payload_bytes();
        if self.messages >= HELD_MESSAGES_MAX || self.bytes.saturating_add(bytes) > HELD_BYTES_MAX {
            return self.dropped.push(message);
        }
        self.messages += 1;
        self.bytes += bytes;
        let Some((place, size)) = window else { return self.schedule(now, message, delay) };
        let rule = &mut self.rules[place];
        rule.window.push_back(Reordered { message, delay, flush_at: now + REORDER_WAIT, overtaken_by: 0 });
        if rule.window.len() > size
            && let Some(Reordered { message, delay, .. }) = rule.pick(size)
        {
            self.schedule(now, message, delay);
        }
    }

    /// Makes a message due after its delay, but not before earlier messages of its class.
    fn schedule(&mut self, now: Instant, message: Frame, delay: Duration) {
        let last = &mut self.last_due[message.class().index()];
        let due = last.map_or(now + delay, |last| last.max(now + delay));
        *last = Some(due);
        self.delayed.insert((due, self.next_number), message);
        self.next_number += 1;
    }

    /// Releases all messages in this rule's reorder window.
    fn flush(&mut self, now: Instant, place: usize) {
        let Fault::Reorder { window } = self.rules[place].injection.fault else { return };
        while let Some(Reordered { message, delay, .. }) = self.rules[place].pick(window) {
            self.schedule(now, message, delay);
        }
    }

    #[must_use]
    pub(crate) fn poll(&mut self, now: Instant) -> Vec<Frame> {
        for place in 0..self.rules.len() {
            if self.rules[place].flush_at().is_some_and(|at| at <= now) {
                self.flush(now, place);
            }
        }
        let mut released = Vec::new();
        for (key, message) in self.delayed.extract_if(..=(now, u64::MAX), |_, _| true) {
            let class = message.class();
            if self.rules.iter().any(|rule| rule.pauses(class)) {
                self.paused.insert(key, message);
                continue;
            }
            self.messages -= 1;
            self.bytes -= message.view().payload_bytes();
            released.push(message);
        }
        released
    }

    /// The next time at which to call [`FaultQueue::poll`].
    pub(crate) fn poll_timeout(&self) -> Option<Instant> {
        let flushes = self.rules.iter().filter_map(Rule::flush_at);
        let delayed = self.delayed.first_key_value().map(|(key, _)| key.0);
        flushes.chain(delayed).min()
    }

    /// Messages dropped since the last call. They are returned because freeing them may run code of the
    /// application, which must not be called from here.
    #[must_use]
    pub(crate) fn take_dropped(&mut self) -> Vec<Frame> {
        std::mem::take(&mut self.dropped)
    }

    /// Empties the queue when it is no longer polled: returns the held and the dropped messages.
    #[must_use]
    pub(crate) fn drain(&mut self) -> Vec<Frame> {
        let mut lost = self.take_dropped();
        for rule in &mut self.rules {
            lost.extend(rule.window.drain(..).map(|reordered| reordered.message));
        }
        self.delayed.append(&mut self.paused);
        lost.extend(std::mem::take(&mut self.delayed).into_values());
        self.messages = 0;
        self.bytes = 0;
        lost
    }
}

/// Random numbers that depend only on the seed, on every machine and in every release: SplitMix64 by Steele, Lea and Flood.
#[derive(Clone, Debug, Eq, PartialEq)]
struct SplitMix64(u64);

impl SplitMix64 {
    const fn new(seed: u64) -> Self {
        Self(seed)
    }

    const fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    /// A number below `end`; 0 if `end` is 0.
    const fn below(&mut self, end: u64) -> u64 {
        ((self.next() as u128 * end as u128) >> 64) as u64
    }

    /// True with this probability: never for 0, always for 1.
    fn chance(&mut self, probability: f64) -> bool {
        // 53 bits, the precision of an `f64`.
        let part = (self.next() >> 11) as f64 / (1_u64 << 53) as f64;
        part < probability
    }
}

#[cfg(test)]
mod tests;
