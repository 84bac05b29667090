//! The own log of one replica: its files, and the [`WriteBuffer`] of records that have not reached them yet.
//!
//! A checkpoint replaces only the manifest, and drops the entries before it from the write buffer. So the segments may have a gap
//! before the checkpoint, and may end before the checkpoint. [`logs`](super::logs) decides when a write buffer is flushed.

use std::mem;
use std::sync::Arc;

use bytes::Bytes;

use super::damaged_log::Unfiled;
use super::journal::{CommitPosition, LogMark, ShardRecord};
use super::names::{directory_name, inside};
use super::write_buffer::WriteBuffer;
use crate::apply::applier::Applier;
use crate::cluster::open::{create_log, replay};
use crate::disk::Dir;
use crate::group::raft_state::StartLog;
use crate::limits::limits;
use crate::rules::Rule;
use crate::snapshot::base::MemberBase;
use crate::snapshot::snapshot_file;
use crate::wal::entries::Entries;
use crate::wal::manifest::{self, Base as _, Manifest};
use crate::wal::record::{HardState, Record, StoredEntry};
use crate::wal::scan::{later, scan};
use crate::wal::segments::{Done, Job, Keep, Segments};
use crate::wal::writer::Writer;
use crate::wire::ids::ReplicaId;
use crate::{Failure, Sharded};

/// The maximum `log_bytes` of an own log, whose segments have an eighth of it. Segments are small because every
/// shard keeps its last one.
const LOG_BYTES_MAX: u64 = 2 << 20;

/// When all shards read entries for one follower, they return about this many chunks together.
const FETCHED_CHUNKS_MAX: u64 = 64;

pub(super) fn own_log_bytes(log_bytes: u64) -> u64 {
    log_bytes.min(LOG_BYTES_MAX)
}

pub(super) struct OwnLog<D: Dir> {
    dir: D,
    replica: ReplicaId,
    writer: Writer<D, MemberBase>,
    checkpoint: CheckpointInfo,
    write_buffer: WriteBuffer,
    /// True if the node has been told that the write buffer will be flushed soon. A flush, a checkpoint or a
    /// received snapshot resets it.
    is_flush_announced: bool,
}

/// The checkpoint in the manifest of an own log.
#[derive(Clone, Copy)]
struct CheckpointInfo {
    index: u64,
    has_snapshot_file: bool,
}

impl CheckpointInfo {
    const fn of(base: &MemberBase) -> Self {
        Self {
            index: base.checkpoint.snapshot.index,
            has_snapshot_file: base.checkpoint.file_bytes.is_some(),
        }
    }
}

/// The records of one replica that a start has read from the journal.
#[derive(Default)]
pub(super) struct ReplayedRecords {
    /// The last snapshot that the replica has received. It makes all earlier records obsolete.
    installed: Option<Manifest<MemberBase>>,
    write_buffer: WriteBuffer,
}

impl ReplayedRecords {
    pub(super) fn of(records: &[ShardRecord]) -> Self {
        let mut replayed = Self::default();
        for record in records {
            replayed.add(record.clone());
        }
        replayed
    }

    /// Returns the last snapshot that was received, and all later records as one.
    pub(super) fn into_parts(mut self) -> (Option<Manifest<MemberBase>>, Option<Record>) {
        (self.installed, self.write_buffer.take())
    }

    pub(super) fn add(&mut self, ShardRecord { record, installed, .. }: ShardRecord) {
        if let Some(base) = installed.filter(|_| Rule::InstallIsReplayed.holds()) {
            *self = Self { installed: Some(Manifest::new(*base, record.hard_state)), ..Self::default() };
        }
        // The start flushes this write buffer at once, so the position of its commits does not matter.
        self.write_buffer.add(CommitPosition::default(), record);
    }
}

/// A replica whose own log is complete, and whose state machine has not been opened yet.
pub(crate) struct UnopenedReplica<D> {
    pub(crate) shard: u16,
    pub(crate) dir: D,
    segments: Arc<Segments<D, MemberBase>>,
    manifest: Manifest<MemberBase>,
    entries: Entries,
}

impl<D: Dir> UnopenedReplica<D> {
    pub(crate) const fn replica(&self) -> ReplicaId {
        ReplicaId(self.manifest.base.identity.id)
    }

    /// True if the replica has a snapshot file, which its state may have to restore.
    pub(crate) const fn has_snapshot(&self) -> bool {
        self.manifest.base.checkpoint.file_bytes.is_some()
    }

    /// Restores the state, and applies the entries that are known to be committed.
    pub(crate) fn resume<S: Sharded>(
        self,
        state: S,
        app_version: u16,
        logger: slog::Logger,
    ) -> Result<(StartLog, Applier<S>), Failure> {
        let shards = self.manifest.base.identity.shards as u16;
        let applier = Applier::new(state, 0, app_version, logger).of_shard(self.shard, shards);
        let name = directory_name(self.shard, self.replica());
        replay(&self.dir, &self.segments, self.manifest, self.entries, applier)
            .map_err(|failure| inside(&name, failure))
    }
}

impl<D: Dir> OwnLog<D> {
    pub(super) fn create(
        shard: u16,
        dir: D,
        log_bytes: u64,
        base: MemberBase,
    ) -> Result<(Self, UnopenedReplica<D>), Failure> {
        let (index, term) = base.last_entry();
        let (writer, manifest) = create_log(&dir, own_log_bytes(log_bytes), base)?;
        Ok(Self::new(shard, dir, writer, manifest, Entries::after(index, term)))
    }

    /// Opens the files, checks them against the `mark` in the journal's manifest, and appends the records from the journal.
    ///
    /// The journal's records may repeat what the files already have, so a crash during a start does no harm: committed entries
    /// are skipped, the other entries replace those with the same indexes, and the later of the two hard states wins.
    pub(super) fn open(
        shard: u16,
        dir: D,
        log_bytes: u64,
        mark: LogMark,
        ReplayedRecords { installed, mut write_buffer }: ReplayedRecords,
    ) -> Result<(Self, UnopenedReplica<D>), Failure> {
        let log_bytes = own_log_bytes(log_bytes);
        let log = scan::<MemberBase>(&dir, log_bytes)?;
        let log = log.ok_or_else(|| Failure::Damaged(format!("{} is missing", manifest::NAME)))?;
        let identity = &log.manifest.base.identity;
        if (identity.shard, identity.id) != (Some(shard.into()), mark.replica) {
            return Err(Failure::Damaged("the log is that of another replica".to_owned()));
        }
        let (mut writer, mut manifest, mut entries) = log.open(&dir, log_bytes)?;
        let end = writer.end();
        let (checkpoint, _) = manifest.base.last_entry();
        let is_short =
            (end.segment, end.offset) < (mark.segment, mark.offset) || checkpoint < mark.checkpoint;
        if is_short && Rule::OwnLogIsChecked.holds() {
            return Err(Failure::Damaged("the log has lost its end".to_owned()));
        }
        if let Some(installed) = installed.filter(|it| it.base.last_entry().0 > checkpoint) {
            let (index, term) = installed.base.last_entry();
            manifest = installed;
            entries = Entries::after(index, term);
            writer.install(manifest.clone())?;
            writer.remove_old_files()?;
        }
        // The files have all entries up to their commit index, and committed entries are never replaced.
        write_buffer.drop_before(manifest.hard_state.commit + 1);
        if let Some(mut record) = write_buffer.take() {
            let last = record.entries.last().map_or_else(|| entries.last(), |entry| entry.index);
            if record.entries.first().is_some_and(|first| first.index > entries.last() + 1)
                || record.hard_state.commit > last
            {
                return Err(Failure::Damaged(
                    "entries are missing between the log and the journal".to_owned(),
                ));
            }
            record.hard_state = later(manifest.hard_state, record.hard_state);
            manifest.hard_state = record.hard_state;
            writer.write(&record)?;
            for entry in &record.entries {
                // An uncommitted entry stays in memory, where its slice would keep a whole commit of the journal alive.
                let stays_in_memory = entry.index > record.hard_state.commit;
                entries.append(if stays_in_memory { copy_of(entry) } else { entry.clone() });
            }
        }
        entries.evict(manifest.hard_state.commit, 0);
        Ok(Self::new(shard, dir, writer, manifest, entries))
    }

    fn new(
        shard: u16,
        dir: D,
        writer: Writer<D, MemberBase>,
        manifest: Manifest<MemberBase>,
        entries: Entries,
    ) -> (Self, UnopenedReplica<D>) {
        let replica = manifest.base.identity.id;
        let checkpoint = CheckpointInfo::of(&manifest.base);
        let unopened = UnopenedReplica {
            shard,
            dir: dir.clone(),
            segments: Arc::clone(&writer.segments),
            manifest,
            entries,
        };
        let log = Self {
            dir,
            replica: ReplicaId(replica),
            writer,
            checkpoint,
            write_buffer: WriteBuffer::default(),
            is_flush_announced: false,
        };
        (log, unopened)
    }

    pub(super) const fn dir(&self) -> &D {
        &self.dir
    }

    pub(super) const fn replica(&self) -> ReplicaId {
        self.replica
    }

    pub(super) const fn write_buffer(&self) -> &WriteBuffer {
        &self.write_buffer
    }

    /// How far the files go, for the journal's manifest.
    pub(super) fn mark(&self) -> LogMark {
        let end = self.writer.end();
        LogMark {
            replica: self.replica.0,
            segment: end.segment,
            offset: end.offset,
            checkpoint: self.checkpoint.index,
        }
    }

    /// The size of the frames in the segments.
    pub(super) fn bytes(&self) -> u64 {
        self.writer.segments.usage().kept
    }

    /// Takes a record that is durable in the journal. A received snapshot goes to the files at once, and all else to the write buffer.
    pub(super) fn add(&mut self, commit: CommitPosition, record: ShardRecord) -> Result<(), Failure> {
        let ShardRecord { replica, record, installed, .. } = record;
        assert_eq!(ReplicaId(replica), self.replica, "an own log gets the record of another replica");
        match installed {
            Some(base) => self.install(*base, record.hard_state)?,
            None => self.write_buffer.add(commit, record),
        }
        Ok(())
    }

    fn install(&mut self, base: MemberBase, hard_state: HardState) -> Result<(), Failure> {
        self.checkpoint = CheckpointInfo::of(&base);
        self.write_buffer = WriteBuffer::default();
        self.is_flush_announced = false;
        self.writer.install(Manifest::new(base, hard_state))
    }

    /// Gives the files up, and returns what they lack.
    pub(super) fn into_unfiled(mut self, shard: u16) -> Unfiled {
        let replica = self.replica;
        let wrap = |record| ShardRecord { shard: shard.into(), replica: replica.0, record, installed: None };
        Unfiled { mark: self.mark(), records: Vec::from_iter(self.write_buffer.take().map(wrap)) }
    }

    /// Notes that a flush is near. Returns true if the node does not know that yet, and must be notified.
    pub(super) const fn announce_flush(&mut self) -> bool {
        !mem::replace(&mut self.is_flush_announced, true)
    }

    /// Appends the write buffer to the files, and fsyncs them. The replica then needs nothing from the journal.
    pub(super) fn flush(&mut self) -> Result<(), Failure> {
        self.is_flush_announced = false;
        let Some(commit) = self.write_buffer.oldest_commit() else { return Ok(()) };
        let record = self.write_buffer.take().expect("the write buffer has a record");
        let written = self.writer.write(&record);
        if written.is_err() {
            // The member may go on without this replica, and must then keep its records.
            self.write_buffer.add(commit, record);
        }
        Ok(written?)
    }

    /// Reads the files, and returns the term and the index of their last entry. Returns `None` if they cannot be read.
    pub(super) fn read_last_entry(&self) -> Option<(u64, u64)> {
        let entries = scan::<MemberBase>(&self.dir, LOG_BYTES_MAX).ok()??.entries;
        Some((entries.term(entries.last())?, entries.last()))
    }

    /// Runs a job of the replica's node. `shards` is the number of shards in the cluster.
    pub(super) fn run(&mut self, job: Job<MemberBase>, shards: u16) -> Result<Done, Failure> {
        match job {
            // A snapshot was installed while the job waited for the journal.
            Job::Truncate(base, _) if base.last_entry().0 < self.checkpoint.index => Ok(Done::Truncated(0)),
            Job::Truncate(base, keep) => self.truncate(base, keep),
            Job::Read { follower, index, chunks } => {
                // All shards may read for this follower at once, so they share the larger reads of a slow disk.
                let chunks = chunks.div_ceil(shards.into());
                let chunk_bytes = limits().chunk_bytes;
                let bytes = (chunks * chunk_bytes).min(FETCHED_CHUNKS_MAX * chunk_bytes / u64::from(shards));
                let entries = match self.write_buffer.entries_from(index) {
                    Some(entries) => first_entries(entries, bytes).to_vec(),
                    // The entries are copied, because they are slices of frames that may be much larger.
                    None => first_entries(&self.writer.segments.read_ahead(index, chunks)?, bytes)
                        .iter()
                        .map(copy_of)
                        .collect(),
                };
                Ok(Done::Read { follower, entries })
            }
            Job::Probe => self.writer.segments.run(job),
        }
    }

    /// Makes a new checkpoint durable, and drops the entries before it that no follower needs.
    fn truncate(&mut self, base: Box<MemberBase>, keep: Keep) -> Result<Done, Failure> {
        // If the write buffer replaces entries in the files, dropping it would leave the stale entries at or before the checkpoint.
        let replaces = self.write_buffer.first_index().is_some_and(|first| first <= self.writer.last_index());
        if replaces && Rule::ReplacementIsFlushed.holds() {
            self.flush()?;
        }
        self.checkpoint = CheckpointInfo::of(&base);
        self.is_flush_announced = false;
        let next = self.checkpoint.index + 1;
        self.write_buffer.drop_before(keep.from.min(next));
        // The files keep no minimum for followers, because the node's memory has the latest entries.
        let done = self.writer.segments.run(Job::Truncate(base, Keep { bytes_min: 0, ..keep }))?;
        // If there is a gap between the files and the write buffer, the log begins after the gap.
        let first = self.write_buffer.first_index().unwrap_or(next);
        Ok(if self.writer.last_index() + 1 < first { Done::Truncated(first) } else { done })
    }

    /// Returns the index of the checkpoint if its snapshot file is gone.
    pub(super) fn lost_snapshot(&self) -> Option<u64> {
        let CheckpointInfo { index, has_snapshot_file } = self.checkpoint;
        let is_lost = has_snapshot_file && matches!(self.dir.has(&snapshot_file::name(index)), Ok(false));
        is_lost.then_some(index)
    }
}

/// Returns the first entries, up to and including the one with which their data reaches `bytes`.
fn first_entries(entries: &[StoredEntry], bytes: u64) -> &[StoredEntry] {
    let mut total = 0;
    for (at, entry) in entries.iter().enumerate() {
        total += entry.data.len() as u64;
        if total >= bytes {
            return &entries[..=at];
        }
    }
    entries
}

fn copy_of(entry: &StoredEntry) -> StoredEntry {
    StoredEntry { data: Bytes::copy_from_slice(&entry.data), ..*entry }
}

#[cfg(test)]
mod tests;
