//! The calls of `Member::transfer_leadership`, which any member takes.

use std::mem;
use std::time::Duration;

use super::successors::can_lead;
use crate::group::raft_state::RaftState;
use crate::pending::Reply;
use crate::{Error, Refusal};

struct TransferCall {
    to: u64,
    /// The tick at which the call arrived.
    tick: u64,
    deadline: Duration,
    /// True if a leader has begun the transfer, or may have.
    has_begun: bool,
    reply: Reply<()>,
}

#[derive(Default)]
pub(super) struct TransferCalls(Vec<TransferCall>);

/// The voters that the calls have named, by what has become of the calls.
#[derive(Default)]
pub(super) struct NamedVoters {
    /// These calls have timed out.
    pub(super) given_up: Vec<u64>,
    /// These calls go on, and the leader should be asked now.
    pub(super) wanted: Vec<u64>,
}

impl TransferCalls {
    pub(super) fn add(&mut self, state: &RaftState, url: &str, reply: Reply<()>, deadline: Duration) {
        match state.membership.id_at(url) {
            None => reply.send(Err(Refusal::NotAMember.into())),
            Some(id) if !state.membership.is_voter(id) => reply.send(Err(Refusal::NotAVoter.into())),
            Some(to) => {
                self.0.push(TransferCall { to, tick: state.ticks, deadline, has_begun: false, reply })
            }
        }
    }

    /// Answers the calls that are over.
    pub(super) fn advance(&mut self, state: &RaftState) -> NamedVoters {
        let mut named = NamedVoters::default();
        for mut call in mem::take(&mut self.0) {
            if call.to == state.raft.raft.leader_id {
                call.reply.send(Ok(()));
                continue;
            }
            if call.deadline <= state.now.elapsed {
                named.given_up.push(call.to);
                let error = if call.has_begun { Error::Unknown } else { obstacle(state, call.to).into() };
                call.reply.send(Err(error));
                continue;
            }
            if state.is_leader() {
                named.wanted.push(call.to);
            } else if state.ticks > call.tick && would_transfer(state, call.to) {
                // By now a heartbeat says whether the voter was alive at the time of the call.
                call.has_begun = true;
                named.wanted.push(call.to);
            }
            self.0.push(call);
        }
        named
    }

    /// This leader has begun a transfer to this voter.
    pub(super) fn note_begun(&mut self, to: u64) {
        for call in self.0.iter_mut().filter(|call| call.to == to) {
            call.has_begun = true;
        }
    }
}

/// True if the leader would begin a transfer to this member.
fn would_transfer(state: &RaftState, id: u64) -> bool {
    if state.is_leader() {
        return can_lead(state, id);
    }
    let named = state.contacts.contact(state.raft.raft.leader_id).successors;
    let position = state.membership.voters().position(|voter| voter == id);
    position.is_some_and(|at| named >> at & 1 == 1)
}

/// Why no transfer to this member has begun.
fn obstacle(state: &RaftState, to: u64) -> Refusal {
    let leader = state.raft.raft.leader_id;
    if !state.contacts.has_reported(leader) {
        Refusal::NoLeader
    } else if would_transfer(state, to) {
        Refusal::Changing
    } else {
        Refusal::CannotLead(state.membership.url_of(to).to_owned())
    }
}
