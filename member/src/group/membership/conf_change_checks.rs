//! How the leader decides a request to remove a member, to cancel a removal or to change a member's URL, and what the
//! [result](crate::wire::conf_change_result) means for the caller.

use super::url_changes;
use crate::Refusal;
use crate::apply::work::Decided;
use crate::group::health::tracker;
use crate::group::leadership::wish::Cause;
use crate::group::raft_state::{Action, RaftState};
use crate::rules::Rule;
use crate::wire::command::{Command, Kind};
use crate::wire::conf_change_result::ConfChangeResult;
use crate::wire::health::NodeHealth;

/// At the leader, replaces the membership requests among these commands by their results. Returns what the leader must do once it
/// has appended the commands. `own` is the leader's health.
pub(crate) fn decide_requests(
    state: &RaftState,
    own: NodeHealth,
    commands: &mut [Command],
) -> Option<Action> {
    let mut action = None;
    for command in commands {
        let is_changing = action.is_some() || state.raft.raft.has_pending_conf();
        // `id` is the member that the result is about, or 0.
        let (mut result, id) = match ConfChangeResult::of(command) {
            None if command.kind() != Kind::Move => continue,
            None if is_changing => (ConfChangeResult::Later, 0),
            None => match url_changes::obstacle(state, own, command) {
                Some(obstacle) => obstacle,
                None => {
                    // Until the URL change is applied, no member is admitted that has the new URL or lacks the protocol for it.
                    action = Some(Action::HoldChanges);
                    continue;
                }
            },
            _ if !Rule::RemovalIsDecidedAtOnce.holds() => continue,
            Some(ConfChangeResult::RequestToRemove | ConfChangeResult::RequestToCancel) if is_changing => {
                (ConfChangeResult::Later, 0)
            }
            Some(ConfChangeResult::RequestToRemove) => match state.membership.id_at(command.url()) {
                Some(id) => decide_removal(state, own, id),
                // No member has the URL, so the request can only take an `allow` back.
                None => continue,
            },
            Some(ConfChangeResult::RequestToCancel) => decide_cancellation(state, command.client),
            _ => continue,
        };
        match result {
            // The next leader removes this one, and so knows that the removal is committed.
            ConfChangeResult::Removing if id == state.id() => {
                action = Some(Action::MoveLeadership(Cause::Removal.to_successor()));
                result = ConfChangeResult::Later;
            }
            ConfChangeResult::Removing => action = Some(Action::Remove(id)),
            // No member that is marked as leaving is removed until the cancellation is applied.
            ConfChangeResult::Cancelled => action = Some(Action::HoldChanges),
            _ => {}
        }
        result.replace(command, id);
    }
    action
}

fn decide_removal(state: &RaftState, own: NodeHealth, id: u64) -> (ConfChangeResult, u64) {
    if state.membership.voters().eq([id]) {
        (ConfChangeResult::LastVoter, id)
    } else if let Some(other) = state.membership.leaving().find(|other| *other != id) {
        (ConfChangeResult::OtherIsMarked, other)
    } else if tracker::has_quorum_without(state, own, id) {
        (ConfChangeResult::Removing, id)
    } else {
        (ConfChangeResult::NoMajority, id)
    }
}

fn decide_cancellation(state: &RaftState, id: u64) -> (ConfChangeResult, u64) {
    if state.membership.members.contains_key(&id) {
        (ConfChangeResult::Cancelled, id)
    } else {
        (ConfChangeResult::NotAMember, id)
    }
}

/// What an applied `Remove` or `Move` means for its caller. `marked` is the member that the command has marked as leaving.
pub(crate) fn decided(
    state: &RaftState,
    command: &Command,
    marked: Result<Option<u64>, Refusal>,
) -> Result<Decided, Refusal> {
    let url = |id| state.membership.url_of(id).to_owned();
    Ok(match ConfChangeResult::of(command) {
        Some(ConfChangeResult::Removing) => Decided::Removing(command.client, Some(state.applied.term)),
        Some(ConfChangeResult::Cancelled) => Decided::Done,
        Some(ConfChangeResult::Later) => Decided::RetryLater(Refusal::Changing),
        Some(ConfChangeResult::NoMajority) => Decided::RetryLater(Refusal::NoMajorityWithout),
        Some(ConfChangeResult::OtherIsMarked) => {
            Decided::RetryLater(Refusal::RemovalPending(url(command.client)))
        }
        Some(ConfChangeResult::Outdated) => return Err(Refusal::Outdated(url(command.client))),
        Some(ConfChangeResult::RequestToCancel) => {
            return Err(Refusal::Outdated(url(state.raft.raft.leader_id)));
        }
        Some(ConfChangeResult::NoCertificate) => return Err(Refusal::NoCertificate(url(command.client))),
        Some(ConfChangeResult::LastVoter) => return Err(Refusal::LastVoter),
        Some(ConfChangeResult::NotAMember) => return Err(Refusal::NotAMember),
        Some(ConfChangeResult::Mark | ConfChangeResult::RequestToRemove) | None => {
            marked?.map_or(Decided::Done, |id| Decided::Removing(id, None))
        }
    })
}
