//! The table of the raft groups that share a transport. An idle group needs nothing else.

use std::sync::{Arc, OnceLock, RwLockReadGuard};

use arc_swap::ArcSwap;
use rustc_hash::{FxHashMap, FxHashSet};
use smallvec::SmallVec;

use crate::config::Config;
use crate::error::GroupError;
use crate::id::{GroupId, MemberId};
use crate::proto::codec::{Implausible, is_forwarded, screen};
use crate::raft::Raft;
use crate::raftpb::Message;
use crate::sync::{Mutex, RwLock};

/// Limit on the open groups. Each takes about 250 bytes.
pub(crate) const GROUPS_MAX: usize = 1 << 20;

/// A change copies one part of the table, which at the limit has about a thousand groups.
const PARTS: usize = 1 << 10;

type Part = FxHashMap<GroupId, Arc<OpenGroup>>;

/// Cores read the table without a lock.
#[derive(Default)]
pub(crate) struct Groups {
    /// They are made for the first group.
    parts: OnceLock<Box<[ArcSwap<Part>]>>,
    /// Each change holds this lock.
    index: Mutex<Index>,
}

#[derive(Default)]
struct Index {
    /// The number of open groups.
    count: usize,
    /// For each member, the open groups that have a replica there.
    at_member: FxHashMap<MemberId, FxHashSet<GroupId>>,
}

impl Index {
    fn unlist(&mut self, id: GroupId, member: MemberId) {
        let Some(ids) = self.at_member.get_mut(&member) else { return };
        ids.remove(&id);
        if ids.is_empty() {
            self.at_member.remove(&member);
        }
    }
}

/// The upper bits of this product spread any IDs, and differ from the hash within a part.
const fn part_of(id: GroupId) -> usize {
    (id.0.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> (u64::BITS - PARTS.ilog2())) as usize
}

pub(crate) struct OpenGroup {
    pub(crate) id: GroupId,
    /// Our own replica.
    pub(crate) replica: MemberId,
    pub(crate) raft: Arc<dyn Raft>,
    homes: RwLock<Homes>,
}

/// The other replicas of a group, each with the member that hosts it. Those of a group of three need no allocation.
type Homes = SmallVec<(MemberId, MemberId), 2>;

impl Groups {
    pub(crate) fn get(&self, id: GroupId) -> Option<Arc<OpenGroup>> {
        self.parts.get()?[part_of(id)].load().get(&id).cloned()
    }

    pub(crate) fn open(&self, group: &Arc<OpenGroup>) -> Result<(), GroupError> {
        let mut index = self.index.lock();
        let parts = self.parts.get_or_init(|| {
            let empty = Arc::default();
            (0..PARTS).map(|_| ArcSwap::new(Arc::clone(&empty))).collect()
        });
        let part = &parts[part_of(group.id)];
        let mut groups = Part::clone(&part.load());
        if groups.contains_key(&group.id) {
            return Err(GroupError::Open);
        }
        if index.count >= GROUPS_MAX {
            return Err(GroupError::TooMany { max: GROUPS_MAX });
        }
        groups.insert(group.id, Arc::clone(group));
        part.store(Arc::new(groups));
        index.count += 1;
        Ok(())
    }

    /// False if this group is closed, even if another one has its ID now.
    fn is_open(&self, group: &Arc<OpenGroup>) -> bool {
        self.get(group.id).is_some_and(|open| Arc::ptr_eq(&open, group))
    }

    pub(crate) fn close(&self, group: &Arc<OpenGroup>) {
        let mut index = self.index.lock();
        let Some(parts) = self.parts.get().filter(|_| self.is_open(group)) else { return };
        let part = &parts[part_of(group.id)];
        let mut groups = Part::clone(&part.load());
        groups.remove(&group.id);
        groups.shrink_to_fit();
        part.store(Arc::new(groups));
        index.count -= 1;
        for (_, home) in group.homes().iter() {
            index.unlist(group.id, *home);
        }
    }

    /// Sets the member that hosts a replica, or removes the replica.
    pub(crate) fn set_home(&self, group: &Arc<OpenGroup>, replica: MemberId, home: Option<MemberId>) {
        let mut index = self.index.lock();
        let former = group.home_of(replica);
        let mut homes = group.homes.write();
        homes.retain(|(other, _)| *other != replica);
        homes.extend(home.map(|home| (replica, home)));
        if !self.is_open(group) {
            return;
        }
        if let Some(former) = former.filter(|former| homes.iter().all(|(_, home)| home != former)) {
            index.unlist(group.id, former);
        }
        if let Some(home) = home {
            index.at_member.entry(home).or_default().insert(group.id);
        }
    }

    /// The groups with a replica on this member, each with the replica.
    pub(crate) fn with_replica_at(&self, member: MemberId) -> Vec<(Arc<OpenGroup>, MemberId)> {
        let ids = self.index.lock().at_member.get(&member).cloned().unwrap_or_default();
        let with_replica = |id| {
            let group = self.get(id)?;
            let replica = group.homes().iter().find(|(_, home)| *home == member)?.0;
            Some((group, replica))
        };
        ids.into_iter().filter_map(with_replica).collect()
    }
}

impl OpenGroup {
    pub(crate) fn new(id: GroupId, replica: MemberId, raft: Arc<dyn Raft>) -> Self {
        Self { id, replica, raft, homes: RwLock::default() }
    }

    fn homes(&self) -> RwLockReadGuard<'_, Homes> {
        self.homes.read()
    }

    /// The member that hosts a replica.
    pub(crate) fn home_of(&self, replica: MemberId) -> Option<MemberId> {
        self.homes().iter().find(|(other, _)| *other == replica).map(|(_, home)| *home)
    }

    /// Checks a message that `sender` has sent for one of its replicas. With a TLS verifier, no member may speak for a replica that
    /// is known to be elsewhere. Without one that is allowed, so a replica can move before all members know of it.
    pub(crate) fn screen(
        &self,
        message: &Message,
        sender: MemberId,
        config: &Config,
    ) -> Result<(), Implausible> {
        let from = MemberId(message.from());
        let has_verifier = config.tls.as_ref().is_some_and(|tls| tls.verifier.is_some());
        let is_elsewhere = has_verifier && self.home_of(from).is_some_and(|home| home != sender);
        if is_elsewhere && !is_forwarded(message) {
            return Err(Implausible::From);
        }
        screen(message, self.replica, from)
    }
}
