//! The members, by etcd's rules.

use std::collections::{BTreeMap, BTreeSet};

use raftring::raftpb::{ConfChange, ConfChangeType};

use super::{MembershipChange, Refusal};
use crate::etcd::internal::DowngradeInfoSetRequest;
use crate::etcd::member::{ConfigChangeContext, Member};
#[cfg(doc)]
use crate::etcd::releases::Behaviour;
use crate::etcd::version::ClusterVersion;

#[derive(Clone, Debug, PartialEq)]
pub(super) struct Membership {
    pub(super) members: BTreeMap<u64, Member>,
    pub(super) removed: BTreeSet<u64>,
    pub(super) version: Option<ClusterVersion>,
    /// `None` unless a downgrade is enabled.
    pub(super) downgrade: Option<DowngradeInfoSetRequest>,
    /// Each member has its own limit, which is not in the log.
    pub(super) learners_max: usize,
}

/// The limit in etcd 3.4, and the default in later releases.
pub(crate) const LEARNERS_MAX: usize = 1;

impl Default for Membership {
    fn default() -> Self {
        Self {
            members: BTreeMap::new(),
            removed: BTreeSet::new(),
            version: None,
            downgrade: None,
            learners_max: LEARNERS_MAX,
        }
    }
}

impl Membership {
    pub(super) fn set_downgrade(&mut self, downgrade: DowngradeInfoSetRequest) {
        self.downgrade = downgrade.enabled.then_some(downgrade);
    }

    pub(super) fn restore(&mut self, mut member: Member) {
        member.has_run |= !member.attributes.client_urls.is_empty();
        self.members.insert(member.id, member);
    }

    pub(super) fn restore_removed(&mut self, id: u64) {
        self.members.remove(&id);
        self.removed.insert(id);
    }

    /// Whether the effect of a change depends on [`Behaviour::KeepsLearners`].
    pub(super) fn is_update_of_learner(&self, change: &ConfChange) -> bool {
        change.r#type() == ConfChangeType::ConfChangeUpdateNode
            && self.members.get(&change.node_id()).is_some_and(|member| member.is_learner)
    }

    /// Applies a conf change, if it is valid. `keeps_learners` is [`Behaviour::KeepsLearners`].
    pub(super) fn change(
        &mut self,
        change: &ConfChange,
        keeps_learners: bool,
    ) -> Result<MembershipChange, Refusal> {
        let id = change.node_id();
        if self.removed.contains(&id) {
            return Err(Refusal::MemberRemoved);
        }
        if change.r#type() == ConfChangeType::ConfChangeRemoveNode {
            return self.remove(id);
        }
        let ConfigChangeContext { member, is_promote } = read_context(change)?;
        if change.r#type() == ConfChangeType::ConfChangeUpdateNode {
            self.update(id, &member, keeps_learners)
        } else if is_promote {
            self.promote(id)
        } else {
            self.add(member)
        }
    }

    /// Whether the membership already reflects this change.
    pub(super) fn has(&self, change: &ConfChange) -> bool {
        let id = change.node_id();
        if change.r#type() == ConfChangeType::ConfChangeRemoveNode {
            return self.removed.contains(&id);
        }
        let (Ok(new), Some(member)) = (read_context(change), self.members.get(&id)) else { return false };
        if new.is_promote {
            return !member.is_learner;
        }
        let is_update = change.r#type() == ConfChangeType::ConfChangeUpdateNode;
        (is_update || new.member.is_learner == member.is_learner) && new.member.peer_urls == member.peer_urls
    }

    fn add(&mut self, member: Member) -> Result<MembershipChange, Refusal> {
        if self.members.contains_key(&member.id) {
            return Err(Refusal::MemberExists);
        }
        self.check_urls(&member)?;
        let learners = self.members.values().filter(|member| member.is_learner).count();
        if member.is_learner && learners >= self.learners_max {
            return Err(Refusal::TooManyLearners);
        }
        self.members.insert(member.id, member.clone());
        Ok(MembershipChange::Added(member))
    }

    fn promote(&mut self, id: u64) -> Result<MembershipChange, Refusal> {
        let member = self.members.get_mut(&id).ok_or(Refusal::MemberNotFound)?;
        if !member.is_learner {
            return Err(Refusal::MemberNotLearner);
        }
        member.is_learner = false;
        Ok(MembershipChange::Promoted(id))
    }

    fn remove(&mut self, id: u64) -> Result<MembershipChange, Refusal> {
        let member = self.members.get(&id).ok_or(Refusal::MemberNotFound)?;
        let voters = self.members.values().filter(|member| !member.is_learner).count();
        if !member.is_learner && voters == 1 {
            return Err(Refusal::LastVoter);
        }
        self.restore_removed(id);
        Ok(MembershipChange::Removed(id))
    }

    fn update(&mut self, id: u64, new: &Member, keeps_learners: bool) -> Result<MembershipChange, Refusal> {
        self.check_urls(new)?;
        let member = self.members.get_mut(&id).ok_or(Refusal::MemberNotFound)?;
        member.peer_urls.clone_from(&new.peer_urls);
        member.is_learner &= keeps_learners;
        Ok(MembershipChange::Updated(member.clone()))
    }

    /// No two members have the same URL.
    fn check_urls(&self, new: &Member) -> Result<(), Refusal> {
        let others = self.members.values().filter(|member| member.id != new.id);
        let mut taken = others.flat_map(|member| &member.peer_urls);
        if taken.any(|url| new.peer_urls.contains(url)) { Err(Refusal::PeerUrlExists) } else { Ok(()) }
    }
}

fn read_context(change: &ConfChange) -> Result<ConfigChangeContext, Refusal> {
    let context: ConfigChangeContext =
        serde_json::from_slice(change.context()).map_err(|_| Refusal::NotUnderstood)?;
    if context.member.id == change.node_id() { Ok(context) } else { Err(Refusal::NotUnderstood) }
}
