//! The load of `rtt`: round trips of one message between the leader and each follower. In `load`, followers answer the
//! same way, and the leader counts the answers.
//!
//! Both sides are called where the application runs: inside `Raft::process`, or on a thread that gets the
//! messages from `process` (see [`crate::measure::inbox`]).

use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use raftring::raftpb::Message;
use rustc_hash::FxHashMap;
use smallvec::SmallVec;

use crate::measure::message::member_id;
use crate::measure::meter::Meter;
use crate::measure::plan::{Mode, Plan};

/// The leader's side.
pub struct Leader {
    mode: Mode,
    meter: Arc<Meter>,
    /// Follower by member id.
    followers: FxHashMap<u64, usize>,
    circles: Vec<Mutex<Circle>>,
}

/// The message to one follower, sent by reference and overwritten for each round trip.
pub struct Circle {
    message: Message,
    next: u64,
    sent_at: u64,
}

/// Round trips that start now; their messages are borrowed while this value lives.
pub type Begun<'a> = SmallVec<MutexGuard<'a, Circle>, 1>;

/// The messages of round trips that start now.
pub fn messages<'a>(begun: &'a Begun<'_>) -> impl Iterator<Item = &'a Message> {
    begun.iter().map(|circle| &circle.message)
}

impl Leader {
    /// The leader of `plan`, with no message in flight.
    #[must_use]
    pub fn new(plan: &Plan, meter: &Arc<Meter>) -> Self {
        Self {
            mode: plan.mode,
            meter: Arc::clone(meter),
            followers: (0..plan.followers).map(|f| (member_id(f + 1), f)).collect(),
            circles: (0..plan.followers).map(|f| Mutex::new(Circle::new(meter, f))).collect(),
        }
    }

    /// The first message to each follower.
    #[must_use]
    pub fn start(&self) -> Begun<'_> {
        let now = self.meter.clock.now();
        (0..self.circles.len()).map(|follower| self.begin(follower, self.circle(follower), now)).collect()
    }

    /// Processes messages received by the leader and returns the next ones, unless the run is over or another
    /// load sends them. The clock is read once, because each round trip starts when the previous one ends.
    #[must_use]
    pub fn process(&self, messages: &[Message]) -> Begun<'_> {
        let now = self.meter.clock.now();
        match self.mode {
            Mode::Rtt => return self.continue_circles(messages, now),
            Mode::Push => self.count(messages, now),
            Mode::Load => {
                for ack in messages {
                    if let Some(&follower) = self.followers.get(&ack.from()) {
                        self.meter.acked(now, follower, ack);
                    }
                }
            }
        }
        Begun::new()
    }

    fn continue_circles(&self, messages: &[Message], now: u64) -> Begun<'_> {
        let begin = |answer: &Message| {
            // Only the answer to the message in flight ends a round trip. Any other, such as a late answer to a hello,
            // would start a second one, and wait for a lock that this call may hold.
            let (follower, numbers) = self.answered(answer)?;
            if numbers.end != self.meter.sent_to(follower) {
                return None;
            }
            let circle = self.circle(follower);
            self.meter.circled(follower, now.saturating_sub(circle.sent_at));
            (!self.meter.is_over()).then(|| self.begin(follower, circle, now))
        };
        messages.iter().filter_map(begin).collect()
    }

    /// Counts the answers of remote followers to a push, consecutive ones of a follower together.
    fn count(&self, messages: &[Message], now: u64) {
        let mut run: Option<(usize, Range<u64>)> = None;
        for (follower, numbers) in messages.iter().filter_map(|message| self.answered(message)) {
            match &mut run {
                Some((same, run)) if *same == follower && run.end == numbers.start => run.end = numbers.end,
                _ => {
                    if let Some((follower, numbers)) = run.replace((follower, numbers)) {
                        self.meter.arrived_at(now, follower, numbers);
                    }
                }
            }
        }
        if let Some((follower, numbers)) = run {
            self.meter.arrived_at(now, follower, numbers);
        }
    }

    /// The follower that sent an answer, and the messages that it answers.
    fn answered(&self, answer: &Message) -> Option<(usize, Range<u64>)> {
        let &follower = self.followers.get(&answer.from?)?;
        let numbers = self.meter.messages.answered(answer)?;
        // A follower in another process could answer what was never sent.
        (numbers.end <= self.meter.sent_to(follower)).then_some((follower, numbers))
    }

    fn begin<'a>(
        &self,
        follower: usize,
        mut circle: MutexGuard<'a, Circle>,
        now: u64,
    ) -> MutexGuard<'a, Circle> {
        let next = circle.next;
        self.meter.messages.write(&mut circle.message, follower, next);
        circle.next += 1;
        circle.sent_at = now;
        self.meter.sent(follower, circle.next, now);
        circle
    }

    fn circle(&self, follower: usize) -> MutexGuard<'_, Circle> {
        self.circles[follower].lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Circle {
    fn new(meter: &Meter, follower: usize) -> Self {
        Self { message: meter.messages.append(follower, 0), next: 0, sent_at: 0 }
    }
}

/// The follower's side: the responses to `messages`, which its `process` received.
pub fn answers<'a>(meter: &'a Meter, messages: &'a [Message]) -> impl Iterator<Item = Message> {
    meter.messages.answers(messages).filter(|answer| !meter.messages.is_hello_back(answer))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::measure::plan::{Pace, tests::push};

    #[test]
    fn answers_to_proposals_are_counted() {
        let pace = Some(Pace { rate: 1, burst: 2 });
        let plan = Plan { mode: Mode::Load, pace, followers: 3, ..push() };
        let meter = Arc::new(Meter::new(&plan));
        let leader = Leader::new(&plan, &meter);
        meter.open();
        meter.replication.as_ref().expect("it is a load").propose(0, 0..2, meter.clock.now());
        let answers_of = |follower| {
            let appends = [0, 1].map(|number| meter.messages.append(follower, number));
            answers(&meter, &appends).collect::<Vec<_>>()
        };
        assert_eq!(answers_of(0).len(), 1, "one ack for both appends");
        assert!(leader.process(&answers_of(0)).is_empty());
        let both = [answers_of(1), answers_of(2)].concat();
        assert!(leader.process(&both).is_empty());
        meter.close();
        let outcome = meter.outcome();
        let counted = outcome.answers.expect("it is an open loop");
        assert_eq!(
            (outcome.messages, outcome.dropped, outcome.latencies.len(), counted.proposals),
            (6, 0, 2, 2)
        );
        assert!(counted.followers.iter().all(|latencies| latencies.len() == 2));
    }

    #[test]
    fn late_and_repeated_answers_start_no_round_trip() {
        let plan = Plan { mode: Mode::Rtt, followers: 1, ..push() };
        let meter = Arc::new(Meter::new(&plan));
        let leader = Leader::new(&plan, &meter);
        meter.open();
        let hello_back = meter.messages.hello_back(0);
        assert_eq!(leader.process(std::slice::from_ref(&hello_back)).len(), 0);
        let answer = meter.messages.answer(&leader.start()[0].message);
        assert_eq!(
            leader.process(&[hello_back.clone(), hello_back, answer.clone(), answer.clone()]).len(),
            1
        );
        assert_eq!(leader.process(&[answer]).len(), 0);
        assert_eq!((meter.sent_to(0), meter.missing()), (2, 1));
    }

    #[test]
    fn a_message_circles_until_the_run_is_over() {
        let plan = Plan { mode: Mode::Rtt, ..push() };
        let meter = Arc::new(Meter::new(&plan));
        let leader = Leader::new(&plan, &meter);
        meter.open();
        let follow = |appends: &[Message]| answers(&meter, appends).collect::<Vec<_>>();
        let take = |begun: Begun<'_>| messages(&begun).cloned().collect::<Vec<_>>();
        let mut there = take(leader.start());
        for _ in 0..5 {
            there = take(leader.process(&follow(&there)));
        }
        assert_eq!((there.len(), meter.missing()), (2, 2));
        meter.close();
        assert_eq!((meter.measured(), meter.outcome().latencies.len()), (10, 10));
        assert_eq!(leader.process(&follow(&there[..1])).len(), 0);
        assert_eq!(meter.missing(), 1);
    }
}
