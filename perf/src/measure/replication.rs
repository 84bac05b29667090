//! The leader's accounts in `load`: one match index for each follower, and what follows from those.
//!
//! The work is constant for each proposal and for each ack. Nothing is done for each proposal and follower, because that would hide a
//! transport that does not do it either.
//!
//! An ack names the first and the last index that it covers. It counts only if it continues the follower's match index. The load
//! repeats nothing, so a follower is *lost* after a gap, and also when it lags too far. All its further proposals count as dropped.

use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard};

use anyhow::{Result, ensure};
use hdrhistogram::Histogram;

use crate::measure::credit::Credits;
use crate::measure::meter::{histogram, lock};
use crate::measure::plan::Plan;
use crate::measure::quorum::{self, Quorum};

/// A saturating load begins with so many single proposals, which show the round trip without a queue.
const LONE_PROPOSALS: u64 = 3;

/// Proposals without a quorum are recorded in at most so many steps.
const UNACKED_STEPS_MAX: u64 = 100_000;

/// The accounts of one run. Follower `f` belongs to the leader's core `f` modulo their number, and each core has its own credit.
pub(crate) struct Replication {
    entries_per_proposal: u64,
    window: u64,
    lag_max: u64,
    is_saturated: bool,
    cores: Vec<Proposed>,
    acked: Mutex<Acked>,
}

/// What one core of the leader has proposed.
#[repr(align(128))]
struct Proposed {
    /// The time from which the latency of proposal `p` counts, at `p` modulo the length. That covers all followers that are not lost.
    stamps: Box<[AtomicU64]>,
    sent: AtomicU64,
    /// Proposals that were due and not sent when the run ended.
    skipped: AtomicU64,
}

struct Acked {
    followers: Vec<Follower>,
    quorum: Quorum,
    all: Quorum,
    /// The quorum of each core's followers, which moves the window of that core.
    of_cores: Vec<Quorum>,
    totals: Totals,
}

#[derive(Clone, Copy, Default)]
struct Follower {
    /// Its match index, in entries after the start of the log.
    matched: u64,
    is_lost: bool,
}

/// The figures of the proposals.
#[derive(Clone)]
pub(crate) struct Totals {
    /// Proposals that a quorum has acked within the measured time. In a saturated run, all followers must have acked them.
    pub(crate) proposals: u64,
    /// Nanoseconds from the stamp of a proposal until a quorum had acked it.
    pub(crate) latencies: Histogram<u64>,
    /// The shortest such time, also of the warm-up. That proposal has waited behind no other.
    pub(crate) fastest: u64,
    /// The proposals without a quorum, once the run has stopped waiting for them.
    pub(crate) unacked: Option<u64>,
}

/// When an ack has arrived.
pub(crate) struct Moment {
    pub(crate) now: u64,
    pub(crate) is_measuring: bool,
    /// Latencies count if their stamp is within this time.
    pub(crate) measured: Range<u64>,
}

/// What an ack has added to its follower's match index.
#[derive(Debug, PartialEq)]
pub(crate) struct Advance {
    pub(crate) proposals: u64,
    /// The stamp of the oldest of them.
    pub(crate) stamp: u64,
}

impl Replication {
    /// Gives each core its first credit.
    pub(crate) fn new(plan: &Plan, credits: &Credits) -> Self {
        // A call begins below the lag's limit, and adds at most a window and a burst.
        let stamps = (plan.lag_max() + plan.uncommitted_max() + plan.batch()).next_power_of_two();
        let proposed = |_| Proposed {
            stamps: (0..stamps).map(|_| AtomicU64::new(0)).collect(),
            sent: AtomicU64::new(0),
            skipped: AtomicU64::new(0),
        };
        let quorum_of = |core| Quorum::of(quorum::needed(plan.followers_of(core).len()));
        let replication = Self {
            entries_per_proposal: plan.entries_per_message as u64,
            window: plan.uncommitted_max() as u64,
            lag_max: plan.lag_max() as u64,
            is_saturated: plan.is_saturated(),
            cores: (0..plan.leader_cores).map(proposed).collect(),
            acked: Mutex::new(Acked {
                followers: vec![Follower::default(); plan.followers],
                quorum: Quorum::of(quorum::needed(plan.followers)),
                all: Quorum::of(plan.followers),
                of_cores: (0..plan.leader_cores).map(quorum_of).collect(),
                totals: Totals { proposals: 0, latencies: histogram(), fastest: u64::MAX, unacked: None },
            }),
        };
        replication.grant(&replication.lock(), credits);
        replication
    }

    /// A core is about to send these proposals. Their latencies count from `stamp`.
    pub(crate) fn propose(&self, core: usize, proposals: Range<u64>, stamp: u64) {
        let proposed = &self.cores[core];
        for proposal in proposals.clone() {
            proposed.stamp(proposal).store(stamp, Ordering::Relaxed);
        }
        proposed.sent.store(proposals.end, Ordering::Release);
    }

    /// A core has ended without sending so many proposals that were due.
    pub(crate) fn skip(&self, core: usize, proposals: u64) {
        self.cores[core].skipped.fetch_add(proposals, Ordering::Release);
    }

    /// Removes the followers that lag too far to get proposal `next`, and returns them.
    /// It also returns the first proposal for which another one can lag that far.
    pub(crate) fn remove_laggards(&self, followers: &mut Vec<usize>, next: u64) -> (Vec<usize>, u64) {
        let mut acked = self.lock();
        let limit = |follower: usize| self.proposals_of(acked.followers[follower]) + self.lag_max;
        let laggards = Vec::from_iter(followers.extract_if(.., |follower| limit(*follower) <= next));
        let next_limit = followers.iter().map(|&follower| limit(follower)).min().unwrap_or(u64::MAX);
        for &follower in &laggards {
            acked.followers[follower].is_lost = true;
        }
        (laggards, next_limit)
    }

    /// Counts an ack for these entries, which are numbered from the start of the log. Returns `None` if it does not count.
    ///
    /// # Errors
    /// If the follower got an entry twice, or has a gap in a saturated run, whose queues drop nothing.
    pub(crate) fn ack(
        &self,
        follower: usize,
        entries: Range<u64>,
        moment: &Moment,
        credits: &Credits,
    ) -> Result<Option<Advance>> {
        let core = follower % self.cores.len();
        let proposed = &self.cores[core];
        let acked = &mut *self.lock();
        let own = &mut acked.followers[follower];
        // A follower in another process could ack what was never sent.
        if own.is_lost || entries.end > proposed.sent.load(Ordering::Acquire) * self.entries_per_proposal {
            return Ok(None);
        }
        if entries.start != own.matched {
            own.is_lost = true;
            ensure!(
                entries.start > own.matched && !self.is_saturated,
                "follower {} did not get each entry once and in order: entry {} came after entry {}",
                follower + 1,
                entries.start + 1,
                own.matched
            );
            return Ok(None);
        }
        let old = self.proposals_of(*own);
        own.matched = entries.end;
        let new = self.proposals_of(*own);
        let advance = Advance { proposals: new - old, stamp: proposed.stamp(old).load(Ordering::Relaxed) };

        let committed = acked.quorum.advance(old, new);
        let replicated = acked.all.advance(old, new);
        if moment.is_measuring {
            acked.totals.proposals += if self.is_saturated { replicated } else { committed };
        }
        if acked.totals.unacked.is_none() {
            let end = acked.quorum.reached();
            acked.totals.record(proposed, end - committed..end, moment);
        }
        if acked.of_cores[core].advance(old, new) > 0 || replicated > 0 {
            self.grant(acked, credits);
        }
        Ok(Some(advance))
    }

    /// Lets each core propose as far as its window, and in a saturated run the slowest follower, allows.
    fn grant(&self, acked: &Acked, credits: &Credits) {
        for (core, quorum) in acked.of_cores.iter().enumerate() {
            let committed = quorum.reached();
            let limit = match committed {
                _ if !self.is_saturated => committed + self.window,
                ..LONE_PROPOSALS => committed + 1,
                _ => (committed + self.window).min(acked.all.reached() + self.lag_max),
            };
            credits.advance(core, limit);
        }
    }

    /// Stops waiting for acks. Those of `due` that have no quorum count with their `age`, so that a longer stall cannot improve the
    /// percentiles.
    pub(crate) fn give_up(&self, due: Range<u64>, age: impl Fn(u64) -> u64) {
        let acked = &mut *self.lock();
        let first = due.start.max(acked.quorum.reached());
        let count = due.end.saturating_sub(first);
        // An overloaded run has millions that were never sent. A step counts with the age of its youngest proposal.
        let step = count.div_ceil(UNACKED_STEPS_MAX).max(1);
        for start in (first..due.end).step_by(step as usize) {
            let end = due.end.min(start + step);
            acked.totals.latencies.saturating_record_n(age(end - 1), end - start);
        }
        acked.totals.unacked = Some(count);
    }

    /// The proposals that all followers have acked, also in the warm-up.
    pub(crate) fn replicated(&self) -> u64 {
        self.lock().all.reached()
    }

    /// The acks that may still come, counted for each proposal and follower.
    pub(crate) fn in_flight(&self) -> u64 {
        self.sum(|follower, _, unacked| if follower.is_lost { 0 } else { unacked })
    }

    /// The proposals that were due and have no ack, summed over all followers.
    pub(crate) fn missing(&self) -> u64 {
        self.sum(|_, proposed, unacked| unacked + proposed.skipped.load(Ordering::Acquire))
    }

    /// Sums a figure over all followers. It also gets the follower's core, and the number of its sent proposals without an ack.
    fn sum(&self, figure: impl Fn(Follower, &Proposed, u64) -> u64) -> u64 {
        let acked = self.lock();
        let of = |(&follower, proposed): (&Follower, &Proposed)| {
            figure(follower, proposed, proposed.sent.load(Ordering::Acquire) - self.proposals_of(follower))
        };
        acked.followers.iter().zip(self.cores.iter().cycle()).map(of).sum()
    }

    pub(crate) fn totals(&self) -> Totals {
        self.lock().totals.clone()
    }

    /// Exchanges the latencies so far for another histogram.
    pub(crate) fn swap_latencies(&self, other: &mut Histogram<u64>) {
        std::mem::swap(&mut self.lock().totals.latencies, other);
    }

    const fn proposals_of(&self, follower: Follower) -> u64 {
        follower.matched / self.entries_per_proposal
    }

    fn lock(&self) -> MutexGuard<'_, Acked> {
        lock(&self.acked)
    }
}

impl Proposed {
    fn stamp(&self, proposal: u64) -> &AtomicU64 {
        &self.stamps[proposal as usize & (self.stamps.len() - 1)]
    }
}

impl Totals {
    /// Records the latencies of proposals that have just got their quorum, those with equal stamps at once.
    fn record(&mut self, proposed: &Proposed, proposals: Range<u64>, moment: &Moment) {
        let mut stamps = proposals.map(|it| proposed.stamp(it).load(Ordering::Relaxed)).peekable();
        while let Some(stamp) = stamps.next() {
            let mut count = 1;
            while stamps.next_if_eq(&stamp).is_some() {
                count += 1;
            }
            let latency = moment.now.saturating_sub(stamp);
            self.fastest = self.fastest.min(latency);
            if moment.measured.contains(&stamp) {
                self.latencies.saturating_record_n(latency, count);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::measure::plan::RATE_MAX;
    use crate::measure::plan::tests::proposals;

    /// Three followers and a window of 10. Proposals have one entry, and each is its own stamp.
    struct Run(Replication, Credits);

    impl Run {
        fn new(rate: u64, sent: u64) -> Self {
            let credits = Credits::new(1);
            let replication =
                Replication::new(&Plan { proposal_window: Some(10), ..proposals(rate) }, &credits);
            (0..sent).for_each(|proposal| replication.propose(0, proposal..proposal + 1, proposal));
            Self(replication, credits)
        }

        fn try_ack(&self, follower: usize, entries: Range<u64>) -> Result<Option<Advance>> {
            self.0.ack(follower, entries, &Moment { now: 100, is_measuring: true, measured: 1..50 }, &self.1)
        }

        fn ack(&self, follower: usize, entries: Range<u64>) -> Option<Advance> {
            self.try_ack(follower, entries).expect("it is no error")
        }

        fn latencies(&self) -> Vec<u64> {
            self.0.totals().latencies.iter_recorded().map(|step| step.value_iterated_to()).collect()
        }
    }

    #[test]
    fn a_quorum_ends_a_latency_and_moves_the_window() {
        let run = Run::new(1_000, 8);
        assert_eq!(run.ack(0, 0..8), Some(Advance { proposals: 8, stamp: 0 }));
        assert_eq!((run.latencies(), run.1.processed(0)), (vec![], 10));
        run.ack(1, 0..2);
        assert_eq!(run.ack(1, 2..4), Some(Advance { proposals: 2, stamp: 2 }));
        // The first proposal is from the warm-up.
        assert_eq!((run.latencies(), run.1.processed(0)), (vec![97, 98, 99], 14));
        assert_eq!((run.0.totals().proposals, run.0.missing()), (4, 4 + 8));
    }

    #[test]
    fn a_saturated_run_counts_what_all_followers_have_and_waits_for_the_slowest() {
        let run = Run::new(RATE_MAX, 40);
        assert_eq!(run.1.processed(0), 1);
        run.ack(0, 0..40);
        run.ack(1, 0..40);
        assert_eq!((run.0.totals().proposals, run.1.processed(0)), (0, 40));
        run.ack(2, 0..5);
        assert_eq!((run.0.totals().proposals, run.1.processed(0)), (5, 45));
    }

    #[test]
    fn nothing_counts_after_a_gap() {
        let run = Run::new(1_000, 8);
        run.ack(0, 0..8);
        run.ack(1, 0..2);
        assert_eq!([run.ack(1, 3..8), run.ack(1, 2..3)], [None, None]);
        assert_eq!((run.0.totals().proposals, run.0.missing(), run.0.in_flight()), (2, 6 + 8, 8));
    }

    #[test]
    fn a_repeated_entry_is_an_error_and_so_is_a_gap_in_a_saturated_run() {
        for (rate, second) in [(1_000, 3..5), (RATE_MAX, 5..6)] {
            let run = Run::new(rate, 8);
            run.ack(2, 0..4);
            let error = run.try_ack(2, second).expect_err("it is out of order").to_string();
            assert!(error.starts_with("follower 3 did not get each entry once"), "{error}");
        }
    }

    #[test]
    fn an_ack_for_what_was_never_sent_does_not_count() {
        assert_eq!(Run::new(1_000, 8).ack(0, 0..9), None);
    }

    #[test]
    fn proposals_without_a_quorum_count_with_their_age() {
        let run = Run::new(1_000, 8);
        run.ack(0, 0..8);
        run.ack(1, 0..1);
        run.0.give_up(0..4, |proposal| 10 - proposal);
        run.ack(1, 1..8);
        assert_eq!((run.0.totals().unacked, run.latencies()), (Some(3), vec![7, 8, 9]));
        let overloaded = Run::new(1_000, 0);
        overloaded.0.give_up(0..1 << 40, |_| 5);
        let totals = overloaded.0.totals();
        assert_eq!((totals.unacked, totals.latencies.len()), (Some(1 << 40), 1 << 40));
    }
}
