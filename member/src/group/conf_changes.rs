//! Membership changes. The leader takes one step at a time, and reads the next one from the membership, so a crash or a
//! new leader only delays a change.

use prost::Message as _;
use raft::eraftpb::{ConfChangeType as Step, Entry};
use raftring::raft_rs::{apply_conf_change, conf_change, propose_all, propose_conf_change};
use raftring::raftpb::ConfChangeType;

use super::node::Node;
use super::warnings::Warning;
use crate::apply::work::Caller;
use crate::limits::ELECTION_TICKS;
use crate::rules::Rule;
use crate::wire::command::{Command, Kind};
use crate::wire::health::CAN_LOSE_VOTER;
use crate::wire::hello::Joiner;
use crate::wire::membership::{REPLICA, change_of};
use crate::{Failure, MEMBERS_MAX, StateMachine, url};

/// A learner becomes a voter when it lacks at most so many of the entries that were committed a tick ago, and
/// its state machine is at most an election timeout behind the leader's.
const LAG_MAX: u64 = 100;

impl<S: StateMachine> Node<S> {
    /// A member with an empty data directory asks for this until it has a snapshot.
    pub(super) fn admit(&mut self, joiner: &Joiner) {
        let (id, url) = (joiner.id, &*joiner.url);
        let is_known =
            id == 0 || self.membership.members.contains_key(&id) || self.membership.removed.contains(&id);
        if is_known || self.lists_no_other || !url::is_normal(url) {
            return;
        }
        if self.require_allow && !self.membership.is_allowed(url) {
            return self.allow_again(url);
        }
        if !self.is_compatible(joiner) || !self.is_leader() {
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

    /// A read replica uses its `allow` up when it is added. If it fails before its first snapshot, it returns with another id.
    fn allow_again(&mut self, url: &str) {
        let Some(former) = self.membership.id_at(url).filter(|_| self.is_leader()) else { return };
        let has_failed = self.matched(former) == 0 && self.is_silent(former);
        if let Some(peer) = self.peers.get_mut(&former).filter(|peer| has_failed && peer.contact.is_new) {
            let allow = Command::new(Kind::Allow, url.to_owned());
            peer.contact.is_new = propose_all(&mut self.raft, [allow.encode_to_vec()]).is_err();
        }
    }

    /// At the leader, promotes a learner that has caught up, or removes a member that is marked.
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
        let leaver = self.membership.leaving().find(|id| self.has_quorum_without(*id));
        match (learner.map(|(id, _)| *id), leaver) {
            (Some(id), _) => _ = self.propose_change(ConfChangeType::ConfChangeAddNode, id, ""),
            (None, Some(id)) if id != self.id() => {
                self.propose_change(ConfChangeType::ConfChangeRemoveNode, id, "");
            }
            // The next leader removes this one, and so knows that the removal is committed.
            (None, Some(_)) => self.transfer_to_successor(),
            (None, None) => self.warn_of_pending_removal(),
        }
    }

    fn warn_of_pending_removal(&mut self) {
        let is_settled = self.peers.keys().all(|id| self.responds(*id) || self.is_silent(*id));
        if let Some(id) = self.membership.leaving().next().filter(|_| is_settled) {
            let url = self.membership.url_of(id);
            self.warnings.log(Warning::RemovalIsPending, self.now, || {
                format!("{url} is removed as soon as the others are a majority: `cancel_removal` keeps it")
            });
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

    /// Returns false while another change is under way.
    pub(super) fn propose_change(&mut self, kind: ConfChangeType, id: u64, url: &str) -> bool {
        let is_proposed = propose_conf_change(&mut self.raft, change_of(kind, id, url)).is_ok();
        self.can_lose_voter &= !is_proposed;
        is_proposed
    }

    /// Refuses changes until the last entry is applied. raft-rs gives a new leader the same limit.
    pub(super) fn hold_changes(&mut self) {
        self.raft.raft.pending_conf_index = self.raft.raft.raft_log.last_index();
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
        let is_admitted =
            kind == ConfChangeType::ConfChangeAddLearnerNode && entry.term == self.raft.raft.term;
        self.peers.entry(id).and_modify(|peer| peer.contact.is_new = is_admitted);
        Ok(())
    }

    /// Applies an `Allow`, a `Remove` or an `Upgrade`.
    pub(super) fn apply_request(&mut self, command: &Command, caller: Option<Caller<S::Answer>>) {
        let requested = self.membership.apply_request(command);
        // A caller finds its change in `Member::status`.
        self.publish();
        match caller {
            Some(Caller::Members(reply)) => reply.send(requested.map(drop).map_err(Into::into)),
            Some(Caller::Removal(call)) => {
                _ = call.send(self.decided(command, requested).map_err(Into::into))
            }
            _ => {}
        }
    }

    pub(super) fn membership_changed(&mut self) {
        self.peers.retain(|id, _| self.membership.members.contains_key(id));
        self.membership.members.keys().for_each(|id| _ = self.peers.entry(*id).or_default());
        self.peers.values_mut().for_each(|peer| peer.contact.leader_flags &= !CAN_LOSE_VOTER);
        self.publish();
        self.removals.retry();
    }
}
