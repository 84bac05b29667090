//! Callers that wait for a change of the leader.

use std::mem;
use std::time::Duration;

use super::node::Node;
use crate::apply::work::Work;
use crate::pending::Reply;
use crate::wire::health::CHECKS_TRANSFERS;
use crate::{Error, Refusal, StateMachine};

pub(crate) enum Wait {
    Leading(Reply<u64>),
    /// Has the term.
    Deposed(u64, Reply<()>),
    Transfer(Transfer),
}

pub(crate) struct Transfer {
    to: u64,
    /// The tick at which it was called.
    tick: u64,
    deadline: Duration,
    /// A leader has begun it, or may have.
    has_begun: bool,
    reply: Reply<()>,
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

    pub(super) fn transfer_has_begun(&mut self, to: u64) {
        for wait in &mut self.list {
            if let Wait::Transfer(transfer) = wait {
                transfer.has_begun |= transfer.to == to;
            }
        }
    }
}

impl<S: StateMachine> Node<S> {
    pub(super) fn request_transfer(&mut self, url: &str, reply: Reply<()>, deadline: Duration) {
        match self.membership.id_at(url) {
            None => reply.send(Err(Refusal::NotAMember.into())),
            Some(id) if !self.membership.is_voter(id) => reply.send(Err(Refusal::NotAVoter.into())),
            Some(to) => self.waits.add(Wait::Transfer(Transfer {
                to,
                tick: self.ticks,
                deadline,
                has_begun: false,
                reply,
            })),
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
        let term = self.raft.raft.term;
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
            Wait::Transfer(transfer) => return self.continue_transfer(transfer).map(Wait::Transfer),
            _ => return Some(wait),
        }
        None
    }

    fn continue_transfer(&mut self, mut transfer: Transfer) -> Option<Transfer> {
        let Transfer { to, tick, deadline, has_begun, .. } = transfer;
        if to == self.raft.raft.leader_id {
            transfer.reply.send(Ok(()));
            return None;
        }
        if deadline <= self.now.elapsed {
            self.transfers.requested.take_if(|(requested, _)| *requested == to);
            transfer.reply.send(Err(if has_begun {
                Error::Unknown
            } else {
                self.why_no_transfer(to).into()
            }));
            return None;
        }
        if self.is_leader() {
            self.prepare_transfer(to);
        } else if self.ticks > tick {
            // By now a heartbeat says whether the voter was alive at the time of the call.
            transfer.has_begun |= self.forward_transfer(to);
        }
        Some(transfer)
    }

    fn why_no_transfer(&self, to: u64) -> Refusal {
        let leader = self.raft.raft.leader_id;
        if !self.has_reported(leader) {
            Refusal::NoLeader
        } else if !self.is_leader() && !self.leader_says(CHECKS_TRANSFERS) {
            Refusal::Outdated(self.membership.url_of(leader).to_owned())
        } else if self.would_transfer(to) {
            Refusal::Changing
        } else {
            Refusal::CannotLead(self.membership.url_of(to).to_owned())
        }
    }
}
