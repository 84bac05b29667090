//! What the leader answers to a request to remove a member, or to cancel that, and what its [verdict](crate::wire::verdict) means.

use prost::Message as _;
use raftring::raft_rs;
use raftring::raftpb::ConfChangeType;

use super::node::Node;
use super::peers::Reporting;
use super::removals::Situation;
use crate::apply::work::Decided;
use crate::limits::RECENT_TICKS;
use crate::rules::Rule;
use crate::wire::command::{Command, Kind};
use crate::wire::verdict::Verdict;
use crate::{Refusal, StateMachine};

/// What the leader does right after it has appended a verdict.
pub(super) enum Action {
    Remove(u64),
    /// The next leader removes this one, and so knows that the removal is committed.
    Transfer,
    /// No marked member is removed until the verdict is applied.
    HoldChanges,
}

impl<S: StateMachine> Node<S> {
    /// At the leader, replaces the requests among these commands by verdicts.
    pub(super) fn judge(&self, commands: &mut [Command]) -> Option<Action> {
        let mut action = None;
        for command in commands {
            let (verdict, id) = match Verdict::of(command) {
                _ if !Rule::RemovalIsDecidedAtOnce.holds() => continue,
                Some(Verdict::RequestToRemove | Verdict::RequestToCancel)
                    if action.is_some() || self.raft.raft.has_pending_conf() =>
                {
                    (Verdict::Later, 0)
                }
                Some(Verdict::RequestToRemove) => match self.membership.id_at(command.url()) {
                    Some(id) => self.judge_removal(id),
                    // The request can only take an `allow` back.
                    None => continue,
                },
                Some(Verdict::RequestToCancel) => self.judge_cancellation(command.client),
                _ => continue,
            };
            action = match verdict {
                Verdict::Removing if id == self.id() => Some(Action::Transfer),
                Verdict::Removing => Some(Action::Remove(id)),
                Verdict::Cancelled => Some(Action::HoldChanges),
                _ => action,
            };
            if verdict == Verdict::Removing && id == self.id() { Verdict::Later } else { verdict }
                .replace(command, id);
        }
        action
    }

    fn judge_removal(&self, id: u64) -> (Verdict, u64) {
        if self.membership.voters().eq([id]) {
            (Verdict::LastVoter, id)
        } else if let Some(other) = self.membership.leaving().find(|other| *other != id) {
            (Verdict::OtherIsMarked, other)
        } else if self.has_quorum_without(id) {
            (Verdict::Removing, id)
        } else {
            (Verdict::NoMajority, id)
        }
    }

    /// A member of an earlier release keeps the mark, and would act on it as a leader.
    fn judge_cancellation(&self, id: u64) -> (Verdict, u64) {
        let may_lead = |(id, _): &(&u64, _)| **id != self.id() && !self.membership.members[*id].is_replica;
        let obstacle = self.peers.iter().filter(may_lead).find_map(|(id, peer)| match peer.contact.status {
            Reporting::Reported(report) if report.reads_verdicts => None,
            Reporting::Unknown => (peer.contact.silent_ticks <= RECENT_TICKS).then_some((Verdict::Later, 0)),
            _ => self.responds(*id).then_some((Verdict::Outdated, *id)),
        });
        match self.membership.members.contains_key(&id) {
            true => obstacle.unwrap_or((Verdict::Cancelled, id)),
            false => (Verdict::NotAMember, id),
        }
    }

    pub(super) fn act(&mut self, action: Action) {
        match action {
            Action::Remove(id) => {
                let url = self.membership.members[&id].url.clone();
                if self.propose_change(ConfChangeType::ConfChangeRemoveNode, id, "") {
                    // No member has the URL then, so this only takes an `allow` back.
                    let _ = raft_rs::propose_all(
                        &mut self.raft,
                        [Command::new(Kind::Remove, url).encode_to_vec()],
                    );
                }
            }
            Action::Transfer => self.transfer_to_successor(),
            Action::HoldChanges => self.hold_changes(),
        }
    }

    /// What an applied `Remove` means for its caller. `marked` is what it has done to the membership.
    pub(super) fn decided(
        &self,
        command: &Command,
        marked: Result<Option<u64>, Refusal>,
    ) -> Result<Decided, Refusal> {
        let url = |id| self.membership.url_of(id).to_owned();
        Ok(match Verdict::of(command) {
            Some(Verdict::Removing) => Decided::Removing(command.client, Some(self.applied.term)),
            Some(Verdict::Cancelled) => Decided::Done,
            Some(Verdict::Later) => Decided::NotYet(Refusal::Changing),
            Some(Verdict::NoMajority) => Decided::NotYet(Refusal::NoMajorityWithout),
            Some(Verdict::OtherIsMarked) => Decided::NotYet(Refusal::RemovalPending(url(command.client))),
            Some(Verdict::Outdated) => return Err(Refusal::Outdated(url(command.client))),
            Some(Verdict::RequestToCancel) => return Err(Refusal::Outdated(url(self.raft.raft.leader_id))),
            Some(Verdict::LastVoter) => return Err(Refusal::LastVoter),
            Some(Verdict::NotAMember) => return Err(Refusal::NotAMember),
            Some(Verdict::Mark | Verdict::RequestToRemove) | None => {
                marked?.map_or(Decided::Done, |id| Decided::Removing(id, None))
            }
        })
    }

    pub(super) fn advance_removals(&mut self) {
        let situation = Situation {
            membership: &self.membership,
            term: self.applied.term,
            now: self.now.elapsed,
            is_stopping: self.stop.has_begun(),
        };
        let deadline = self.now.elapsed + self.timeout;
        self.removals.advance(&situation, |request, caller| self.writes.add(request, None, caller, deadline));
    }
}
