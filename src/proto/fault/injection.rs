//! Describes a fault: what happens, to which messages, and how often.

use std::time::Duration;

use crate::id::MemberId;
use crate::raftpb::MessageClass;

/// Longest delay: raft treats a message that is a minute late as lost anyway.
const DELAY_MAX: Duration = Duration::from_secs(60);

/// Widest reorder window: the capacity of a stream's queue.
const WINDOW_MAX: usize = 4096;

/// What happens to the messages selected by an [`Injection`].
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Fault {
    /// All messages are dropped.
    Cut,
    /// Each message is dropped with this probability, 0 to 1.
    Drop {
        /// 0 to 1.
        probability: f64,
    },
    /// Each message is delayed by a random time between `min` and `max`, at most a minute. Messages of one
    /// class keep their order.
    Delay {
        /// Shortest delay.
        min: Duration,
        /// Longest delay.
        max: Duration,
    },
    /// Each message is followed by a copy with this probability. Snapshots and requests are never duplicated because
    /// their sender gets exactly one result.
    Duplicate {
        /// 0 to 1.
        probability: f64,
    },
    /// Messages are sent in random order; each is overtaken by at most `window` others. They wait until the
    /// window is full, for at most 20 ms.
    Reorder {
        /// 1 to 4,096.
        window: usize,
    },
    /// Messages wait until the fault is removed, and are then sent in order. `limit` has no effect.
    Pause,
    /// Connections on this side are cut, and rejected until the fault is removed. For sending, these are the
    /// streams that the peer dials, and our posts and probes to it (a snapshot in progress continues); for
    /// receiving, the streams that we dial, and the peer's posts. Only `peer` and `side` have an effect.
    Disconnect,
}

/// A direction of the messages between the local member and a peer.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub enum Side {
    /// From us to the peer.
    Sending,
    /// From the peer to us.
    Receiving,
}

/// The handle of an injected fault.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct InjectionId(pub(crate) u64);

/// A fault and the messages it applies to: by default the messages of every peer, in both directions.
#[derive(Clone, Debug, PartialEq)]
pub struct Injection {
    pub(crate) fault: Fault,
    pub(crate) peer: Option<MemberId>,
    pub(crate) side: Option<Side>,
    /// `None` for all.
    pub(crate) classes: Option<[bool; MessageClass::ALL.len()]>,
    pub(crate) limit: Option<u64>,
    pub(crate) seed: u64,
}

impl Injection {
    /// This fault for all peers, with seed 0.
    pub const fn new(fault: Fault) -> Self {
        Self { fault, peer: None, side: None, classes: None, limit: None, seed: 0 }
    }

    /// Only for this peer.
    pub fn peer(mut self, id: impl Into<MemberId>) -> Self {
        self.peer = Some(id.into());
        self
    }

    /// Only in this direction.
    pub const fn side(mut self, side: Side) -> Self {
        self.side = Some(side);
        self
    }

    /// Only for messages of these classes.
    pub fn classes(mut self, classes: impl IntoIterator<Item = MessageClass>) -> Self {
        let mut chosen = [false; MessageClass::ALL.len()];
        classes.into_iter().for_each(|class| chosen[class.index()] = true);
        self.classes = Some(chosen);
        self
    }

    /// Applies to at most this many messages to each peer, and to as many from each of its streams.
    pub const fn limit(mut self, messages: u64) -> Self {
        self.limit = Some(messages);
        self
    }

    /// Seed of the random choices: the same messages in the same order get the same faults. Each peer and
    /// stream has its own random sequence.
    pub const fn seed(mut self, seed: u64) -> Self {
        self.seed = seed;
        self
    }

    /// The fault.
    pub const fn fault(&self) -> Fault {
        self.fault
    }

    /// True if the injection applies to messages of this peer in this direction.
    pub fn concerns(&self, peer: MemberId, side: Side) -> bool {
        self.peer.is_none_or(|id| id == peer) && self.side.is_none_or(|own| own == side)
    }

    pub(super) fn has_class(&self, class: MessageClass) -> bool {
        self.classes.is_none_or(|classes| classes[class.index()])
    }

    /// Checks the parameters.
    ///
    /// # Errors
    /// The valid range of the invalid parameter.
    pub fn validate(&self) -> Result<(), &'static str> {
        let (is_valid, range) = match self.fault {
            Fault::Drop { probability } | Fault::Duplicate { probability } => {
                ((0.0..=1.0).contains(&probability), "a probability must be from 0 to 1")
            }
            Fault::Delay { min, max } => {
                (min <= max && max <= DELAY_MAX, "a delay needs min <= max, and at most 60 s")
            }
            Fault::Reorder { window } => {
                ((1..=WINDOW_MAX).contains(&window), "a reorder window must be 1 to 4,096 messages")
            }
            Fault::Cut | Fault::Pause | Fault::Disconnect => return Ok(()),
        };
        if is_valid { Ok(()) } else { Err(range) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_injection_applies_to_everything_by_default() {
        let all = Injection::new(Fault::Cut);
        assert!(all.concerns(MemberId(2), Side::Sending) && all.concerns(MemberId(3), Side::Receiving));
        assert!(MessageClass::ALL.into_iter().all(|class| all.has_class(class)));
        let some = all.peer(2).side(Side::Sending).classes([MessageClass::Vote]);
        assert!(some.concerns(MemberId(2), Side::Sending));
        assert!(!some.concerns(MemberId(3), Side::Sending) && !some.concerns(MemberId(2), Side::Receiving));
        assert!(some.has_class(MessageClass::Vote) && !some.has_class(MessageClass::Append));
    }

    #[test]
    fn invalid_parameters_are_rejected() {
        let second = Duration::from_secs(1);
        let bad = [
            Fault::Drop { probability: 1.1 },
            Fault::Drop { probability: f64::NAN },
            Fault::Duplicate { probability: -0.1 },
            Fault::Delay { min: 2 * second, max: second },
            Fault::Delay { min: second, max: 61 * second },
            Fault::Reorder { window: 0 },
            Fault::Reorder { window: 4097 },
        ];
        for fault in bad {
            assert!(Injection::new(fault).validate().is_err(), "{fault:?}");
        }
        for fault in
            [Fault::Cut, Fault::Pause, Fault::Drop { probability: 1.0 }, Fault::Reorder { window: 1 }]
        {
            assert_eq!(Injection::new(fault).validate(), Ok(()));
        }
    }
}
