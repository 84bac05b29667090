//! How a member gets another URL, and keeps its data and its vote.
//!
//! A `Move` gives the member a second URL, and the others then dial both. So a mistyped URL harms no member, and the restart may
//! follow at any time. Once it has been reached at the new URL, the member proposes its `Arrival`, which drops the old URL.

use std::time::Duration;

use crate::group::contacts::Contact;
use crate::group::health::tracker;
use crate::group::raft_state::RaftState;
use crate::group::warnings::Warning;
use crate::limits::RECENT_TICKS;
use crate::rules::Rule;
use crate::wire::command::{Command, Kind};
use crate::wire::conf_change_result::ConfChangeResult;
use crate::wire::health::NodeHealth;
use crate::wire::hello::Identity;
use crate::{Failure, Refusal, url};

/// A member that is not reached at its new URL warns after this time.
const REACH_TIME: Duration = Duration::from_secs(5);

/// Returns the command for a call, and the term in which it may be appended. In a later term the call is checked again.
pub(crate) fn request(state: &RaftState, id: u64, url: &str) -> Result<(Command, u64), Refusal> {
    state.membership.check_move(id, url)?;
    state.check_scheme_of(url).map_err(Refusal::Url)?;
    let leader = state.raft.raft.leader_id;
    let term = state.raft.raft.term;
    if !state.is_leader()
        && (state.contacts.contact(leader).leader_term != term || !state.contacts.has_reported(leader))
    {
        return Err(Refusal::NoLeader);
    }
    Ok((Command { client: id, ..Command::new(Kind::Move, url.to_owned()) }, term))
}

/// At the leader, the result that replaces a `Move` which cannot go ahead, and the member that is the reason.
/// `own` is the leader's health.
///
/// A member that this leader has never heard does not count, because the member whose URL changes may be down.
pub(crate) fn obstacle(
    state: &RaftState,
    own: NodeHealth,
    request: &Command,
) -> Option<(ConfChangeResult, u64)> {
    let RaftState { membership, contacts, .. } = state;
    if !membership.members.contains_key(&request.client) {
        return Some((ConfChangeResult::NotAMember, request.client));
    }
    let of_member = |id: u64| {
        let health = match contacts.contact(id) {
            _ if id == state.id() => own,
            Contact { health: Some(health), .. } => health,
            Contact { silent_ticks, .. } => {
                return (silent_ticks <= RECENT_TICKS).then_some((ConfChangeResult::Later, 0));
            }
        };
        (url::is_secure(request.url()) && !health.has_tls && id != request.client)
            .then_some((ConfChangeResult::NoCertificate, id))
    };
    if Rule::AllCanFollowMove.holds() { membership.members.keys().copied().find_map(of_member) } else { None }
}

/// True from a member's start at a new URL until it has applied its `Arrival`.
pub(crate) fn is_arriving(state: &RaftState, own: &Identity) -> bool {
    state.membership.members.get(&own.id).is_some_and(|member| member.url != own.url)
}

/// Explains why a member lacks entries that it has acknowledged, if its URL change is pending: another copy of its
/// directory has run.
pub(crate) fn outdated_copy(state: &RaftState, own: &Identity) -> Option<Failure> {
    let member = state.membership.members.get(&own.id)?;
    if member.url == own.url {
        return member.moving_to.clone().map(Failure::Elsewhere);
    }
    let cause = "this directory lacks entries that its member has acknowledged, so it was copied too early. Use the one that ran last; otherwise";
    Some(Failure::Damaged(cause.to_owned()))
}

/// Completes the URL change of this member.
#[derive(Default)]
pub(crate) struct Arrivals {
    /// True once another member has connected to this member's new URL. Connections in the other direction prove nothing.
    is_reached: bool,
    /// For how many ticks this member has heard a leader without being reached.
    unreached_ticks: usize,
    /// When the last `Arrival` times out. No other `Arrival` is proposed before this time.
    deadline: Duration,
}

impl Arrivals {
    pub(crate) const fn note_reached(&mut self) {
        self.is_reached = true;
    }

    /// Returns the command to propose. Fails if the member has got another URL, so that this is an old copy of its directory.
    pub(crate) fn tick(
        &mut self,
        state: &RaftState,
        own: &Identity,
        deadline: Duration,
    ) -> Result<Option<Command>, Failure> {
        let Some(member) = state.membership.members.get(&own.id) else { return Ok(None) };
        if member.arrived_at > own.moves && !member.has_url(&own.url) {
            return Err(Failure::Elsewhere(member.url.clone()));
        }
        // A member that catches up waits until it has applied the `Move` that has given it its URL.
        let has_moved = member.url != own.url && (member.arrived_at..=member.moves).contains(&own.moves);
        if !has_moved || state.now.elapsed < self.deadline {
            return Ok(None);
        }
        if self.is_reached || state.membership.members.len() == 1 || !Rule::NewUrlIsReached.holds() {
            self.deadline = deadline;
            return Ok(Some(Command {
                client: own.id,
                number: own.moves,
                ..Command::new(Kind::Arrival, own.url.clone())
            }));
        }
        self.unreached_ticks += usize::from(tracker::has_leader(state));
        if self.unreached_ticks > state.ticks_in(REACH_TIME) {
            let new = &own.url;
            let old = &member.url;
            let cure =
                format!("check its certificate, the firewall and the pending move, or restart it at {old}");
            state.warn(Warning::NotReached, || {
                format!("no other member has reached this one at {new}: {cure}")
            });
        }
        Ok(None)
    }
}
