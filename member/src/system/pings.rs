//! Sends the echoes of the [delay meter](crate::group::delay), and times their responses on the transport's thread.

use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Wake, Waker};
use std::time::{Duration, Instant};

use raftring::{Response, Transport};

use crate::error::lock;
use crate::group::delay::{ECHO_TIMEOUT, Echo, SharedMeter};

/// The meter of a member, with the time from which its clock counts.
#[derive(Clone)]
pub(super) struct Echoes {
    pub(super) meter: SharedMeter,
    pub(super) began: Instant,
}

impl Echoes {
    /// Gives the meter the tick that was due at this time.
    pub(super) fn tick(&self, transport: &Transport, due: Duration) {
        let (request, echoes) = lock(&self.meter).tick(due, self.began.elapsed());
        for echo @ (member, priority) in echoes {
            match transport.request(member, priority.into(), request.clone(), ECHO_TIMEOUT) {
                Ok(response) => {
                    Arc::new(Awaited { echoes: self.clone(), echo, response: Mutex::new(Some(response)) })
                        .wake();
                }
                Err(error) => lock(&self.meter).end_echo(echo, Err(error), self.began.elapsed()),
            }
        }
    }
}

/// Polls a response on the thread that wakes it.
struct Awaited {
    echoes: Echoes,
    echo: Echo,
    response: Mutex<Option<Response>>,
}

impl Wake for Awaited {
    fn wake(self: Arc<Self>) {
        let waker = Waker::from(Arc::clone(&self));
        let mut response = lock(&self.response);
        let polled = response.as_mut().map(|it| Pin::new(it).poll(&mut Context::from_waker(&waker)));
        if let Some(Poll::Ready(outcome)) = polled {
            *response = None;
            lock(&self.echoes.meter).end_echo(self.echo, outcome, self.echoes.began.elapsed());
        }
    }
}
