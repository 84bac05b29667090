//! The injected faults of one peer, applied to its messages on any thread.

use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering};
use std::sync::{Arc, MutexGuard, OnceLock};
use std::time::Instant;

use crate::id::MemberId;
use crate::proto::codec::StreamKind;
use crate::proto::fault::{Fault, FaultQueue, Injection, InjectionId, Rule, Side};
use crate::proto::frame::Frame;
use crate::sync::Mutex;

/// The error of connections that an injected fault prevents.
pub(crate) const INJECTED: &str = "refused by an injected fault";

/// A path of messages; faults have a queue for each.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum MessagePath {
    /// Sent to the peer, before a stream or the pipeline is picked.
    Sent,
    /// Received on the `msgapp` stream.
    Msgapp,
    /// Received on the `message` stream.
    Message,
    /// Received by `POST /raft`.
    Posted,
}

impl MessagePath {
    pub(crate) const ALL: [Self; 4] = [Self::Sent, Self::Msgapp, Self::Message, Self::Posted];

    pub(crate) const fn of(kind: StreamKind) -> Self {
        match kind {
            StreamKind::Msgapp => Self::Msgapp,
            StreamKind::Message => Self::Message,
        }
    }

    const fn side(self) -> Side {
        match self {
            Self::Sent => Side::Sending,
            Self::Msgapp | Self::Message | Self::Posted => Side::Receiving,
        }
    }
}

const PAUSED: u8 = 1;

const fn bit_of(path: MessagePath) -> u8 {
    2 << path as u8
}

const fn disconnect_bit(side: Side) -> u8 {
    match side {
        Side::Sending => 1 << 6,
        Side::Receiving => 1 << 7,
    }
}

#[derive(Debug)]
pub(crate) struct PeerFaults {
    id: MemberId,
    /// Flags, so that a single load finds that there are no faults.
    active: AtomicU8,
    /// Allocated for the first fault, because most peers never have one.
    paths: OnceLock<Box<[Mutex<FaultQueue>; MessagePath::ALL.len()]>>,
    /// The core was notified of delayed messages, and has not checked them yet.
    is_core_notified: AtomicBool,
}

impl PeerFaults {
    pub(crate) fn new(id: MemberId) -> Self {
        Self {
            id,
            active: AtomicU8::new(0),
            paths: OnceLock::new(),
            is_core_notified: AtomicBool::new(false),
        }
    }

    /// True if there are faults or the peer is paused. Both share one flag, so the hot path checks only that.
    #[inline]
    pub(crate) fn any(&self) -> bool {
        self.has(u8::MAX)
    }

    fn has(&self, bits: u8) -> bool {
        self.active.load(Ordering::Relaxed) & bits != 0
    }

    /// True while the peer is paused, as by rafthttp's `Pause`.
    pub(crate) fn is_paused(&self) -> bool {
        self.has(PAUSED)
    }

    pub(crate) fn affect(&self, path: MessagePath) -> bool {
        self.has(bit_of(path))
    }

    pub(crate) fn set_paused(&self, paused: bool) {
        self.set(PAUSED, paused);
    }

    /// True while connections of this side have to fail.
    pub(crate) fn is_cut(&self, side: Side) -> bool {
        self.has(disconnect_bit(side))
    }

    pub(crate) fn set_cut(&self, side: Side, is_cut: bool) {
        self.set(disconnect_bit(side), is_cut);
    }

    fn set(&self, bit: u8, is_set: bool) {
        if is_set {
            self.active.fetch_or(bit, Ordering::Relaxed);
        } else {
            self.active.fetch_and(!bit, Ordering::Relaxed);
        }
    }

    fn path(&self, path: MessagePath) -> MutexGuard<'_, FaultQueue> {
        // No code of the application runs under this lock.
        self.paths.get_or_init(Default::default)[path as usize].lock()
    }

    /// Adds a message fault, as far as it applies to this peer. `count` is shared by all peers.
    pub(crate) fn inject(&self, id: InjectionId, injection: &Arc<Injection>, count: &Arc<AtomicU64>) {
        if injection.fault() == Fault::Disconnect {
            return;
        }
        for path in MessagePath::ALL.into_iter().filter(|path| injection.concerns(self.id, path.side())) {
            let stream = self.id.0 ^ (path as u64).rotate_right(2);
            self.path(path).add(Rule::new(id, Arc::clone(injection), Arc::clone(count), stream));
            self.set(bit_of(path), true);
        }
    }

    /// Removes a fault. The core must then check the queues, and releases the messages that the fault
    /// delayed.
    pub(crate) fn mend(&self, id: InjectionId, now: Instant) {
        for path in MessagePath::ALL.into_iter().filter(|path| self.affect(*path)) {
            self.path(path).remove(now, id);
        }
    }

    /// Copies the faults of the same member on another core, without the messages that they delay.
    pub(crate) fn take_over(&self, other: &Self) {
        self.set_paused(other.is_paused());
        for side in [Side::Sending, Side::Receiving] {
            self.set_cut(side, other.is_cut(side));
        }
        for path in MessagePath::ALL.into_iter().filter(|path| other.affect(*path)) {
            let rules = other.path(path).rules();
            self.set(bit_of(path), !rules.is_empty());
            for rule in rules {
                self.path(path).add(rule);
            }
        }
    }

    /// Adds messages to a path with faults, and returns those that the faults drop.
    pub(crate) fn hold(
        &self,
        path: MessagePath,
        now: Instant,
        messages: impl IntoIterator<Item = Frame>,
    ) -> Vec<Frame> {
        let mut queue = self.path(path);
        for message in messages {
            queue.push(now, message);
        }
        // The core may have found the path without faults meanwhile.
        self.set(bit_of(path), true);
        queue.take_dropped()
    }

    /// True if the core must be notified; it then checks all delayed messages.
    pub(crate) fn notifies_core(&self) -> bool {
        !self.is_core_notified.swap(true, Ordering::AcqRel)
    }

    /// Called when the core checks the delayed messages.
    pub(crate) fn handle_notified(&self) {
        self.is_core_notified.store(false, Ordering::Release);
    }

    /// Takes the messages of a path that are due.
    pub(crate) fn poll(&self, path: MessagePath, now: Instant) -> Vec<Frame> {
        self.path(path).poll(now)
    }

    /// Call this after delivering the due messages: returns when the next messages are due. New messages were
    /// held meanwhile, because they would have overtaken the due messages.
    pub(crate) fn next_release(&self, path: MessagePath) -> Option<Instant> {
        let queue = self.path(path);
        self.set(bit_of(path), !queue.is_idle());
        queue.poll_timeout()
    }

    /// Takes all delayed messages of a path, which are lost because the peer is stopped.
    pub(crate) fn drain(&self, path: MessagePath) -> Vec<Frame> {
        if self.affect(path) { self.path(path).drain() } else { Vec::new() }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::raftpb::{Message, MessageType};

    fn append(number: u64) -> Frame {
        let kind = Some(MessageType::MsgApp as i32);
        Frame::Raft(Message { r#type: kind, index: Some(number), ..Message::default() })
    }

    fn inject(faults: &PeerFaults, id: u64, injection: Injection) {
        faults.inject(InjectionId(id), &Arc::new(injection), &Arc::default());
    }

    #[test]
    fn no_fault_is_active_before_the_first_and_after_the_last() {
        let faults = PeerFaults::new(MemberId(2));
        let now = Instant::now();
        assert!(!faults.any());
        inject(&faults, 0, Injection::new(Fault::Cut).peer(3));
        assert!(!faults.any(), "it applies to another peer");
        faults.set_cut(Side::Sending, true);
        inject(&faults, 2, Injection::new(Fault::Pause).side(Side::Sending));
        assert!(faults.is_cut(Side::Sending) && !faults.is_cut(Side::Receiving));
        assert!(faults.affect(MessagePath::Sent) && !faults.affect(MessagePath::Posted));
        assert_eq!(faults.hold(MessagePath::Sent, now, [append(1)]), []);
        assert_eq!(faults.path(MessagePath::Sent).poll(now), [], "it is paused");
        faults.set_cut(Side::Sending, false);
        faults.mend(InjectionId(2), now);
        assert!(faults.any(), "a message is still delayed");
        assert_eq!(faults.path(MessagePath::Sent).poll(now), [append(1)]);
        assert_eq!(faults.next_release(MessagePath::Sent), None);
        assert!(!faults.any());
    }

    #[test]
    fn messages_being_released_are_not_overtaken() {
        let faults = PeerFaults::new(MemberId(2));
        let late = Duration::from_secs(1);
        inject(&faults, 0, Injection::new(Fault::Delay { min: late, max: late }).side(Side::Sending));
        let now = Instant::now();
        assert_eq!(faults.hold(MessagePath::Sent, now, [append(1), append(2)]), []);
        assert_eq!(faults.path(MessagePath::Sent).poll(now), []);
        assert_eq!(faults.next_release(MessagePath::Sent), Some(now + late));
        faults.mend(InjectionId(0), now);
        assert_eq!(faults.path(MessagePath::Sent).poll(now + late), [append(1), append(2)]);
        assert!(faults.affect(MessagePath::Sent), "they are not sent yet");
        assert_eq!(faults.hold(MessagePath::Sent, now + late, [append(3)]), []);
        assert_eq!(faults.next_release(MessagePath::Sent), Some(now + late));
        assert_eq!(faults.path(MessagePath::Sent).poll(now + late), [append(3)]);
        assert_eq!(faults.next_release(MessagePath::Sent), None);
        assert!(!faults.any());
    }
}
