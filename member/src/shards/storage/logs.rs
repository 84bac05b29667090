//! The own logs of all shards, and the recycling of the [journal](super::journal). One thread runs this.
//! No single write waits for that thread, but if it falls far behind, the [budget](super::budget) stops all shards from taking entries.
//!
//! A record is durable as soon as the journal has it. The journal can reuse a segment only when no replica needs a record in it:
//!
//! 1. [`ShardLogs::add_commit`] takes each commit of the journal, in order, and adds its records to the in-memory
//!    [write buffer](super::write_buffer) of each replica's [`OwnLog`]. A write buffer remembers the oldest commit that it still needs. Its age
//!    is the number of bytes that the journal has written since that commit, in [generations](generation_bytes).
//! 2. When a write buffer is 1 to 2 generations old, `announce_flushes` sends [`LogReport::FlushIsNear`] to the node, which takes a
//!    checkpoint if that is cheaper than a flush. The age depends on the shard's number, so that the checkpoints are staggered.
//! 3. Every checkpoint arrives in [`ShardLogs::serve`] as a truncation, which drops the entries that it covers
//!    from the write buffer, unless a follower needs them. The dropped entries are never written a second time. The
//!    write buffer keeps at least its last hard state.
//! 4. After each half generation, `recycle_journal` flushes every write buffer that is 2.5 generations old to its own log, whatever
//!    the state machine does. So an idle or stuck shard cannot pin the journal, which stays within about three generations.
//! 5. `write_manifest` then advances the index in the journal's manifest to just before the oldest commit that any write buffer needs.
//!    Only when that manifest is durable are the older segments [renamed for reuse](crate::wal::segments), or deleted if
//!    there are enough spare ones.
//!
//! At every start, [`files::open`](super::files::open) replays the commits after the manifest's index into the own logs.
//!
//! Neither a flush nor that replay can be refused, so the disk space for flushing all write buffers is reserved: no snapshot may take
//! it, and the shards accept no entries unless it is free.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::{io, mem};

use raftring::raftpb::Message;

use super::damaged_log::{self, DamagedLog};
use super::journal::{
    AdoptedKey, Commit, CommitPosition, Journal, JournalBase, Replicas, ShardRecord, generation_bytes,
};
use super::names::{STATE, directory_name, inside, replica_of};
use super::own_log::{OwnLog, ReplayedRecords, UnopenedReplica};
use super::part::Part;
use super::replica_keys::PublishedKeys;
use super::set_aside::{self, KeptReplicas};
use crate::Failure;
use crate::disk::Dir;
use crate::rules::Rule;
use crate::shards::registry::ReplicaRegistry;
use crate::shards::table::{RecoveryRecord, Table};
use crate::snapshot::base::MemberBase;
use crate::snapshot::checkpoint::{Checkpoint, SnapshotMeta};
use crate::snapshot::snapshot_file;
use crate::wal::manifest;
use crate::wal::segments::{Done, Job, Keep, Segments};
use crate::wire::ids::{MemberId, ReplicaId};

/// How many times in a generation the ages of the write buffers are reviewed. The shards form as many groups, whose flushes are
/// announced one review apart.
const REVIEWS_PER_GENERATION: u64 = 8;

/// At each tick, this many shards are checked for lost files.
const FILE_CHECKS_PER_TICK: usize = 32;

/// What a node asks of its own log.
pub(crate) enum LogRequest {
    Job(Job<MemberBase>),
    /// Reads the head of the snapshot file that has arrived with this MsgSnap.
    Examine(Box<Message>),
}

/// What an own log reports to its node.
pub(crate) enum LogReport {
    Done(Done),
    /// The MsgSnap and the checkpoint in its file, or `None` if the file cannot be read. Only the message has
    /// the term and the members.
    Examined(Option<Box<(Message, Checkpoint)>>),
    /// The write buffer will soon be flushed, unless a checkpoint covers it first.
    FlushIsNear,
    /// The snapshot file of the checkpoint at this index is gone.
    SnapshotIsLost(u64),
    /// The files are damaged or gone, so the replica must stop.
    Damaged(Failure),
    /// The replica is gone, and no further report follows.
    Deleted,
}

/// Delivers a report to the node of a shard.
pub(crate) type Notify<'a> = &'a mut dyn FnMut(u16, LogReport);

pub(crate) struct ShardLogs<D: Dir> {
    dir: D,
    log_bytes: u64,
    journal: Arc<Segments<D, JournalBase>>,
    /// The id of this member, or 0 until it has created a replica.
    member: MemberId,
    logs: BTreeMap<u16, OwnLog<D>>,
    /// The replicas that are listed too, but have no usable own log.
    damaged: BTreeMap<u16, DamagedLog<D>>,
    /// For each shard, the id of the last replica that was deleted here.
    deleted: BTreeMap<u32, u64>,
    adopted: Vec<AdoptedKey>,
    keys: PublishedKeys,
    /// The directories of deleted replicas that have not been removed or renamed yet.
    stale_directories: Vec<String>,
    /// The `stale_directories` that are not kept.
    deleting: Vec<String>,
    /// True if the registry's list of the replicas that are kept may be out of date.
    must_list_kept: bool,
    /// The restored part of a backup, until its replicas have been created.
    part: Option<Part>,
    /// The last commit whose records were added to the write buffers.
    last_commit: CommitPosition,
    /// The index in the journal's manifest. A start would not replay the commits up to it.
    recycled_index: u64,
    /// The journal's written bytes at the last review of the write buffers, and at the last recycling.
    reviewed_at: u64,
    recycled_at: u64,
    /// The shard with which the next check for lost files begins.
    next_file_check: u16,
    /// The disk space for flushing all write buffers. A commit only raises it, and each review and each tick count it again.
    reserved_bytes: u64,
}

impl<D: Dir> ShardLogs<D> {
    /// Takes over after the replay, when the own logs have all records of the journal. The first tick finishes the deletions
    /// that a crash has interrupted, and keeps any other directory of a former replica.
    pub(super) fn new(
        dir: &D,
        log_bytes: u64,
        journal: &Journal<D>,
        Replicas { member, deleted, adopted, deleting, .. }: Replicas,
        logs: BTreeMap<u16, OwnLog<D>>,
        damaged: BTreeMap<u16, DamagedLog<D>>,
        part: Option<Part>,
    ) -> Result<Self, Failure> {
        let is_deleted = |(shard, id): (u16, ReplicaId)| {
            deleted.get(&shard.into()).is_some_and(|last| id <= ReplicaId(*last))
        };
        let mut stale_directories = dir.names()?;
        stale_directories.retain(|name| replica_of(name).is_some_and(is_deleted));
        // An earlier release has kept such a replica, or an operator has put it back.
        for name in dir.names()?.iter().filter(|name| !deleting.contains(name)) {
            if let Some((shard, id)) = set_aside::replica_in(name).filter(|replica| is_deleted(*replica))
                && set_aside::is_incomplete(dir, shard, id).unwrap_or(true)
            {
                set_aside::mark_unsaved(dir, shard, id)?;
            }
        }
        let last_commit = journal.last_commit();
        let mut shard_logs = Self {
            dir: dir.clone(),
            log_bytes,
            journal: journal.segments(),
            member: MemberId(member),
            logs,
            damaged,
            deleted,
            adopted,
            keys: PublishedKeys::default(),
            stale_directories,
            deleting,
            must_list_kept: true,
            part,
            last_commit,
            recycled_index: last_commit.index,
            reviewed_at: last_commit.written_bytes,
            recycled_at: last_commit.written_bytes,
            next_file_check: 0,
            reserved_bytes: 0,
        };
        shard_logs.write_manifest()?;
        shard_logs.remove_unfiled_records()?;
        Ok(shard_logs)
    }

    /// Removes the replicas whose creation a crash has interrupted. They have never run, and the table may have
    /// dropped them since. Returns what happens to each directory that no manifest lists.
    pub(super) fn review_unlisted_replicas(&self) -> io::Result<Vec<String>> {
        let mut outcomes = Vec::new();
        for name in self.dir.names()? {
            let Some((shard, id)) = replica_of(&name) else { continue };
            if self.has_replica(shard, id) || self.part.as_ref().is_some_and(|part| part.has(shard, id)) {
                continue;
            }
            let replica = self.dir.child(&name);
            let has_run = replica.has(STATE)? || !snapshot_file::indexes(&replica)?.is_empty();
            if !has_run && !self.stale_directories.contains(&name) && Rule::UnlistedReplicaIsRemoved.holds() {
                self.dir.remove_child(&name)?;
                outcomes.push(format!("{name} is deleted, because it has never run"));
            } else if !self.deleting.contains(&name) {
                outcomes.push(format!("{name} is kept, and does not run"));
            }
        }
        Ok(outcomes)
    }

    fn has_replica(&self, shard: u16, id: ReplicaId) -> bool {
        self.replica_of(shard) == Some(id)
    }

    fn replica_of(&self, shard: u16) -> Option<ReplicaId> {
        self.logs
            .get(&shard)
            .map(OwnLog::replica)
            .or_else(|| self.damaged.get(&shard).map(DamagedLog::replica))
    }

    fn remove_unfiled_records(&self) -> Result<(), Failure> {
        let is_damaged = |shard, id| self.damaged.get(&shard).is_some_and(|log| log.replica() == id);
        damaged_log::remove_unused(&self.dir, is_damaged)
    }

    /// Stops using the files of a replica, and tells its worker.
    fn give_up(&mut self, shard: u16, failure: Failure, notify: Notify<'_>) {
        let log = self.logs.remove(&shard).expect("only an own log is found damaged");
        notify(shard, LogReport::Damaged(inside(&directory_name(shard, log.replica()), failure)));
        self.damaged.insert(shard, DamagedLog::new(&self.dir, shard, log.into_unfiled(shard)));
    }

    /// Creates replicas, and lists them in the journal's manifest before they can run. `member` is the id of this member.
    pub(crate) fn create(
        &mut self,
        member: MemberId,
        bases: Vec<(u16, MemberBase)>,
    ) -> Result<Vec<UnopenedReplica<D>>, Failure> {
        let mut created = Vec::new();
        for (shard, base) in bases {
            assert!(self.replica_of(shard).is_none(), "shard {shard} has a replica here");
            let dir = self.dir.create_child(&directory_name(shard, ReplicaId(base.identity.id)))?;
            let (log, unopened) =
                match self.part.as_ref().filter(|part| part.has(shard, ReplicaId(base.identity.id))) {
                    Some(part) => {
                        let mark = part.create_log(&dir, self.log_bytes, base)?;
                        OwnLog::open(shard, dir, self.log_bytes, mark, ReplayedRecords::default())?
                    }
                    None => OwnLog::create(shard, dir, self.log_bytes, base)?,
                };
            self.logs.insert(shard, log);
            created.push(unopened);
        }
        // The directories of the replicas must be durable before the manifest lists them.
        if Rule::ReplicaDirectoryIsSynced.holds() {
            self.dir.sync()?;
        }
        self.member = member;
        self.write_manifest()?;
        Ok(created)
    }

    /// Gives up a closed replica. This is the only way to the deletion of its files and rows, so the rule for keeping them is here.
    pub(crate) fn delete(&mut self, shard: u16, table: &Table, notify: Notify<'_>) -> Result<(), Failure> {
        let replica = self.replica_of(shard).expect("only a replica that was created is closed");
        match table.row(shard).filter(|row| row.must_keep(replica)) {
            Some(row) => self.keep(shard, row.retiring_recovery(replica))?,
            None => self.deleting.push(directory_name(shard, replica)),
        }
        self.release(&[shard])?;
        notify(shard, LogReport::Deleted);
        Ok(())
    }

    /// Marks the directory of a replica, so that it is renamed and not deleted. It is set aside if `recovery` may have lost some of
    /// its entries, and otherwise counts as replaced.
    fn keep(&mut self, shard: u16, recovery: Option<&RecoveryRecord>) -> Result<(), Failure> {
        let has_directory = self.complete_directory(shard)?;
        // A log that cannot be read may have any entries.
        let has_lost_entries = |recovery: &RecoveryRecord| {
            let last_entry = self.logs.get(&shard).and_then(OwnLog::read_last_entry);
            last_entry.is_none_or(|entry| !recovery.covers(entry))
        };
        if recovery.is_some_and(has_lost_entries) && Rule::LaterReplicaIsSetAside.holds() {
            self.mark_set_aside(shard, recovery)?;
        } else if has_directory {
            set_aside::mark_replaced(self.dir_of(shard))?;
        }
        Ok(())
    }

    /// Flushes the write buffer of a replica whose directory is to be kept. Returns false if there is no directory.
    fn complete_directory(&mut self, shard: u16) -> Result<bool, Failure> {
        let replica = self.replica_of(shard).expect("only a replica that was created is kept");
        set_aside::mark_unsaved(&self.dir, shard, replica)?;
        let has_directory = self.dir.has(&directory_name(shard, replica))?;
        if let Some(log) = self.logs.get_mut(&shard).filter(|_| has_directory) {
            log.flush()?;
        }
        Ok(has_directory)
    }

    /// Marks the directory of a replica that may have the only copy of a write. A missing directory is created: it takes the
    /// journal's records for the replica.
    fn mark_set_aside(&self, shard: u16, recovery: Option<&RecoveryRecord>) -> Result<(), Failure> {
        let replica = self.replica_of(shard).expect("only a replica that was created is kept");
        let name = directory_name(shard, replica);
        if !self.dir.has(&name)? {
            self.dir.create_child(&name)?;
            self.dir.sync()?;
        }
        if let Some(log) = self.damaged.get(&shard) {
            log.copy_records()?;
        }
        Ok(set_aside::mark(self.dir_of(shard), recovery)?)
    }

    /// Sets all replicas aside. This is for a member that was removed, and so cannot learn what has become of its shards.
    pub(super) fn set_all_aside(mut self) -> Result<(), Failure> {
        let shards = Vec::from_iter(self.logs.keys().chain(self.damaged.keys()).copied());
        for &shard in &shards {
            self.complete_directory(shard)?;
            self.mark_set_aside(shard, None)?;
        }
        self.release(&shards)
    }

    /// Gives up the replicas of these shards. The manifest is written first, because a start refuses a listed
    /// replica that is incomplete.
    fn release(&mut self, shards: &[u16]) -> Result<(), Failure> {
        let has_damaged = shards.iter().any(|shard| self.damaged.contains_key(shard));
        for &shard in shards {
            let replica = self.replica_of(shard).expect("only a replica that was created is closed");
            self.logs.remove(&shard);
            self.damaged.remove(&shard);
            self.deleted.insert(shard.into(), replica.0);
            self.stale_directories.push(directory_name(shard, replica));
        }
        self.write_manifest()?;
        self.remove_stale_directories();
        if has_damaged { self.remove_unfiled_records() } else { Ok(()) }
    }

    /// Removes the file that lists the restored part, and the restored shards that the table has given to another member.
    pub(crate) fn forget_part(&mut self) -> Result<(), Failure> {
        let Some(part) = self.part.take() else { return Ok(()) };
        part.remove(&self.dir, |shard, id| self.has_replica(shard, id))
    }

    /// A removal fails while a snapshot is still being received into the directory. The next tick retries it.
    fn remove_stale_directories(&mut self) {
        for name in mem::take(&mut self.stale_directories) {
            self.must_list_kept = true;
            if self.remove_directory(&name).is_err() && self.dir.has(&name).unwrap_or(true) {
                self.stale_directories.push(name);
            }
        }
        self.deleting.retain(|name| self.stale_directories.contains(name));
    }

    /// Removes the directory of a deleted replica, or renames it if it is kept.
    fn remove_directory(&self, name: &str) -> io::Result<()> {
        let replica = self.dir.child(name);
        if !self.deleting.iter().any(|it| it == name) && !set_aside::is_kept(&replica)? {
            set_aside::mark_replaced(&replica)?;
        }
        let Some(kept_name) = set_aside::kept_name(&replica, name)? else {
            self.dir.remove_child(name)?;
            return self.dir.sync();
        };
        self.dir.rename(name, &kept_name)?;
        self.dir.sync()
    }

    /// Publishes the replicas that are kept. This is repeated while there are any, because an operator may delete them at any time.
    fn list_kept(&mut self, registry: &ReplicaRegistry) {
        if self.must_list_kept
            && let Ok(kept) = set_aside::list_kept(&self.dir, registry.kept())
        {
            self.must_list_kept = kept != KeptReplicas::default();
            registry.publish_kept(kept);
        }
    }

    pub(crate) fn keys(&self) -> PublishedKeys {
        self.keys.clone()
    }

    pub(crate) fn dir_of(&self, shard: u16) -> &D {
        self.logs.get(&shard).map_or_else(|| self.damaged[&shard].dir(), OwnLog::dir)
    }

    /// Adds the records of the journal's next commit to the write buffers. Announces flushes and recycles the
    /// journal when that is due.
    pub(crate) fn add_commit(
        &mut self,
        Commit { position, records }: Commit,
        registry: &ReplicaRegistry,
        notify: Notify<'_>,
    ) -> Result<(), Failure> {
        assert_eq!(position.index, self.last_commit.index + 1, "the journal's commits arrive out of order");
        registry.disk().note_dequeued(records.iter().map(ShardRecord::bytes).sum());
        self.last_commit = position;
        for record in records {
            // The record's replica may have been deleted since, and the shard may have a new replica here.
            let shard = record.shard as u16;
            if !self.has_replica(shard, ReplicaId(record.replica)) {
                continue;
            }
            if let Some(damaged) = self.damaged.get_mut(&shard) {
                damaged.add(record);
                continue;
            }
            let log = self.log(shard);
            let former_bytes = log.write_buffer().flush_bytes();
            log.add(position, record)?;
            self.reserved_bytes += log.write_buffer().flush_bytes().saturating_sub(former_bytes);
        }
        self.publish_free_bytes(registry);

        let generation = generation_bytes(self.log_bytes);
        if position.written_bytes >= self.reviewed_at + generation / REVIEWS_PER_GENERATION {
            self.reviewed_at = position.written_bytes;
            self.count_reserved_bytes();
            self.announce_flushes(generation, notify);
        }
        if position.written_bytes >= self.recycled_at + generation / 2 {
            self.recycled_at = position.written_bytes;
            self.recycle_journal(generation, notify)?;
        }
        Ok(())
    }

    /// Gives the nodes with an old write buffer the chance to take a checkpoint before the flush.
    fn announce_flushes(&mut self, generation: u64, notify: Notify<'_>) {
        for (&shard, log) in &mut self.logs {
            let stagger = u64::from(shard) % REVIEWS_PER_GENERATION * (generation / REVIEWS_PER_GENERATION);
            if write_buffer_age(log, self.last_commit) >= generation + stagger && log.announce_flush() {
                notify(shard, LogReport::FlushIsNear);
            }
        }
    }

    /// Flushes the write buffers that are 2.5 generations old, and then releases the segments that no write buffer needs.
    fn recycle_journal(&mut self, generation: u64, notify: Notify<'_>) -> Result<(), Failure> {
        let mut lost = Vec::new();
        for (&shard, log) in &mut self.logs {
            if write_buffer_age(log, self.last_commit) >= 5 * generation / 2
                && Rule::OldRecordsAreFlushed.holds()
            {
                match log.flush() {
                    Err(_) if is_missing(log) => lost.push(shard),
                    flushed => flushed?,
                }
            }
        }
        for shard in lost {
            self.give_up(shard, missing(), notify);
        }
        self.write_manifest()
    }

    /// Runs a request of a shard's node, and reports the result to that node.
    pub(crate) fn serve(
        &mut self,
        shard: u16,
        request: LogRequest,
        registry: &ReplicaRegistry,
        notify: Notify<'_>,
    ) -> Result<(), Failure> {
        if self.damaged.contains_key(&shard) {
            return Ok(());
        }
        let log = self.log(shard);
        match request {
            LogRequest::Job(job) => match log.run(job, registry.count()) {
                Ok(done) => notify(shard, LogReport::Done(done)),
                Err(failure @ Failure::Damaged(_)) => self.give_up(shard, failure, notify),
                Err(_) if is_missing(log) => self.give_up(shard, missing(), notify),
                Err(failure) => return Err(failure),
            },
            LogRequest::Examine(message) => {
                let snapshot = SnapshotMeta { index: message.snapshot_index(), ..SnapshotMeta::default() };
                let examined = match snapshot_file::checkpoint(log.dir(), snapshot) {
                    Ok(checkpoint) => Some(Box::new((*message, checkpoint))),
                    Err(failure @ Failure::Format(_)) => return Err(failure),
                    // The leader will send the snapshot again.
                    Err(_) => None,
                };
                notify(shard, LogReport::Examined(examined));
            }
        }
        Ok(())
    }

    /// Does the periodic work. That includes measuring the disk for the nodes, which must not block on it.
    pub(crate) fn tick(&mut self, registry: &ReplicaRegistry, notify: Notify<'_>) -> Result<(), Failure> {
        self.remove_stale_directories();
        self.list_kept(registry);
        self.count_reserved_bytes();
        self.publish_free_bytes(registry);
        if registry.disk().is_full() {
            // The journal stands still, so the write buffers do not age. Only checkpoints can release their reserved space.
            for (&shard, log) in &mut self.logs {
                if log.write_buffer().first_index().is_some() && log.announce_flush() {
                    notify(shard, LogReport::FlushIsNear);
                }
            }
        }
        let own_bytes: u64 = self.logs.values().map(OwnLog::bytes).sum();
        registry.publish_log_bytes(own_bytes + self.journal.usage().kept);
        self.check_files(registry, notify);
        Ok(())
    }

    /// A replica writes to its directory only now and then, so it could acknowledge writes long after that was deleted.
    fn check_files(&mut self, registry: &ReplicaRegistry, notify: Notify<'_>) {
        let mut unchecked = self.logs.range(self.next_file_check..);
        let mut lost = Vec::new();
        for (&shard, log) in unchecked.by_ref().take(FILE_CHECKS_PER_TICK) {
            if is_missing(log) && Rule::DeletedReplicaIsNoticed.holds() {
                // A replica that is being opened or closed belongs to another thread.
                let info = registry.replica(shard);
                lost.extend((info.view().is_some() || info.has_failed()).then_some(shard));
                continue;
            }
            if let Some(index) = log.lost_snapshot() {
                notify(shard, LogReport::SnapshotIsLost(index));
            }
        }
        self.next_file_check = unchecked.next().map_or(0, |(shard, _)| *shard);
        for shard in lost {
            self.give_up(shard, missing(), notify);
        }
    }

    fn count_reserved_bytes(&mut self) {
        self.reserved_bytes = self.logs.values().map(|log| log.write_buffer().flush_bytes()).sum();
    }

    /// Reserves the space for the write buffers, and publishes how much of the disk is free beyond that.
    fn publish_free_bytes(&self, registry: &ReplicaRegistry) {
        self.dir.reserve_bytes(if Rule::WriteBufferKeepsItsRoom.holds() { self.reserved_bytes } else { 0 });
        registry.disk().publish_free_bytes(self.dir.free_bytes().unwrap_or(u64::MAX));
    }

    fn log(&mut self, shard: u16) -> &mut OwnLog<D> {
        self.logs.get_mut(&shard).expect("only a replica that was created runs")
    }

    /// Replaces the journal's manifest: lists the replicas, and releases the commits that no write buffer needs.
    fn write_manifest(&mut self) -> Result<(), Failure> {
        let oldest_commits = self.logs.values().filter_map(|log| log.write_buffer().oldest_commit());
        let index = match oldest_commits.map(|commit| commit.index).min() {
            Some(first_needed) if Rule::JournalIsRecycledLast.holds() => first_needed - 1,
            _ => self.last_commit.index,
        };
        assert!(index >= self.recycled_index, "a write buffer needs commit {}, which is recycled", index + 1);
        assert!(
            index <= self.last_commit.index,
            "commit {index} is recycled before the write buffers have it"
        );
        self.recycled_index = index;
        let mut marks =
            BTreeMap::from_iter(self.logs.iter().map(|(shard, log)| (u32::from(*shard), log.mark())));
        for (shard, log) in &mut self.damaged {
            log.save(&self.dir)?;
            marks.insert(u32::from(*shard), log.mark());
        }
        let replicas = Replicas {
            member: self.member.0,
            marks,
            deleted: self.deleted.clone(),
            adopted: self.adopted.clone(),
            deleting: self.deleting.clone(),
        };
        let keep_nothing = Keep { from: u64::MAX, bytes_min: 0, bytes_max: 0 };
        let base = JournalBase { index, replicas: replicas.clone() };
        self.journal.run(Job::Truncate(Box::new(base), keep_nothing))?;
        self.keys.publish(replicas);
        Ok(())
    }
}

fn is_missing<D: Dir>(log: &OwnLog<D>) -> bool {
    matches!(log.dir().has(manifest::NAME), Ok(false))
}

fn missing() -> Failure {
    Failure::Damaged(format!("{} is missing", manifest::NAME))
}

/// The bytes that the journal has written since the oldest commit that the write buffer needs, or 0 for an empty write buffer.
fn write_buffer_age<D: Dir>(log: &OwnLog<D>, last_commit: CommitPosition) -> u64 {
    log.write_buffer().oldest_commit().map_or(0, |oldest| last_commit.written_bytes - oldest.written_bytes)
}

#[cfg(test)]
mod tests;
