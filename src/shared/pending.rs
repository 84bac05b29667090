//! Our requests to one member that have no response yet.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;

use crate::proto::codec::StreamKind;
use crate::requests::{RequestError, Response, ResponseCompletion};
use crate::sync::Mutex;

/// Requests of one kind that may wait for one member, and unanswered ones that are taken from it: as many messages as
/// one of its queues holds.
pub(super) const REQUESTS_MAX: usize = 4096;

#[derive(Debug, Default)]
pub(crate) struct Pending(Mutex<Waiting>);

#[derive(Debug)]
struct Waiting {
    next: u64,
    requests: HashMap<u64, Request>,
}

impl Default for Waiting {
    /// Begins with a random number: late responses to the requests of a predecessor must not find another one.
    fn default() -> Self {
        Self { next: RandomState::new().hash_one(()), requests: HashMap::new() }
    }
}

#[derive(Debug)]
struct Request {
    kind: StreamKind,
    /// `None` if the timeout is longer than the clock can tell.
    deadline: Option<Instant>,
    slot: Arc<ResponseCompletion>,
}

impl Pending {
    /// Registers a request, before its link is checked: either that finds the link down, or the end of the link finds the
    /// request. Returns its number.
    pub(crate) fn begin(&self, kind: StreamKind, timeout: Duration) -> Result<(u64, Response), RequestError> {
        let slot: Arc<ResponseCompletion> = Arc::default();
        let mut waiting = self.0.lock();
        if waiting.requests.len() >= REQUESTS_MAX {
            return Err(RequestError::TooMany);
        }
        waiting.next = waiting.next.wrapping_add(1);
        let number = waiting.next;
        let deadline = Instant::now().checked_add(timeout);
        waiting.requests.insert(number, Request { kind, deadline, slot: Arc::clone(&slot) });
        Ok((number, Response::new(slot)))
    }

    /// Ends one request; later responses to it are ignored.
    pub(crate) fn complete(&self, number: u64, result: Result<Bytes, RequestError>) {
        let request = self.0.lock().requests.remove(&number);
        if let Some(request) = request {
            request.slot.complete(result);
        }
    }

    fn fail(&self, error: RequestError, is_over: impl Fn(&Request) -> bool) {
        let over: Vec<_> = self.0.lock().requests.extract_if(|_, request| is_over(request)).collect();
        for (_, request) in over {
            request.slot.complete(Err(error));
        }
    }

    pub(crate) fn fail_late(&self, now: Instant) {
        self.fail(RequestError::Timeout, |request| request.deadline.is_some_and(|deadline| deadline <= now));
    }

    /// The link of this kind has ended.
    pub(crate) fn fail_all(&self, kind: StreamKind) {
        self.fail(RequestError::LinkLost, |request| request.kind == kind);
    }
}
