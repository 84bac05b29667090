//! The log of one replica: its files, and the records that have not reached them yet.
//!
//! A checkpoint replaces only the manifest, and drops the entries before it from the backlog. So the files may have a gap before the
//! checkpoint, and end before it.

use std::sync::Arc;

use bytes::Bytes;

use super::backlog::Backlog;
use super::journal::{LogMark, ShardRecord, Stamp};
use super::names::{directory_name, inside};
use crate::apply::applier::Applier;
use crate::apply::clients::Clients;
use crate::cluster::open::{create_log, replay};
use crate::disk::Dir;
use crate::group::raft_state::StartLog;
use crate::limits::limits;
use crate::rules::Rule;
use crate::snapshot::base::MemberBase;
use crate::snapshot::snapshot_file;
use crate::wal::entries::Entries;
use crate::wal::manifest::{self, Base as _, Manifest};
use crate::wal::record::{HardState, StoredEntry};
use crate::wal::scan::{later, scan};
use crate::wal::segments::{Done, Job, Keep, Segments};
use crate::wal::writer::Writer;
use crate::{Failure, StateMachine};

/// An own log has segments of an eighth of this at most, because each of many shards keeps its last one.
const LOG_BYTES_MAX: u64 = 2 << 20;

/// The reads of all shards for one follower return about so many chunks together.
const FETCHED_CHUNKS_MAX: u64 = 64;

pub(super) fn own_log_bytes(log_bytes: u64) -> u64 {
    log_bytes.min(LOG_BYTES_MAX)
}

pub(super) struct OwnLog<D: Dir> {
    pub(super) dir: D,
    replica: u64,
    writer: Writer<D, MemberBase>,
    /// The index of the checkpoint in the manifest, and whether it has a snapshot file.
    checkpoint: (u64, bool),
    pub(super) backlog: Backlog,
    /// The node knows that the oldest records of the backlog will be flushed soon.
    pub(super) is_advised: bool,
}

/// What the journal has of one replica at a start.
#[derive(Default)]
pub(super) struct Journaled {
    installed: Option<Manifest<MemberBase>>,
    backlog: Backlog,
}

impl Journaled {
    pub(super) fn add(&mut self, ShardRecord { record, installed, .. }: ShardRecord) {
        if let Some(base) = installed.filter(|_| Rule::InstallIsReplayed.holds()) {
            *self = Self { installed: Some(Manifest::new(*base, record.hard_state)), ..Self::default() };
        }
        self.backlog.add(Stamp::default(), record);
    }
}

/// A replica whose log is whole, and whose state machine has not been opened.
pub(crate) struct UnopenedReplica<D> {
    pub(crate) shard: u16,
    pub(crate) dir: D,
    segments: Arc<Segments<D, MemberBase>>,
    manifest: Manifest<MemberBase>,
    entries: Entries,
}

impl<D: Dir> UnopenedReplica<D> {
    pub(crate) const fn replica(&self) -> u64 {
        self.manifest.base.identity.id
    }

    /// Restores the state, and applies the entries that are known to be committed.
    pub(crate) fn resume<S: StateMachine>(
        self,
        state: S,
        logger: slog::Logger,
    ) -> Result<(StartLog, Applier<S>), Failure> {
        let mut applier = Applier::new(state, 0, logger);
        applier.clients = Clients::of_shard(self.manifest.base.identity.shards as usize);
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

    /// Adds what the journal has. That may repeat what the files have, from any earlier time on.
    pub(super) fn open(
        shard: u16,
        dir: D,
        log_bytes: u64,
        mark: LogMark,
        Journaled { installed, mut backlog }: Journaled,
    ) -> Result<(Self, UnopenedReplica<D>), Failure> {
        let log_bytes = own_log_bytes(log_bytes);
        let log = scan::<MemberBase>(&dir, log_bytes)?;
        let log = log.ok_or_else(|| Failure::Damaged(format!("{} is missing", manifest::NAME)))?;
        let identity = &log.manifest.base.identity;
        if (identity.shard, identity.id) != (Some(shard.into()), mark.replica) {
            return Err(Failure::Damaged("the log is that of another replica".to_owned()));
        }
        let (mut writer, mut manifest, mut entries) = log.open(&dir, log_bytes)?;
        let (end, checkpoint) = (writer.end(), manifest.base.last_entry().0);
        let is_short =
            (end.segment, end.offset) < (mark.segment, mark.offset) || checkpoint < mark.checkpoint;
        if is_short && Rule::OwnLogIsChecked.holds() {
            return Err(Failure::Damaged("the log has lost its end".to_owned()));
        }
        if let Some(installed) = installed.filter(|it| it.base.last_entry().0 > checkpoint) {
            let (index, term) = installed.base.last_entry();
            (manifest, entries) = (installed, Entries::after(index, term));
            writer.install(manifest.clone())?;
            writer.remove_old_files()?;
        }
        backlog.drop_before(manifest.hard_state.commit + 1);
        if let Some(mut record) = backlog.take() {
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
            // They are slices of whole commits.
            let is_kept = |entry: &StoredEntry| entry.index > record.hard_state.commit;
            record
                .entries
                .iter()
                .for_each(|it| entries.append(if is_kept(it) { copy_of(it) } else { it.clone() }));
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
        let (replica, checkpoint) = (manifest.base.identity.id, checkpoint_of(&manifest.base));
        let unopened = UnopenedReplica {
            shard,
            dir: dir.clone(),
            segments: Arc::clone(&writer.segments),
            manifest,
            entries,
        };
        (Self { dir, replica, writer, checkpoint, backlog: Backlog::default(), is_advised: false }, unopened)
    }

    pub(super) fn mark(&self) -> LogMark {
        let end = self.writer.end();
        LogMark {
            replica: self.replica,
            segment: end.segment,
            offset: end.offset,
            checkpoint: self.checkpoint.0,
        }
    }

    pub(super) fn bytes(&self) -> u64 {
        self.writer.segments.usage().kept
    }

    pub(super) fn add(
        &mut self,
        stamp: Stamp,
        ShardRecord { record, installed, .. }: ShardRecord,
    ) -> Result<(), Failure> {
        match installed {
            Some(base) => self.install(*base, record.hard_state)?,
            None => self.backlog.add(stamp, record),
        }
        Ok(())
    }

    fn install(&mut self, base: MemberBase, hard_state: HardState) -> Result<(), Failure> {
        (self.checkpoint, self.backlog, self.is_advised) = (checkpoint_of(&base), Backlog::default(), false);
        self.writer.install(Manifest::new(base, hard_state))
    }

    pub(super) fn flush(&mut self) -> Result<(), Failure> {
        self.is_advised = false;
        Ok(self.backlog.take().map_or(Ok(()), |record| self.writer.write(&record))?)
    }

    /// The term and the index of the last entry in the files, which are read for that.
    pub(super) fn read_last_entry(&self) -> Option<(u64, u64)> {
        let entries = scan::<MemberBase>(&self.dir, LOG_BYTES_MAX).ok()??.entries;
        Some((entries.term(entries.last())?, entries.last()))
    }

    /// Does a job of a node whose process has so many shards.
    pub(super) fn run(&mut self, job: Job<MemberBase>, shards: u16) -> Result<Done, Failure> {
        match job {
            // A snapshot was installed while the job waited for the journal.
            Job::Truncate(base, _) if base.last_entry().0 < self.checkpoint.0 => Ok(Done::Truncated(0)),
            Job::Truncate(base, keep) => self.truncate(base, keep),
            Job::Read { follower, index } => {
                let chunk_bytes = limits().chunk_bytes;
                let bytes = chunk_bytes.min(FETCHED_CHUNKS_MAX * chunk_bytes / u64::from(shards));
                let entries = match self.backlog.entries_from(index) {
                    Some(entries) => within(entries, bytes).to_vec(),
                    // They are slices of frames that may be much larger.
                    None => {
                        within(&self.writer.segments.read_ahead(index)?, bytes).iter().map(copy_of).collect()
                    }
                };
                Ok(Done::Read { follower, entries })
            }
            Job::Probe => self.writer.segments.run(job),
        }
    }

    fn truncate(&mut self, base: Box<MemberBase>, keep: Keep) -> Result<Done, Failure> {
        // The files must not have another entry at the checkpoint's index, or before it.
        let replaces = self.backlog.first_index().is_some_and(|first| first <= self.writer.last_index());
        if replaces && Rule::ReplacementIsFlushed.holds() {
            self.flush()?;
        }
        (self.checkpoint, self.is_advised) = (checkpoint_of(&base), false);
        let next = self.checkpoint.0 + 1;
        self.backlog.drop_before(keep.from.min(next));
        // The entries in the node's memory are the least that is kept for followers.
        let done = self.writer.segments.run(Job::Truncate(base, Keep { bytes_min: 0, ..keep }))?;
        let first = self.backlog.first_index().unwrap_or(next);
        Ok(if self.writer.last_index() + 1 < first { Done::Truncated(first) } else { done })
    }

    /// Returns the index of the checkpoint, if its snapshot file is gone.
    pub(super) fn lost_snapshot(&self) -> Option<u64> {
        let (index, has_file) = self.checkpoint;
        (has_file && self.dir.has(&snapshot_file::name(index)).is_ok_and(|has| !has)).then_some(index)
    }
}

const fn checkpoint_of(base: &MemberBase) -> (u64, bool) {
    (base.checkpoint.snapshot.index, base.checkpoint.file_bytes.is_some())
}

/// The first entries, up to the one that reaches this size.
fn within(entries: &[StoredEntry], bytes: u64) -> &[StoredEntry] {
    let mut total = 0;
    let last = entries.iter().position(|entry| {
        total += entry.data.len() as u64;
        total >= bytes
    });
    last.map_or(entries, |last| &entries[..=last])
}

fn copy_of(entry: &StoredEntry) -> StoredEntry {
    StoredEntry { data: Bytes::copy_from_slice(&entry.data), ..*entry }
}
