//! The own logs of all shards, and the recycling of the journal. One thread runs this, and no write waits for it.
//!
//! | a shard's oldest record is, in generations of the journal | then |
//! |---|---|
//! | 1 to 2, by the number of the shard | its node is advised, and makes a checkpoint if that is cheaper than a flush |
//! | 2.5 | its backlog is flushed to its own log, whatever its state machine does |
//!
//! So nothing pins the journal, and an entry that a database has synced in time is never written again. A flush and the replay at a
//! start cannot be refused, so the room for the backlogs is set aside: no snapshot takes it, and the shards take no entries without it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::{io, mem};

use raftring::raftpb::Message;

use super::journal::{Commit, Journal, JournalBase, Replicas, ShardRecord, Stamp, generation_bytes};
use super::names::{STATE, directory_name, inside, replica_of};
use super::own_log::{Journaled, OwnLog, UnopenedReplica};
use super::part::Part;
use super::registry::ReplicaRegistry;
use super::set_aside;
use super::table::Table;
use crate::Failure;
use crate::disk::Dir;
use crate::rules::Rule;
use crate::snapshot::base::MemberBase;
use crate::snapshot::checkpoint::{Checkpoint, SnapshotMeta};
use crate::snapshot::snapshot_file;
use crate::wal::segments::{Done, Job, Keep, Segments};

/// The backlogs are reviewed so often in a generation, and as many groups of shards are advised one after another.
const REVIEWS: u64 = 8;

/// The snapshot files of so many shards are looked for at a tick.
const FILE_CHECKS: usize = 32;

/// What a node asks of its own log.
pub(crate) enum LogRequest {
    Job(Job<MemberBase>),
    /// Reads the head of the file that has come with this MsgSnap.
    Examine(Box<Message>),
}

/// What a node learns from it.
pub(crate) enum LogReport {
    Done(Done),
    /// The checkpoint lacks the term and the members, which the message has. `None` if the file cannot be read.
    Examined(Option<Box<(Message, Checkpoint)>>),
    FlushIsNear,
    SnapshotIsLost(u64),
    /// The replica is gone, and no further report follows.
    Deleted,
}

pub(crate) type Reports<'a> = &'a mut dyn FnMut(u16, LogReport);

pub(crate) struct ShardLogs<D: Dir> {
    dir: D,
    log_bytes: u64,
    journal: Arc<Segments<D, JournalBase>>,
    member: u64,
    logs: BTreeMap<u16, OwnLog<D>>,
    deleted: BTreeMap<u32, u64>,
    /// The directories of deleted replicas that are still there.
    litter: Vec<String>,
    /// The registry may lack a replica that was set aside.
    must_list_set_aside: bool,
    part: Option<Part>,
    /// The last commit, and the journal's position at the last review and at the last recycling.
    last: Stamp,
    reviewed_at: u64,
    recycled_at: u64,
    /// The first shard of the next look for snapshot files.
    next_check: u16,
    /// The room for all backlogs. Each commit raises it, and each review and each tick counts it again.
    room: u64,
}

impl<D: Dir> ShardLogs<D> {
    /// The logs have all that the journal has.
    pub(super) fn new(
        dir: &D,
        log_bytes: u64,
        journal: &Journal<D>,
        Replicas { member, deleted, .. }: Replicas,
        logs: BTreeMap<u16, OwnLog<D>>,
        part: Option<Part>,
    ) -> Result<Self, Failure> {
        let (dir, last, journal) = (dir.clone(), journal.last, journal.segments());
        let (reviewed_at, recycled_at) = (last.position, last.position);
        let is_deleted = |(shard, id): (u16, u64)| deleted.get(&shard.into()).is_some_and(|last| id <= *last);
        let litter =
            dir.names()?.into_iter().filter(|name| replica_of(name).is_some_and(is_deleted)).collect();
        // A crash has interrupted their creation, and the table may have dropped them since.
        let is_unlisted = |(shard, id)| {
            logs.get(&shard).is_none_or(|log| log.mark().replica != id)
                && part.as_ref().is_none_or(|part| !part.has(shard, id))
        };
        for name in dir.names()?.iter().filter(|name| replica_of(name).is_some_and(is_unlisted)) {
            let replica = dir.child(name);
            if !replica.has(STATE)?
                && !set_aside::is_marked(&replica)?
                && Rule::UnlistedReplicaIsRemoved.holds()
            {
                dir.remove_child(name)?;
            }
        }
        let logs = Self {
            dir,
            log_bytes,
            journal,
            member,
            logs,
            deleted,
            litter,
            must_list_set_aside: true,
            part,
            last,
            reviewed_at,
            recycled_at,
            next_check: 0,
            room: 0,
        };
        logs.write_manifest().map(|()| logs)
    }

    /// Creates replicas for the member with this id.
    pub(crate) fn create(
        &mut self,
        member: u64,
        bases: Vec<(u16, MemberBase)>,
    ) -> Result<Vec<UnopenedReplica<D>>, Failure> {
        let mut created = Vec::new();
        for (shard, base) in bases {
            assert!(!self.logs.contains_key(&shard), "shard {shard} has a replica here");
            let dir = self.dir.create_child(&directory_name(shard, base.identity.id))?;
            let (log, unopened) = match self.part.as_ref().filter(|part| part.has(shard, base.identity.id)) {
                Some(part) => {
                    let mark = part.create_log(&dir, self.log_bytes, base)?;
                    OwnLog::open(shard, dir, self.log_bytes, mark, Journaled::default())?
                }
                None => OwnLog::create(shard, dir, self.log_bytes, base)?,
            };
            self.logs.insert(shard, log);
            created.push(unopened);
        }
        self.dir.sync()?;
        self.member = member;
        self.write_manifest().map(|()| created)
    }

    /// Deletes a closed replica, or sets it aside if a recovery has gone on without some of its entries.
    pub(crate) fn delete(&mut self, shard: u16, table: &Table, reports: Reports<'_>) -> Result<(), Failure> {
        let log = self.log(shard);
        if let Some(recovery) = table.row(shard).and_then(|row| row.retiring_recovery(log.mark().replica)) {
            log.flush()?;
            // A log that cannot be read may have any entries.
            let is_covered = log.read_last_entry().is_some_and(|entry| recovery.covers(entry));
            if !is_covered && Rule::LaterReplicaIsSetAside.holds() {
                set_aside::mark(&log.dir, Some(recovery))?;
            }
        }
        self.release(&[shard])?;
        reports(shard, LogReport::Deleted);
        Ok(())
    }

    /// For a member that was removed, and so cannot learn what has become of its shards.
    pub(super) fn set_all_aside(mut self) -> Result<(), Failure> {
        for log in self.logs.values_mut() {
            log.flush()?;
            set_aside::mark(&log.dir, None)?;
        }
        self.release(&Vec::from_iter(self.logs.keys().copied()))
    }

    /// Gives up these replicas. The manifest comes first, because a start refuses a replica that it lists and that is not whole.
    fn release(&mut self, shards: &[u16]) -> Result<(), Failure> {
        for &shard in shards {
            let replica =
                self.logs.remove(&shard).expect("only a replica that was created is closed").mark().replica;
            self.deleted.insert(shard.into(), replica);
            self.litter.push(directory_name(shard, replica));
        }
        self.write_manifest()?;
        self.remove_litter();
        Ok(())
    }

    /// Removes the list of the restored part, and the shards in it that another member has got.
    pub(crate) fn forget_part(&mut self) -> Result<(), Failure> {
        let Some(part) = self.part.take() else { return Ok(()) };
        part.remove(&self.dir, |shard, id| self.logs.get(&shard).is_some_and(|log| log.mark().replica == id))
    }

    /// It fails while a snapshot is still being received there, and is repeated at the next tick.
    fn remove_litter(&mut self) {
        for name in mem::take(&mut self.litter) {
            if self.remove_directory(&name).is_err() && self.dir.has(&name).unwrap_or(true) {
                self.litter.push(name);
            }
        }
    }

    fn remove_directory(&mut self, name: &str) -> io::Result<()> {
        if !set_aside::is_marked(&self.dir.child(name))? {
            return self.dir.remove_child(name);
        }
        self.must_list_set_aside = true;
        set_aside::rename(&self.dir, name)
    }

    /// The directory is listed for as long as it has such replicas, because an operator deletes them while the member runs.
    fn list_set_aside(&mut self, registry: &ReplicaRegistry) {
        if self.must_list_set_aside
            && let Ok(names) = set_aside::list(&self.dir)
        {
            self.must_list_set_aside = !names.is_empty();
            registry.publish_set_aside(names);
        }
    }

    pub(crate) fn dir_of(&self, shard: u16) -> &D {
        &self.logs[&shard].dir
    }

    /// Takes the next commit of the journal.
    pub(crate) fn file(
        &mut self,
        commit: Commit,
        registry: &ReplicaRegistry,
        reports: Reports<'_>,
    ) -> Result<(), Failure> {
        registry.budget().note_filed(commit.records.iter().map(ShardRecord::bytes).sum());
        self.last = commit.stamp;
        for record in commit.records {
            let is_its_own = |log: &&mut OwnLog<D>| log.mark().replica == record.replica;
            let Some(log) = self.logs.get_mut(&(record.shard as u16)).filter(is_its_own) else { continue };
            let before = log.backlog.room();
            log.add(commit.stamp, record)?;
            self.room += log.backlog.room().saturating_sub(before);
        }
        self.measure_room(registry);
        let (generation, now) = (generation_bytes(self.log_bytes), self.last.position);
        let age = |log: &OwnLog<D>| log.backlog.oldest().map_or(0, |oldest| now - oldest.position);
        if now >= self.reviewed_at + generation / REVIEWS {
            self.reviewed_at = now;
            self.count_room();
            for (shard, log) in self.logs.iter_mut().filter(|(_, log)| !log.is_advised) {
                log.is_advised =
                    age(log) >= generation + u64::from(*shard) % REVIEWS * (generation / REVIEWS);
                if log.is_advised {
                    reports(*shard, LogReport::FlushIsNear);
                }
            }
        }
        if now >= self.recycled_at + generation / 2 {
            self.recycled_at = now;
            let is_old =
                |log: &&mut OwnLog<D>| age(log) >= 5 * generation / 2 && Rule::OldRecordsAreFlushed.holds();
            self.logs.values_mut().filter(is_old).try_for_each(OwnLog::flush)?;
            self.write_manifest()?;
        }
        Ok(())
    }

    pub(crate) fn serve(
        &mut self,
        shard: u16,
        request: LogRequest,
        registry: &ReplicaRegistry,
        reports: Reports<'_>,
    ) -> Result<(), Failure> {
        let log = self.log(shard);
        match request {
            LogRequest::Job(job) => {
                let name = |log: &OwnLog<D>| directory_name(shard, log.mark().replica);
                let done = log.run(job, registry.count()).map_err(|failure| inside(&name(log), failure))?;
                reports(shard, LogReport::Done(done));
            }
            LogRequest::Examine(message) => {
                let snapshot = SnapshotMeta { index: message.snapshot_index(), ..SnapshotMeta::default() };
                let examined = match snapshot_file::checkpoint(&log.dir, snapshot) {
                    Ok(checkpoint) => Some(Box::new((*message, checkpoint))),
                    Err(failure @ Failure::Format(_)) => return Err(failure),
                    // The leader sends it again.
                    Err(_) => None,
                };
                reports(shard, LogReport::Examined(examined));
            }
        }
        Ok(())
    }

    /// Measures the disk for the nodes, which must not wait for it.
    pub(crate) fn tick(&mut self, registry: &ReplicaRegistry, reports: Reports<'_>) {
        self.remove_litter();
        self.list_set_aside(registry);
        self.count_room();
        self.measure_room(registry);
        if registry.budget().is_disk_full() {
            // The journal stands still, and only checkpoints can release room.
            for (shard, log) in self.logs.iter_mut().filter(|(_, log)| log.backlog.first_index().is_some()) {
                if !mem::replace(&mut log.is_advised, true) {
                    reports(*shard, LogReport::FlushIsNear);
                }
            }
        }
        let own_bytes: u64 = self.logs.values().map(OwnLog::bytes).sum();
        registry.publish_log_bytes(own_bytes + self.journal.usage().kept);
        let mut unchecked = self.logs.range(self.next_check..);
        for (shard, log) in unchecked.by_ref().take(FILE_CHECKS) {
            log.lost_snapshot()
                .into_iter()
                .for_each(|index| reports(*shard, LogReport::SnapshotIsLost(index)));
        }
        self.next_check = unchecked.next().map_or(0, |(shard, _)| *shard);
    }

    fn count_room(&mut self) {
        self.room = self.logs.values().map(|log| log.backlog.room()).sum();
    }

    fn measure_room(&self, registry: &ReplicaRegistry) {
        self.dir.set_aside(if Rule::BacklogKeepsItsRoom.holds() { self.room } else { 0 });
        registry.budget().free_bytes.store(self.dir.free_bytes().unwrap_or(u64::MAX), Relaxed);
    }

    fn log(&mut self, shard: u16) -> &mut OwnLog<D> {
        self.logs.get_mut(&shard).expect("only a replica that was created runs")
    }

    /// Lists the replicas, and gives up the commits that no backlog needs.
    fn write_manifest(&self) -> Result<(), Failure> {
        let needed =
            self.logs.values().filter_map(|log| log.backlog.oldest()).map(|oldest| oldest.index).min();
        let index =
            needed.filter(|_| Rule::JournalIsRecycledLast.holds()).map_or(self.last.index, |first| first - 1);
        let marks = self.logs.iter().map(|(shard, log)| (u32::from(*shard), log.mark())).collect();
        let base = Box::new(JournalBase {
            index,
            replicas: Replicas { member: self.member, marks, deleted: self.deleted.clone() },
        });
        self.journal.run(Job::Truncate(base, Keep { from: u64::MAX, bytes_min: 0, bytes_max: 0 })).map(drop)
    }
}
