//! Appends to the log. A write is one frame, one `pwrite` and one `fdatasync`, and ends before the next one begins.

use std::io;
use std::sync::{Arc, Mutex};

use super::frame::{self, Place};
use super::manifest::{Base, Manifest};
use super::record::{Record, StoredEntry};
use super::segments::{self, Index, Segments};
use crate::Failure;
use crate::disk::{Dir, File};
use crate::error::lock;
use crate::limits::{Limits, limits};
use crate::rules::Rule;

/// The largest size of a segment. The frame that reaches this size may extend beyond it.
const SEGMENT_BYTES_MAX: u64 = 8 << 20;

/// The most capacity that the frame buffer keeps between two writes.
const BUFFER_BYTES_MAX: usize = 4 << 20;

pub(crate) struct Writer<D: Dir, B> {
    pub(crate) segments: Arc<Segments<D, B>>,
    log_bytes: u64,
    /// The open segment with the end of the log. After a frame that closes the segment, the writer moves to the next one.
    file: Option<D::File>,
    /// [`Base::is_written_seldom`]. Such a log has no `file` between two writes.
    is_written_seldom: bool,
    /// The offset up to which the blocks of `file` are known to be allocated. The offset is at least the end of the log.
    allocated: u64,
    buffer: Vec<u8>,
}

impl<D: Dir, B: Base> Writer<D, B> {
    /// Creates a log with these entries. Writing its manifest atomically replaces the directory's former log.
    pub(crate) fn create(
        dir: &D,
        mut manifest: Manifest<B>,
        chunks: impl IntoIterator<Item = Result<Vec<StoredEntry>, Failure>>,
        log_bytes: u64,
    ) -> Result<Self, Failure> {
        manifest.origin_segment = segments::numbers(dir)?.last().map_or(1, |last| last + 1);
        manifest.first_segment = manifest.origin_segment;
        manifest.first_segment_bytes = segment_bytes(log_bytes);
        let fill = || -> Result<Self, Failure> {
            dir.create(&segments::name(manifest.first_segment))?;
            dir.sync()?;
            let mut writer = Self::at_end(dir, manifest.clone(), Index::new(&manifest), log_bytes)?;
            for entries in chunks {
                writer.write(&Record { hard_state: manifest.hard_state, entries: entries? })?;
            }
            Ok(writer)
        };
        let writer = fill().inspect_err(|_| {
            // The new segments may have filled the disk.
            for segment in segments::numbers(dir).unwrap_or_default() {
                if segment >= manifest.origin_segment {
                    let _ = dir.remove(&segments::name(segment));
                }
            }
        })?;
        manifest.write(dir)?;
        Ok(writer)
    }

    /// Returns a writer that appends at the end of `index`.
    pub(super) fn at_end(dir: &D, manifest: Manifest<B>, index: Index, log_bytes: u64) -> io::Result<Self> {
        let file = dir.open(&segments::name(index.end.segment))?;
        extend(&file, log_bytes)?;
        let allocated = index.end.offset;
        let is_written_seldom = manifest.base.is_written_seldom();
        let segments = Segments {
            dir: dir.clone(),
            salt: manifest.salt(),
            manifest: Mutex::new(manifest),
            index: Mutex::new(index),
            next_free: Mutex::new(segments::numbers(dir)?.last().map_or(0, |last| last + 1)),
        };
        let file = (!is_written_seldom).then_some(file);
        Ok(Self {
            segments: Arc::new(segments),
            log_bytes,
            allocated,
            file,
            is_written_seldom,
            buffer: Vec::new(),
        })
    }

    /// The place of the next frame. The place never goes back, not even when a new log replaces this one.
    pub(crate) fn end(&self) -> Place {
        lock(&self.segments.index).end
    }

    /// The index of the last entry in the segments, or 0 if they have none.
    pub(crate) fn last_index(&self) -> u64 {
        lock(&self.segments.index).last_index
    }

    /// Replaces the log by an empty one after a received snapshot. No job may be under way.
    pub(crate) fn install(&mut self, manifest: Manifest<B>) -> Result<(), Failure> {
        *self = Self::create(&self.segments.dir, manifest, [], self.log_bytes)?;
        Ok(())
    }

    /// Durably replaces the base by one with the same id and the same last entry.
    pub(crate) fn replace_base(&self, base: B) -> io::Result<()> {
        let mut manifest = lock(&self.segments.manifest);
        assert_eq!(base.id(), manifest.base.id(), "the new base is of another owner");
        assert_eq!(base.last_entry(), manifest.base.last_entry(), "the new base ends at another entry");
        manifest.base = base;
        manifest.write(&self.segments.dir)
    }

    /// Removes or recycles what the manifest does not refer to.
    pub(crate) fn remove_old_files(&self) -> io::Result<()> {
        self.segments.remove_old_files(&lock(&self.segments.manifest))
    }

    /// Appends and fsyncs a record, so that it survives a crash. After an error the caller must write nothing more.
    pub(crate) fn write(&mut self, record: &Record) -> io::Result<()> {
        let place = lock(&self.segments.index).place_for(record);
        assert!(
            place.offset.is_multiple_of(frame::alignment()),
            "a frame begins within a durable block: {place:?}"
        );
        let segment_bytes = segment_bytes(self.log_bytes);
        let head = frame::encode(record, place, self.segments.salt, segment_bytes, &mut self.buffer);
        // The next segment is created before a frame refers to it, so a start knows that a missing segment was lost.
        let next = if head.closes_segment { Some(self.claim(place.segment + 1)?) } else { None };
        // A new file is sparse, and an fsync is faster if it allocates no blocks. So zeros after a small frame preallocate blocks
        // for the next frames.
        let Limits { growth_bytes, block_bytes, .. } = limits();
        let is_small = head.frame_bytes() < growth_bytes / 4 && !self.is_written_seldom;
        if is_small && place.offset + head.frame_bytes() > self.allocated && next.is_none() {
            let rest = segment_bytes.next_multiple_of(block_bytes) - place.offset;
            self.buffer.resize(growth_bytes.min(rest) as usize, 0);
        }
        assert!(self.buffer.len() as u64 >= head.frame_bytes(), "a frame is cut off");
        let mut file = match self.file.take() {
            Some(file) => file,
            None => self.segments.dir.open(&segments::name(place.segment))?,
        };
        file.write_at(place.offset, &self.buffer)?;
        if Rule::LogIsSynced.holds() {
            file.sync()?;
        }
        lock(&self.segments.index).add(head, record);
        self.allocated = self.allocated.max(place.offset + self.buffer.len() as u64);
        self.buffer.clear();
        self.buffer.shrink_to(if self.is_written_seldom { 0 } else { BUFFER_BYTES_MAX });
        if let Some((next_file, allocated)) = next {
            file.uncache();
            file = next_file;
            self.allocated = allocated;
        }
        self.file = (!self.is_written_seldom).then_some(file);
        Ok(())
    }

    /// Opens the spare segment with this number, or creates the segment. Also returns how much of it is allocated: a
    /// segment that was recycled before it was full still ends with a hole.
    fn claim(&self, segment: u64) -> io::Result<(D::File, u64)> {
        let Segments { dir, next_free, .. } = &*self.segments;
        let mut next_free = lock(next_free);
        *next_free = (segment + 1).max(*next_free);
        drop(next_free);
        let name = segments::name(segment);
        let file = if dir.has(&name)? { dir.open(&name)? } else { dir.create(&name)? };
        let allocated = file.allocated_bytes()?;
        extend(&file, self.log_bytes)?;
        if Rule::SegmentHasItsName.holds() {
            dir.sync()?;
        }
        Ok((file, allocated))
    }
}

/// Returns the size of a segment with this `Config::log_bytes`.
fn segment_bytes(log_bytes: u64) -> u64 {
    (log_bytes / 8).clamp(limits().segment_bytes_min, SEGMENT_BYTES_MAX)
}

/// Gives a segment its size durably, before a frame states that size.
fn extend(file: &impl File, log_bytes: u64) -> io::Result<()> {
    let needed = segment_bytes(log_bytes);
    if file.size()? < needed {
        file.extend_to(needed)?;
    }
    // After a kill, the size may be only in memory.
    file.sync()
}
