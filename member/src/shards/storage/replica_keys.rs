//! Which rows of a [shared database](crate::SharedDatabase) belong to which replica, and when they may be deleted.
//!
//! The journal's manifest is the one home of both facts. A replica's key follows from the ids of its member, its shard and itself.
//! The key is *released* once the manifest lists the replica as deleted. Only the rows of a released key are ever deleted, so a
//! missing file or directory costs no row.
//!
//! The key is also the name of an empty file in the replica's `state/` directory, for [`ReplicaKey::of`] and for release 0.5.0.
//! That release has made random keys, and has kept them only in those files. A start adopts such keys into the manifest.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex};

use super::journal::{AdoptedKey, Replicas};
use super::names::STATE;
use super::set_aside;
use crate::disk::{Dir, File as _};
use crate::error::lock;
use crate::rules::{Rule, mutant};
use crate::wire::ids::{MemberId, ReplicaId};
use crate::{ReplicaKey, SHARDS_MAX};

/// A key is the id of the member, XORed with the shard in the highest 16 bits and the id of the replica in the lowest 32. A random
/// key fits that pattern with a chance of one in four million, and then still names no replica that has ever existed.
const SHARD_SHIFT: u32 = 48;
const REPLICA_ID_MAX: u64 = u32::MAX as u64;

/// What a durable manifest of the journal says about the keys.
#[derive(Default, PartialEq)]
pub(crate) struct ReplicaKeys {
    member: MemberId,
    adopted: Vec<AdoptedKey>,
    /// For each shard, the id of the last replica that was deleted here.
    deleted: BTreeMap<u32, u64>,
}

/// The latest [`ReplicaKeys`]. The thread of the own logs replaces them, and the threads of the state machines read them.
#[derive(Clone, Default)]
pub(crate) struct PublishedKeys(Arc<Mutex<Arc<ReplicaKeys>>>);

impl PublishedKeys {
    pub(crate) fn get(&self) -> Arc<ReplicaKeys> {
        Arc::clone(&lock(&self.0))
    }

    /// The manifest with these replicas must be durable.
    pub(in crate::shards) fn publish(&self, Replicas { member, adopted, deleted, .. }: Replicas) {
        *lock(&self.0) = Arc::new(ReplicaKeys { member: MemberId(member), adopted, deleted });
    }
}

impl ReplicaKeys {
    pub(crate) fn of(&self, shard: u16, replica: ReplicaId) -> ReplicaKey {
        let adopted = self.adopted.iter().find(|it| it.owner() == (shard, replica));
        let derived = self.member.0 ^ (u64::from(shard) << SHARD_SHIFT) ^ replica.0;
        ReplicaKey(adopted.map_or(derived, |it| it.key).to_be_bytes())
    }

    /// The shard and the id of the replica that has this key. Returns `None` for the rows of another member.
    fn owner(&self, key: ReplicaKey) -> Option<(u16, ReplicaId)> {
        let number = u64::from_be_bytes(key.0);
        let adopted = self.adopted.iter().find(|it| it.key == number);
        adopted.map(AdoptedKey::owner).or_else(|| derived_owner(self.member, number))
    }

    /// True if no replica of this member has ever had this key, as far as is known. Such rows are never deleted.
    pub(crate) fn is_foreign(&self, key: ReplicaKey) -> bool {
        self.member != MemberId(0) && self.owner(key).is_none()
    }

    /// True if the rows of this key may be deleted. A released replica keeps them until its state is saved, or the
    /// operator has deleted both its directory and the file beside it.
    pub(crate) fn is_garbage(&self, key: ReplicaKey, data: &impl Dir) -> io::Result<bool> {
        let Some((shard, replica)) = self.owner(key) else { return Ok(false) };
        mutant!(OnlyReleasedRowsAreDeleted, {
            return Ok(set_aside::find_directory(data, shard, replica)?.is_none());
        });
        let is_released = self.deleted.get(&shard.into()).is_some_and(|last| replica <= ReplicaId(*last));
        let is_unsaved = set_aside::is_incomplete(data, shard, replica)?
            || data.has(&set_aside::unsaved_name(shard, replica))?;
        Ok(is_released && !(is_unsaved && Rule::KeptReplicaKeepsRows.holds()))
    }
}

fn derived_owner(member: MemberId, key: u64) -> Option<(u16, ReplicaId)> {
    let bits = key ^ member.0;
    let shard = (bits >> SHARD_SHIFT) as u16;
    let replica = bits ^ (u64::from(shard) << SHARD_SHIFT);
    (shard < SHARDS_MAX && replica <= REPLICA_ID_MAX).then_some((shard, ReplicaId(replica)))
}

/// Adds the keys that release 0.5.0 has left in the directories of the replicas. A directory that cannot be read now is tried again
/// at the next start.
pub(super) fn adopt(data: &impl Dir, replicas: &mut Replicas) -> io::Result<()> {
    for name in data.names()? {
        let Some((shard, replica)) = set_aside::replica_in(&name) else { continue };
        let files = data.child(&name).child(STATE).names().unwrap_or_default();
        let keys = files.iter().filter_map(|file| ReplicaKey::from_file_name(file));
        // With a second file, the replica has already been opened under its derived key.
        let [key] = Vec::from_iter(keys.map(|key| u64::from_be_bytes(key.0)))[..] else { continue };
        let is_known = replicas.adopted.iter().any(|it| it.key == key || it.owner() == (shard, replica));
        if !is_known && derived_owner(MemberId(replicas.member), key).is_none() {
            replicas.adopted.push(AdoptedKey { shard: shard.into(), replica: replica.0, key });
        }
    }
    Ok(())
}

/// Creates the file that names the key of a replica, unless it exists. The replica must have been opened under this key: the file
/// would otherwise keep the key of release 0.5.0 from being adopted when its missing file is put back.
pub(crate) fn write_key_file(replica: &impl Dir, key: ReplicaKey) -> io::Result<()> {
    let state = replica.child(STATE);
    if !state.has(&key.file_name())? {
        state.create(&key.file_name())?.sync()?;
        state.sync()?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_support::SimDir;

    const RANDOM: ReplicaKey = ReplicaKey([7; 8]);

    fn keys_after_start(data: &SimDir, replicas: &mut Replicas) -> Arc<ReplicaKeys> {
        adopt(data, replicas).expect("the directory can be read");
        let published = PublishedKeys::default();
        published.publish(replicas.clone());
        published.get()
    }

    #[test]
    fn a_key_of_the_former_release_is_adopted_when_its_file_is_there_and_then_needs_none() -> io::Result<()> {
        let data = SimDir::default();
        let replica = data.create_child("shard-3-2")?;
        replica.create_child(STATE)?;
        let replicas = &mut Replicas { member: 0x1234_5678_9abc_def0, ..Replicas::default() };
        let keys = keys_after_start(&data, replicas);
        assert!(
            keys.of(3, ReplicaId(2)) != RANDOM
                && keys.is_foreign(RANDOM)
                && !keys.is_garbage(RANDOM, &data)?
        );

        write_key_file(&replica, RANDOM)?;
        assert_eq!(keys_after_start(&data, replicas).of(3, ReplicaId(2)), RANDOM);
        data.remove_child("shard-3-2")?;
        let keys = keys_after_start(&data, replicas);
        assert!(keys.of(3, ReplicaId(2)) == RANDOM && !keys.is_garbage(RANDOM, &data)?);

        replicas.deleted.insert(3, 2);
        let keys = keys_after_start(&data, replicas);
        assert!(keys.is_garbage(RANDOM, &data)? && !keys.is_garbage(keys.of(3, ReplicaId(3)), &data)?);
        Ok(())
    }
}
