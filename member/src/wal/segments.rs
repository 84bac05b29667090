//! The segment files of a log, and the background work that no write waits for: reading old entries, and truncation.
//!
//! A segment that is no longer needed is recycled: it is renamed to a later number, and overwritten. Recycling frees no blocks,
//! and an fsync of blocks that are already allocated writes no metadata.

use std::collections::VecDeque;
use std::io;
use std::sync::Mutex;

use super::frame::{FrameHead, FrameReader, Place, Salt};
use super::manifest::{Base, Manifest};
use super::record::{HardState, Record, StoredEntry};
use crate::Failure;
use crate::disk::{Dir, File as _, numbered};
use crate::error::lock;
use crate::limits::limits;
use crate::rules::mutant;

/// The most chunks that are read for the data of one full chunk. With small segments or single writes, a chunk has few entries.
const READ_CHUNKS_MAX: u64 = 8;

/// The most spare segments that wait to be reused. Together they hold a little more than the log between two checkpoints.
const SPARES_MAX: u64 = 12;

/// The file that [`Job::Probe`] writes.
pub(crate) const PROBE: &str = "member.probe";

const PREFIX: &str = "member-";
const EXTENSION: &str = ".wal";

pub(crate) fn name(segment: u64) -> String {
    format!("{PREFIX}{segment:016x}{EXTENSION}")
}

/// Returns the numbers of all segment files in order, spare ones included.
pub(crate) fn numbers(dir: &impl Dir) -> io::Result<Vec<u64>> {
    numbered(dir, PREFIX, EXTENSION, name)
}

pub(super) fn damaged(place: Place) -> Failure {
    Failure::Damaged(format!("{} is damaged at byte {}", name(place.segment), place.offset))
}

pub(super) fn open<D: Dir>(dir: &D, segment: u64, salt: Salt) -> Result<FrameReader<D::File>, Failure> {
    if !dir.has(&name(segment))? {
        return Err(Failure::Damaged(format!("{} is missing", name(segment))));
    }
    let file = dir.open(&name(segment))?;
    Ok(FrameReader { size: file.size()?, file, salt })
}

/// A run of frames in one segment. The frames from `place` on have the entries from `first_index` up to the next chunk.
#[derive(Clone, Copy)]
struct Chunk {
    first_index: u64,
    place: Place,
    /// [`Index::written`] when the chunk began: the bytes of all earlier frames.
    position: u64,
    /// The size that the chunk's segment is durably known to have.
    segment_bytes: u64,
}

/// A sparse index that maps durable entries to their places in the segments.
pub(super) struct Index {
    /// The chunks, ordered by index and by place. A truncation removes the first chunks, and a write that replaces entries
    /// removes the last ones.
    chunks: VecDeque<Chunk>,
    /// The index of the last durable entry, or 0 while no frame has an entry. Only a write that replaces entries lowers it.
    pub(super) last_index: u64,
    /// The index of the base's last entry. If `last_index` is lower, the log continues after a gap, at `base_index + 1` or
    /// earlier.
    base_index: u64,
    /// The hard state of the last frame, or of the manifest if that is later. The term and the commit index never decrease.
    pub(super) hard_state: HardState,
    /// Where the next frame begins. Each frame advances it, from the manifest's first segment on.
    pub(super) end: Place,
    /// The bytes of all frames that were read at the start or written since. No chunk has a higher position.
    written: u64,
}

impl Index {
    pub(super) fn new<B: Base>(manifest: &Manifest<B>) -> Self {
        let end = Place { segment: manifest.first_segment, offset: 0 };
        let (base_index, _) = manifest.base.last_entry();
        Self {
            chunks: VecDeque::new(),
            last_index: 0,
            base_index,
            hard_state: manifest.hard_state,
            end,
            written: 0,
        }
    }

    /// Returns the place for a new record. Panics unless the record continues the log, so that a bug does not become durable.
    pub(super) fn place_for(&self, record: &Record) -> Place {
        let old = self.hard_state;
        let new = record.hard_state;
        let last = self.last_index.max(self.base_index);
        assert!(new.term >= old.term && new.commit >= old.commit, "{new:?} follows {old:?}");
        let first = record.entries.first().map_or(last + 1, |entry| entry.index);
        assert!(first <= last + 1 && record.is_contiguous(), "the entries after {last} have a gap");
        assert!(first > old.commit.min(self.last_index), "entry {first} is committed, and replaced");
        self.end
    }

    /// Indexes a frame that was written or read at `end`, and advances `end`.
    pub(super) fn add(&mut self, head: FrameHead, record: &Record) {
        if let Some((first, last)) = record.entries.first().zip(record.entries.last()) {
            // Entries before a gap cannot be read any more.
            if first.index > self.last_index + 1 {
                self.chunks.clear();
            }
            self.chunks.truncate(self.chunks.partition_point(|chunk| chunk.first_index < first.index));
            let has_room = |chunk: &Chunk| {
                chunk.place.segment == self.end.segment
                    && self.written - chunk.position < limits().chunk_bytes
            };
            if first.index != self.last_index + 1 || !self.chunks.back().is_some_and(has_room) {
                self.chunks.push_back(Chunk {
                    first_index: first.index,
                    place: self.end,
                    position: self.written,
                    segment_bytes: head.segment_bytes,
                });
            }
            self.last_index = last.index;
        }
        self.hard_state = record.hard_state;
        self.end = head.next(self.end);
        self.written += head.frame_bytes();
    }

    /// Returns the position in `chunks` of the chunk with this entry, or of the nearest chunk.
    fn find(&self, index: u64) -> usize {
        self.chunks.partition_point(|chunk| chunk.first_index <= index).saturating_sub(1)
    }

    /// Forgets the chunks of the segments that `keep` does not need, and returns the first remaining chunk.
    fn truncate(&mut self, checkpoint: u64, keep: &Keep) -> Option<Chunk> {
        let position = self.chunks.get(self.find(checkpoint + 1))?.position;
        // The first chunk that begins at most `bytes` before the chunk with the entry after the checkpoint.
        let first_within =
            |bytes| self.chunks.partition_point(|chunk| chunk.position < position.saturating_sub(bytes));
        let earliest = first_within(keep.bytes_max.max(keep.bytes_min));
        let latest = first_within(keep.bytes_min);
        let first = self.find(keep.from).clamp(earliest, latest);
        let segment = self.chunks[first].place.segment;
        self.chunks.drain(..self.chunks.partition_point(|chunk| chunk.place.segment < segment));
        self.chunks.front().copied()
    }
}

/// How much of the log before a checkpoint stays for followers.
pub(crate) struct Keep {
    /// The index of the first entry that a follower needs.
    pub(crate) from: u64,
    /// The bytes that stay even if no follower needs them.
    pub(crate) bytes_min: u64,
    /// The most bytes that stay, even if a follower needs more. `bytes_min` takes precedence.
    pub(crate) bytes_max: u64,
}

/// Work for a thread that does one job at a time, in order.
pub(crate) enum Job<B> {
    /// Replaces the base, and truncates the log before it.
    Truncate(Box<B>, Keep),
    /// Reads about this many chunks of entries, from this index on, for a follower.
    Read { follower: u64, index: u64, chunks: u64 },
    /// Writes and syncs a byte, to learn whether the disk works.
    Probe,
}

/// The result of a [`Job`].
pub(crate) enum Done {
    /// The outcome of the probe. An error is no `Failure`, because a member that has nothing to write need not stop.
    Probed(io::Result<()>),
    /// The log on disk begins with this entry or an earlier one.
    Truncated(u64),
    /// The entries for the follower. The list is empty if they were truncated meanwhile.
    Read { follower: u64, entries: Vec<StoredEntry> },
}

#[derive(Clone, Copy, Default)]
pub(crate) struct Usage {
    /// The bytes of all frames that were read at the start or written since.
    pub(crate) written: u64,
    /// The bytes of the frames that are still in the log.
    pub(crate) kept: u64,
}

/// The state that the writer shares with the thread that runs the jobs.
pub(crate) struct Segments<D, B> {
    pub(super) dir: D,
    pub(super) salt: Salt,
    /// The contents of `member.wal`. A truncation holds this lock during its I/O, so a write never takes it.
    pub(super) manifest: Mutex<Manifest<B>>,
    /// The places of the entries. This lock is never held during I/O.
    pub(super) index: Mutex<Index>,
    /// The next free segment number: no file has this number or a higher one, and the writer has not claimed it. The number is
    /// above the writer's segment, and grows with each new or recycled segment.
    pub(super) next_free: Mutex<u64>,
}

impl<D: Dir, B: Base> Segments<D, B> {
    pub(crate) fn run(&self, job: Job<B>) -> Result<Done, Failure> {
        match job {
            Job::Truncate(base, keep) => Ok(Done::Truncated(self.truncate(*base, &keep)?)),
            Job::Read { follower, index, chunks } => {
                Ok(Done::Read { follower, entries: self.read_ahead(index, chunks)? })
            }
            Job::Probe => Ok(Done::Probed(self.probe())),
        }
    }

    fn probe(&self) -> io::Result<()> {
        let file = if self.dir.has(PROBE)? { self.dir.open(PROBE)? } else { self.dir.create(PROBE)? };
        file.write_at(0, b"\n")?;
        file.sync()
    }

    pub(crate) fn usage(&self) -> Usage {
        let Index { chunks, written, .. } = &*lock(&self.index);
        Usage { written: *written, kept: written - chunks.front().map_or(0, |first| first.position) }
    }

    /// Reads about the data of this many full chunks, from the entry at `index` on. Each job waits for its turn, so with only a
    /// few entries per job a follower would fall further behind.
    pub(crate) fn read_ahead(&self, index: u64, chunks: u64) -> Result<Vec<StoredEntry>, Failure> {
        let mut entries = Vec::new();
        let mut bytes = 0;
        for _ in 0..chunks * READ_CHUNKS_MAX {
            let next = index + entries.len() as u64;
            if bytes >= chunks * limits().chunk_bytes || next > lock(&self.index).last_index {
                break;
            }
            let chunk = self.read(next)?;
            bytes += chunk.iter().map(|entry| entry.data.len() as u64).sum::<u64>();
            entries.extend(chunk);
        }
        Ok(entries)
    }

    /// Reads the entries from `index` to the end of its chunk. Returns none if that entry was truncated.
    fn read(&self, index: u64) -> Result<Vec<StoredEntry>, Failure> {
        let chunk_index = lock(&self.index);
        let at = chunk_index.find(index);
        let Some(chunk) = chunk_index.chunks.get(at).filter(|chunk| chunk.first_index <= index) else {
            return Ok(Vec::new());
        };
        let end = chunk_index.chunks.get(at + 1).map_or(chunk_index.last_index + 1, |next| next.first_index);
        let mut place = chunk.place;
        let mut next = chunk.first_index;
        drop(chunk_index);
        let segment = open(&self.dir, place.segment, self.salt)?;
        let mut entries = Vec::new();
        while next < end {
            let (head, record) = segment.frame(place)?.ok_or_else(|| damaged(place))?;
            next += record.entries.len() as u64;
            entries.extend(record.entries.into_iter().filter(|entry| (index..end).contains(&entry.index)));
            place = head.next(place);
        }
        Ok(entries)
    }

    /// Reads the durable entries in `first..end`, one chunk at a time.
    pub(crate) fn read_all(
        &self,
        mut first: u64,
        end: u64,
    ) -> impl Iterator<Item = Result<Vec<StoredEntry>, Failure>> {
        std::iter::from_fn(move || {
            if first >= end {
                return None;
            }
            let mut chunk = self.read(first);
            if let Ok(entries) = &mut chunk {
                entries.truncate((end - first) as usize);
                assert_eq!(entries.first().map(|entry| entry.index), Some(first), "the log has a gap");
            }
            first = chunk.as_ref().map_or(end, |entries| first + entries.len() as u64);
            Some(chunk)
        })
    }

    /// Stores the new base in the manifest, and then recycles the old segments. Returns the index of the first entry that stays.
    fn truncate(&self, base: B, keep: &Keep) -> io::Result<u64> {
        let mut manifest = lock(&self.manifest);
        assert!(base.last_entry().0 >= manifest.base.last_entry().0, "the base goes back");
        let mut index = lock(&self.index);
        let first = index.truncate(base.last_entry().0, keep);
        index.base_index = base.last_entry().0;
        manifest.hard_state = index.hard_state;
        drop(index);
        if let Some(chunk) = first {
            assert!(chunk.place.segment >= manifest.first_segment, "the first segment goes back");
            manifest.first_segment = chunk.place.segment;
            manifest.first_segment_bytes = chunk.segment_bytes;
        }
        manifest.base = base;
        mutant!(OldFilesGoLast, { self.remove_old_files(&manifest)? });
        manifest.write(&self.dir)?;
        self.remove_old_files(&manifest)?;
        Ok(first.map_or(0, |chunk| chunk.first_index))
    }

    /// Recycles or removes the segments before the manifest's first segment, and removes the old files of the log's owner.
    pub(super) fn remove_old_files(&self, manifest: &Manifest<B>) -> io::Result<()> {
        for old in numbers(&self.dir)?.into_iter().take_while(|old| *old < manifest.first_segment) {
            let current = lock(&self.index).end.segment;
            assert!(old < current, "segment {old} is given up, but the log ends in segment {current}");
            let mut next_free = lock(&self.next_free);
            if *next_free - current > SPARES_MAX || manifest.base.is_written_seldom() {
                drop(next_free);
                self.dir.remove(&name(old))?;
            } else {
                self.dir.rename(&name(old), &name(*next_free))?;
                *next_free += 1;
            }
        }
        manifest.base.remove_old_files(&self.dir)
    }
}
