//! How a member gets another URL, and keeps its data and its vote.
//!
//! A `Move` gives it a second URL, and the others then dial both. So a mistyped URL harms no member, and the restart may follow at
//! any time. Once the member runs at the new URL, it proposes its `Arrival`, which drops the old one.

use std::time::Duration;

use super::peers::{Contact, Reporting};
use super::replica::Replica;
use crate::limits::RECENT_TICKS;
use crate::rules::Rule;
use crate::wire::command::{Command, Kind};
use crate::wire::health::{Health, TAKES_MOVES};
use crate::wire::hello::Identity;
use crate::wire::verdict::Verdict;
use crate::wire::version::{PROTOCOL_OF_MOVES, PROTOCOL_OF_PACKS};
use crate::{Failure, Refusal, url};

/// Returns the command for a call, and the term whose leader is known to read it. A leader of an earlier release would refuse the
/// whole batch, and all writes of this member after it.
pub(super) fn request(replica: &Replica, id: u64, url: &str) -> Result<(Command, u64), Refusal> {
    replica.membership.check_move(id, url)?;
    let (leader, term) = (replica.raft.raft.leader_id, replica.raft.raft.term);
    if !replica.is_leader()
        && (replica.peers.contact(leader).leader_term != term || !replica.peers.has_reported(leader))
    {
        return Err(Refusal::NoLeader);
    }
    if !replica.is_leader() && !replica.leader_says(TAKES_MOVES) {
        return Err(Refusal::Outdated(replica.membership.url_of(leader).to_owned()));
    }
    Ok((Command { client: id, ..Command::new(Kind::Move, url.to_owned()) }, term))
}

/// At the leader, the verdict that replaces a move, with the member that it is about. `own` is the leader's health.
///
/// A member that this leader has never heard does not count, because the member to move may be down.
pub(super) fn obstacle(replica: &Replica, own: Health, request: &Command) -> Option<(Verdict, u64)> {
    let Replica { membership, peers, .. } = replica;
    if !membership.members.contains_key(&request.client) {
        return Some((Verdict::NotAMember, request.client));
    }
    let of_member = |id: u64| {
        let Contact { reporting, silent_ticks, .. } = peers.contact(id);
        let health = match reporting {
            _ if id == replica.id() => own,
            Reporting::Unknown if silent_ticks <= RECENT_TICKS => return Some((Verdict::Later, 0)),
            // In protocol 1 a member may be down that is the reason for that protocol.
            Reporting::Unknown if membership.protocol() >= PROTOCOL_OF_PACKS => return None,
            _ => peers.health(id),
        };
        if health.protocol < PROTOCOL_OF_MOVES {
            return Some((Verdict::Outdated, id));
        }
        (url::is_secure(request.url()) && !health.has_tls && id != request.client)
            .then_some((Verdict::NoCertificate, id))
    };
    membership.members.keys().copied().find_map(of_member).filter(|_| Rule::AllCanFollowMove.holds())
}

/// Completes the move of this member.
#[derive(Default)]
pub(super) struct Arrivals {
    /// When the last `Arrival` times out. There is no other before.
    deadline: Duration,
}

impl Arrivals {
    /// Returns the command to propose. Fails if the member has moved away, so that this is an old copy of its directory.
    pub(super) fn tick(
        &mut self,
        replica: &Replica,
        own: &Identity,
        deadline: Duration,
    ) -> Result<Option<Command>, Failure> {
        let Some(member) = replica.membership.members.get(&own.id) else { return Ok(None) };
        if member.arrived_at > own.moves && !member.has_url(&own.url) {
            return Err(Failure::Elsewhere(member.url.clone()));
        }
        // While it catches up, it waits for the move that has given it its URL.
        let has_moved = member.url != own.url && (member.arrived_at..=member.moves).contains(&own.moves);
        let is_due = has_moved && replica.now.elapsed >= self.deadline;
        Ok(is_due.then(|| {
            self.deadline = deadline;
            Command { client: own.id, number: own.moves, ..Command::new(Kind::Arrival, own.url.clone()) }
        }))
    }
}
