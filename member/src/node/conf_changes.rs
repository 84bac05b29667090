//! Membership changes. The leader takes one step at a time, and reads the next one from the membership, so a crash or a
//! new leader only delays a change.

use std::time::Duration;

use raft::eraftpb::{ConfChangeType as Step, Entry};
use raftring::raft_rs::{apply_conf_change, conf_change, propose_conf_change};
use raftring::raftpb::{ConfChange, ConfChangeType};

use super::{ELECTION_TICKS, Node};
use crate::command::{Caller, Command};
use crate::hello::Joiner;
use crate::membership::REPLICA;
use crate::pending::Reply;
use crate::rules::Rule;
use crate::{Error, Failure, MEMBERS_MAX, StateMachine, url};

/// A learner becomes a voter when it lacks at most so many of the entries that were committed a tick ago, and
/// its state machine is at most an election timeout behind the leader's.
const LAG_MAX: u64 = 100;

/// A caller that waits until a member is removed.
pub(super) struct Removal {
    id: u64,
    reply: Reply<()>,
    deadline: Duration,
}

pub(crate) fn change_of(kind: ConfChangeType, id: u64, url: &str) -> ConfChange {
    let context = Some(url.to_owned().into());
    ConfChange { r#type: Some(kind as i32), node_id: Some(id), context, ..ConfChange::default() }
}

impl<S: StateMachine> Node<S> {
    /// A member with an empty data directory asks for this until it has a snapshot.
    pub(super) fn admit(&mut self, joiner: &Joiner) {
        let (id, url) = (joiner.id, &*joiner.url);
        let is_known =
            id == 0 || self.membership.members.contains_key(&id) || self.membership.removed.contains(&id);
        let is_allowed = !self.lists_no_other && (!self.require_allow || self.membership.is_allowed(url));
        if is_known || !is_allowed || !url::is_normal(url) || !self.is_compatible(joiner) || !self.is_leader()
        {
            return;
        }
        match self.membership.id_at(url) {
            // It has lost its data, because another member has its URL.
            Some(former) if self.is_silent(former) || !Rule::OnlySilentIsReplaced.holds() => {
                self.propose_change(ConfChangeType::ConfChangeRemoveNode, former, "");
            }
            None if self.membership.members.len() < MEMBERS_MAX => {
                let context = [url, if joiner.votes { "" } else { REPLICA }].concat();
                self.propose_change(ConfChangeType::ConfChangeAddLearnerNode, id, &context);
            }
            _ => {}
        }
    }

    /// At the leader, promotes a learner that has caught up, or removes a member that leaves.
    pub(super) fn propose_next_change(&mut self) {
        if !self.is_leader() {
            return;
        }
        let members = || self.membership.members.iter();
        let learner = members().find(|(id, member)| {
            let is_candidate =
                !member.is_voter && (!member.is_replica || !Rule::ReplicaIsNotPromoted.holds());
            is_candidate && !member.is_leaving && self.has_caught_up(**id)
        });
        let leaver = members().find(|(id, member)| member.is_leaving && self.has_quorum_without(**id));
        match (learner.map(|(id, _)| *id), leaver.map(|(id, _)| *id)) {
            (Some(id), _) => self.propose_change(ConfChangeType::ConfChangeAddNode, id, ""),
            (None, Some(id)) if id != self.id() => {
                self.propose_change(ConfChangeType::ConfChangeRemoveNode, id, "")
            }
            // The next leader removes this one, and so knows that the removal is committed.
            (None, Some(_)) => self.transfer_to_successor(),
            (None, None) => {}
        }
    }

    fn has_caught_up(&self, id: u64) -> bool {
        // A member that matches any entry has a snapshot. Its state may still be `Probe`, while nothing is written.
        let matched = self.matched(id);
        let is_near = matched > 0 && matched + LAG_MAX >= self.indexes_ago(1).committed;
        // A voter whose state machine fails would cost the cluster its majority.
        let has_state = self.has_applied(id, self.indexes_ago(ELECTION_TICKS).applied.max(1));
        is_near && self.responds(id) && (has_state || !Rule::LearnerHasApplied.holds())
            || !Rule::LearnerCatchesUp.holds()
    }

    fn has_quorum_without(&self, id: u64) -> bool {
        let others = || self.membership.voters().filter(|other| *other != id);
        others().filter(|other| self.responds(*other)).count() > others().count() / 2
    }

    fn propose_change(&mut self, kind: ConfChangeType, id: u64, url: &str) {
        // It is refused while another change is under way, and proposed again later.
        let _ = propose_conf_change(&mut self.raft, change_of(kind, id, url));
    }

    pub(super) fn apply_change(&mut self, entry: &Entry) -> Result<(), Failure> {
        let unknown = || Failure::Format(format!("entry {}", entry.index));
        let change = conf_change(entry).ok().flatten().ok_or_else(unknown)?;
        let [step] = change.get_changes() else { return Err(unknown()) };
        apply_conf_change(&mut self.raft, entry).map_err(|error| Failure::Damaged(error.to_string()))?;
        let (id, url) = (step.node_id, str::from_utf8(change.get_context()).map_err(|_| unknown())?);
        let kind = match step.get_change_type() {
            Step::AddLearnerNode => ConfChangeType::ConfChangeAddLearnerNode,
            Step::AddNode => ConfChangeType::ConfChangeAddNode,
            Step::RemoveNode => ConfChangeType::ConfChangeRemoveNode,
        };
        self.membership.apply(kind, id, url);
        // A removed member stops once it learns of its removal. This member must then not restart with the old
        // membership, because that quorum may need the removed member.
        if entry.index > self.committed_at_start {
            let log = self.raft.mut_store();
            log.commit_to(entry.index);
            let record = log.append(&[], None);
            self.persist(&record)?;
        }
        self.membership_changed();
        Ok(())
    }

    /// Applies an `Allow`, a `Remove` or an `Upgrade`.
    pub(super) fn apply_request(&mut self, command: &Command, caller: Option<Caller<S::Answer>>) {
        let requested = self.membership.apply_request(command);
        let Some(Caller::Members(reply)) = caller else { return };
        match requested {
            Ok(Some(id)) => {
                self.removals.push(Removal { id, reply, deadline: self.now.elapsed + self.timeout })
            }
            Ok(None) => reply.send(Ok(())),
            Err(refusal) => reply.send(Err(refusal.into())),
        }
    }

    pub(super) fn membership_changed(&mut self) {
        self.peers.retain(|id, _| self.membership.members.contains_key(id));
        self.membership.members.keys().for_each(|id| _ = self.peers.entry(*id).or_default());
        self.publish();
        self.answer_removals();
    }

    pub(super) fn answer_removals(&mut self) {
        let is_removed = |removal: &Removal| !self.membership.members.contains_key(&removal.id);
        let is_over = |removal: &mut Removal| is_removed(removal) || removal.deadline <= self.now.elapsed;
        for removal in self.removals.extract_if(.., is_over) {
            let answer = if is_removed(&removal) { Ok(()) } else { Err(Error::Unknown) };
            removal.reply.send(answer);
        }
    }
}
