//! Callers that wait for a change of the leader.

use std::mem;
use std::time::Duration;

use super::Node;
use crate::applier::Work;
use crate::pending::Reply;
use crate::{Error, Refusal, StateMachine};

pub(crate) enum Wait {
    Leading(Reply<u64>),
    /// Has the term.
    Deposed(u64, Reply<()>),
    Transfer {
        to: u64,
        deadline: Duration,
        reply: Reply<()>,
    },
}

#[derive(Default)]
pub(super) struct Waits {
    list: Vec<Wait>,
    /// Something has happened that may end a wait.
    pub(super) is_due: bool,
}

impl Waits {
    pub(super) fn add(&mut self, wait: Wait) {
        self.list.push(wait);
        self.is_due = true;
    }
}

impl<S: StateMachine> Node<S> {
    pub(super) fn request_transfer(&mut self, url: &str, reply: Reply<()>, deadline: Duration) {
        match self.membership.id_at(url) {
            None => reply.send(Err(Refusal::NotAMember.into())),
            Some(id) if !self.membership.is_voter(id) => reply.send(Err(Refusal::NotAVoter.into())),
            Some(to) => self.waits.add(Wait::Transfer { to, deadline, reply }),
        }
    }

    pub(super) fn answer_waits(&mut self) {
        if mem::take(&mut self.waits.is_due) {
            let list = mem::take(&mut self.waits.list);
            self.waits.list = list.into_iter().filter_map(|wait| self.answer(wait)).collect();
        }
    }

    /// Returns the wait if it goes on. A loop may drop one at each of its rounds, and those must not pile up.
    fn answer(&mut self, wait: Wait) -> Option<Wait> {
        let (term, leader) = (self.raft.raft.term, self.raft.raft.leader_id);
        let can_write = self.is_leader() && self.writes.term() == term && self.membership.is_bootstrapped();
        match wait {
            Wait::Leading(reply) if self.stop.has_begun() || reply.is_abandoned() => {}
            // The state machine first applies what is in its queue.
            Wait::Leading(reply) if can_write => {
                self.work.push(Work::Read(Box::new(move |_| reply.send(Ok(term)))))
            }
            Wait::Deposed(led, reply) if !self.is_leader() || term != led || reply.is_abandoned() => {
                reply.send(Ok(()))
            }
            Wait::Transfer { to, reply, .. } if to == leader => reply.send(Ok(())),
            Wait::Transfer { deadline, reply, .. } if deadline <= self.now.elapsed => {
                reply.send(Err(Error::Unknown))
            }
            Wait::Transfer { to, .. } => {
                self.transfer_to(to);
                return Some(wait);
            }
            _ => return Some(wait),
        }
        None
    }
}
