//! Appends to the log. A write is one frame, one `pwrite` and one `fdatasync`, and ends before the next one begins.

use std::io;
use std::sync::{Arc, Mutex};

use super::frame::{self, Place};
use super::manifest::Manifest;
use super::record::{Checkpoint, HardState, Record, StoredEntry};
use super::segments::{self, Index, Segments};
use super::{Dir, File};
use crate::rules::Rule;
use crate::{Failure, lock};

/// A segment has an eighth of `Config::log_bytes`, within these limits, and the frame that reaches that size.
const SEGMENT_BYTES_MIN: u64 = if cfg!(test) { 512 } else { 32 << 10 };
const SEGMENT_BYTES_MAX: u64 = 8 << 20;

/// A new file grows by so many zeros at a time, because a sync is faster if it does not change the size. Frames of a quarter
/// of that gain too little to be written twice.
const GROWTH_BYTES: u64 = if cfg!(test) { 512 } else { 256 << 10 };

/// The buffer for frames keeps so much of its capacity.
const BUFFER_BYTES_MAX: usize = 4 << 20;

pub(crate) struct Writer<D: Dir> {
    pub(crate) segments: Arc<Segments<D>>,
    log_bytes: u64,
    /// The segment with the end of the log, and its size.
    file: D::File,
    size: u64,
    buffer: Vec<u8>,
}

impl<D: Dir> Writer<D> {
    /// Creates a log with these entries, which replaces the directory's log in one step.
    pub(crate) fn create(
        dir: &D,
        mut manifest: Manifest,
        chunks: impl IntoIterator<Item = Result<Vec<StoredEntry>, Failure>>,
        log_bytes: u64,
    ) -> Result<Self, Failure> {
        manifest.generation = segments::numbers(dir)?.last().map_or(1, |last| last + 1);
        manifest.first_segment = manifest.generation;
        dir.create(&segments::name(manifest.first_segment))?;
        dir.sync()?;
        let mut writer = Self::at_end(dir, manifest.clone(), Index::new(&manifest), log_bytes)?;
        for entries in chunks {
            writer.write(&Record { hard_state: manifest.hard_state, entries: entries? })?;
        }
        manifest.write(dir)?;
        Ok(writer)
    }

    /// Continues a log that was read.
    pub(super) fn at_end(dir: &D, manifest: Manifest, index: Index, log_bytes: u64) -> io::Result<Self> {
        let file = dir.open(&segments::name(index.end.segment))?;
        let segments = Segments {
            dir: dir.clone(),
            salt: manifest.salt(),
            manifest: Mutex::new(manifest),
            index: Mutex::new(index),
            unused: Mutex::new(segments::numbers(dir)?.last().map_or(0, |last| last + 1)),
        };
        Ok(Self { segments: Arc::new(segments), log_bytes, size: file.size()?, file, buffer: Vec::new() })
    }

    /// Replaces the log by an empty one after a received snapshot. No job may be under way.
    pub(crate) fn install(&mut self, checkpoint: Checkpoint, hard_state: HardState) -> Result<(), Failure> {
        let manifest = Manifest::new(lock(&self.segments.manifest).identity.clone(), checkpoint, hard_state);
        *self = Self::create(&self.segments.dir, manifest, [], self.log_bytes)?;
        Ok(())
    }

    /// Removes or recycles what the manifest does not refer to.
    pub(crate) fn remove_old_files(&self) -> io::Result<()> {
        self.segments.remove_old_files(&lock(&self.segments.manifest))
    }

    /// Where the next frame begins.
    pub(crate) fn end(&self) -> Place {
        lock(&self.segments.index).end
    }

    /// Returns when the record survives a crash. After an error nothing more may be written.
    pub(crate) fn write(&mut self, record: &Record) -> io::Result<()> {
        let (place, segment_bytes) =
            (self.end(), (self.log_bytes / 8).clamp(SEGMENT_BYTES_MIN, SEGMENT_BYTES_MAX));
        let head = frame::encode(record, place, self.segments.salt, segment_bytes, &mut self.buffer);
        // It exists before a frame refers to it, so a segment that is missing was lost.
        let next = head.closes_segment.then(|| self.claim(place.segment + 1)).transpose()?;
        if place.offset + head.frame_bytes() > self.size
            && head.frame_bytes() < GROWTH_BYTES / 4
            && next.is_none()
        {
            self.buffer.resize(
                GROWTH_BYTES.min(segment_bytes.next_multiple_of(frame::BLOCK_BYTES) - place.offset) as usize,
                0,
            );
        }
        assert!(self.buffer.len() as u64 >= head.frame_bytes(), "a frame is cut off");
        self.file.write_at(place.offset, &self.buffer)?;
        if Rule::LogIsSynced.holds() {
            self.file.sync()?;
        }
        lock(&self.segments.index).add(head, record);
        self.size = self.size.max(place.offset + self.buffer.len() as u64);
        self.buffer.clear();
        self.buffer.shrink_to(BUFFER_BYTES_MAX);
        if let Some(file) = next {
            self.file.uncache();
            self.size = file.size()?;
            self.file = file;
        }
        Ok(())
    }

    /// Opens a spare segment, or creates one.
    fn claim(&self, segment: u64) -> io::Result<D::File> {
        let Segments { dir, unused, .. } = &*self.segments;
        let mut unused = lock(unused);
        *unused = (segment + 1).max(*unused);
        drop(unused);
        let name = segments::name(segment);
        let file = if dir.has(&name)? { dir.open(&name)? } else { dir.create(&name)? };
        if Rule::SegmentHasItsName.holds() {
            dir.sync()?;
        }
        Ok(file)
    }
}
