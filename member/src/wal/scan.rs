//! Reads the log at a start.
//!
//! A crash can tear only the last frame, which the next write overwrites. If any frame has begun after a broken one, the disk has
//! lost acknowledged data, and the log does not open. Neither does a log with a segment that is too short.

use std::ops::{ControlFlow, Range};
use std::sync::Mutex;

use super::entries::{Entries, tail_bytes};
use super::format1;
use super::frame::{Place, alignment};
use super::manifest::{Base, FORMAT, MAGIC, Manifest, NAME, has_shards};
use super::record::{HardState, StoredEntry};
use super::segments::{self, Index, Segments, damaged};
use super::writer::Writer;
use crate::Failure;
use crate::disk::{Dir, File, read_header};
use crate::limits::limits;
use crate::rules::Rule;

/// A log that was read, with its files still unchanged.
pub(crate) struct Scanned<B> {
    /// The manifest, updated to the latest hard state in the log.
    pub(crate) manifest: Manifest<B>,
    /// The terms and the tail of the log. All entries before the tail are committed.
    pub(crate) entries: Entries,
    /// The places of the entries in the segments, or `None` in format 1.
    index: Option<Index>,
    /// The place and the size of the last whole frame.
    pub(crate) last_frame: Option<(Place, u64)>,
}

pub(crate) type Opened<D, B> = (Writer<D, B>, Manifest<B>, Entries);

type Visit<'a> = &'a mut dyn FnMut(&StoredEntry) -> Result<ControlFlow<()>, Failure>;

/// Reads and verifies the log in `dir`, and writes nothing. Returns `None` if the directory has no log.
pub(crate) fn scan<B: Base>(dir: &impl Dir, log_bytes: u64) -> Result<Option<Scanned<B>>, Failure> {
    if !dir.has(NAME)? {
        return Ok(None);
    }
    if has_shards(dir)? {
        let cause = "the directory has shards: open it with `Shards::open`; it cannot be inspected or recovered as a whole";
        return Err(Failure::Layout(cause.to_owned()));
    }
    let file = dir.open(NAME)?;
    let mut bytes = vec![0; file.size()? as usize];
    file.read_at(0, &mut bytes)?;
    let mut scanned = if read_header(NAME, MAGIC, FORMAT, &bytes)? == 1 {
        let (manifest, entries) = format1::read(dir, &bytes.into())?;
        Scanned { manifest, entries, index: None, last_frame: None }
    } else {
        let manifest =
            Manifest::<B>::decode(&bytes).ok_or_else(|| Failure::Damaged(format!("{NAME} is damaged")))?;
        scan_segments(dir, manifest, log_bytes)?
    };
    let Scanned { manifest: Manifest { base, hard_state, .. }, entries, .. } = &mut scanned;
    if base.is_of_later_release() {
        return Err(Failure::Format(NAME.to_owned()));
    }
    let (index, term) = base.last_entry();
    hard_state.commit = hard_state.commit.max(index);
    if hard_state.commit > entries.last() || entries.term(index) != Some(term) {
        return Err(Failure::Damaged(format!("the log of {NAME} lacks committed entries")));
    }
    Ok(Some(scanned))
}

fn scan_segments<B: Base>(
    dir: &impl Dir,
    mut manifest: Manifest<B>,
    log_bytes: u64,
) -> Result<Scanned<B>, Failure> {
    let salt = manifest.salt();
    let (base, base_term) = manifest.base.last_entry();
    let mut index = Index::new(&manifest);
    let mut last_frame = None;
    let mut entries = Entries::after(base, base_term);
    let mut segment = segments::open(dir, index.end.segment, salt)?;
    let mut segment_bytes = manifest.first_segment_bytes;
    while let Some((head, record)) = segment.frame(index.end)? {
        if !record.is_contiguous() {
            return Err(damaged(index.end));
        }
        segment_bytes = head.segment_bytes;
        last_frame = Some((index.end, head.frame_bytes()));
        index.add(head, &record);
        for entry in record.entries {
            replay(&mut entries, entry, base, base_term);
        }
        entries.evict(record.hard_state.commit.max(base), tail_bytes(log_bytes));
        if head.closes_segment {
            segment = segments::open(dir, index.end.segment, salt)?;
        }
    }
    if segment.size < segment_bytes && Rule::SegmentHasItsSize.holds() {
        let name = segments::name(index.end.segment);
        let size = segment.size;
        return Err(Failure::Damaged(format!("{name} is cut short, to {size} of {segment_bytes} bytes")));
    }
    let mut has_later_frame =
        segment.has_head_from(Place { offset: index.end.offset + alignment(), ..index.end })?;
    for later in segments::numbers(dir)?.into_iter().filter(|later| *later > index.end.segment) {
        has_later_frame |=
            segments::open(dir, later, salt)?.has_head_from(Place { segment: later, offset: 0 })?;
    }
    if has_later_frame {
        return Err(damaged(index.end));
    }
    // A damaged last write may have had the entries up to the checkpoint.
    if entries.last() < base {
        entries = Entries::after(base, base_term);
    }
    manifest.hard_state = later(manifest.hard_state, index.hard_state);
    index.hard_state = manifest.hard_state;
    Ok(Scanned { manifest, entries, index: Some(index), last_frame })
}

/// Merges two hard states of one log into the later one. The manifest has the hard state of some durable frame, which is later
/// than the hard state in the segments if the last frame was damaged.
pub(crate) fn later(one: HardState, other: HardState) -> HardState {
    let voted = std::cmp::max_by_key(one, other, |state| (state.term, state.vote != raft::INVALID_ID));
    let marks = std::cmp::max_by_key(one.marks, other.marks, |marks| marks.map(|it| it.revision));
    HardState { commit: one.commit.max(other.commit), start: one.start.max(other.start), marks, ..voted }
}

/// Appends an entry that the scan has read, and begins the log again at a gap. Gaps are legal, because the first segment may
/// begin anywhere before the checkpoint, even with entries that were replaced later.
fn replay(entries: &mut Entries, entry: StoredEntry, base: u64, base_term: u64) {
    if !(entries.first()..=entries.last() + 1).contains(&entry.index) {
        if entry.index != base + 1 {
            // The term of the previous entry is unknown, so the log begins after this entry.
            *entries = Entries::after(entry.index, entry.term);
            return;
        }
        *entries = Entries::after(base, base_term);
    }
    entries.append(entry);
}

impl<B: Base> Scanned<B> {
    pub(crate) const fn is_format_1(&self) -> bool {
        self.index.is_none()
    }

    /// Returns a function that passes the entries of a range to a visitor, until the visitor breaks. The function writes nothing.
    pub(crate) fn into_reader<D: Dir>(
        self,
        dir: &D,
    ) -> impl Fn(Range<u64>, Visit<'_>) -> Result<(), Failure> {
        let Self { manifest, entries, index, .. } = self;
        let segments = index.map(|index| Segments {
            dir: dir.clone(),
            salt: manifest.salt(),
            manifest: Mutex::new(manifest),
            index: Mutex::new(index),
            next_free: Mutex::default(),
        });
        move |range, visit| {
            // In format 1 all entries are in memory.
            let in_memory = entries.first_in_memory().max(range.start);
            let old =
                segments.iter().flat_map(|segments| segments.read_all(range.start, in_memory.min(range.end)));
            let recent = entries.tail_from(in_memory).take_while(|entry| entry.index < range.end);
            for chunk in old.chain(recent.map(|entry| Ok(vec![entry.clone()]))) {
                for entry in chunk? {
                    if visit(&entry)?.is_break() {
                        return Ok(());
                    }
                }
            }
            Ok(())
        }
    }

    /// Prepares the log for writing, and migrates it from format 1.
    pub(crate) fn open<D: Dir>(self, dir: &D, log_bytes: u64) -> Result<Opened<D, B>, Failure> {
        let manifest = self.manifest.clone();
        let writer = if let Some(index) = self.index {
            if let Some((place, bytes)) = self.last_frame {
                make_durable(&dir.open(&segments::name(place.segment))?, place.offset, bytes)?;
            }
            // After a kill, the directory entries that the scan has read may be only in the page cache.
            dir.sync()?;
            Writer::at_end(dir, manifest, index, log_bytes)?
        } else {
            let entries: Vec<_> = self.entries.tail_from(self.entries.first()).cloned().collect();
            let chunks = entries.chunks(limits().migrated_entries).map(|chunk| Ok(chunk.to_vec()));
            Writer::create(dir, manifest, chunks, log_bytes)?
        };
        writer.remove_old_files()?;
        Ok((writer, self.manifest, self.entries))
    }
}

/// Writes the last frame again, and fsyncs it. After a kill, that frame may be only in the page cache. An fsync alone is not
/// enough: after a failed fsync, Linux marks the pages as clean although they were not written.
fn make_durable(file: &impl File, offset: u64, bytes: u64) -> std::io::Result<()> {
    if Rule::LastFrameIsRewritten.holds() {
        // A torn frame may lack its padding.
        let mut frame = vec![0; bytes.min(file.size()? - offset) as usize];
        file.read_at(offset, &mut frame)?;
        file.write_at(offset, &frame)?;
    }
    file.sync()
}
