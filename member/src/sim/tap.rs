//! Watches all that the applier of a replica that is marked as different gives to its callers, wherever those wait.

use std::mem;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use super::Broken;
use super::history::check;
use super::operator::{begin, poll};
use crate::apply::progress::Progress;
use crate::apply::work::{Caller, Work};
use crate::pending::Reply;
use crate::{Pending, StateMachine};

pub(super) struct Tap<A> {
    has_read: Arc<AtomicBool>,
    /// What the applier answers to each write, and the caller of that write.
    writes: Vec<(Pending<A>, Reply<A>)>,
}

impl<A> Tap<A> {
    /// Gets between the applier and the callers in `work`, if the replica is marked.
    pub(super) fn new<S: StateMachine<Answer = A>>(work: &mut [Work<S>], progress: &Progress) -> Self {
        let mut tap = Self { has_read: Arc::default(), writes: Vec::new() };
        if progress.checks.difference().is_some() {
            work.iter_mut().for_each(|work| tap.attach(work));
        }
        tap
    }

    fn attach<S: StateMachine<Answer = A>>(&mut self, work: &mut Work<S>) {
        match work {
            Work::Read(read) => {
                let caller = mem::replace(read, Box::new(|_| ()));
                let has_read = Arc::clone(&self.has_read);
                *read = Box::new(move |state| {
                    has_read.fetch_or(state.is_ok(), Relaxed);
                    caller(state);
                });
            }
            Work::Apply(_, _, callers) => {
                for caller in callers {
                    if let Caller::Write(reply) = caller {
                        let (own, answer) = begin();
                        self.writes.push((answer, mem::replace(reply, own)));
                    }
                }
            }
            _ => {}
        }
    }

    /// Passes the results on to the callers, once the applier has done the work.
    pub(super) fn finish(self) -> Result<(), Broken> {
        check(!self.has_read.load(Relaxed), || "a replica that differs answers a read".into())?;
        for (mut answer, caller) in self.writes {
            let result = poll(&mut answer).ok_or("the applier keeps a caller after its work")?;
            check(result.is_err(), || "a replica that differs answers a write".into())?;
            caller.send(result);
        }
        Ok(())
    }
}
