//! The load of `push` and `load`: decides what to send next and what to wait for.
//!
//! It has no thread and never blocks, so the same code runs as a task on a core and on an application thread
//! (see [`crate::measure::drive`]). The batch rule is the same for every competitor:
//!
//! - bound by the window: each follower whose window has room for a whole batch
//!   ([`Plan::batch`](crate::measure::plan::Plan::batch)) gets one; all of them go in one `send`;
//! - on a schedule: each burst that is due goes to every follower, late ones together.
//!
//! The proposals of `load` have their own rules, in `proposer.rs`.

use std::ops::Range;
use std::sync::Arc;

use raftring::Spin;

use crate::measure::batch::Batch;
use crate::measure::meter::Meter;
use crate::measure::plan::{PROPOSALS_PER_CALL, Pace, Plan};
use crate::measure::proposer::Proposer;

/// The next action for the driver of a load.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Turn {
    /// Send the batch, then call `turn` again.
    Send,
    /// Wait until the credits wake the load. A wake before the wait must end it as well.
    Wait,
    /// Wait until this time on the run's clock.
    WaitUntil(u64),
    /// The run is over: stop sending.
    Over,
}

/// When the bursts are due.
#[derive(Clone, Copy, Debug)]
pub struct Schedule {
    pace: Pace,
    start: u64,
    bursts_per_send_max: u64,
}

impl Schedule {
    /// A schedule whose first burst is due at `start` on the run's clock.
    #[must_use]
    pub fn new(pace: Pace, start: u64) -> Self {
        Self { pace, start, bursts_per_send_max: PROPOSALS_PER_CALL as u64 }
    }

    /// When burst `n` is due on the run's clock.
    #[must_use]
    pub fn due(&self, n: u64) -> u64 {
        self.start + self.pace.due(n)
    }

    /// The number of bursts that are due before `time` on the run's clock.
    #[must_use]
    pub fn bursts_before(&self, time: u64) -> u64 {
        self.pace.bursts_before(time.saturating_sub(self.start))
    }

    /// The most bursts from `first` on that go in one `send`.
    pub(crate) const fn one_send_from(&self, first: u64) -> Range<u64> {
        first..first.saturating_add(self.bursts_per_send_max)
    }

    /// The bursts from `first` on that are due at `now` and go in one `send`.
    #[must_use]
    pub fn due_by(&self, now: u64, first: u64) -> Range<u64> {
        let mut end = first;
        while self.due(end) <= now && end - first < self.bursts_per_send_max {
            end += 1;
        }
        first..end
    }
}

/// The load of one leader.
#[derive(Clone)]
pub struct Load {
    meter: Arc<Meter>,
    batch: u64,
    in_flight_max: u64,
    /// The CPUs of the plan without the leader's.
    other_cpus: Vec<usize>,
    schedule: Option<Schedule>,
    always_polls: bool,
    /// With `load`, this makes the messages.
    proposer: Option<Proposer>,
    bursts: u64,
    /// The number of the next message for each follower of the plan.
    next: Vec<u64>,
}

impl Load {
    /// The load of `plan`; its schedule starts now.
    #[must_use]
    pub fn new(plan: &Plan, meter: &Arc<Meter>) -> Self {
        let schedule = plan.pace.map(|pace| Schedule {
            pace,
            start: meter.clock.now(),
            bursts_per_send_max: plan.proposals_per_call as u64,
        });
        if let Some(schedule) = schedule.filter(|_| !plan.is_saturated()) {
            meter.note_schedule(schedule);
        }
        Self {
            meter: Arc::clone(meter),
            batch: plan.batch() as u64,
            in_flight_max: plan.in_flight_max() as u64,
            other_cpus: plan.cores[plan.leader_cores..].to_vec(),
            schedule,
            always_polls: matches!(plan.spin, Spin::Always(_)),
            proposer: schedule.and_then(|schedule| Proposer::new(plan, meter, schedule)),
            bursts: 0,
            next: vec![0; plan.followers],
        }
    }

    /// The same load for a player that can broadcast: a proposal of `load` is one message, for all [`Batch::receivers`].
    #[must_use]
    pub const fn broadcasting(mut self) -> Self {
        if let Some(proposer) = &mut self.proposer {
            proposer.broadcasts = true;
        }
        self
    }

    /// The part of this load that one of the leader's cores sends. All parts have the same schedule.
    #[must_use]
    pub fn part_of_core(&self, plan: &Plan, core: usize) -> Self {
        Self { proposer: self.proposer.as_ref().map(|whole| whole.of_core(plan, core)), ..self.clone() }
    }

    /// Ends the waits that this load has declared.
    pub fn withdraw(&self) {
        match &self.proposer {
            Some(proposer) => proposer.withdraw(),
            None => (0..self.next.len()).for_each(|follower| self.meter.credits.withdraw(follower)),
        }
    }

    /// The schedule, if it has one.
    #[must_use]
    pub fn schedule(&self) -> Option<Schedule> {
        self.schedule
    }

    /// True for the load of `load`.
    #[must_use]
    pub fn is_open_loop(&self) -> bool {
        self.proposer.is_some()
    }

    /// True if the leader busy-polls whatever the pauses are.
    pub(super) const fn always_polls(&self) -> bool {
        self.always_polls
    }

    /// The CPUs of the plan without the leader's.
    #[must_use]
    pub fn other_cpus(&self) -> &[usize] {
        &self.other_cpus
    }

    /// The meter of its run.
    #[must_use]
    pub fn meter(&self) -> &Arc<Meter> {
        &self.meter
    }

    /// Fills `batch`, which must be empty, with the messages that may be sent now.
    pub fn turn(&mut self, batch: &mut Batch) -> Turn {
        debug_assert!(batch.is_empty(), "the driver hands over every batch");
        if let Some(proposer) = &mut self.proposer {
            return proposer.turn(batch);
        }
        if self.meter.is_over() {
            return Turn::Over;
        }
        match self.schedule {
            Some(schedule) => self.turn_scheduled(schedule, batch),
            None => self.turn_windowed(batch),
        }
    }

    fn turn_scheduled(&mut self, schedule: Schedule, batch: &mut Batch) -> Turn {
        let now = self.meter.clock.now();
        loop {
            for burst in schedule.due_by(now, self.bursts) {
                self.meter.late(schedule.due(burst), now);
                for follower in 0..self.next.len() {
                    self.offer(follower, now, batch);
                }
                self.bursts += 1;
            }
            if !batch.is_empty() {
                return Turn::Send;
            }
            // If no follower has room, all bursts that were due are skipped at once.
            let next = schedule.due(self.bursts);
            if next > now {
                return Turn::WaitUntil(next);
            }
        }
    }

    /// Adds one burst for a follower, or skips it if the follower is too far behind. A skipped burst uses no
    /// numbers, so that the difference between sent and processed numbers is what is in flight.
    fn offer(&mut self, follower: usize, stamp: u64, batch: &mut Batch) {
        if self.room(follower) >= self.batch {
            self.append(follower, stamp, batch);
        } else {
            self.meter.skipped(follower, self.batch);
        }
    }

    fn turn_windowed(&mut self, batch: &mut Batch) -> Turn {
        loop {
            let now = self.meter.clock.now();
            for follower in 0..self.next.len() {
                if self.room(follower) >= self.batch {
                    self.append(follower, now, batch);
                }
            }
            if !batch.is_empty() {
                return Turn::Send;
            }
            if self.may_wait() {
                return Turn::Wait;
            }
        }
    }

    /// Declares for each follower the frontier that allows the next batch.
    fn may_wait(&self) -> bool {
        let wanted = |next: u64| next + self.batch - self.in_flight_max;
        let credits = &self.meter.credits;
        self.next.iter().enumerate().all(|(follower, &next)| credits.declare(follower, wanted(next)))
    }

    /// How many more messages may be in flight to `follower`.
    fn room(&self, follower: usize) -> u64 {
        self.in_flight_max.saturating_sub(self.in_flight(follower))
    }

    fn in_flight(&self, follower: usize) -> u64 {
        self.next[follower].saturating_sub(self.meter.credits.processed(follower))
    }

    fn append(&mut self, follower: usize, stamp: u64, batch: &mut Batch) {
        let first = self.next[follower];
        let next = first + self.batch;
        for number in first..next {
            batch.push_with(|message| self.meter.messages.write(message, follower, number));
        }
        self.next[follower] = next;
        self.meter.sent(follower, next, stamp);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use raftring::raftpb::Message;

    use super::*;
    use crate::measure::plan::tests::push;

    fn fresh(plan: &Plan) -> (Arc<Meter>, Load) {
        let meter = Arc::new(Meter::new(plan));
        let load = Load::new(plan, &meter);
        (meter, load)
    }

    #[test]
    fn a_window_is_filled_and_waits_for_a_whole_batch() {
        let plan = push();
        let (meter, mut load) = fresh(&plan);
        let mut sent = Vec::new();
        let mut batch = Batch::default();
        while load.turn(&mut batch) == Turn::Send {
            sent.extend_from_slice(&batch);
            batch.clear();
        }
        assert_eq!(sent.len(), plan.window * plan.followers);
        let first: Vec<Message> = sent.iter().filter(|m| m.to == sent[0].to).cloned().collect();
        meter.processed(0, &first[..63]);
        assert_eq!(load.turn(&mut batch), Turn::Wait);
        meter.processed(0, &first[63..64]);
        assert_eq!(load.turn(&mut batch), Turn::Send);
        assert_eq!(batch.len(), 64);
        assert!(batch.iter().all(|m| m.to == sent[0].to));
    }

    #[test]
    fn a_schedule_is_kept_and_late_bursts_go_together() {
        let plan = Plan { pace: Some(Pace { rate: 1_000, burst: 2 }), ..push() };
        let (meter, mut load) = fresh(&plan);
        let mut batch = Batch::default();
        let start = load.schedule().expect("it has a pace").due(0);
        meter.clock.sleep_until(start + 7_000_000);
        assert_eq!(load.turn(&mut batch), Turn::Send);
        assert!(batch.len() >= 4 * 2 * 2, "bursts at 0, 2, 4 and 6 ms to two followers");
        // On a busy machine the next bursts may already be due.
        let next = loop {
            batch.clear();
            match load.turn(&mut batch) {
                Turn::Send => {}
                turn => break turn,
            }
        };
        assert!(matches!(next, Turn::WaitUntil(at) if at >= start + 8_000_000));
    }

    #[test]
    fn a_follower_that_gets_nothing_until_the_end_is_noticed() {
        let (meter, mut load) = fresh(&push());
        let mut batch = Batch::default();
        meter.open();
        assert_eq!(load.turn(&mut batch), Turn::Send);
        meter.processed(0, &batch[..64]);
        meter.processed(1, &batch[64..80]);
        meter.clock.sleep_until(meter.clock.now() + 5_000_000);
        meter.close();
        meter.processed(1, &batch[80..]);
        let outcome = meter.outcome();
        let fairness = outcome.fairness.expect("it has followers");
        assert!(fairness.wait_max >= 5_000_000 && fairness.share_min == 0.25, "{fairness:?}");
        assert_eq!((outcome.messages, outcome.latencies.len()), (80, 128));
        assert!(outcome.latencies.max() >= 5_000_000);
    }

    #[test]
    fn what_does_not_arrive_is_counted() {
        let plan = Plan { warmup: Duration::ZERO, ..push() };
        let (meter, mut load) = fresh(&plan);
        let mut batch = Batch::default();
        meter.open();
        assert_eq!(load.turn(&mut batch), Turn::Send);
        meter.processed(0, &batch[..60]);
        meter.processed(1, &batch[64..]);
        meter.close();
        assert_eq!(load.turn(&mut Batch::default()), Turn::Over);
        let outcome = meter.outcome();
        assert_eq!((outcome.messages, outcome.dropped), (124, 4));
        assert_eq!(outcome.latencies.len(), 124);
    }
}
