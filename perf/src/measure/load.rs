//! The load of `push`: decides what to send next and what to wait for.
//!
//! It has no thread and never blocks, so the same code runs as a task on a core and on an application thread
//! (see [`crate::measure::drive`]). The batch rule is the same for every competitor:
//!
//! - bound by the window: each follower whose window has room for a whole batch
//!   ([`Plan::batch`](crate::measure::plan::Plan::batch)) gets one; all of them go in one `send`;
//! - on a schedule: each burst that is due goes to every follower, late ones together.
//!
//! `load` is an open loop: its latencies count from the time at which a burst was due, and bursts that were due within
//! the measured window are sent even if the load has fallen behind at its end. While too many proposals wait for a
//! quorum ([`Plan::uncommitted_max`](crate::measure::plan::Plan::uncommitted_max)), further ones are sent late.
//! With `--rate max` only that window limits the load, and latencies count from the send.

use std::iter::StepBy;
use std::ops::Range;
use std::sync::Arc;

use crate::measure::batch::Batch;
use crate::measure::meter::Meter;
use crate::measure::plan::{Mode, PROPOSALS_PER_CALL, Pace, Plan};
use crate::measure::quorum;

/// How long an open loop may take at the end to send what was due before, in nanoseconds. What is left then counts as
/// dropped.
const CATCH_UP_MAX: u64 = 10_000_000;

/// A saturating load begins with so many single proposals, which show the round trip without a queue.
const LONE_PROPOSALS: u64 = 3;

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
    uncommitted_max: u64,
    /// The CPUs of the plan without the leader's.
    other_cpus: Vec<usize>,
    schedule: Option<Schedule>,
    is_open_loop: bool,
    is_saturated: bool,
    bursts: u64,
    /// The followers to which this load sends.
    followers: StepBy<Range<usize>>,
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
            uncommitted_max: plan.uncommitted_max() as u64,
            other_cpus: plan.cores[plan.leader_cores..].to_vec(),
            schedule,
            followers: (0..plan.followers).step_by(1),
            is_open_loop: plan.mode == Mode::Load,
            is_saturated: plan.is_saturated(),
            bursts: 0,
            next: vec![0; plan.followers],
        }
    }

    /// The part of this load that one of the leader's cores sends. All parts have the same schedule.
    #[must_use]
    pub fn part_of_core(&self, plan: &Plan, core: usize) -> Self {
        Self { followers: (core..plan.followers).step_by(plan.leader_cores), ..self.clone() }
    }

    /// Ends the waits that this load has declared.
    pub fn withdraw(&self) {
        self.followers.clone().for_each(|follower| self.meter.credits.withdraw(follower));
    }

    /// The schedule, if it has one.
    #[must_use]
    pub fn schedule(&self) -> Option<Schedule> {
        self.schedule
    }

    /// True for the load of `load`.
    #[must_use]
    pub fn is_open_loop(&self) -> bool {
        self.is_open_loop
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
        if self.meter.is_over() {
            return match self.schedule {
                Some(schedule) if self.is_open_loop && !self.is_saturated => self.catch_up(schedule, batch),
                _ => Turn::Over,
            };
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
                if !self.may_propose() {
                    break;
                }
                let due = if self.is_saturated { now } else { schedule.due(burst) };
                if !self.is_saturated {
                    self.meter.late(due, now);
                }
                let stamp = if self.is_open_loop { due } else { now };
                for follower in self.followers.clone() {
                    self.offer(follower, stamp, batch);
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
            if !self.may_propose() && self.may_wait_for_quorum() {
                return Turn::Wait;
            }
        }
    }

    fn window(&self) -> u64 {
        if self.is_saturated && self.bursts <= LONE_PROPOSALS { 1 } else { self.uncommitted_max }
    }

    /// False while too many proposals of an open loop wait for a quorum.
    fn may_propose(&self) -> bool {
        let window = self.window();
        let keeping_up = self.followers.clone().filter(|&to| self.in_flight(to) < window);
        !self.is_open_loop || keeping_up.count() >= quorum::needed(self.followers.len())
    }

    /// Declares for each follower the frontier that allows the next proposal.
    fn may_wait_for_quorum(&self) -> bool {
        for follower in self.followers.clone() {
            // The frontiers are read again below, after all declarations.
            _ = self.meter.credits.declare(follower, (self.next[follower] + 1).saturating_sub(self.window()));
        }
        !self.may_propose()
    }

    /// Sends what was due before the end.
    fn catch_up(&mut self, schedule: Schedule, batch: &mut Batch) -> Turn {
        let end = self.meter.closed_at();
        let (due, has_time) = (schedule.bursts_before(end), self.meter.clock.now() < end + CATCH_UP_MAX);
        if self.bursts < due && has_time && self.turn_scheduled(schedule, batch) == Turn::Send {
            return Turn::Send;
        }
        let left = due.saturating_sub(self.bursts);
        self.bursts += left;
        self.followers.clone().for_each(|follower| self.meter.skipped(follower, left * self.batch));
        Turn::Over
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
            for follower in self.followers.clone() {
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
    use crate::measure::message::member_id;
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
    fn an_open_loop_sends_what_was_due_and_counts_from_the_schedule() {
        let pace = Some(Pace { rate: 1_000, burst: 1 });
        let (meter, mut load) = fresh(&Plan { mode: Mode::Load, pace, ..push() });
        let start = load.schedule().expect("it has a pace").due(0);
        meter.open();
        let opened = meter.clock.now();
        meter.clock.sleep_until(opened + 3_500_000);
        let mut batch = Batch::default();
        while meter.sent_to(0) <= (opened + 3_500_000 - start) / 1_000_000 {
            assert_eq!(load.turn(&mut batch), Turn::Send);
            batch.clear();
        }
        meter.clock.sleep_until(opened + 20_500_000);
        meter.close();
        while {
            batch.clear();
            load.turn(&mut batch)
        } == Turn::Send
        {}
        assert!(meter.missing() >= 21 * 2, "what was not sent is missing, too");
        // The first was due before the window, and the others were answered late.
        let sent = meter.sent_to(0);
        meter.arrived(0, 0..sent);
        let outcome = meter.outcome();
        assert!((1..sent).contains(&outcome.latencies.len()), "{} of {sent}", outcome.latencies.len());
        assert!(outcome.latencies.max() >= 19_000_000 && outcome.lateness.max() >= 2_400_000);
    }

    #[test]
    fn proposals_wait_for_a_quorum_and_skip_a_follower_that_is_too_far_behind() {
        // Messages of 64 MiB, of which two may be in flight to each of three followers.
        let (mode, pace) = (Mode::Load, Some(Pace { rate: 1_000, burst: 1 }));
        let plan = Plan { mode, pace, followers: 3, entry_size: 1 << 20, entries_per_message: 64, ..push() };
        let (meter, mut load) = fresh(&plan);
        meter.open();
        let mut batch = Batch::default();
        let mut after_ten_bursts = || {
            meter.clock.sleep_until(meter.clock.now() + 10_000_000);
            let mut sent = Vec::new();
            while load.turn(&mut batch) == Turn::Send {
                sent.extend(batch.iter().map(|message| (message.to, meter.messages.number(message))));
                batch.clear();
            }
            sent
        };
        let message = |follower: usize, number: u64| (Some(member_id(follower + 1)), Some(number));
        assert_eq!(after_ten_bursts().len(), 3 * 2);
        meter.arrived(0, 0..2);
        assert_eq!(after_ten_bursts(), [], "one of three followers is no quorum");
        meter.arrived(1, 0..2);
        assert_eq!(after_ten_bursts(), [message(0, 2), message(1, 2), message(0, 3), message(1, 3)]);
        meter.arrived(0, 2..4);
        meter.arrived(2, 0..2);
        assert_eq!(after_ten_bursts(), [message(0, 4), message(2, 2), message(0, 5), message(2, 3)]);
        meter.arrived(2, 2..4);
        meter.close();
        assert_eq!(load.turn(&mut Batch::default()), Turn::Over);
        let outcome = meter.outcome();
        assert!(outcome.dropped >= 3 * 40 - 10, "{} of 120 messages", outcome.dropped);
        // Only the first two proposals have two acks. Messages 2 and 3 are different proposals for followers 0 and 2.
        assert_eq!(outcome.answers.expect("it is an open loop").proposals, 2);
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
