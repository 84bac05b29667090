use std::sync::Arc;

use super::*;
use crate::Pending;
use crate::pending::Calls;
use crate::shards::test_support::reports;
use crate::wire::report::MemberReport;

const LEADER: Route = Route { term: 2, member: 2 };
const SUCCESSOR: Route = Route { term: 3, member: 1 };
const DEADLINE: Duration = Duration::from_secs(10);

const WRITES: bool = false;
const QUERIES: bool = true;

type Answer = Pending<Vec<u8>>;

fn relay_to_leader() -> Relay {
    let mut relay = Relay::default();
    relay.learn(LEADER);
    relay
}

fn new_call(data: impl Into<Bytes>, is_query: bool) -> (ShardCall, Answer) {
    // No test expects this error, so a call that is dropped without an answer fails its test.
    let (reply, answer) = Arc::new(Calls::default()).begin(0, Error::WouldDeadlock);
    let body = RelayedCall { data: data.into(), ..RelayedCall::default() };
    (ShardCall::new(body, is_query, None, reply.expect("the call is within the limits")), answer)
}

fn add(relay: &mut Relay, is_query: bool, data: &'static str) -> Answer {
    let (call, answer) = new_call(data, is_query);
    relay.add(call, DEADLINE);
    answer
}

/// Begins a batch. Returns its leader, and the data of its calls as one string.
fn send(relay: &mut Relay, has_queries: bool, number: u64) -> Option<(Route, String)> {
    let (route, calls) = relay.next_batch(has_queries, number, Duration::ZERO)?;
    Some((route, calls.iter().map(|call| String::from_utf8_lossy(&call.data)).collect()))
}

fn batch(route: Route, data: &str) -> Option<(Route, String)> {
    Some((route, data.to_owned()))
}

/// A response in which each call's answer is its position in the batch.
fn response(endings: &[RelayStatus]) -> RequestOutcome {
    let outcome = |(ending, at): (&RelayStatus, u8)| CallOutcome {
        ending: (*ending).into(),
        answer: vec![at],
        ..CallOutcome::default()
    };
    let outcomes = endings.iter().zip(0..).map(outcome).collect();
    RequestOutcome::Response(RelayResponse { leader: Route::default(), outcomes }.encode())
}

/// `None` if the call has no answer yet.
fn result(answer: Answer) -> Option<Result<Vec<u8>, Error>> {
    answer.wait_timeout(Duration::ZERO).ok()
}

/// The reports of the first members: the successor, and then the leader.
fn hearing(count: usize) -> MemberReports {
    reports(vec![MemberReport::default(); count])
}

fn tick(relay: &mut Relay, now: Duration) {
    relay.tick(now, DEADLINE, &hearing(2));
}

#[test]
fn calls_wait_for_a_leader_and_go_to_that_of_the_highest_term() {
    let mut relay = Relay::default();
    let answer = add(&mut relay, WRITES, "a");
    relay.learn(Route { term: 9, member: 0 });
    assert_eq!(send(&mut relay, WRITES, 1), None);
    relay.learn(SUCCESSOR);
    relay.learn(LEADER);
    assert_eq!(send(&mut relay, WRITES, 1), batch(SUCCESSOR, "a"));
    relay.complete(1, response(&[RelayStatus::Answered]), Duration::ZERO);
    assert_eq!(result(answer), Some(Ok(vec![0])));
    assert!(relay.is_empty());
}

#[test]
fn one_batch_of_each_kind_is_in_flight_at_a_time() {
    let relay = &mut relay_to_leader();
    let _first = [add(relay, WRITES, "a"), add(relay, QUERIES, "q"), add(relay, WRITES, "b")];
    assert_eq!([send(relay, WRITES, 1), send(relay, QUERIES, 2)], [batch(LEADER, "ab"), batch(LEADER, "q")]);
    let _second = [add(relay, WRITES, "c"), add(relay, QUERIES, "r")];
    assert_eq!([send(relay, WRITES, 3), send(relay, QUERIES, 3)], [None, None]);
    relay.complete(2, response(&[RelayStatus::Answered]), Duration::ZERO);
    assert_eq!([send(relay, WRITES, 3), send(relay, QUERIES, 3)], [None, batch(LEADER, "r")]);
    relay.complete(1, response(&[RelayStatus::Answered; 2]), Duration::ZERO);
    assert_eq!(send(relay, WRITES, 4), batch(LEADER, "c"));
}

#[test]
fn a_batch_ends_at_its_limit_of_calls_or_of_bytes() {
    for (count, bytes, expected) in
        [(BATCH_COMMANDS_MAX + 1, 1, BATCH_COMMANDS_MAX), (3, BATCH_BYTES_MAX / 2, 2)]
    {
        let mut relay = relay_to_leader();
        for _ in 0..count {
            relay.add(new_call(vec![0; bytes], WRITES).0, DEADLINE);
        }
        assert_eq!(relay.next_batch(WRITES, 1, Duration::ZERO).map(|(_, calls)| calls.len()), Some(expected));
    }
}

#[test]
fn a_write_without_effect_is_retried_in_order_unless_a_later_write_was_applied() {
    let relay = &mut relay_to_leader();
    let [a, b, _c, _d] = ["a", "b", "c", "d"].map(|data| add(relay, WRITES, data));
    send(relay, WRITES, 1);
    let _e = add(relay, WRITES, "e");
    relay.complete(
        1,
        response(&[RelayStatus::Later, RelayStatus::Answered, RelayStatus::Again]),
        Duration::ZERO,
    );
    assert_eq!([result(a), result(b)], [Some(Err(Refusal::NoLeader.into())), Some(Ok(vec![1]))]);
    assert_eq!(send(relay, WRITES, 2), batch(LEADER, "cde"));
}

#[test]
fn a_query_without_an_answer_is_retried_even_if_a_later_query_was_answered() {
    let relay = &mut relay_to_leader();
    let [_q, r, _s] = ["q", "r", "s"].map(|data| add(relay, QUERIES, data));
    send(relay, QUERIES, 1);
    relay.complete(
        1,
        response(&[RelayStatus::Later, RelayStatus::Answered, RelayStatus::Again]),
        Duration::ZERO,
    );
    assert_eq!(result(r), Some(Ok(vec![1])));
    assert_eq!(send(relay, QUERIES, 2), batch(LEADER, "qs"));
}

#[test]
fn a_batch_that_was_not_accepted_waits_for_the_next_tick_or_for_another_leader() {
    let relay = &mut relay_to_leader();
    let _answer = add(relay, WRITES, "a");
    send(relay, WRITES, 1);
    relay.complete(1, RequestOutcome::NotSent, Duration::ZERO);
    assert_eq!(send(relay, WRITES, 2), None);
    tick(relay, Duration::ZERO);
    assert_eq!(send(relay, WRITES, 2), batch(LEADER, "a"));
    let redirect = RelayResponse { leader: SUCCESSOR, outcomes: Vec::new() };
    relay.complete(2, RequestOutcome::Response(redirect.encode()), Duration::ZERO);
    assert_eq!(send(relay, WRITES, 3), batch(SUCCESSOR, "a"));
}

#[test]
fn without_a_valid_response_a_write_is_unknown_and_a_query_is_retried() {
    let failures: [fn() -> RequestOutcome; 2] =
        [|| RequestOutcome::Lost, || RequestOutcome::Response(Bytes::from_static(b"\xff"))];
    for failure in failures {
        let relay = &mut relay_to_leader();
        let write = add(relay, WRITES, "a");
        let _query = add(relay, QUERIES, "q");
        send(relay, WRITES, 1);
        send(relay, QUERIES, 2);
        relay.complete(1, failure(), Duration::ZERO);
        relay.complete(2, failure(), Duration::ZERO);
        tick(relay, Duration::ZERO);
        assert_eq!(result(write), Some(Err(Error::Unknown)));
        assert_eq!([send(relay, WRITES, 3), send(relay, QUERIES, 3)], [None, batch(LEADER, "q")]);
    }
}

#[test]
fn a_batch_is_given_up_only_if_its_leader_is_silent_and_has_a_successor() {
    let relay = &mut relay_to_leader();
    let a = add(relay, WRITES, "a");
    send(relay, WRITES, 1);
    let b = add(relay, WRITES, "b");
    relay.tick(Duration::ZERO, DEADLINE, &hearing(0));
    relay.learn(SUCCESSOR);
    relay.tick(Duration::ZERO, DEADLINE, &hearing(2));
    assert_eq!(send(relay, WRITES, 2), None);

    relay.tick(Duration::ZERO, DEADLINE, &hearing(1));
    assert_eq!(result(a), Some(Err(Error::Unknown)));
    assert_eq!(send(relay, WRITES, 2), batch(SUCCESSOR, "b"));
    relay.complete(1, response(&[RelayStatus::Answered]), Duration::ZERO);
    assert_eq!(result(b), None, "the late response is not taken for that of the next batch");
}

#[test]
fn a_call_that_times_out_in_flight_does_not_shift_the_answers_of_the_others() {
    let relay = &mut relay_to_leader();
    let (early_call, early) = new_call("a", WRITES);
    relay.add(early_call, DEADLINE / 2);
    let late = add(relay, WRITES, "b");
    send(relay, WRITES, 1);
    tick(relay, DEADLINE / 2);
    relay.complete(1, response(&[RelayStatus::Answered; 2]), Duration::ZERO);
    assert_eq!([result(early), result(late)], [Some(Err(Error::Unknown)), Some(Ok(vec![1]))]);
}

#[test]
fn a_waiting_call_is_refused_at_its_deadline_with_the_last_obstacle() {
    for (ending, refusal) in
        [(RelayStatus::LeaderIsBehind, Refusal::LeaderBehind), (RelayStatus::Later, Refusal::NoLeader)]
    {
        let relay = &mut relay_to_leader();
        let answer = add(relay, WRITES, "a");
        send(relay, WRITES, 1);
        relay.complete(1, response(&[ending]), Duration::ZERO);
        tick(relay, DEADLINE);
        assert_eq!(result(answer), Some(Err(refusal.into())));
    }
}

#[test]
fn a_write_that_is_bound_to_another_term_is_refused() {
    let relay = &mut relay_to_leader();
    let (stale_call, stale) = new_call("a", WRITES);
    let (current_call, _current) = new_call("b", WRITES);
    relay.add(ShardCall { term: Some(LEADER.term - 1), ..stale_call }, DEADLINE);
    relay.add(ShardCall { term: Some(LEADER.term), ..current_call }, DEADLINE);
    assert_eq!(send(relay, WRITES, 1), batch(LEADER, "b"));
    assert_eq!(result(stale), Some(Err(Refusal::Deposed.into())));
}

#[test]
fn a_local_replica_gets_no_write_that_would_overtake_a_batch_in_flight() {
    let relay = &mut relay_to_leader();
    let take = |relay: &mut Relay| Vec::from_iter(relay.take_unsent(true).map(|call| call.body.data));
    let _first = add(relay, WRITES, "a");
    send(relay, WRITES, 1);
    let _later = [add(relay, WRITES, "b"), add(relay, QUERIES, "q")];
    assert_eq!(take(relay), ["q"]);
    relay.complete(1, RequestOutcome::NotSent, Duration::ZERO);
    assert_eq!(take(relay), ["a", "b"]);
    assert!(relay.is_empty());
}

#[test]
fn a_dropped_relay_refuses_only_the_writes_that_it_has_not_sent() {
    let mut relay = relay_to_leader();
    let sent = add(&mut relay, WRITES, "a");
    send(&mut relay, WRITES, 1);
    let waiting = add(&mut relay, WRITES, "b");
    drop(relay);
    assert_eq!(
        [result(sent), result(waiting)],
        [Some(Err(Error::Unknown)), Some(Err(Refusal::Ended.into()))]
    );
}

#[test]
fn a_response_with_too_many_outcomes_answers_only_its_own_batch() {
    let relay = &mut relay_to_leader();
    let _sent = add(relay, WRITES, "a");
    send(relay, WRITES, 1);
    let _waiting = add(relay, WRITES, "b");
    relay.complete(1, response(&[RelayStatus::Answered; 3]), Duration::ZERO);
    assert_eq!(send(relay, WRITES, 2), batch(LEADER, "b"));
}

#[test]
fn a_write_behind_slow_batches_is_refused_while_that_is_still_possible() {
    let relay = &mut relay_to_leader();
    let round_trip = DEADLINE / 4;
    let _first = add(relay, WRITES, "a");
    for number in 1..=2 {
        relay.next_batch(WRITES, number.into(), round_trip * (number - 1));
        let _next = add(relay, WRITES, "b");
        relay.complete(number.into(), response(&[RelayStatus::Answered]), round_trip * number);
    }
    relay.next_batch(WRITES, 3, DEADLINE / 2);
    let late = add(relay, WRITES, "c");
    tick(relay, DEADLINE / 2);
    assert_eq!(relay.writes.waiting.len(), 1);
    tick(relay, DEADLINE - round_trip);
    assert_eq!(result(late), Some(Err(Refusal::Overloaded.into())));
}

#[test]
fn a_write_that_a_full_shard_has_refused_is_not_sent_again() {
    let relay = &mut relay_to_leader();
    let answer = add(relay, WRITES, "a");
    send(relay, WRITES, 1);
    let ending = RelayStatus::LeaderIsBehind.into();
    let outcomes = vec![CallOutcome { ending, cause: FinalCause::ShardIsFull.into(), ..Default::default() }];
    let response = RelayResponse { leader: Route::default(), outcomes };
    relay.complete(1, RequestOutcome::Response(response.encode()), Duration::ZERO);
    assert_eq!(result(answer), Some(Err(Refusal::ShardIsFull.into())));
}

#[test]
fn a_write_that_a_leader_that_differs_has_not_applied_waits_for_a_successor_until_its_deadline() {
    let mut relay = relay_to_leader();
    let [applied, unapplied] = ["a", "b"].map(|data| add(&mut relay, WRITES, data));
    assert_eq!(send(&mut relay, WRITES, 1), batch(LEADER, "ab"));
    let withheld =
        |ending: RelayStatus| CallOutcome { ending: ending.into(), is_withheld: true, ..Default::default() };
    let outcomes = [RelayStatus::AppliedBefore, RelayStatus::Later].map(withheld).into();
    let response = RelayResponse { leader: Route::default(), outcomes };
    relay.complete(1, RequestOutcome::Response(response.encode()), Duration::ZERO);
    assert_eq!(result(applied), Some(Err(Error::AnswerWithheld)));
    assert!(relay.has_writes());
    tick(&mut relay, DEADLINE);
    assert_eq!(result(unapplied), Some(Err(Refusal::DifferentReplica.into())));
}
