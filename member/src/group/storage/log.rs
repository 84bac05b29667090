//! The log as raft-rs reads it. It never waits for the disk: entries that are not in memory are "temporarily unavailable"
//! until the node has fetched them.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};

use prost::Message as _;
use raft::eraftpb::{self, ConfState, Entry};
use raft::{GetEntriesContext, RaftState, Storage, StorageError};

use crate::rules::Rule;
use crate::snapshot::base::MemberBase;
use crate::snapshot::checkpoint::{Checkpoint, SnapshotMeta};
use crate::wal::entries::Entries;
use crate::wal::manifest::Manifest;
use crate::wal::record::{HardState, Record, StateMarks, StoredEntry};

pub(crate) struct Log {
    /// The hard state of the last record that `append` has returned, durable or not. Only the commit index may be later.
    hard_state: HardState,
    pub(crate) entries: Entries,
    /// The last checkpoint. Its index never decreases, and lies between the entry before the log's first and the commit index.
    snapshot: SnapshotMeta,
    /// The size of the checkpoint's snapshot file. `None` if the checkpoint has no file, or the file was lost.
    file_bytes: Option<u64>,
    /// The members after the entry from which raft starts.
    initial_members: ConfState,
    fetched: BTreeMap<u64, Fetched>,
    /// True if raft-rs has asked for a snapshot since the node last looked, and there was no file that lists the
    /// receiver as a member.
    is_snapshot_wanted: Cell<bool>,
    /// The members that get no snapshot for now, because their last transfer has failed or this shard has no permit.
    withheld: BTreeSet<u64>,
    /// True while the state is known to differ from that of the other replicas, so that no member may copy it.
    is_different: bool,
}

/// The old entries that were read for one follower.
#[derive(Default)]
struct Fetched {
    /// This is empty during a read.
    last: Vec<StoredEntry>,
    /// The entries of the read before, if they were kept because the follower may still reject them.
    former: Vec<StoredEntry>,
}

impl Fetched {
    const fn is_being_read(&self) -> bool {
        self.last.is_empty()
    }

    fn entries_from(&self, index: u64) -> Option<&[StoredEntry]> {
        from_index(&self.last, index).or_else(|| from_index(&self.former, index))
    }
}

impl Log {
    pub(crate) fn new(manifest: Manifest<MemberBase>, entries: Entries, initial_members: ConfState) -> Self {
        Self {
            hard_state: manifest.hard_state,
            entries,
            snapshot: manifest.base.checkpoint.snapshot,
            file_bytes: manifest.base.checkpoint.file_bytes,
            initial_members,
            fetched: BTreeMap::new(),
            is_snapshot_wanted: Cell::new(false),
            withheld: BTreeSet::new(),
            is_different: false,
        }
    }

    /// Appends entries and updates the hard state in memory. Returns the record that makes the change durable.
    pub(crate) fn append(&mut self, entries: &[Entry], state: Option<&eraftpb::HardState>) -> Record {
        let entries: Vec<_> = entries.iter().map(StoredEntry::from_raft).collect();
        for entry in &entries {
            assert!(entry.index > self.hard_state.commit, "entry {} is committed, and replaced", entry.index);
            self.entries.append(entry.clone());
        }
        if let Some(state) = state {
            self.set_vote(state);
            self.commit_to(state.commit);
        }
        Record { hard_state: self.hard_state, entries }
    }

    /// Replaces all entries by a received snapshot.
    pub(crate) fn install(&mut self, checkpoint: &Checkpoint, state: Option<&eraftpb::HardState>) {
        let SnapshotMeta { index, term, .. } = checkpoint.snapshot;
        assert!(index >= self.hard_state.commit, "a snapshot drops committed entries");
        if let Some(state) = state {
            self.set_vote(state);
        }
        self.entries = Entries::after(index, term);
        self.set_checkpoint(checkpoint);
    }

    pub(crate) fn set_checkpoint(&mut self, checkpoint: &Checkpoint) {
        assert!(checkpoint.snapshot.index >= self.snapshot.index, "a checkpoint replaces a later one");
        self.commit_to(checkpoint.snapshot.index);
        self.snapshot = checkpoint.snapshot.clone();
        self.file_bytes = checkpoint.file_bytes;
    }

    /// The commit index is persisted with the next record.
    pub(crate) fn commit_to(&mut self, index: u64) {
        assert!(index <= self.entries.last(), "entry {index} is committed, and not in the log");
        self.hard_state.commit = self.hard_state.commit.max(index);
    }

    fn set_vote(&mut self, state: &eraftpb::HardState) {
        let HardState { term, vote, .. } = self.hard_state;
        assert!(state.term >= term, "the term goes back from {term} to {}", state.term);
        assert!(
            state.term > term || vote == raft::INVALID_ID || vote == state.vote,
            "two votes in term {term}"
        );
        self.hard_state.term = state.term;
        self.hard_state.vote = state.vote;
    }

    pub(crate) const fn snapshot_index(&self) -> u64 {
        self.snapshot.index
    }

    pub(crate) const fn file_bytes(&self) -> Option<u64> {
        self.file_bytes
    }

    pub(crate) const fn hard_state(&self) -> HardState {
        self.hard_state
    }

    /// Forgets the snapshot file at this index. Returns true if the last checkpoint had that file until now.
    pub(crate) fn lose_file(&mut self, index: u64) -> bool {
        index == self.snapshot.index
            && Rule::LostSnapshotIsReplaced.holds()
            && self.file_bytes.take().is_some()
    }

    pub(crate) fn take_snapshot_wanted(&self) -> bool {
        self.is_snapshot_wanted.take()
    }

    pub(crate) fn withhold_snapshots(&mut self, from: impl Iterator<Item = u64>) {
        self.withheld = from.collect();
    }

    pub(crate) const fn is_different(&self) -> bool {
        self.is_different
    }

    pub(crate) const fn set_different(&mut self, is_different: bool) {
        self.is_different = is_different;
    }

    /// The marks are persisted with the next record. Returns true if they have changed.
    pub(crate) fn set_marks(&mut self, marks: StateMarks) -> bool {
        let is_news = marks.revision > self.hard_state.marks.unwrap_or_default().revision;
        if is_news {
            self.hard_state.marks = Some(marks);
        }
        is_news
    }

    pub(crate) fn is_fetching(&self) -> bool {
        self.fetched.values().any(Fetched::is_being_read)
    }

    pub(crate) fn has_fetched(&self, follower: u64, index: u64) -> bool {
        self.fetched.get(&follower).is_some_and(|fetched| fetched.entries_from(index).is_some())
    }

    /// Keeps the fetched chunks of these followers and the chunks that are being read, and drops all others.
    pub(crate) fn keep_fetched(&mut self, followers: &[u64]) {
        self.fetched.retain(|id, fetched| fetched.is_being_read() || followers.contains(id));
    }

    /// Returns false if entries are being read for this follower already.
    pub(crate) fn begin_fetch(&mut self, follower: u64) -> bool {
        if self.fetched.get(&follower).is_some_and(Fetched::is_being_read) {
            return false;
        }
        let fetched = self.fetched.entry(follower).or_default();
        fetched.former = std::mem::take(&mut fetched.last);
        true
    }

    /// Keeps the committed entries of a chunk: the others may have been replaced since they were read. Returns
    /// true if any are left.
    pub(crate) fn finish_fetch(&mut self, follower: u64, mut entries: Vec<StoredEntry>) -> bool {
        let is_committed = |entry: &&StoredEntry| {
            self.entries.term(entry.index).is_none_or(|term| term == entry.term)
                && entry.index <= self.hard_state.commit
        };
        entries.truncate(entries.iter().take_while(is_committed).count());
        if entries.is_empty() {
            self.fetched.remove(&follower);
            return false;
        }
        self.fetched.entry(follower).or_default().last = entries;
        true
    }
}

/// The entries of a chunk from `index` on, if it has that entry.
fn from_index(chunk: &[StoredEntry], index: u64) -> Option<&[StoredEntry]> {
    let skipped = index.checked_sub(chunk.first()?.index)?;
    chunk.get(usize::try_from(skipped).ok()?..).filter(|rest| !rest.is_empty())
}

/// Converts the first entry, and as many more as fit into `bytes`.
fn take_within<'a>(entries: impl Iterator<Item = &'a StoredEntry>, bytes: u64) -> Vec<Entry> {
    let mut total = 0;
    let mut taken = Vec::new();
    for entry in entries {
        let is_first = total == 0;
        total += entry.bytes();
        if !is_first && total > bytes {
            break;
        }
        taken.push(entry.to_raft());
    }
    taken
}

impl Storage for Log {
    fn initial_state(&self) -> raft::Result<RaftState> {
        let HardState { term, vote, commit, .. } = self.hard_state;
        let mut state = eraftpb::HardState::default();
        state.set_term(term);
        state.set_vote(vote);
        state.set_commit(commit);
        Ok(RaftState::new(state, self.initial_members.clone()))
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        max_size: impl Into<Option<u64>>,
        context: GetEntriesContext,
    ) -> raft::Result<Vec<Entry>> {
        let count = high.saturating_sub(low) as usize;
        let bytes = max_size.into().unwrap_or(u64::MAX);
        if low < self.entries.first() {
            Err(StorageError::Compacted.into())
        } else if high > self.entries.last() + 1 {
            Err(StorageError::Unavailable.into())
        } else if low >= self.entries.first_in_memory() {
            Ok(take_within(self.entries.tail_from(low).take(count), bytes))
        } else {
            assert!(context.can_async(), "entry {low} is not applied, and not in memory");
            let chunk = self.fetched.values().find_map(|fetched| fetched.entries_from(low));
            let chunk = chunk.ok_or(StorageError::LogTemporarilyUnavailable)?;
            Ok(take_within(chunk.iter().take(count), bytes))
        }
    }

    fn term(&self, index: u64) -> raft::Result<u64> {
        let missing =
            if index > self.entries.last() { StorageError::Unavailable } else { StorageError::Compacted };
        Ok(self.entries.term(index).ok_or(missing)?)
    }

    fn first_index(&self) -> raft::Result<u64> {
        Ok(self.entries.first())
    }

    fn last_index(&self) -> raft::Result<u64> {
        Ok(self.entries.last())
    }

    /// Every snapshot for another member begins here, whatever the reason for it is. So this is where a state that differs is
    /// kept from being copied.
    ///
    /// A member ignores a snapshot whose membership lacks it. In that case the node takes a newer snapshot, and
    /// raft-rs asks again.
    fn snapshot(&self, _: u64, to: u64) -> raft::Result<eraftpb::Snapshot> {
        let SnapshotMeta { index, term, membership } = &self.snapshot;
        if self.withheld.contains(&to) || self.is_different && Rule::DifferentReplicaIsNoSource.holds() {
            return Err(StorageError::SnapshotTemporarilyUnavailable.into());
        }
        if self.file_bytes.is_none()
            || !membership.members.contains_key(&to) && Rule::SnapshotNamesReceiver.holds()
        {
            self.is_snapshot_wanted.set(true);
            return Err(StorageError::SnapshotTemporarilyUnavailable.into());
        }
        let mut snapshot = eraftpb::Snapshot::default();
        snapshot.set_data(membership.encode_to_vec().into_iter().collect());
        let metadata = snapshot.mut_metadata();
        metadata.set_index(*index);
        metadata.set_term(*term);
        metadata.set_conf_state(membership.conf_state());
        Ok(snapshot)
    }
}
