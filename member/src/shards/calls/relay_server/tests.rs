use std::io::{self, BufRead, Write};
use std::sync::mpsc::{Receiver, channel};

use super::*;
use crate::apply::work::Caller;
use crate::wire::relay::RelayedCall;
use crate::{Entry, StateMachine};

const MIB: usize = 1 << 20;

/// A state whose answers have a fixed size. It counts the queries that it runs.
#[derive(Default)]
struct Answers {
    bytes: usize,
    queries: AtomicUsize,
}

impl StateMachine for Answers {
    type Answer = Vec<u8>;

    fn apply(&mut self, _: Entry<'_>) -> Vec<u8> {
        vec![0; self.bytes]
    }

    fn save(&self, _: &mut dyn Write) -> io::Result<()> {
        Ok(())
    }

    fn restore(self, _: &mut dyn BufRead) -> io::Result<Self> {
        Ok(self)
    }
}

impl Sharded for Answers {
    fn query(&self, _: &[u8]) -> Vec<u8> {
        self.queries.fetch_add(1, Relaxed);
        vec![0; self.bytes]
    }
}

impl Answers {
    fn of(bytes: usize) -> Self {
        Self { bytes, ..Self::default() }
    }

    fn answer(&self, input: Input<Self>) {
        match input {
            Input::Command(_, _, Caller::Write(reply)) => reply.send(Ok(vec![0; self.bytes])),
            Input::Read(Reader::State(query)) => query(Ok(self)),
            _ => unreachable!("a relay has only writes and queries"),
        }
    }
}

struct Served {
    inputs: Vec<Input<Answers>>,
    response: Receiver<Bytes>,
}

fn serve(server: &mut RelayServer, head: RelayHead, count: usize) -> Served {
    let request = RelayRequest { head, calls: vec![RelayedCall::default(); count] };
    let (respond, response) = channel();
    let mut inputs = Vec::new();
    server.serve(
        &mut Incoming::new(MemberId(1), request, move |body| _ = respond.send(body)),
        &Arc::default(),
        |input| inputs.push(input),
    );
    Served { inputs, response }
}

fn endings(response: &Receiver<Bytes>) -> Option<Vec<RelayStatus>> {
    let response = RelayResponse::decode(response.try_recv().ok()?)?;
    Some(response.outcomes.iter().map(CallOutcome::ending).collect())
}

/// Sends batches like a relay until all calls are answered. Returns how many calls each response has answered.
fn relay_all(server: &mut RelayServer, has_queries: bool, state: &Answers, mut left: usize) -> Vec<usize> {
    let mut counts = Vec::new();
    while left > 0 {
        let head = RelayHead { has_queries, start: left as u64, ..RelayHead::default() };
        let Served { inputs, response } = serve(server, head, left.min(BATCH_COMMANDS_MAX));
        for input in inputs {
            state.answer(input);
        }
        let endings = endings(&response).expect("all calls have their results");
        let answered = endings.iter().take_while(|ending| **ending == RelayStatus::Answered).count();
        assert!(endings[answered..].iter().all(|ending| *ending == RelayStatus::Again), "{endings:?}");
        counts.push(answered);
        left -= answered;
    }
    counts
}

fn new_server() -> RelayServer {
    RelayServer::new(&Arc::default())
}

#[test]
fn a_batch_of_writes_is_answered_as_a_whole_and_not_taken_after_a_later_one() {
    let server = &mut new_server();
    let head = RelayHead { number: 5, ..RelayHead::default() };
    let Served { mut inputs, response } = serve(server, head, 3);
    inputs.remove(2).refuse(Refusal::Deposed);
    Answers::of(0).answer(inputs.remove(0));
    assert_eq!(endings(&response), None);
    drop(inputs);
    assert_eq!(
        endings(&response),
        Some(vec![RelayStatus::Answered, RelayStatus::Unknown, RelayStatus::Again])
    );

    let Served { inputs, response } = serve(server, RelayHead { number: 4, ..head }, 1);
    assert_eq!((inputs.len(), endings(&response)), (0, Some(Vec::new())));
    assert_eq!(serve(server, RelayHead { start: 1, number: 1, ..head }, 1).inputs.len(), 1);
}

#[test]
fn queries_beyond_a_large_answer_are_sent_again() {
    let state = Answers::of(MIB);
    assert_eq!(relay_all(&mut new_server(), true, &state, 70), [16, 16, 16, 16, 6]);
    assert_eq!(state.queries.into_inner(), 70, "each query runs once");
}

#[test]
fn a_batch_has_as_many_writes_as_fitted_into_the_last_response() {
    let server = &mut new_server();
    assert_eq!(relay_all(server, false, &Answers::of(MIB), 100), [64, 16, 16, 4]);
    assert_eq!(relay_all(server, false, &Answers::of(8), 2_000), [16, 64, 256, 1_024, 640]);
}

#[test]
fn answers_of_writes_beyond_the_limit_are_dropped() {
    let Served { inputs, response } = serve(&mut new_server(), RelayHead::default(), 3);
    let state = Answers::of(WRITE_ANSWER_BYTES_MAX / 2);
    for input in inputs {
        state.answer(input);
    }
    assert_eq!(
        endings(&response),
        Some(vec![RelayStatus::Answered, RelayStatus::Answered, RelayStatus::Unknown])
    );
}
