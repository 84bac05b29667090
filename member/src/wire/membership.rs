//! The members of a cluster, and the changes that were requested. The membership is replicated, and part of each snapshot.

use std::collections::BTreeMap;

use prost::Message as _;
use raft::eraftpb::ConfState;
use raftring::raftpb::{ConfChange, ConfChangeType};

use super::command::{Command, Kind};
use super::conf_change_result::ConfChangeResult;
use super::version::{FIRST_PROTOCOL, PROTOCOL_OF_APP_VERSIONS, PROTOCOL_OF_MOVES};
use crate::rules::Rule;
use crate::wal::record::StoredEntry;
use crate::{Failure, MEMBERS_MAX, Refusal, url};

/// The suffix of the context in the configuration change that adds a read replica. Needs protocol 2.
pub(crate) const REPLICA: &str = " replica";

/// The separator between the URL and the [home](MemberInfo::home), in the context of the change that adds a shard's replica.
const AT: &str = " at ";

/// The number of removed members that are remembered, so that they learn of their removal.
const REMOVED_MAX: usize = 1_024;

/// The number of removed members that the leader also notifies at their URLs.
const DEPARTED_MAX: usize = 16;

/// The largest encoded membership. One at all its limits has less than 52 KiB, or 72 KiB with a URL change for each member.
const BYTES_MAX: usize = 96 << 10;

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Membership {
    /// The voters and learners by id, at most [`MEMBERS_MAX`]. Only an applied configuration change adds or removes a member.
    #[prost(btree_map = "fixed64, message", tag = "1")]
    pub(crate) members: BTreeMap<u64, MemberInfo>,
    /// The ids of the last [`REMOVED_MAX`] removed members, the oldest first.
    #[prost(fixed64, repeated, tag = "2")]
    pub(crate) removed: Vec<u64>,
    /// The URLs at which a member may join once. A URL is dropped when its member votes, is added as a read replica, or is
    /// removed.
    #[prost(string, repeated, tag = "3")]
    pub(crate) allowed: Vec<String>,
    /// The number of initial members during the bootstrap. It becomes 0 when the cluster has that number of voters.
    #[prost(uint64, tag = "4")]
    initial_members: u64,
    /// The version of the [protocol](super::version) that all members must speak. 0 means 1. Only an `Upgrade` raises it.
    #[prost(uint32, tag = "5")]
    pub(crate) needs: u32,
    /// The checksum of the state with which the cluster was bootstrapped. Memberships that earlier releases have stored may lack it.
    #[prost(fixed32, optional, tag = "6")]
    pub(crate) initial_state: Option<u32>,
    /// The latest `removed` members whose URLs no member has now, the oldest first. Earlier releases drop this field and the
    /// next.
    #[prost(message, repeated, tag = "7")]
    pub(crate) departed: Vec<Departed>,
    /// True while `allowed` has URLs of the cluster from which this one was recovered.
    #[prost(bool, tag = "8")]
    pub(crate) is_recovered: bool,
    /// The version of the application to which the cluster has switched. Shards have none, because their writes bring it.
    #[prost(uint32, tag = "9")]
    pub(crate) app_version: u32,
    /// True while an operator keeps the cluster from switching to a later version.
    #[prost(bool, tag = "10")]
    pub(crate) is_app_version_held: bool,
}

/// A removed member, which the leader notifies at its former URL.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Departed {
    #[prost(fixed64, tag = "1")]
    pub(crate) id: u64,
    #[prost(string, tag = "2")]
    pub(crate) url: String,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct MemberInfo {
    #[prost(string, tag = "1")]
    pub(crate) url: String,
    #[prost(bool, tag = "2")]
    pub(crate) is_voter: bool,
    /// True if an entry of release 0.3.0 or earlier has [marked](super::conf_change_result) this member for removal. A
    /// leader removes the member as soon as it can.
    #[prost(bool, tag = "3")]
    pub(crate) is_leaving: bool,
    /// True for a read replica: a learner that is never promoted.
    #[prost(bool, tag = "4")]
    pub(crate) is_read_replica: bool,
    /// The new URL during a URL change, from the `Move` until the `Arrival`. The member may then run at either URL. No other
    /// member has the new URL.
    #[prost(string, optional, tag = "5")]
    pub(crate) moving_to: Option<String>,
    /// The version of the member's URLs. Each change of `url` or `moving_to` adds 1, which shows the latest of several reports.
    #[prost(uint64, tag = "6")]
    pub(crate) moves: u64,
    /// The value of `moves` after the last `Arrival`, or 0. A data directory that got another URL before that is an outdated
    /// copy.
    #[prost(uint64, tag = "7")]
    pub(crate) arrived_at: u64,
    /// For the replica of a shard, the id of the member that hosts the replica. `url` is then only a name for log lines and
    /// errors.
    #[prost(fixed64, tag = "8")]
    pub(crate) home: u64,
}

impl MemberInfo {
    /// The URLs at which the member may run.
    pub(crate) fn urls(&self) -> impl Iterator<Item = &String> {
        [&self.url].into_iter().chain(&self.moving_to)
    }

    pub(crate) fn has_url(&self, url: &str) -> bool {
        self.urls().any(|own| own == url)
    }
}

impl Membership {
    /// Returns the membership of a new cluster, which has one member and waits for the other initial members in `first`.
    pub(crate) fn bootstrap(id: u64, url: &str, first: &[String]) -> Self {
        let initial_members = if Rule::InitialMembersAreCounted.holds() { first.len() as u64 } else { 0 };
        let mut membership =
            Self { allowed: first.to_vec(), initial_members, needs: FIRST_PROTOCOL, ..Self::default() };
        membership.add(id, url);
        membership.promote(id);
        membership
    }

    /// Decodes the membership in a received snapshot. Returns `None` if it exceeds a limit or has an invalid URL.
    pub(crate) fn read(data: &[u8]) -> Option<Self> {
        if data.len() > BYTES_MAX {
            return None;
        }
        let membership = Self::decode(data).ok()?;
        let Self { members, allowed, departed, .. } = &membership;
        let fits = members.len().max(allowed.len()) <= MEMBERS_MAX && departed.len() <= DEPARTED_MAX;
        let urls = || members.values().flat_map(MemberInfo::urls).chain(departed.iter().map(|it| &it.url));
        let is_valid = fits && urls().all(|url| url::is_normal(url));
        is_valid.then_some(membership)
    }

    /// The protocol version that the cluster uses.
    pub(crate) fn protocol(&self) -> u32 {
        self.needs.max(FIRST_PROTOCOL)
    }

    pub(crate) const fn is_bootstrapped(&self) -> bool {
        self.initial_members == 0
    }

    pub(crate) fn is_voter(&self, id: u64) -> bool {
        self.members.get(&id).is_some_and(|member| member.is_voter)
    }

    /// True for a voter, and for a read replica.
    pub(crate) fn has_joined(&self, id: u64) -> bool {
        self.members.get(&id).is_some_and(|member| member.is_voter || member.is_read_replica)
    }

    pub(crate) fn voters(&self) -> impl Iterator<Item = u64> + Clone {
        self.members.iter().filter(|(_, member)| member.is_voter).map(|(id, _)| *id)
    }

    pub(crate) fn leaving(&self) -> impl Iterator<Item = u64> {
        self.members.iter().filter(|(_, member)| member.is_leaving).map(|(id, _)| *id)
    }

    /// Returns the URL of a member, or a placeholder, for log lines and errors.
    pub(crate) fn url_of(&self, id: u64) -> &str {
        self.members.get(&id).map_or("a former member", |member| &member.url)
    }

    pub(crate) fn id_at(&self, url: &str) -> Option<u64> {
        self.members.iter().find(|(_, member)| member.has_url(url)).map(|(id, _)| *id)
    }

    pub(crate) fn is_allowed(&self, url: &str) -> bool {
        self.allowed.iter().any(|allowed| allowed == url)
    }

    pub(crate) fn conf_state(&self) -> ConfState {
        let learners = self.members.keys().copied().filter(|id| !self.is_voter(*id));
        ConfState::from((self.voters(), learners))
    }

    /// Applies an entry outside raft-rs, as at a start. Returns the entry's command if that is for the state machine.
    pub(crate) fn replay(&mut self, entry: &StoredEntry) -> Result<Option<Command>, Failure> {
        if entry.is_change {
            let unknown = || Failure::Format(format!("entry {}", entry.index));
            let change = ConfChange::decode(entry.data.clone()).map_err(|_| unknown())?;
            self.apply(
                change.r#type(),
                change.node_id(),
                str::from_utf8(change.context()).map_err(|_| unknown())?,
            );
        } else if let Some(command) = Command::of_entry(entry)? {
            if !command.is_about_members() {
                return Ok(Some(command));
            }
            // A refusal mattered only to the caller, who no longer waits.
            let _ = self.apply_request(&command);
        }
        Ok(None)
    }

    /// Applies a command that is about members. Returns the member that must now be removed.
    pub(crate) fn apply_request(&mut self, command: &Command) -> Result<Option<u64>, Refusal> {
        match command.kind() {
            Kind::Allow => self.allow(command.url()).map(|()| None),
            Kind::Move => self.begin_move(command.client, command.url()).map(|()| None),
            Kind::Arrival => {
                self.finish_move(command.client, command.url(), command.number);
                Ok(None)
            }
            Kind::Upgrade => {
                self.needs = self.needs.max(command.number as u32);
                Ok(None)
            }
            Kind::AppUpgrade => {
                if !self.is_app_version_held || !Rule::HeldAppVersionStays.holds() {
                    self.switch_app_version(command.number as u32);
                }
                Ok(None)
            }
            Kind::AppHold => {
                self.needs = self.needs.max(PROTOCOL_OF_APP_VERSIONS);
                self.is_app_version_held = command.number > 0;
                Ok(None)
            }
            _ if ConfChangeResult::of(command) == Some(ConfChangeResult::Cancelled) => {
                if let Some(member) = self.members.get_mut(&command.client) {
                    member.is_leaving = false;
                }
                Ok(None)
            }
            // The leader's other results have no URL, so they change nothing here.
            _ => self.request_removal(command.url()),
        }
    }

    /// Raises the version of the application. Earlier releases of this library would ignore it, so they are shut out.
    pub(crate) fn switch_app_version(&mut self, version: u32) {
        if version > self.app_version {
            self.app_version = version;
            self.needs = self.needs.max(PROTOCOL_OF_APP_VERSIONS);
        }
    }

    /// Applies a Raft configuration change.
    pub(crate) fn apply(&mut self, kind: ConfChangeType, id: u64, url: &str) {
        match kind {
            ConfChangeType::ConfChangeAddLearnerNode => self.add(id, url),
            ConfChangeType::ConfChangeAddNode => self.promote(id),
            // raft-rs refuses to remove the last voter.
            ConfChangeType::ConfChangeRemoveNode if self.voters().eq([id]) => {}
            ConfChangeType::ConfChangeRemoveNode => self.remove(id),
            ConfChangeType::ConfChangeUpdateNode => {}
        }
    }

    /// The member that has the replica with this id. In a member's own group that is the id itself.
    pub(crate) fn home_of(&self, id: u64) -> u64 {
        self.members.get(&id).map(|member| member.home).filter(|home| *home != 0).unwrap_or(id)
    }

    /// Adds a learner. `context` is its URL, followed by [`REPLICA`] for a read replica, or by [`AT`] and the home for a shard's
    /// replica.
    pub(crate) fn add(&mut self, id: u64, context: &str) {
        let (url, is_read_replica) =
            context.strip_suffix(REPLICA).map_or((context, false), |url| (url, true));
        let (url, home) = url.split_once(AT).unwrap_or((url, ""));
        self.departed.retain(|departed| departed.url != url);
        // Only the recovery of a shard adds a removed replica again.
        self.removed.retain(|removed| *removed != id);
        self.members.entry(id).or_insert_with(|| MemberInfo {
            url: url.to_owned(),
            home: u64::from_str_radix(home, 16).unwrap_or(0),
            is_read_replica,
            ..MemberInfo::default()
        });
        if is_read_replica {
            self.stop_awaiting(url);
        }
    }

    pub(crate) fn promote(&mut self, id: u64) {
        let Some(member) = self.members.get_mut(&id) else { return };
        member.is_voter = true;
        let url = member.url.clone();
        self.stop_awaiting(&url);
    }

    /// Notes that the member at `url` has joined, and ends the bootstrap if no initial member is missing. Counting voters is not
    /// enough: after a restore, the list of initial members may have read replicas, which never vote.
    fn stop_awaiting(&mut self, url: &str) {
        self.allowed.retain(|allowed| allowed != url);
        if self.allowed.is_empty() || self.voters().count() as u64 >= self.initial_members {
            self.initial_members = 0;
        }
        self.is_recovered &= !self.allowed.is_empty();
    }

    pub(crate) fn remove(&mut self, id: u64) {
        if let Some(member) = self.members.remove(&id) {
            self.departed.push(Departed { id, url: member.url });
        }
        self.departed.drain(..self.departed.len().saturating_sub(DEPARTED_MAX));
        self.removed.push(id);
        self.removed.drain(..self.removed.len().saturating_sub(REMOVED_MAX));
    }

    /// Begins a URL change, which replaces a pending one of this member. A change to the member's present URL only cancels the
    /// pending one.
    fn begin_move(&mut self, id: u64, url: &str) -> Result<(), Refusal> {
        self.needs = self.needs.max(PROTOCOL_OF_MOVES);
        self.check_move(id, url)?;
        let member = self.members.get_mut(&id).ok_or(Refusal::NotAMember)?;
        member.moving_to = (member.url != url).then(|| url.to_owned());
        member.moves += 1;
        Ok(())
    }

    pub(crate) fn check_move(&self, id: u64, url: &str) -> Result<(), Refusal> {
        if self.id_at(url).is_some_and(|other| other != id) { Err(Refusal::UrlInUse) } else { Ok(()) }
    }

    /// Finishes a URL change: the member runs at `url`, which it got with the version `moves` of its URLs. That counts even if a
    /// later URL change has replaced that version.
    fn finish_move(&mut self, id: u64, url: &str, moves: u64) {
        let is_free = self.check_move(id, url).is_ok();
        let Some(member) = self.members.get_mut(&id) else { return };
        if !is_free || member.url == url || moves < member.arrived_at {
            return;
        }
        url.clone_into(&mut member.url);
        member.moving_to.take_if(|to| to == url);
        member.moves += 1;
        member.arrived_at = member.moves;
        self.departed.retain(|departed| departed.url != url);
    }

    pub(crate) fn allow(&mut self, url: &str) -> Result<(), Refusal> {
        if self.is_allowed(url) {
            return Ok(());
        }
        if self.allowed.len() >= MEMBERS_MAX {
            return Err(Refusal::TooManyAllowed);
        }
        self.allowed.push(url.to_owned());
        Ok(())
    }

    /// Drops a URL from `allowed`, and marks the member at that URL as leaving. Returns that member, if there is one.
    pub(crate) fn request_removal(&mut self, url: &str) -> Result<Option<u64>, Refusal> {
        let keeps_a_voter =
            self.members.values().any(|member| member.is_voter && !member.is_leaving && !member.has_url(url));
        if !keeps_a_voter {
            return Err(Refusal::LastVoter);
        }
        let id = self.id_at(url);
        if id.is_none() && !self.is_allowed(url) {
            return Err(Refusal::NotAMember);
        }
        self.allowed.retain(|allowed| allowed != url);
        self.is_recovered &= !self.allowed.is_empty();
        for member in self.members.values_mut() {
            member.is_leaving |= member.has_url(url);
        }
        Ok(id)
    }
}

/// The context of the change that adds the replica of a shard.
pub(crate) fn replica_context(url: &str, home: u64) -> String {
    format!("{url}{AT}{home:x}")
}

pub(crate) fn change_of(kind: ConfChangeType, id: u64, url: &str) -> ConfChange {
    let context = Some(url.to_owned().into());
    ConfChange { r#type: Some(kind as i32), node_id: Some(id), context, ..ConfChange::default() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_membership_stays_within_its_limits_and_can_be_read() {
        let long_url = |number: u64| format!("https://{}:{}", vec!["a".repeat(62); 4].join("."), number + 1);
        let mut membership = Membership::bootstrap(1, "http://a:1", &[]);
        for id in 1_000..1_000 + 2 * REMOVED_MAX as u64 {
            membership.add(id, &long_url(id));
            membership.remove(id);
        }
        assert_eq!(membership.departed.len(), DEPARTED_MAX);
        for id in 1..MEMBERS_MAX as u64 {
            membership.add(id + 1, &long_url(id));
        }
        assert!((0..MEMBERS_MAX as u64).all(|number| membership.allow(&long_url(number + 100)).is_ok()));
        assert_eq!(membership.allow("http://b:1"), Err(Refusal::TooManyAllowed));
        assert_eq!(membership.request_removal(&long_url(100)), Ok(None));
        assert_eq!((membership.allow("http://b:1"), membership.removed.len()), (Ok(()), REMOVED_MAX));
        for id in 1..=MEMBERS_MAX as u64 {
            membership.begin_move(id, &long_url(id + 200)).expect("a free URL");
        }
        assert_eq!(Membership::read(&membership.encode_to_vec()).as_ref(), Some(&membership));
        membership.add(99, "http://c:1");
        assert_eq!(Membership::read(&membership.encode_to_vec()), None);
    }
}
