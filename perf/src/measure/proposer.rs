//! The load of `load`: decides when to propose, and makes the messages.
//!
//! It is an open loop: its latencies count from the time at which a burst was due, and bursts that were due within the measured window
//! are sent even if the load has fallen behind at its end. While too many proposals wait for a quorum ([`Plan::uncommitted_max`]),
//! further ones are sent late. With `--rate max` only that window and the slowest follower limit the load, and latencies count from
//! the send.

use std::ops::Range;
use std::sync::Arc;

use crate::measure::batch::Batch;
use crate::measure::load::{Schedule, Turn};
use crate::measure::message::member_id;
use crate::measure::meter::Meter;
use crate::measure::plan::Plan;
use crate::measure::replication::Replication;

/// How long an open loop may take at the end to send what was due before, in nanoseconds. What is left then counts as
/// dropped.
const CATCH_UP_MAX: u64 = 10_000_000;

/// Proposes on one core of the leader.
#[derive(Clone)]
pub(crate) struct Proposer {
    meter: Arc<Meter>,
    replication: Arc<Replication>,
    schedule: Schedule,
    burst: u64,
    is_saturated: bool,
    /// Each proposal is one message for all followers.
    pub(crate) broadcasts: bool,
    core: usize,
    /// The followers of this core, without those that have lagged too far.
    followers: Vec<usize>,
    /// Their member ids.
    ids: Arc<[u64]>,
    /// No follower lags too far for a proposal before this one.
    next_lag_check: u64,
    /// The number of bursts so far.
    bursts: u64,
}

impl Proposer {
    /// The proposer of the leader's first core. Returns `None` unless the meter is that of a `load`.
    pub(crate) fn new(plan: &Plan, meter: &Arc<Meter>, schedule: Schedule) -> Option<Self> {
        let followers = Vec::from_iter(plan.followers_of(0));
        Some(Self {
            meter: Arc::clone(meter),
            replication: Arc::clone(meter.replication.as_ref()?),
            schedule,
            burst: plan.batch() as u64,
            is_saturated: plan.is_saturated(),
            broadcasts: false,
            core: 0,
            ids: ids_of(&followers),
            followers,
            next_lag_check: 0,
            bursts: 0,
        })
    }

    /// The proposer of another core, with the same schedule.
    pub(crate) fn of_core(&self, plan: &Plan, core: usize) -> Self {
        let followers = Vec::from_iter(plan.followers_of(core));
        Self { core, ids: ids_of(&followers), followers, ..self.clone() }
    }

    /// Ends the wait that this proposer has declared.
    pub(crate) fn withdraw(&self) {
        self.meter.credits.withdraw(self.core);
    }

    pub(crate) fn turn(&mut self, batch: &mut Batch) -> Turn {
        match self.meter.is_over() {
            false => self.propose(batch),
            true if self.is_saturated => Turn::Over,
            true => self.catch_up(batch),
        }
    }

    fn propose(&mut self, batch: &mut Batch) -> Turn {
        let now = self.meter.clock.now();
        let due = if self.is_saturated {
            self.schedule.one_send_from(self.bursts)
        } else {
            self.schedule.due_by(now, self.bursts)
        };
        if due.is_empty() {
            return Turn::WaitUntil(self.schedule.due(self.bursts));
        }
        let first = self.bursts * self.burst;
        let credits = &self.meter.credits;
        if credits.processed(self.core) <= first && credits.declare(self.core, first + 1) {
            return Turn::Wait;
        }
        // A burst is sent whole if the window has room for its first proposal.
        self.bursts = due.end.min(credits.processed(self.core).div_ceil(self.burst));
        if first >= self.next_lag_check {
            self.remove_laggards(first);
        }
        self.stamp(due.start..self.bursts, now);
        self.fill(first..self.bursts * self.burst, batch)
    }

    fn remove_laggards(&mut self, next: u64) {
        let laggards;
        (laggards, self.next_lag_check) = self.replication.remove_laggards(&mut self.followers, next);
        if laggards.is_empty() {
            return;
        }
        self.ids = ids_of(&self.followers);
        if let Some(raft) = self.meter.raft() {
            ids_of(&laggards).iter().for_each(|&id| raft.pause(id));
        }
    }

    fn stamp(&self, bursts: Range<u64>, now: u64) {
        if self.is_saturated {
            return self.replication.propose(
                self.core,
                bursts.start * self.burst..bursts.end * self.burst,
                now,
            );
        }
        for burst in bursts {
            let due = self.schedule.due(burst);
            self.meter.late(due, now);
            self.replication.propose(self.core, burst * self.burst..(burst + 1) * self.burst, due);
        }
    }

    fn fill(&self, proposals: Range<u64>, batch: &mut Batch) -> Turn {
        let messages = &self.meter.messages;
        if let Some(raft) = self.meter.raft() {
            if let Err(error) = raft.propose(proposals.end - proposals.start) {
                self.meter.fail(error);
                return Turn::Over;
            }
        } else if self.broadcasts {
            batch.share_among(&self.ids);
            proposals.for_each(|number| batch.push_with(|message| messages.write(message, 0, number)));
        } else {
            for first in proposals.step_by(self.burst as usize) {
                for &follower in &self.followers {
                    for number in first..first + self.burst {
                        batch.push_with(|message| messages.write(message, follower, number));
                    }
                }
            }
        }
        Turn::Send
    }

    /// Sends what was due before the end.
    fn catch_up(&mut self, batch: &mut Batch) -> Turn {
        let end = self.meter.closed_at();
        let due = self.schedule.bursts_before(end);
        let has_time = self.meter.clock.now() < end + CATCH_UP_MAX;
        if self.bursts < due && has_time && self.propose(batch) == Turn::Send {
            return Turn::Send;
        }
        let left = due.saturating_sub(self.bursts);
        self.bursts += left;
        self.replication.skip(self.core, left * self.burst);
        Turn::Over
    }
}

fn ids_of(followers: &[usize]) -> Arc<[u64]> {
    followers.iter().map(|follower| member_id(follower + 1)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::measure::load::Load;
    use crate::measure::plan::RATE_MAX;
    use crate::measure::plan::tests::proposals;

    fn fresh(plan: &Plan) -> (Arc<Meter>, Load) {
        let meter = Arc::new(Meter::new(plan));
        let load = Load::new(plan, &meter);
        (meter, load)
    }

    fn ack(meter: &Meter, follower: usize, numbers: Range<u64>) {
        let appends = Vec::from_iter(numbers.map(|number| meter.messages.append(follower, number)));
        meter.messages.answers(&appends).for_each(|ack| meter.acked(meter.clock.now(), follower, &ack));
    }

    #[test]
    fn an_open_loop_sends_what_was_due_and_counts_from_the_schedule() {
        let (meter, mut load) = fresh(&Plan { followers: 2, ..proposals(1_000) });
        let start = load.schedule().expect("it has a pace").due(0);
        meter.open();
        let opened = meter.clock.now();
        meter.clock.sleep_until(opened + 3_500_000);
        let (mut batch, mut sent) = (Batch::default(), 0);
        while sent <= (opened + 3_500_000 - start) / 1_000_000 {
            assert_eq!(load.turn(&mut batch), Turn::Send);
            sent += batch.len() as u64 / 2;
            batch.clear();
        }
        meter.clock.sleep_until(opened + 20_500_000);
        meter.close();
        while load.turn(&mut batch) == Turn::Send {
            sent += batch.len() as u64 / 2;
            batch.clear();
        }
        assert!(meter.missing() >= 21 * 2, "what was not sent is missing, too");
        // The first was due before the window, and the others were answered late.
        ack(&meter, 0, 0..sent);
        let outcome = meter.outcome();
        assert!((1..sent).contains(&outcome.latencies.len()), "{} of {sent}", outcome.latencies.len());
        assert!(outcome.latencies.max() >= 19_000_000 && outcome.lateness.max() >= 2_400_000);
    }

    #[test]
    fn proposals_wait_for_a_quorum_and_leave_out_a_follower_that_is_too_far_behind() {
        // Messages of 64 MiB, of which two may be in flight to each of three followers.
        let (meter, mut load) =
            fresh(&Plan { entry_size: 1 << 20, entries_per_message: 64, ..proposals(1_000) });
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
        ack(&meter, 0, 0..2);
        assert_eq!(after_ten_bursts(), [], "one of three followers is no quorum");
        ack(&meter, 1, 0..2);
        assert_eq!(after_ten_bursts(), [message(0, 2), message(1, 2), message(0, 3), message(1, 3)]);
        ack(&meter, 0, 2..4);
        ack(&meter, 2, 0..2);
        assert_eq!(after_ten_bursts(), [], "the third follower is lost");
        meter.close();
        assert_eq!(load.turn(&mut Batch::default()), Turn::Over);
        let outcome = meter.outcome();
        assert!(outcome.dropped >= 3 * 40 - 6, "{} of 120 messages", outcome.dropped);
        assert_eq!(outcome.answers.expect("it is an open loop").proposals, 2);
    }

    #[test]
    fn each_core_broadcasts_a_proposal_once_to_its_own_followers() {
        let plan = Plan { followers: 5, leader_cores: 2, cores: vec![0, 1], ..proposals(RATE_MAX) };
        let (meter, load) = fresh(&plan);
        let mut second = load.broadcasting().part_of_core(&plan, 1);
        let mut batch = Batch::default();
        for number in 0..3 {
            assert_eq!(second.turn(&mut batch), Turn::Send);
            assert_eq!(batch.receivers(), Some(&[member_id(2), member_id(4)][..]));
            assert_eq!(Vec::from_iter(batch.iter().map(|it| meter.messages.number(it))), [Some(number)]);
            batch.clear();
            assert_eq!(second.turn(&mut batch), Turn::Wait);
            ack(&meter, 3, number..number + 1);
        }
        assert_eq!((second.turn(&mut batch), batch.len()), (Turn::Send, plan.proposals_per_call));
    }
}
