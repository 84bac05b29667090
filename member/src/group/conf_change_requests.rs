//! The calls of `remove`, `cancel_removal` and `move_member` at this member. Each repeats its request until the leader's
//! [verdict](crate::wire::verdict) is final, or its time is over.

use std::mem;
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;

use super::moves;
use super::raft_state::RaftState;
use crate::apply::work::{Caller, Decided};
use crate::limits::ELECTION_TICKS;
use crate::pending::Reply;
use crate::wire::command::Command;
use crate::wire::conf_change_result::ConfChangeResult;
use crate::{Error, Refusal};

/// A removal waits for a majority of the remaining voters for the longer of these two, even if its timeout is longer.
/// That is enough for a voter that has just started to be heard.
pub(crate) const MAJORITY_WAIT: Duration = Duration::from_secs(5);
pub(crate) const MAJORITY_WAIT_TICKS: usize = 5 * ELECTION_TICKS;

#[derive(Clone, PartialEq)]
pub(crate) enum ConfChangeRequest {
    Remove,
    /// Leaves another member alone that has taken over the URL.
    RemoveId(u64),
    Cancel,
    /// Has the new URL.
    Move(String),
}

enum Stage {
    /// A request is to be sent now.
    Due,
    Requested(Receiver<Result<Decided, Error>>),
    Removing(u64, Option<u64>),
    Paused,
}

struct OrderCall {
    order: ConfChangeRequest,
    url: String,
    reply: Reply<()>,
    stage: Stage,
    /// No request is sent after this time.
    deadline: Duration,
    /// Why the requests so far had no effect. `None` before the first one.
    obstacle: Option<Refusal>,
    /// The tick of the first verdict that the remaining voters are no majority.
    lacks_majority_since: Option<u64>,
}

#[derive(Default)]
pub(super) struct ConfChangeRequests(Vec<OrderCall>);

impl ConfChangeRequests {
    pub(super) const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn add(
        &mut self,
        order: ConfChangeRequest,
        url: String,
        reply: Reply<()>,
        deadline: Duration,
    ) {
        self.0.push(OrderCall {
            order,
            url,
            reply,
            stage: Stage::Due,
            deadline,
            obstacle: None,
            lacks_majority_since: None,
        });
    }

    /// The leader may decide otherwise now.
    pub(super) fn retry(&mut self) {
        for call in self.0.iter_mut().filter(|call| matches!(call.stage, Stage::Paused)) {
            call.stage = Stage::Due;
        }
    }

    /// This member was removed, and will not apply the entries that say so.
    pub(super) fn answer_own(&mut self, url: &str) {
        for call in self.0.extract_if(.., |call| call.order == ConfChangeRequest::Remove && call.url == url) {
            call.reply.send(Ok(()));
        }
    }

    /// Answers the calls that are over, and passes the requests that are due to `propose`, with the term of a fenced one.
    pub(super) fn advance<A>(
        &mut self,
        state: &RaftState,
        is_stopping: bool,
        mut propose: impl FnMut(Command, Option<u64>, Caller<A>),
    ) {
        for mut call in mem::take(&mut self.0) {
            match call.advance(state, is_stopping, &mut propose) {
                Some(answer) => call.reply.send(answer),
                None => self.0.push(call),
            }
        }
    }
}

impl OrderCall {
    fn advance<A>(
        &mut self,
        state: &RaftState,
        is_stopping: bool,
        propose: &mut impl FnMut(Command, Option<u64>, Caller<A>),
    ) -> Option<Result<(), Error>> {
        if let Stage::Requested(decided) = &self.stage {
            self.stage = match decided.try_recv().ok()? {
                Ok(Decided::Done) => return Some(Ok(())),
                Ok(Decided::Removing(id, term)) => Stage::Removing(id, term),
                Ok(Decided::NotYet(Refusal::NoMajorityWithout)) if self.has_waited_for_majority(state) => {
                    return Some(Err(Refusal::NoMajorityWithout.into()));
                }
                Ok(Decided::NotYet(obstacle)) => {
                    self.obstacle = Some(obstacle);
                    Stage::Paused
                }
                Err(Error::Refused(Refusal::Deposed)) => {
                    self.obstacle = Some(Refusal::Changing);
                    Stage::Paused
                }
                Err(error) => return Some(Err(error)),
            };
        }
        if let Stage::Removing(id, term) = self.stage {
            if !state.membership.members.contains_key(&id) {
                return Some(Ok(()));
            }
            if term.is_none_or(|term| term == state.applied.term) {
                return (state.now.elapsed >= self.deadline).then_some(Err(Error::Unknown));
            }
            self.obstacle = Some(Refusal::Changing);
            self.stage = Stage::Due;
        }
        if let Some(obstacle) = self.obstacle.take_if(|_| state.now.elapsed >= self.deadline || is_stopping) {
            return Some(Err(obstacle.into()));
        }
        if matches!(self.stage, Stage::Due) {
            self.stage = match self.request(state) {
                Ok((request, term)) => {
                    let (sender, decided) = channel();
                    propose(request, term, Caller::ConfChange(sender));
                    Stage::Requested(decided)
                }
                Err(Refusal::NoLeader) => {
                    self.obstacle = Some(Refusal::NoLeader);
                    Stage::Paused
                }
                Err(refusal) => return Some(Err(refusal.into())),
            };
        }
        None
    }

    /// The first call begins the wait.
    fn has_waited_for_majority(&mut self, state: &RaftState) -> bool {
        let waited = state.ticks - *self.lacks_majority_since.get_or_insert(state.ticks);
        waited >= state.ticks_in(MAJORITY_WAIT).max(MAJORITY_WAIT_TICKS) as u64
    }

    fn request(&self, state: &RaftState) -> Result<(Command, Option<u64>), Refusal> {
        let id = state.membership.id_at(&self.url).ok_or(Refusal::NotAMember);
        match &self.order {
            ConfChangeRequest::RemoveId(wanted) if id != Ok(*wanted) => Err(Refusal::NotAMember),
            ConfChangeRequest::Remove | ConfChangeRequest::RemoveId(_) => {
                Ok((ConfChangeResult::request_to_remove(&self.url), None))
            }
            ConfChangeRequest::Cancel => Ok((ConfChangeResult::request_to_cancel(id?), None)),
            ConfChangeRequest::Move(url) => {
                moves::request(state, id?, url).map(|(request, term)| (request, Some(term)))
            }
        }
    }
}
