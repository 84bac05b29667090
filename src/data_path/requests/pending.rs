//! Our requests to one member that have no response yet.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;

use crate::proto::codec::StreamKind;
use crate::requests::{RequestError, Response, ResponseCompletion};
use crate::runtime::clock;
use crate::runtime::driver::stand_in::random;
use crate::sync::Mutex;

/// Limit on the pending requests of one kind to one member, and on that member's requests that await our
/// response: the capacity of one of its queues.
pub(in crate::data_path) const REQUESTS_MAX: usize = 4096;

#[derive(Debug, Default)]
pub(crate) struct Pending(Mutex<Waiting>);

#[derive(Debug)]
struct Waiting {
    next: u64,
    requests: HashMap<u64, Request>,
}

impl Default for Waiting {
    /// Starts at a random number: a late response to a predecessor's request must not match a new request.
    fn default() -> Self {
        Self { next: random(), requests: HashMap::new() }
    }
}

#[derive(Debug)]
struct Request {
    kind: StreamKind,
    /// `None` if the timeout overflows the clock.
    deadline: Option<Instant>,
    slot: Arc<ResponseCompletion>,
}

impl Pending {
    /// Registers a request and returns its number. Call this before checking the link: either the check finds
    /// the link down, or the closing link finds the request.
    pub(crate) fn begin(&self, kind: StreamKind, timeout: Duration) -> Result<(u64, Response), RequestError> {
        let slot: Arc<ResponseCompletion> = Arc::default();
        let mut waiting = self.0.lock();
        if waiting.requests.len() >= REQUESTS_MAX {
            return Err(RequestError::TooMany);
        }
        waiting.next = waiting.next.wrapping_add(1);
        let number = waiting.next;
        let deadline = clock::now().checked_add(timeout);
        waiting.requests.insert(number, Request { kind, deadline, slot: Arc::clone(&slot) });
        Ok((number, Response::new(slot)))
    }

    /// Completes one request; later responses to it are ignored.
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

    /// Fails all requests of this kind, because their link has closed.
    pub(crate) fn fail_all(&self, kind: StreamKind) {
        self.fail(RequestError::LinkLost, |request| request.kind == kind);
    }
}
