//! What an operator does with any cluster, and how the simulator makes a call and gets its answer.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use super::Broken;
use super::cluster::Cluster;
use super::faults::End;
use super::world::{Event, MS, SECOND, World};
use crate::apply::work::Caller;
use crate::group::ports::Input;
use crate::pending::{Calls, Reply};
use crate::wire::command::{Command, Kind};
use crate::{Error, Pending};

/// The operator looks at a call at this interval.
pub(super) const POLL: u64 = 100 * MS;

/// A call of the members' own group takes at most twice its timeout.
const CALL_TIME_MAX: u64 = 11 * SECOND;

/// Begins a call that no limit counts.
pub(super) fn begin<T>() -> (Reply<T>, Pending<T>) {
    let (reply, pending) = Arc::new(Calls::default()).begin(0, Error::Unknown);
    (reply.expect("it is the only call"), pending)
}

pub(super) fn poll<T>(pending: &mut Pending<T>) -> Option<Result<T, Error>> {
    match Pin::new(pending).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(answer) => Some(answer),
        Poll::Pending => None,
    }
}

impl<C: Cluster> World<'_, C> {
    pub(super) fn switch_on(&mut self, at: usize) {
        self.machines[at].is_off = false;
        self.machines[at].was_started = true;
        self.soon(100 * MS, at, Event::Start);
    }

    pub(super) fn switch_off(&mut self, at: usize) {
        self.machines[at].is_off = true;
        self.end(at, End::Kill);
    }

    /// Asks the member at `at` to make the member at `to` the leader of the own group.
    pub(super) fn transfer(&mut self, at: usize, to: usize) -> Pending<()> {
        let (reply, pending) = begin();
        self.input(at, Input::TransferLeadership(self.url(to), reply));
        pending
    }

    pub(super) fn allow(&mut self, at: usize, about: usize) -> Pending<()> {
        let (reply, pending) = begin();
        self.input(
            at,
            Input::Command(Command::new(Kind::Allow, self.url(about)), None, Caller::Members(reply)),
        );
        pending
    }

    pub(super) fn answer_of<T>(&mut self, call: Pending<T>) -> Result<Result<T, Error>, Broken> {
        self.answer_within(CALL_TIME_MAX, call)
    }

    pub(super) fn answer_within<T>(
        &mut self,
        time: u64,
        mut call: Pending<T>,
    ) -> Result<Result<T, Error>, Broken> {
        let deadline = self.now + time;
        while self.now < deadline {
            self.run_for(POLL)?;
            if let Some(answer) = poll(&mut call) {
                return Ok(answer);
            }
        }
        Err(format!("a call has no answer: {}", self.describe()))
    }
}
