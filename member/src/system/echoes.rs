//! Sends the echoes of the [delay meter](crate::group::delay), and times their responses on the transport's thread.

use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Wake, Waker};
use std::time::{Duration, Instant};

use raftring::{Response, StreamKind, Transport};

use crate::error::lock;
use crate::group::delay::{ECHO_TIMEOUT, Round, SharedMeter};

/// The meter of a member, with the time from which its clock counts.
#[derive(Clone)]
pub(super) struct Echoes {
    pub(super) meter: SharedMeter,
    pub(super) began: Instant,
}

impl Echoes {
    /// Gives the meter the tick that was due at this time.
    pub(super) fn tick(&self, transport: &Transport, due: Duration) {
        let Round { request, members } = lock(&self.meter).tick(due, self.began.elapsed());
        for member in members {
            match transport.request(member, StreamKind::Msgapp, request.clone(), ECHO_TIMEOUT) {
                Ok(response) => {
                    Arc::new(Awaited { echoes: self.clone(), member, response: Mutex::new(Some(response)) })
                        .wake();
                }
                Err(error) => lock(&self.meter).note_echo(member, Err(error), self.began.elapsed()),
            }
        }
    }
}

/// Polls a response on the thread that wakes it.
struct Awaited {
    echoes: Echoes,
    member: u64,
    response: Mutex<Option<Response>>,
}

impl Wake for Awaited {
    fn wake(self: Arc<Self>) {
        let waker = Waker::from(Arc::clone(&self));
        let mut response = lock(&self.response);
        let polled = response.as_mut().map(|it| Pin::new(it).poll(&mut Context::from_waker(&waker)));
        if let Some(Poll::Ready(outcome)) = polled {
            *response = None;
            lock(&self.echoes.meter).note_echo(self.member, outcome, self.echoes.began.elapsed());
        }
    }
}
