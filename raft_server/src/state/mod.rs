//! The state machine: keys, leases, members, the cluster version. The same entries produce the same state on
//! our members as on etcd's. It uses no clock, no socket, and only the files that a caller passes.
//!
//! ```text
//!   committed entry -- State::apply --> Applied { reply, conf_change, membership, .. }
//!   our snapshot    <- State::save / State::load -> State
//!   etcd's snapshot -- State::load_etcd ----------> State
//! ```

mod apply;
mod bolt;
mod digest;
mod etcd_db;
mod kv;
mod leases;
mod members;
mod save;
#[cfg(test)]
mod tests;
mod txn;

use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use raft::eraftpb::{ConfChangeV2, Entry, EntryType};

use crate::etcd::internal::DowngradeInfoSetRequest;
use crate::etcd::member::Member;
use crate::etcd::mvccpb::KeyValue;
use crate::etcd::releases::Undecided;
use crate::etcd::request;
use crate::etcd::version::ClusterVersion;

pub(crate) use self::digest::LogDigest;
use self::kv::Store;
pub(crate) use self::leases::Lease;
use self::leases::Leases;
pub(crate) use self::members::LEARNERS_MAX;
use self::members::Membership;

/// The advice for a member whose state differs from the state of the etcd members.
pub(crate) const ADVICE: &str = "remove this member from the cluster";

/// The user that must exist before etcd enables users.
const ROOT: &[u8] = b"root";

/// A clone shares the keys' and values' bytes.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct State {
    applied: u64,
    term: u64,
    /// Above `applied` if an etcd database was ahead of its snapshot's index: entries up to this index have
    /// already changed the keys.
    database_index: u64,
    store: Store,
    leases: Leases,
    /// `AlarmType` of each alarm, and the member that has raised it.
    alarms: BTreeSet<(i32, u64)>,
    membership: Membership,
    log_digest: LogDigest,
    /// Entries that could not be applied, and whether etcd's users are enabled: see [`State::check`].
    not_understood: u64,
    users: bool,
    /// No user `root` was ever added, so that etcd refuses to enable users. False if that is not known.
    lacks_root: bool,
}

/// The effect of an entry.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Applied {
    /// The id of the request or the conf change; `None` if it has none.
    pub(crate) request_id: Option<u64>,
    pub(crate) reply: Reply,
    /// For `RawNode::apply_conf_change`; `None` if raft's configuration stays as it is.
    pub(crate) conf_change: Option<ConfChangeV2>,
    /// For the transport.
    pub(crate) membership: Option<MembershipChange>,
    /// Why the entry cannot be applied as etcd does: the member must stop.
    pub(crate) obstacle: Option<Obstacle>,
}

/// Why an entry cannot be applied as etcd does.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Obstacle {
    /// What is wrong with the entry, or which of its requests is not supported.
    Entry(&'static str),
    /// The entry's effect depends on the releases of the etcd members. Nothing was done, so the entry can be
    /// applied once they are known.
    Releases(Undecided),
}

impl From<&'static str> for Obstacle {
    fn from(why: &'static str) -> Self {
        Self::Entry(why)
    }
}

impl From<Undecided> for Obstacle {
    fn from(undecided: Undecided) -> Self {
        Self::Releases(undecided)
    }
}

impl std::fmt::Display for Obstacle {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Entry(why) => write!(f, "{why}; {ADVICE}"),
            Self::Releases(undecided) => undecided.fmt(f),
        }
    }
}

/// The response to the request of an entry.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) enum Reply {
    #[default]
    Done,
    Put {
        revision: i64,
    },
    Deleted {
        revision: i64,
        deleted: u64,
    },
    Txn {
        revision: i64,
        succeeded: bool,
    },
    Granted {
        lease: i64,
        ttl_s: i64,
    },
    Revoked {
        lease: i64,
    },
    /// The membership has changed as asked.
    Changed,
    Refused(Refusal),
}

/// Why an entry changes nothing, in etcd's words.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Refusal {
    KeyNotFound,
    LeaseNotFound,
    LeaseExists,
    LeaseTtlTooLarge,
    RevisionCompacted,
    RevisionFuture,
    NoSpace,
    Corrupt,
    MemberRemoved,
    MemberExists,
    MemberNotFound,
    MemberNotLearner,
    PeerUrlExists,
    TooManyLearners,
    /// The cluster would have no voter; an etcd member would exit.
    LastVoter,
    /// The entry could not be decoded; an etcd member would exit.
    NotUnderstood,
}

impl std::fmt::Display for Refusal {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::KeyNotFound => "etcdserver: key not found",
            Self::LeaseNotFound => "lease not found",
            Self::LeaseExists => "lease already exists",
            Self::LeaseTtlTooLarge => "too large lease TTL",
            Self::RevisionCompacted => "mvcc: required revision has been compacted",
            Self::RevisionFuture => "mvcc: required revision is a future revision",
            Self::NoSpace => "etcdserver: no space",
            Self::Corrupt => "etcdserver: corrupt cluster",
            Self::MemberRemoved => "membership: ID removed",
            Self::MemberExists => "membership: ID exists",
            Self::MemberNotFound => "membership: ID not found",
            Self::MemberNotLearner => "membership: can only promote a learner member",
            Self::PeerUrlExists => "membership: peerURL exists",
            Self::TooManyLearners => "membership: too many learner members in cluster",
            Self::LastVoter => "the last voter stays",
            Self::NotUnderstood => "the entry cannot be read",
        })
    }
}

/// How the members have changed.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum MembershipChange {
    Added(Member),
    /// A learner became a voter.
    Promoted(u64),
    /// A member's peer URLs were updated.
    Updated(Member),
    Removed(u64),
    /// A member has published its name and client URLs.
    Published(u64),
    /// A learner was refused because of this member's limit: members with a different limit have added it.
    TooManyLearners(u64),
}

impl State {
    /// The first bytes of [`save`](Self::save).
    pub(crate) const MAGIC: &[u8; 8] = save::MAGIC;

    /// The state before the first entry.
    pub(crate) fn new() -> Self {
        Self {
            applied: 0,
            term: 0,
            database_index: 0,
            store: Store::new(0, -1),
            leases: Leases::default(),
            alarms: BTreeSet::new(),
            membership: Membership::default(),
            log_digest: LogDigest::starting_at(1),
            not_understood: 0,
            users: false,
            lacks_root: true,
        }
    }

    /// The first entries of a new cluster, as etcd has them: a conf change for each member, with term 1 and
    /// indexes from 1. They are committed, and not applied yet. `members` must be sorted by id.
    pub(crate) fn bootstrap(members: &[Member]) -> Vec<Entry> {
        let entries = (1..).zip(members).map(|(index, member)| Entry {
            entry_type: EntryType::EntryConfChange,
            term: 1,
            index,
            data: prost::Message::encode_to_vec(&request::add_member(0, member)).into(),
            ..Entry::default()
        });
        entries.collect()
    }

    /// The applied index. Entries up to it have no effect any more.
    pub(crate) fn applied(&self) -> u64 {
        self.applied
    }

    /// The term of that entry.
    pub(crate) fn applied_term(&self) -> u64 {
        self.term
    }

    pub(crate) fn get(&self, key: &[u8]) -> Option<&KeyValue> {
        self.store.keys.get(key)
    }

    /// All keys, in order.
    #[cfg(test)]
    pub(crate) fn keys(&self) -> impl Iterator<Item = &KeyValue> {
        self.store.keys.values()
    }

    /// The revision of the last write; 1 before the first, as in etcd.
    pub(crate) fn revision(&self) -> i64 {
        self.store.revision
    }

    pub(crate) fn lease(&self, id: i64) -> Option<&Lease> {
        self.leases.by_id.get(&id)
    }

    /// Sets the minimum lease TTL in seconds, and the maximum number of learners. Each member has its own
    /// limits, as in etcd.
    pub(crate) fn set_limits(&mut self, lease_ttl_s_min: i64, learners_max: usize) {
        self.leases.set_ttl_min(lease_ttl_s_min);
        self.membership.learners_max = learners_max;
    }

    pub(crate) fn leases(&self) -> impl Iterator<Item = (i64, &Lease)> {
        self.leases.by_id.iter().map(|(id, lease)| (*id, lease))
    }

    /// The members, sorted by id.
    pub(crate) fn members(&self) -> impl Iterator<Item = &Member> {
        self.membership.members.values()
    }

    pub(crate) fn member(&self, id: u64) -> Option<&Member> {
        self.membership.members.get(&id)
    }

    /// Whether this id was removed from the cluster; a removed id cannot be added again.
    pub(crate) fn is_removed(&self, id: u64) -> bool {
        self.membership.removed.contains(&id)
    }

    /// All removed members.
    pub(crate) fn removed(&self) -> impl Iterator<Item = u64> {
        self.membership.removed.iter().copied()
    }

    /// `None` until a leader has decided.
    pub(crate) fn cluster_version(&self) -> Option<ClusterVersion> {
        self.membership.version
    }

    /// A downgrade that an operator has requested, with etcd 3.5 or later.
    pub(crate) fn downgrade(&self) -> Option<&DowngradeInfoSetRequest> {
        self.membership.downgrade.as_ref()
    }

    /// Checks a state that was loaded from a snapshot.
    ///
    /// # Errors
    /// If the next entries cannot be applied to it as etcd does.
    pub(crate) fn check(&self) -> Result<()> {
        let index = self.applied;
        ensure!(
            !self.users,
            "the snapshot at entry {index} has users and roles enabled, which this server does not support; \
             {ADVICE}"
        );
        ensure!(
            self.not_understood == 0,
            "the snapshot at entry {index} lacks {} entries that could not be applied; {ADVICE}",
            self.not_understood
        );
        Ok(())
    }

    /// The digest of the log: equal on members with equal logs, if it begins at the same index.
    pub(crate) fn log_digest(&self) -> &LogDigest {
        &self.log_digest
    }

    /// The digest of all keys with their values, revisions, versions and leases.
    pub(crate) fn kv_digest(&self) -> u64 {
        self.store.digest
    }
}
