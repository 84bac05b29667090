//! Applies committed entries.

use prost::Message as _;
use raft::eraftpb::{Entry, EntryType};
use raftring::raftpb::ConfChange;

use super::{Applied, MembershipChange, Obstacle, ROOT, Refusal, Reply, State, txn};
use crate::etcd::internal::{self, ClusterRequest, KeyRequest};
use crate::etcd::releases::{Behaviour, Releases, Undecided};
use crate::etcd::rpc::{AlarmAction, AlarmRequest, AlarmType, LeaseGrantRequest, TxnRequest};
use crate::etcd::version::ClusterVersion;

impl State {
    /// Applies a committed entry; entries must come in order. An entry that was already applied does nothing.
    /// After an entry that cannot be applied as etcd does ([`Applied::obstacle`]) the state must not be used,
    /// unless the reason is [`Obstacle::Releases`]. `releases` are the releases of the etcd members at that
    /// entry; `None` if they are not known.
    pub(crate) fn apply(&mut self, entry: &Entry, releases: Option<&Releases>) -> Applied {
        let mut applied = Applied::default();
        if entry.index <= self.applied {
            return applied;
        }
        let before = (self.applied, self.term, self.log_digest);
        self.applied = entry.index;
        self.term = entry.term;
        self.log_digest.add(entry.index, entry.term, entry.entry_type as i32, &entry.data);
        let outcome = match entry.entry_type {
            EntryType::EntryNormal => self.apply_normal(&entry.data, releases, &mut applied),
            EntryType::EntryConfChange => self.apply_conf_change(entry, releases, &mut applied),
            // etcd never proposes a ConfChangeV2, and exits on one.
            EntryType::EntryConfChangeV2 => Err("has an unknown type".into()),
        };
        if let Err(obstacle) = outcome {
            applied.reply = Reply::Refused(Refusal::NotUnderstood);
            applied.obstacle = Some(obstacle);
            match obstacle {
                Obstacle::Entry(_) => self.not_understood += 1,
                Obstacle::Releases(_) => (self.applied, self.term, self.log_digest) = before,
            }
        }
        applied
    }

    /// Like the following methods, this fails if the entry cannot be applied as etcd does.
    fn apply_normal(
        &mut self,
        data: &[u8],
        releases: Option<&Releases>,
        applied: &mut Applied,
    ) -> Result<(), Obstacle> {
        let request = internal::read(data)?;
        applied.request_id = Some(request.request_id()).filter(|id| *id != 0);
        if let Some(request) = request.cluster {
            self.apply_to_cluster(request, applied)?;
        }
        if let Some(request) = request.keys.filter(|_| self.applied > self.database_index) {
            applied.reply = self.apply_to_keys(request, releases)?.unwrap_or_else(Reply::Refused);
        }
        Ok(())
    }

    fn apply_to_cluster(&mut self, request: ClusterRequest, applied: &mut Applied) -> Result<(), Obstacle> {
        match request {
            ClusterRequest::AuthEnable(()) if self.lacks_root => {}
            ClusterRequest::AuthEnable(()) => {
                return Err("enables users and roles, which this server does not support".into());
            }
            ClusterRequest::AuthUserAdd(user) => self.lacks_root &= user.name != ROOT,
            ClusterRequest::VersionSet(set) => {
                let version = ClusterVersion::parse(&set.ver).ok_or("has an invalid cluster version")?;
                self.membership.version = Some(version);
            }
            ClusterRequest::MemberAttrSet(set) => {
                if let Some(member) = self.membership.members.get_mut(&set.member_id) {
                    member.attributes = set.member_attributes.unwrap_or_default();
                    member.has_run = true;
                    applied.membership = Some(MembershipChange::Published(set.member_id));
                } else if !self.is_removed(set.member_id) {
                    return Err("has attributes of an unknown member".into());
                }
            }
            ClusterRequest::DowngradeInfoSet(downgrade) => self.membership.set_downgrade(downgrade),
        }
        Ok(())
    }

    fn apply_to_keys(
        &mut self,
        request: KeyRequest,
        releases: Option<&Releases>,
    ) -> Result<Result<Reply, Refusal>, Obstacle> {
        let (is_full, is_corrupt) = (self.has_alarm(AlarmType::NoSpace), self.has_alarm(AlarmType::Corrupt));
        Ok(match request {
            KeyRequest::Alarm(alarm) => {
                self.apply_alarm(alarm, releases)?;
                Ok(Reply::Done)
            }
            KeyRequest::LeaseCheckpoint(request) => {
                for checkpoint in request.checkpoints {
                    if let Some(lease) = self.leases.by_id.get_mut(&checkpoint.id) {
                        lease.remaining_s = checkpoint.remaining_ttl;
                    }
                }
                Ok(Reply::Done)
            }
            _ if is_corrupt => Err(Refusal::Corrupt),
            KeyRequest::Put(_) | KeyRequest::LeaseGrant(_) if is_full => Err(Refusal::NoSpace),
            KeyRequest::Range(_) => Ok(Reply::Done),
            KeyRequest::Put(put) => txn::put(&mut self.store, &mut self.leases, put),
            KeyRequest::DeleteRange(delete) => {
                Ok(txn::delete_range(&mut self.store, &mut self.leases, &delete))
            }
            KeyRequest::Txn(txn) => self.apply_txn(txn, is_full, releases)?,
            KeyRequest::Compaction(request) => self.store.compact(request.revision).map(|()| Reply::Done),
            KeyRequest::LeaseGrant(LeaseGrantRequest { id, ttl }) => {
                self.leases.grant(id, ttl).map(|ttl_s| Reply::Granted { lease: id, ttl_s })
            }
            KeyRequest::LeaseRevoke(revoke) => self.revoke(revoke.id),
        })
    }

    fn apply_txn(
        &mut self,
        txn: TxnRequest,
        is_full: bool,
        releases: Option<&Releases>,
    ) -> Result<Result<Reply, Refusal>, Obstacle> {
        if is_full && txn::has_put(&txn, false) {
            return Ok(Err(Refusal::NoSpace));
        }
        let plan = match txn::plan(&self.store, &self.leases, &txn) {
            Ok(plan) => plan,
            Err(refusal) => return Ok(Err(refusal)),
        };
        // Without a write the outcome is the same on all members.
        if plan.writes {
            if is_full
                && txn::has_put(&txn, true)
                && self.etcd_members_have(Behaviour::CountsInnerPuts, releases)?
            {
                return Ok(Err(Refusal::NoSpace));
            }
            if let Some(refusal) = plan.outer_read
                && self.etcd_members_have(Behaviour::ChecksOuterReads, releases)?
            {
                return Ok(Err(refusal));
            }
        }
        Ok(Ok(plan.perform(&mut self.store, &mut self.leases, txn)))
    }

    /// Deletes the lease and its keys, in one revision.
    fn revoke(&mut self, id: i64) -> Result<Reply, Refusal> {
        let lease = self.leases.by_id.remove(&id).ok_or(Refusal::LeaseNotFound)?;
        let mut write = self.store.write(&mut self.leases);
        for key in &lease.keys {
            write.delete_range(key, &[]);
        }
        write.end();
        Ok(Reply::Revoked { lease: id })
    }

    fn apply_alarm(&mut self, request: AlarmRequest, releases: Option<&Releases>) -> Result<(), Obstacle> {
        let alarm = (request.alarm, request.member_id);
        match AlarmAction::try_from(request.action) {
            Ok(AlarmAction::Activate) => {
                let is_beside_another = match AlarmType::try_from(request.alarm) {
                    Ok(AlarmType::NoSpace) => self.has_alarm(AlarmType::Corrupt),
                    Ok(AlarmType::Corrupt) => self.has_alarm(AlarmType::NoSpace),
                    Ok(AlarmType::None) | Err(_) => false,
                };
                if is_beside_another && !self.etcd_members_have(Behaviour::CombinesAlarms, releases)? {
                    return Err(
                        "raises an alarm beside one of another type, of which these releases of etcd follow \
                                the last until they start again"
                            .into(),
                    );
                }
                self.alarms.insert(alarm);
            }
            Ok(AlarmAction::Deactivate) => drop(self.alarms.remove(&alarm)),
            Ok(AlarmAction::Get) | Err(_) => {}
        }
        Ok(())
    }

    /// Whether a member has raised an alarm of this type.
    pub(crate) fn has_alarm(&self, alarm: AlarmType) -> bool {
        self.alarms.iter().any(|(raised, _)| *raised == alarm as i32)
    }

    /// What the etcd members do with the entry that is applied.
    fn etcd_members_have(
        &self,
        behaviour: Behaviour,
        releases: Option<&Releases>,
    ) -> Result<bool, Undecided> {
        let releases = releases.ok_or_else(|| Undecided::without_releases(behaviour))?;
        releases.have(behaviour, self.cluster_version())
    }

    fn apply_conf_change(
        &mut self,
        entry: &Entry,
        releases: Option<&Releases>,
        applied: &mut Applied,
    ) -> Result<(), Obstacle> {
        let change = ConfChange::decode(&entry.data[..]).map_err(|_| "has an invalid conf change")?;
        applied.request_id = change.id.filter(|id| *id != 0);
        let for_raft =
            raftring::raft_rs::conf_change(entry).map_err(|_| "has a conf change of an unknown type")?;
        if entry.index > self.database_index || !self.membership.has(&change) {
            let keeps_learners = !self.membership.is_update_of_learner(&change)
                || self.etcd_members_have(Behaviour::KeepsLearners, releases)?;
            match self.membership.change(&change, keeps_learners) {
                Ok(membership) => applied.membership = Some(membership),
                Err(Refusal::NotUnderstood) => return Err("has a conf change with an invalid member".into()),
                Err(refusal) => {
                    if refusal == Refusal::TooManyLearners {
                        applied.membership = Some(MembershipChange::TooManyLearners(change.node_id()));
                    }
                    applied.reply = Reply::Refused(refusal);
                    return Ok(());
                }
            }
        }
        applied.reply = Reply::Changed;
        applied.conf_change = for_raft;
        Ok(())
    }
}
