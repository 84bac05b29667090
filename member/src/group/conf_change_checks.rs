//! What the leader answers to a request to remove a member, to cancel that or to move it, and what its [result](crate::wire::conf_change_result) means.

use super::peers::{Contact, Reporting};
use super::raft_state::{Action, RaftState};
use super::{health, moves};
use crate::Refusal;
use crate::apply::work::Decided;
use crate::limits::RECENT_TICKS;
use crate::rules::Rule;
use crate::wire::command::{Command, Kind};
use crate::wire::conf_change_result::ConfChangeResult;
use crate::wire::health::Health;

/// At the leader, replaces the requests among these commands by conf_change_checks. Returns what it does once it has appended them.
pub(super) fn judge(state: &RaftState, own: Health, commands: &mut [Command]) -> Option<Action> {
    let mut action = None;
    for command in commands {
        let is_changing = action.is_some() || state.raft.raft.has_pending_conf();
        let (verdict, id) = match ConfChangeResult::of(command) {
            None if command.kind() != Kind::Move => continue,
            None if is_changing => (ConfChangeResult::Later, 0),
            None => match moves::obstacle(state, own, command) {
                Some(verdict) => verdict,
                None => {
                    // Until the move is applied, no member is admitted that has its URL or lacks its protocol.
                    action = Some(Action::HoldChanges);
                    continue;
                }
            },
            _ if !Rule::RemovalIsDecidedAtOnce.holds() => continue,
            Some(ConfChangeResult::RequestToRemove | ConfChangeResult::RequestToCancel) if is_changing => {
                (ConfChangeResult::Later, 0)
            }
            Some(ConfChangeResult::RequestToRemove) => match state.membership.id_at(command.url()) {
                Some(id) => judge_removal(state, own, id),
                // The request can only take an `allow` back.
                None => continue,
            },
            Some(ConfChangeResult::RequestToCancel) => judge_cancellation(state, command.client),
            _ => continue,
        };
        action = match verdict {
            // The next leader removes this one, and so knows that the removal is committed.
            ConfChangeResult::Removing if id == state.id() => Some(Action::StepDown),
            ConfChangeResult::Removing => Some(Action::Remove(id)),
            // No marked member is removed until the verdict is applied.
            ConfChangeResult::Cancelled => Some(Action::HoldChanges),
            _ => action,
        };
        if verdict == ConfChangeResult::Removing && id == state.id() {
            ConfChangeResult::Later
        } else {
            verdict
        }
        .replace(command, id);
    }
    action
}

fn judge_removal(state: &RaftState, own: Health, id: u64) -> (ConfChangeResult, u64) {
    if state.membership.voters().eq([id]) {
        (ConfChangeResult::LastVoter, id)
    } else if let Some(other) = state.membership.leaving().find(|other| *other != id) {
        (ConfChangeResult::OtherIsMarked, other)
    } else if health::has_quorum_without(state, own, id) {
        (ConfChangeResult::Removing, id)
    } else {
        (ConfChangeResult::NoMajority, id)
    }
}

/// A member of an earlier release keeps the mark, and would act on it as a leader.
fn judge_cancellation(state: &RaftState, id: u64) -> (ConfChangeResult, u64) {
    let mut may_lead = state.peers.others().filter(|id| !state.membership.members[id].is_replica);
    let obstacle = may_lead.find_map(|id| match state.peers.contact(id) {
        Contact { reporting: Reporting::Reported(health), .. } if health.reads_verdicts => None,
        Contact { reporting: Reporting::Unknown, silent_ticks, .. } => {
            (silent_ticks <= RECENT_TICKS).then_some((ConfChangeResult::Later, 0))
        }
        _ => state.peers.responds(id).then_some((ConfChangeResult::Outdated, id)),
    });
    match state.membership.members.contains_key(&id) {
        true => obstacle.unwrap_or((ConfChangeResult::Cancelled, id)),
        false => (ConfChangeResult::NotAMember, id),
    }
}

/// What an applied `Remove` or `Move` means for its caller. `marked` is what it has done to the membership.
pub(super) fn decided(
    state: &RaftState,
    command: &Command,
    marked: Result<Option<u64>, Refusal>,
) -> Result<Decided, Refusal> {
    let url = |id| state.membership.url_of(id).to_owned();
    Ok(match ConfChangeResult::of(command) {
        Some(ConfChangeResult::Removing) => Decided::Removing(command.client, Some(state.applied.term)),
        Some(ConfChangeResult::Cancelled) => Decided::Done,
        Some(ConfChangeResult::Later) => Decided::NotYet(Refusal::Changing),
        Some(ConfChangeResult::NoMajority) => Decided::NotYet(Refusal::NoMajorityWithout),
        Some(ConfChangeResult::OtherIsMarked) => {
            Decided::NotYet(Refusal::RemovalPending(url(command.client)))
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
