//! The calls of `remove`, `cancel_removal` and `move_member` at this member. Each repeats its request until the leader's
//! [result](crate::wire::conf_change_result) is final, or its time is over.

use std::mem;
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;

use super::url_changes;
use crate::apply::work::{Caller, Decided};
use crate::group::raft_state::RaftState;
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
    /// Removes the member only if it has this id, and so spares another member that has taken over the URL.
    RemoveId(u64),
    Cancel,
    /// Gives the member this new URL.
    Move(String),
}

enum Stage {
    /// A request must be proposed now.
    Due,
    /// A request is proposed. Its result arrives when the request is applied, or fails.
    Requested(Receiver<Result<Decided, Error>>),
    /// The leader is removing the member `id`. With a term, the removal is committed in that term or never.
    Removing { id: u64, term: Option<u64> },
    /// The last request had no effect, and the call waits for a retry.
    Paused,
}

impl Stage {
    const fn may_follow(&self, former: &Self) -> bool {
        matches!(
            (former, self),
            (Self::Due, Self::Requested(_) | Self::Paused)
                | (Self::Requested(_), Self::Removing { .. } | Self::Paused)
                | (Self::Removing { .. } | Self::Paused, Self::Due)
        )
    }
}

struct ConfChangeCall {
    request: ConfChangeRequest,
    url: String,
    reply: Reply<()>,
    stage: Stage,
    /// No request is sent after this time.
    deadline: Duration,
    /// Why the requests so far had no effect. `None` before the first one.
    obstacle: Option<Refusal>,
    /// The tick of the first result which says that the remaining voters are no majority.
    lacks_majority_since: Option<u64>,
}

#[derive(Default)]
pub(crate) struct ConfChangeRequests(Vec<ConfChangeCall>);

impl ConfChangeRequests {
    pub(crate) const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn add(
        &mut self,
        request: ConfChangeRequest,
        url: String,
        reply: Reply<()>,
        deadline: Duration,
    ) {
        self.0.push(ConfChangeCall {
            request,
            url,
            reply,
            stage: Stage::Due,
            deadline,
            obstacle: None,
            lacks_majority_since: None,
        });
    }

    /// Repeats the paused requests, because the leader may decide otherwise now.
    pub(crate) fn retry(&mut self) {
        for call in self.0.iter_mut().filter(|call| matches!(call.stage, Stage::Paused)) {
            call.enter(Stage::Due);
        }
    }

    /// Answers the calls that remove this member. It was removed, and will not apply the entries that say so.
    pub(crate) fn answer_own_removal(&mut self, url: &str) {
        for call in self.0.extract_if(.., |call| call.request == ConfChangeRequest::Remove && call.url == url)
        {
            call.reply.send(Ok(()));
        }
    }

    /// Answers the calls that are over, and passes the requests that are due to `propose`, each with its term if it is fenced.
    pub(crate) fn advance<A>(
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

impl ConfChangeCall {
    fn enter(&mut self, next: Stage) {
        assert!(next.may_follow(&self.stage), "a request to change the membership skips a stage");
        self.stage = next;
    }

    /// Waits for the next retry. The caller gets the obstacle if the deadline comes first.
    fn pause(&mut self, obstacle: Refusal) {
        self.obstacle = Some(obstacle);
        self.enter(Stage::Paused);
    }

    /// Returns the answer for the caller once the call is over.
    fn advance<A>(
        &mut self,
        state: &RaftState,
        is_stopping: bool,
        propose: &mut impl FnMut(Command, Option<u64>, Caller<A>),
    ) -> Option<Result<(), Error>> {
        let is_expired = state.now.elapsed >= self.deadline;
        if let Stage::Requested(decided) = &self.stage {
            match decided.try_recv().ok()? {
                Ok(Decided::Done) => return Some(Ok(())),
                Ok(Decided::Removing(id, term)) => self.enter(Stage::Removing { id, term }),
                Ok(Decided::RetryLater(obstacle)) => {
                    if obstacle == Refusal::NoMajorityWithout && self.has_waited_for_majority(state) {
                        return Some(Err(obstacle.into()));
                    }
                    self.pause(obstacle);
                }
                Err(Error::Refused(Refusal::Deposed)) => self.pause(Refusal::Changing),
                Err(error) => return Some(Err(error)),
            }
        }
        if let Stage::Removing { id, term } = self.stage {
            if !state.membership.members.contains_key(&id) {
                return Some(Ok(()));
            }
            if term.is_none_or(|term| term == state.applied.term) {
                return is_expired.then_some(Err(Error::Unknown));
            }
            // The term has ended without the removal, so the next leader must decide again.
            self.obstacle = Some(Refusal::Changing);
            self.enter(Stage::Due);
        }
        if (is_expired || is_stopping)
            && let Some(obstacle) = self.obstacle.take()
        {
            return Some(Err(obstacle.into()));
        }
        if matches!(self.stage, Stage::Due) {
            match self.command(state) {
                Ok((command, term)) => {
                    let (sender, decided) = channel();
                    propose(command, term, Caller::ConfChange(sender));
                    self.enter(Stage::Requested(decided));
                }
                Err(Refusal::NoLeader) => self.pause(Refusal::NoLeader),
                Err(refusal) => return Some(Err(refusal.into())),
            }
        }
        None
    }

    /// True once the remaining voters have lacked a majority for too long. The first call of this method begins that wait.
    fn has_waited_for_majority(&mut self, state: &RaftState) -> bool {
        let waited = state.ticks - *self.lacks_majority_since.get_or_insert(state.ticks);
        waited >= state.ticks_in(MAJORITY_WAIT).max(MAJORITY_WAIT_TICKS) as u64
    }

    /// Returns the command to propose, with its term if it is fenced.
    fn command(&self, state: &RaftState) -> Result<(Command, Option<u64>), Refusal> {
        let id = state.membership.id_at(&self.url).ok_or(Refusal::NotAMember);
        match &self.request {
            ConfChangeRequest::RemoveId(wanted) if id != Ok(*wanted) => Err(Refusal::NotAMember),
            ConfChangeRequest::Remove | ConfChangeRequest::RemoveId(_) => {
                Ok((ConfChangeResult::request_to_remove(&self.url), None))
            }
            ConfChangeRequest::Cancel => Ok((ConfChangeResult::request_to_cancel(id?), None)),
            ConfChangeRequest::Move(url) => {
                url_changes::request(state, id?, url).map(|(request, term)| (request, Some(term)))
            }
        }
    }
}
