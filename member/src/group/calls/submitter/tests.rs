use futures_channel::oneshot::Sender;

use super::*;

const TIMEOUT: Duration = Duration::from_secs(5);

/// An attempt with its client and its number.
type Write = (u64, u64, Sender<Result<Vec<u8>, Error>>);

/// Gives out clients at once, and leaves the answers of writes to the test.
#[derive(Default)]
struct Target {
    clients: Mutex<u64>,
    writes: Mutex<VecDeque<Write>>,
}

impl SubmitTarget for Target {
    fn new_client(&self) -> Pending<ClientId> {
        let (sender, pending) = Pending::new(Error::Unknown);
        let mut clients = lock(&self.clients);
        *clients += 1;
        sender.send(Ok(ClientId(*clients))).expect("the caller waits");
        pending
    }

    fn write_once(&self, _: u16, client: ClientId, number: u64, _: Bytes) -> Pending<Vec<u8>> {
        let (sender, pending) = Pending::new(Error::Unknown);
        lock(&self.writes).push_back((client.0, number - SUBMIT_NUMBERS.start, sender));
        pending
    }
}

struct Fixture {
    submitter: Arc<Submitter>,
    target: Arc<Target>,
}

impl Fixture {
    fn new() -> Self {
        Self { submitter: Submitter::new(TIMEOUT, true, &Arc::default()), target: Arc::default() }
    }

    fn submit(&self) -> Pending<Vec<u8>> {
        self.submitter.submit(self.target.clone(), 0, Bytes::new())
    }

    /// Ends the oldest attempt, lets a tick follow, and returns the attempt's client and number.
    fn answer(&self, result: Result<&str, Error>) -> (u64, u64) {
        let (client, number, sender) = lock(&self.target.writes).pop_front().expect("an attempt is open");
        sender.send(result.map(Into::into)).expect("the submission waits");
        self.submitter.tick(Duration::ZERO);
        (client, number)
    }
}

#[test]
fn attempts_share_a_number_and_the_next_write_has_the_next_one() {
    let fixture = Fixture::new();
    let first = fixture.submit();
    for result in [Err(Error::Unknown), Err(Refusal::NoLeader.into()), Ok("a")] {
        assert_eq!(fixture.answer(result), (1, 0));
    }
    assert_eq!(first.wait(), Ok("a".into()));
    let second = fixture.submit();
    assert_eq!(fixture.answer(Err(Refusal::FullDisk.into())), (1, 1));
    assert_eq!(second.wait(), Err(Refusal::FullDisk.into()));
}

#[test]
fn a_refusal_after_an_unknown_outcome_is_an_unknown_outcome() {
    for refusal in [Refusal::FullDisk, Refusal::UnknownClient] {
        let fixture = Fixture::new();
        let pending = fixture.submit();
        fixture.answer(Err(Error::Unknown));
        fixture.answer(Err(refusal.into()));
        assert_eq!(pending.wait(), Err(Error::Unknown));
    }
}

#[test]
fn a_write_that_meets_a_replica_that_differs_is_repeated_once_and_its_error_says_whether_it_is_applied() {
    let refused = Error::from(Refusal::DifferentReplica);
    for first in [refused.clone(), Error::AnswerWithheld] {
        for (second, expected) in [(Ok("a"), Ok("a".into())), (Err(refused.clone()), Err(first.clone()))] {
            let fixture = Fixture::new();
            let pending = fixture.submit();
            assert_eq!(fixture.answer(Err(first.clone())), (1, 0));
            assert_eq!(fixture.answer(second), (1, 0));
            assert_eq!(pending.wait(), expected);
        }
    }
}

#[test]
fn a_client_that_has_expired_is_replaced() {
    let fixture = Fixture::new();
    let pending = fixture.submit();
    assert_eq!(fixture.answer(Err(Refusal::UnknownClient.into())), (1, 0));
    assert_eq!(fixture.answer(Ok("a")), (2, 0));
    assert_eq!(pending.wait(), Ok("a".into()));
}

#[test]
fn writes_beyond_the_limit_wait_for_a_client_until_their_time_is_over() {
    let fixture = Fixture::new();
    let mut pending = Vec::from_iter((0..CLIENTS_PER_SHARD_MAX + 2).map(|_| fixture.submit()));
    fixture.answer(Ok("a"));
    assert_eq!(
        lock(&fixture.target.writes).back().map(|(client, number, _)| (*client, *number)),
        Some((1, 1))
    );
    fixture.submitter.tick(TIMEOUT * TIMEOUTS_MAX);
    assert_eq!(pending.pop().map(Pending::wait), Some(Err(Refusal::Overloaded.into())));
    fixture.submitter.close();
    drop(mem::take(&mut *lock(&fixture.target.writes)));
    assert_eq!(pending.pop().map(Pending::wait), Some(Err(Error::Unknown)));
    assert_eq!(fixture.submit().wait(), Err(Refusal::Ended.into()));
}
