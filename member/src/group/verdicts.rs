//! What the leader answers to a request to remove a member, to cancel that or to move it, and what its [verdict](crate::wire::verdict) means.

use super::peers::{Contact, Reporting};
use super::replica::{Action, Replica};
use super::{moves, vitals};
use crate::Refusal;
use crate::apply::work::Decided;
use crate::limits::RECENT_TICKS;
use crate::rules::Rule;
use crate::wire::command::{Command, Kind};
use crate::wire::health::Health;
use crate::wire::verdict::Verdict;

/// At the leader, replaces the requests among these commands by verdicts. Returns what it does once it has appended them.
pub(super) fn judge(replica: &Replica, own: Health, commands: &mut [Command]) -> Option<Action> {
    let mut action = None;
    for command in commands {
        let is_changing = action.is_some() || replica.raft.raft.has_pending_conf();
        let (verdict, id) = match Verdict::of(command) {
            None if command.kind() != Kind::Move => continue,
            None if is_changing => (Verdict::Later, 0),
            None => match moves::obstacle(replica, own, command) {
                Some(verdict) => verdict,
                None => {
                    // Until the move is applied, no member is admitted that has its URL or lacks its protocol.
                    action = Some(Action::HoldChanges);
                    continue;
                }
            },
            _ if !Rule::RemovalIsDecidedAtOnce.holds() => continue,
            Some(Verdict::RequestToRemove | Verdict::RequestToCancel) if is_changing => (Verdict::Later, 0),
            Some(Verdict::RequestToRemove) => match replica.membership.id_at(command.url()) {
                Some(id) => judge_removal(replica, own, id),
                // The request can only take an `allow` back.
                None => continue,
            },
            Some(Verdict::RequestToCancel) => judge_cancellation(replica, command.client),
            _ => continue,
        };
        action = match verdict {
            // The next leader removes this one, and so knows that the removal is committed.
            Verdict::Removing if id == replica.id() => Some(Action::StepDown),
            Verdict::Removing => Some(Action::Remove(id)),
            // No marked member is removed until the verdict is applied.
            Verdict::Cancelled => Some(Action::HoldChanges),
            _ => action,
        };
        if verdict == Verdict::Removing && id == replica.id() { Verdict::Later } else { verdict }
            .replace(command, id);
    }
    action
}

fn judge_removal(replica: &Replica, own: Health, id: u64) -> (Verdict, u64) {
    if replica.membership.voters().eq([id]) {
        (Verdict::LastVoter, id)
    } else if let Some(other) = replica.membership.leaving().find(|other| *other != id) {
        (Verdict::OtherIsMarked, other)
    } else if vitals::has_quorum_without(replica, own, id) {
        (Verdict::Removing, id)
    } else {
        (Verdict::NoMajority, id)
    }
}

/// A member of an earlier release keeps the mark, and would act on it as a leader.
fn judge_cancellation(replica: &Replica, id: u64) -> (Verdict, u64) {
    let mut may_lead = replica.peers.others().filter(|id| !replica.membership.members[id].is_replica);
    let obstacle = may_lead.find_map(|id| match replica.peers.contact(id) {
        Contact { reporting: Reporting::Reported(health), .. } if health.reads_verdicts => None,
        Contact { reporting: Reporting::Unknown, silent_ticks, .. } => {
            (silent_ticks <= RECENT_TICKS).then_some((Verdict::Later, 0))
        }
        _ => replica.peers.responds(id).then_some((Verdict::Outdated, id)),
    });
    match replica.membership.members.contains_key(&id) {
        true => obstacle.unwrap_or((Verdict::Cancelled, id)),
        false => (Verdict::NotAMember, id),
    }
}

/// What an applied `Remove` or `Move` means for its caller. `marked` is what it has done to the membership.
pub(super) fn decided(
    replica: &Replica,
    command: &Command,
    marked: Result<Option<u64>, Refusal>,
) -> Result<Decided, Refusal> {
    let url = |id| replica.membership.url_of(id).to_owned();
    Ok(match Verdict::of(command) {
        Some(Verdict::Removing) => Decided::Removing(command.client, Some(replica.applied.term)),
        Some(Verdict::Cancelled) => Decided::Done,
        Some(Verdict::Later) => Decided::NotYet(Refusal::Changing),
        Some(Verdict::NoMajority) => Decided::NotYet(Refusal::NoMajorityWithout),
        Some(Verdict::OtherIsMarked) => Decided::NotYet(Refusal::RemovalPending(url(command.client))),
        Some(Verdict::Outdated) => return Err(Refusal::Outdated(url(command.client))),
        Some(Verdict::RequestToCancel) => return Err(Refusal::Outdated(url(replica.raft.raft.leader_id))),
        Some(Verdict::NoCertificate) => return Err(Refusal::NoCertificate(url(command.client))),
        Some(Verdict::LastVoter) => return Err(Refusal::LastVoter),
        Some(Verdict::NotAMember) => return Err(Refusal::NotAMember),
        Some(Verdict::Mark | Verdict::RequestToRemove) | None => {
            marked?.map_or(Decided::Done, |id| Decided::Removing(id, None))
        }
    })
}
