//! Decides whether the single messages of a thread wait for the core, so that several share a write.
//!
//! Where threads compete for CPUs, a write wakes its receiver, which preempts the sender. So a thread with a backlog seems to pause
//! between its messages, and only a trial can tell whether they would share writes.
//!
//! A thread that has its CPU to itself makes no trials, because its pace shows its backlog. Waking an idle CPU for the core would
//! cost more than two writes: without that rule, `push --host thread --window 2` has 0.6 of its rate.

use std::time::Duration;

use crate::rules::Rule;

/// A stream leaves [`TRIAL_WRITES`] writes to the core after its thread has written this many messages itself. So trials delay less
/// than 1 % of the messages.
const MESSAGES_BETWEEN_TRIALS: u32 = 256;
const TRIAL_WRITES: u32 = 2;

/// Each message that shares a write earns this many more writes by the core. So they go on while a write carries 1.5 messages on
/// average, which pays for waking the core.
const WRITES_EARNED: u32 = 2;

/// When the backlog has ended, at most this many further messages wait for the core in vain.
const WRITES_EARNED_MAX: u32 = 32;

/// A message after such a pause of its stream is written at once.
const LONE_AFTER: Duration = Duration::from_millis(1);

/// A thread reads its count of preemptions after this many messages, because that takes a system call.
const MESSAGES_BETWEEN_READINGS: u32 = 256;

/// The thread competes for its CPU if it was preempted this often between two readings.
const PREEMPTIONS_MIN: u64 = 16;

/// Finds out whether a thread competes for its CPU.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Preemptions {
    messages: u32,
    /// The last reading. The first one also counts what happened before the thread's first message.
    count: u64,
    are_frequent: bool,
}

impl Preemptions {
    /// The thread sends a message. `read` returns how often it has been preempted so far.
    pub(crate) fn are_frequent(&mut self, read: impl FnOnce() -> u64) -> bool {
        self.messages += 1;
        if self.messages == MESSAGES_BETWEEN_READINGS {
            let count = read();
            let are_frequent = count.saturating_sub(self.count) >= PREEMPTIONS_MIN;
            *self = Self { messages: 0, count, are_frequent };
        }
        self.are_frequent
    }
}

/// The trials of one stream.
#[derive(Debug)]
pub(super) struct Sharing {
    /// How many more writes are left to the core, unless messages share them.
    writes_left: u32,
    messages_since_trial: u32,
}

impl Sharing {
    pub(super) const fn new() -> Self {
        Self { writes_left: 0, messages_since_trial: 0 }
    }

    /// Returns true if a message is left to the core. `joins_write` is true if an earlier message still waits for the core.
    pub(super) fn leaves_to_core(&mut self, pause: Duration, joins_write: bool) -> bool {
        if joins_write {
            self.writes_left = (self.writes_left + WRITES_EARNED).min(WRITES_EARNED_MAX);
        } else if self.writes_left > 0 {
            self.writes_left -= 1;
        } else {
            self.messages_since_trial += 1;
            if self.messages_since_trial == MESSAGES_BETWEEN_TRIALS {
                *self = Self { writes_left: TRIAL_WRITES, messages_since_trial: 0 };
            }
            return false;
        }
        pause < LONE_AFTER && Rule::SinglesShareWrites.holds()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SHORT: Duration = Duration::from_micros(20);

    /// Sends rounds of messages, between which the core runs. Returns the number of writes.
    fn count_writes(sharing: &mut Sharing, rounds: u32, messages: u32, pause: Duration) -> u32 {
        let mut writes = 0;
        for _ in 0..rounds {
            let mut is_waiting = false;
            for _ in 0..messages {
                writes += u32::from(!is_waiting);
                is_waiting = sharing.leaves_to_core(pause, is_waiting);
            }
        }
        writes
    }

    #[test]
    fn a_thread_competes_for_its_cpu_only_while_it_is_preempted_often() {
        let mut preemptions = Preemptions::default();
        let mut after_reading =
            |count| (0..MESSAGES_BETWEEN_READINGS).map(|_| preemptions.are_frequent(|| count)).last();
        assert_eq!([3, 100, 200, 203].map(&mut after_reading), [false, true, true, false].map(Some));
    }

    #[test]
    fn a_backlog_shares_writes_after_the_first_trial() {
        let mut sharing = Sharing::new();
        assert_eq!(
            count_writes(&mut sharing, MESSAGES_BETWEEN_TRIALS / 4, 4, SHORT),
            MESSAGES_BETWEEN_TRIALS
        );
        assert_eq!(count_writes(&mut sharing, 1_000, 4, SHORT), 1_000);
    }

    #[test]
    fn messages_that_share_no_write_rarely_wait() {
        let mut sharing = Sharing::new();
        count_writes(&mut sharing, 1_000, 4, SHORT);
        let waited = (0..10_000).filter(|_| sharing.leaves_to_core(SHORT, false)).count();
        assert!(waited <= WRITES_EARNED_MAX as usize + 10_000 / 100, "{waited}");
    }

    #[test]
    fn a_message_after_a_pause_never_waits() {
        let mut sharing = Sharing::new();
        count_writes(&mut sharing, 1_000, 4, SHORT);
        assert!(!sharing.leaves_to_core(LONE_AFTER, true));
        assert!((0..1_000).all(|_| !sharing.leaves_to_core(LONE_AFTER, false)));
    }
}
