use std::collections::VecDeque;
use std::time::{Duration, Instant};

use super::timer::ANSWER_TIME_MAX;
use super::*;
use crate::id::MemberId;
use crate::raftpb::{Entry, Message, MessageType};

const fn ms(count: u64) -> Duration {
    Duration::from_millis(count)
}

fn message(kind: MessageType, term: u64, index: u64) -> Message {
    Message { r#type: Some(kind as i32), term: Some(term), index: Some(index), ..Message::default() }
}

/// An append of `entries` entries that follow `index`.
fn append(term: u64, index: u64, entries: usize) -> Message {
    Message { entries: vec![Entry::default(); entries], ..message(MessageType::MsgApp, term, index) }
}

fn answer(term: u64, index: u64) -> Message {
    message(MessageType::MsgAppResp, term, index)
}

/// A timer that waits for the entries 11 and 12 of term 1.
fn timing(start: Instant) -> AppendTimer {
    let mut timer = AppendTimer::default();
    timer.handle_tick(start);
    timer.handle_sent(start, &append(1, 10, 2));
    timer
}

#[test]
fn an_append_is_timed_until_an_answer_covers_its_last_entry() {
    let start = Instant::now();
    for index in [12, 500] {
        let mut timer = timing(start);
        timer.handle_sent(start + ms(1), &append(1, 12, 1));
        timer.handle_tick(start + ms(100));
        assert_eq!(timer.handle_received(start + ms(101), &answer(1, 11)), None);
        let other = message(MessageType::MsgReadIndexResp, 1, 12);
        assert_eq!(timer.handle_received(start + ms(102), &other), None);
        let found = timer.handle_received(start + ms(103), &answer(1, index));
        assert_eq!(found, Some(Answer { term: 1, took: ms(103) }));
        assert_eq!(timer.handle_received(start + ms(104), &answer(1, index)), None);
    }
}

#[test]
fn messages_without_entries_are_not_timed() {
    let start = Instant::now();
    let mut timer = AppendTimer::default();
    timer.handle_tick(start);
    timer.handle_sent(start, &append(1, 10, 0));
    timer.handle_sent(start, &Message { r#type: Some(MessageType::MsgProp as i32), ..append(1, 0, 1) });
    timer.handle_sent(start + ms(5), &append(1, 10, 1));
    assert_eq!(timer.handle_received(start + ms(7), &answer(1, 11)), Some(Answer { term: 1, took: ms(2) }));
}

#[test]
fn of_messages_in_bulk_two_of_each_round_trip_pass_the_filter_and_one_of_each_tick_has_a_time() {
    let now = Instant::now();
    let mut timer = AppendTimer::default();
    let mut passed = 0;
    let mut times = 0;
    for index in 0..10_000 {
        if index % 1_000 == 0 {
            timer.handle_tick(now);
        }
        let sent = append(1, index, 1);
        passed += usize::from(timer.filter().passes_sent(&sent));
        timer.handle_sent(now, &sent);
        let received = answer(1, index.saturating_sub(98));
        passed += usize::from(timer.filter().passes_received(&received));
        times += timer.handle_received(now, &received).iter().count();
    }
    assert_eq!((passed, times), (200, 10));
}

#[test]
fn an_append_that_is_repeated_rejected_or_of_another_term_has_no_time() {
    let start = Instant::now();
    let later = start + ms(900);
    let mut repeated = timing(start);
    repeated.handle_sent(later, &append(1, 10, 2));
    assert_eq!(repeated.handle_received(later, &answer(1, 12)), None);
    // The rejection of an earlier append, of this one, and of a later one because this one was lost.
    for index in [3, 10, 12] {
        let mut rejected = timing(start);
        assert_eq!(
            rejected.handle_received(later, &Message { reject: Some(true), ..answer(1, index) }),
            None
        );
        assert_eq!(rejected.handle_received(later, &answer(1, 12)), None);
    }
    let mut elected_again = timing(start);
    elected_again.handle_sent(later, &append(3, 20, 1));
    assert_eq!(elected_again.handle_received(later, &answer(3, 21)), None);
}

#[test]
fn an_append_without_an_answer_does_not_block_the_timer() {
    let start = Instant::now();
    let later = start + ANSWER_TIME_MAX;
    let mut timer = timing(start);
    timer.handle_tick(later);
    assert_eq!(timer.handle_received(later, &answer(1, 12)), None);
    timer.handle_sent(later, &append(1, 12, 1));
    assert_eq!(timer.handle_received(later + ms(1), &answer(1, 13)), Some(Answer { term: 1, took: ms(1) }));
}

#[test]
fn the_largest_indexes_do_not_overflow() {
    let now = Instant::now();
    let mut timer = AppendTimer::default();
    timer.handle_tick(now);
    timer.handle_sent(now, &append(1, u64::MAX - 1, 3));
    assert_eq!(timer.handle_received(now, &answer(1, u64::MAX)), None);
}

/// A leader with the followers 0, 1, and so on. Its clock counts milliseconds.
struct Leader {
    start: Instant,
    clock: u64,
    term: u64,
    append_interval: u64,
    /// It sends nothing to a follower that has not answered this many appends.
    inflight_max: usize,
    /// For each follower its timer, and the answers on their way, with their time of arrival.
    followers: Vec<(AppendTimer, VecDeque<(u64, Message)>)>,
    slow: SlowFollowers,
}

impl Leader {
    fn new(followers: usize) -> Self {
        Self {
            start: Instant::now(),
            clock: 0,
            term: 1,
            append_interval: 2,
            inflight_max: usize::MAX,
            followers: (0..followers).map(|_| Default::default()).collect(),
            slow: SlowFollowers::default(),
        }
    }

    /// `delay` gets a follower and the clock, and returns the time to its answer.
    fn run(&mut self, seconds: u64, delay: impl Fn(u64, u64) -> u64) -> Vec<(u64, Change)> {
        let mut changes = Vec::new();
        let count = self.followers.len() as u64;
        for clock in self.clock..self.clock + seconds * 1_000 {
            let now = self.start + ms(clock);
            for (id, (timer, answers)) in (0..).zip(&mut self.followers) {
                if clock % 100 == 0 {
                    timer.handle_tick(now);
                }
                if clock % self.append_interval == 0 && answers.len() < self.inflight_max {
                    timer.handle_sent(now, &append(self.term, clock, 1));
                    answers.push_back((clock + delay(id, clock), answer(self.term, clock + 1)));
                }
                while answers.front().is_some_and(|(at, _)| *at <= clock) {
                    let (_, message) = answers.pop_front().expect("it was checked");
                    if let Some(answer) = timer.handle_received(now, &message) {
                        let found = self.slow.handle_answer(now, MemberId(id), answer, |id| id.0 < count);
                        changes.extend(found.into_iter().map(|(id, change)| (id.0, change)));
                    }
                }
            }
        }
        self.clock += seconds * 1_000;
        changes
    }
}

/// Follower 1 takes this long, the others 1 ms.
fn one_takes(delay: u64) -> impl Fn(u64, u64) -> u64 {
    move |id, _| if id == 1 { delay } else { 1 }
}

const fn slow(mean: u64, median: u64) -> Change {
    Change::Slow { mean: ms(mean), median: ms(median) }
}

#[test]
fn a_follower_that_is_stopped_for_400_of_each_500_ms_is_reported_once() {
    for (followers, phase, inflight_max) in
        [(2, 0, 1_000), (2, 1, 1_000), (4, 250, 1_000), (2, 50, 4), (2, 99, 1)]
    {
        let stopped =
            |id, clock: u64| 1 + if id == 1 { 400_u64.saturating_sub((clock + phase) % 500) } else { 0 };
        let mut leader = Leader { inflight_max, ..Leader::new(followers) };
        let changes = leader.run(7, stopped);
        assert!(matches!(changes[..], [(1, Change::Slow { mean, .. })] if mean > ms(100)), "{changes:?}");
        assert_eq!(leader.run(30, stopped), []);
    }
}

#[test]
fn a_follower_is_reported_again_after_it_has_recovered() {
    let mut leader = Leader::new(2);
    assert_eq!(leader.run(7, one_takes(10)), [(1, slow(10, 1))]);
    assert_eq!(leader.run(20, one_takes(6)), [], "just below the threshold");
    assert_eq!(leader.run(8, one_takes(1)), [], "too short");
    assert_eq!(leader.run(7, one_takes(10)), []);
    assert_eq!(leader.run(12, one_takes(1)), [(1, Change::Recovered)]);
    assert_eq!(leader.run(7, one_takes(30)), [(1, slow(30, 1))]);
}

#[test]
fn healthy_followers_are_not_reported() {
    type Delay = fn(u64, u64) -> u64;
    let cases: [(&str, Delay); 5] = [
        ("all are slow", |_, _| 300),
        ("nine times slower", |id, _| if id == 1 { 180 } else { 20 }),
        ("below 10 ms", |id, _| if id == 1 { 9 } else { 0 }),
        (
            "a pause of 3 s each 10 s",
            |id, clock| if id == 1 { 3_000_u64.saturating_sub(clock % 10_000) } else { 1 },
        ),
        ("most are slow", |id, _| if id == 1 { 1 } else { 300 }),
    ];
    for (case, delay) in cases {
        assert_eq!(Leader::new(3).run(60, delay), [], "{case}");
    }
    assert_eq!(Leader::new(1).run(20, |_, _| 300), [], "the only follower");
}

#[test]
fn two_slow_followers_of_four_are_both_reported() {
    let changes = Leader::new(4).run(10, |id, _| if id < 2 { 2 } else { 50 });
    assert_eq!(changes, [(2, slow(50, 2)), (3, slow(50, 2))]);
}

#[test]
fn a_slow_follower_is_found_with_few_appends_and_with_few_answers() {
    for (append_interval, delay) in [(10_000, 50), (10_000, 2_000), (2, 3_000)] {
        let mut leader = Leader { append_interval, ..Leader::new(2) };
        assert_eq!(leader.run(70, one_takes(delay)), [(1, slow(delay, 1))]);
    }
}

#[test]
fn catching_up_after_elections_does_not_add_up_and_a_report_is_not_repeated() {
    let mut leader = Leader::new(2);
    for term in 1..10 {
        leader.term = term;
        assert_eq!(leader.run(3, one_takes(50)), []);
    }
    assert_eq!(leader.run(7, one_takes(50)), [(1, slow(50, 1))]);
    leader.term += 1;
    assert_eq!(leader.run(20, one_takes(50)), []);
}

#[test]
fn a_removed_follower_is_forgotten() {
    let mut leader = Leader::new(2);
    assert_eq!(leader.run(7, one_takes(50)), [(1, slow(50, 1))]);
    leader.followers.pop();
    assert_eq!(leader.run(2, one_takes(50)), []);
    leader.followers.push(Default::default());
    assert_eq!(leader.run(7, one_takes(50)), [(1, slow(50, 1))]);
}
