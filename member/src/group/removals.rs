//! The calls of `remove` and `cancel_removal` at this member. Each repeats its request until the leader's
//! [verdict](crate::wire::verdict) is final, or its time is over.

use std::mem;
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;

use super::replica::Replica;
use crate::apply::work::{Caller, Decided};
use crate::pending::Reply;
use crate::wire::command::Command;
use crate::wire::verdict::Verdict;
use crate::{Error, Refusal};

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Order {
    Remove,
    Cancel,
}

enum Stage {
    /// A request is to be sent now.
    Due,
    Requested(Receiver<Result<Decided, Error>>),
    Removing(u64, Option<u64>),
    Paused,
}

struct RemovalCall {
    order: Order,
    url: String,
    reply: Reply<()>,
    stage: Stage,
    /// No request is sent after this time.
    deadline: Duration,
    /// Why the requests so far had no effect. `None` before the first one.
    obstacle: Option<Refusal>,
}

#[derive(Default)]
pub(super) struct Removals(Vec<RemovalCall>);

impl Removals {
    pub(super) const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn add(&mut self, order: Order, url: String, reply: Reply<()>, deadline: Duration) {
        self.0.push(RemovalCall { order, url, reply, stage: Stage::Due, deadline, obstacle: None });
    }

    /// The leader may decide otherwise now.
    pub(super) fn retry(&mut self) {
        for call in self.0.iter_mut().filter(|call| matches!(call.stage, Stage::Paused)) {
            call.stage = Stage::Due;
        }
    }

    /// This member was removed, and will not apply the entries that say so.
    pub(super) fn answer_own(&mut self, url: &str) {
        for call in self.0.extract_if(.., |call| call.order == Order::Remove && call.url == url) {
            call.reply.send(Ok(()));
        }
    }

    /// Answers the calls that are over, and passes the requests that are due to `propose`.
    pub(super) fn advance<A>(
        &mut self,
        replica: &Replica,
        is_stopping: bool,
        mut propose: impl FnMut(Command, Caller<A>),
    ) {
        for mut call in mem::take(&mut self.0) {
            match call.advance(replica, is_stopping, &mut propose) {
                Some(answer) => call.reply.send(answer),
                None => self.0.push(call),
            }
        }
    }
}

impl RemovalCall {
    fn advance<A>(
        &mut self,
        replica: &Replica,
        is_stopping: bool,
        propose: &mut impl FnMut(Command, Caller<A>),
    ) -> Option<Result<(), Error>> {
        if let Stage::Requested(decided) = &self.stage {
            self.stage = match decided.try_recv().ok()? {
                Ok(Decided::Done) => return Some(Ok(())),
                Ok(Decided::Removing(id, term)) => Stage::Removing(id, term),
                Ok(Decided::NotYet(obstacle)) => {
                    self.obstacle = Some(obstacle);
                    Stage::Paused
                }
                Err(error) => return Some(Err(error)),
            };
        }
        if let Stage::Removing(id, term) = self.stage {
            if !replica.membership.members.contains_key(&id) {
                return Some(Ok(()));
            }
            if term.is_none_or(|term| term == replica.applied.term) {
                return (replica.now.elapsed >= self.deadline).then_some(Err(Error::Unknown));
            }
            self.obstacle = Some(Refusal::Changing);
            self.stage = Stage::Due;
        }
        if let Some(obstacle) = self.obstacle.take_if(|_| replica.now.elapsed >= self.deadline || is_stopping)
        {
            return Some(Err(obstacle.into()));
        }
        if matches!(self.stage, Stage::Due) {
            let request = match (self.order, replica.membership.id_at(&self.url)) {
                (Order::Remove, _) => Verdict::request_to_remove(&self.url),
                (Order::Cancel, Some(id)) => Verdict::request_to_cancel(id),
                (Order::Cancel, None) => return Some(Err(Refusal::NotAMember.into())),
            };
            let (sender, decided) = channel();
            propose(request, Caller::Removal(sender));
            self.stage = Stage::Requested(decided);
        }
        None
    }
}
