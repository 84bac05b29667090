//! Adds up the allocations of the rounds in which the transports are warm.

use std::time::{Duration, Instant};

use raftring_testkit::PATIENCE;

use crate::counting::Allocations;

/// Rounds before anything is counted: every queue, pool and table has grown to its size, the last
/// one after 129: it holds the last 200 appends, whose rate etcd shows.
const WARM_UP: u64 = 600;

/// A measurement goes on until this many rounds were warm.
const WARM_ROUNDS: u64 = 400;

/// A transport frees the memory that it has not used for this long, so it is no longer warm.
const CORE_TICK: Duration = Duration::from_millis(100);

/// The pools of a core may still grow this often, because the scheduler decides how many messages meet in one place.
const CORE_GROWTH_MAX: u64 = 100;

/// The buffers of a stream may still grow this often for each message that it carries in a round.
const STREAM_GROWTH_MAX: u64 = 2;

/// The allocations that one message may cost.
#[derive(Clone, Copy)]
pub(crate) struct Cost {
    pub(crate) sending: u64,
    pub(crate) receiving: u64,
}

pub(crate) struct Meter {
    pub(crate) messages_per_round: u64,
    rounds: u64,
    warm_rounds: u64,
    /// Threads without a role count as senders, because only the followers' core receives.
    sending: u64,
    receiving: u64,
    before_round: Allocations,
    round_began: Instant,
    previous_round_began: Instant,
    last_warm_round_ended: Instant,
}

impl Meter {
    pub(crate) fn new(messages_per_round: u64) -> Self {
        let now = Instant::now();
        Self {
            messages_per_round,
            rounds: 0,
            warm_rounds: 0,
            sending: 0,
            receiving: 0,
            before_round: Allocations::until_now(),
            round_began: now,
            previous_round_began: now,
            last_warm_round_ended: now,
        }
    }

    pub(crate) const fn is_done(&self) -> bool {
        self.warm_rounds == WARM_ROUNDS
    }

    /// On a slow machine a follower may wait for a whole tick between two messages. Such a round is left out.
    ///
    /// # Panics
    /// If no round was warm for [`PATIENCE`].
    pub(crate) fn end_round(&mut self) {
        let now = Instant::now();
        let after_round = Allocations::until_now();
        self.rounds += 1;
        if self.rounds > WARM_UP && now - self.previous_round_began < CORE_TICK {
            let allocations = after_round - self.before_round;
            self.warm_rounds += 1;
            self.sending += allocations.sending + allocations.other;
            self.receiving += allocations.receiving;
            self.last_warm_round_ended = now;
        }
        let is_in_time = now - self.last_warm_round_ended < PATIENCE;
        assert!(is_in_time, "only {} of {} rounds were warm", self.warm_rounds, self.rounds);
        self.before_round = after_round;
        self.previous_round_began = self.round_began;
        self.round_began = now;
    }

    /// Asserts that the messages of all warm rounds have cost no more than stated.
    #[track_caller]
    pub(crate) fn check(&self, way: &str, cost: Cost) {
        assert!(self.is_done(), "{way}: the measurement has ended early");
        let Self { sending, receiving, rounds, .. } = *self;
        let messages = WARM_ROUNDS * self.messages_per_round;
        println!(
            "{way}: {sending} allocations to send {messages} messages, and {receiving} to receive them; {rounds} rounds in all"
        );
        let growth = CORE_GROWTH_MAX + STREAM_GROWTH_MAX * self.messages_per_round;
        assert!(growth < WARM_ROUNDS, "{way}: one more allocation in each round would pass");
        assert!(sending < cost.sending * messages + growth, "{way}: sending allocates too much");
        assert!(receiving < cost.receiving * messages + growth, "{way}: receiving allocates too much");
    }
}
