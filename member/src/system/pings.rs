//! Sends the pings of the [delay meter](crate::group::delay), and times their responses on the transport's thread.

use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Wake, Waker};
use std::time::{Duration, Instant};

use raftring::{Response, Transport};

use crate::error::lock;
use crate::group::delay::{PING_TIMEOUT, Ping, SharedMeter};

/// The meter of a member, with the time from which its clock counts.
#[derive(Clone)]
pub(super) struct Pings {
    pub(super) meter: SharedMeter,
    pub(super) began: Instant,
}

impl Pings {
    /// Gives the meter the tick that was due at this time.
    pub(super) fn tick(&self, transport: &Transport, due: Duration) {
        let (request, pings) = lock(&self.meter).tick(due, self.began.elapsed());
        for ping @ (member, priority) in pings {
            match transport.request(member, priority.into(), request.clone(), PING_TIMEOUT) {
                Ok(response) => {
                    Arc::new(Awaited { pings: self.clone(), ping, response: Mutex::new(Some(response)) })
                        .wake();
                }
                Err(error) => lock(&self.meter).end_ping(ping, Err(error), self.began.elapsed()),
            }
        }
    }
}

/// Polls a response on the thread that wakes it.
struct Awaited {
    pings: Pings,
    ping: Ping,
    response: Mutex<Option<Response>>,
}

impl Wake for Awaited {
    fn wake(self: Arc<Self>) {
        let waker = Waker::from(Arc::clone(&self));
        let mut response = lock(&self.response);
        let polled = response.as_mut().map(|it| Pin::new(it).poll(&mut Context::from_waker(&waker)));
        if let Some(Poll::Ready(outcome)) = polled {
            *response = None;
            lock(&self.pings.meter).end_ping(self.ping, outcome, self.pings.began.elapsed());
        }
    }
}
