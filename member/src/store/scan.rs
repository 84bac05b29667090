//! Reads the log at a start.
//!
//! A crash can tear only the last frame, which is then overwritten. If any frame has begun after a broken one, the disk has
//! lost what this member had acknowledged, and the member does not start. The same holds for a segment that is too short.

use super::entries::{Entries, tail_bytes};
use super::frame::{Place, alignment};
use super::manifest::{self, Found, Manifest};
use super::record::{HardState, Snapshot, StoredEntry};
use super::segments::{self, Index, damaged};
use super::writer::Writer;
use super::{Dir, File, format1};
use crate::Failure;
use crate::protocol::PROTOCOL;
use crate::rules::Rule;

/// A migration writes so many entries at a time.
const MIGRATED_ENTRIES: usize = if cfg!(test) { 4 } else { 256 };

/// What a member starts from.
pub(crate) struct Contents {
    /// It has the last hard state.
    pub(crate) manifest: Manifest,
    /// The entries that are not in memory are committed.
    pub(crate) entries: Entries,
}

/// A log that was read, and not changed.
pub(crate) struct Scanned {
    pub(crate) contents: Contents,
    /// `None` in format 1.
    index: Option<Index>,
    /// The place and the size of the last whole frame.
    pub(crate) last_frame: Option<(Place, u64)>,
}

pub(crate) fn scan(dir: &impl Dir, log_bytes: u64) -> Result<Option<Scanned>, Failure> {
    let mut scanned = match manifest::read(dir)? {
        None => return Ok(None),
        Some(Found::Manifest(manifest)) => scan_segments(dir, *manifest, log_bytes)?,
        Some(Found::Format1(bytes)) => {
            Scanned { contents: format1::read(dir, &bytes)?, index: None, last_frame: None }
        }
    };
    let Contents { manifest: Manifest { checkpoint, hard_state, .. }, entries } = &mut scanned.contents;
    if checkpoint.snapshot.membership.needs > PROTOCOL {
        return Err(Failure::Format(manifest::NAME.to_owned()));
    }
    hard_state.commit = hard_state.commit.max(checkpoint.snapshot.index);
    if hard_state.commit > entries.last()
        || entries.term(checkpoint.snapshot.index) != Some(checkpoint.snapshot.term)
    {
        return Err(Failure::Damaged(format!("the log of {} lacks committed entries", manifest::NAME)));
    }
    Ok(Some(scanned))
}

fn scan_segments(dir: &impl Dir, mut manifest: Manifest, log_bytes: u64) -> Result<Scanned, Failure> {
    let (salt, snapshot) = (manifest.salt(), &manifest.checkpoint.snapshot);
    let (mut index, mut last_frame) = (Index::new(&manifest), None);
    let mut entries = Entries::after(snapshot.index, snapshot.term);
    let mut segment = segments::open(dir, index.end.segment, salt)?;
    let mut segment_bytes = manifest.first_segment_bytes;
    while let Some((head, record)) = segment.frame(index.end)? {
        segment_bytes = head.segment_bytes;
        last_frame = Some((index.end, head.frame_bytes()));
        index.add(head, &record);
        record.entries.into_iter().for_each(|entry| replay(&mut entries, entry, snapshot));
        entries.evict(record.hard_state.commit.max(snapshot.index), tail_bytes(log_bytes));
        if head.closes_segment {
            segment = segments::open(dir, index.end.segment, salt)?;
        }
    }
    if segment.size() < segment_bytes && Rule::SegmentHasItsSize.holds() {
        let (name, size) = (segments::name(index.end.segment), segment.size());
        return Err(Failure::Damaged(format!("{name} is cut short, to {size} of {segment_bytes} bytes")));
    }
    let mut is_followed =
        segment.has_head_from(Place { offset: index.end.offset + alignment(), ..index.end })?;
    for later in segments::numbers(dir)?.into_iter().filter(|later| *later > index.end.segment) {
        is_followed |=
            segments::open(dir, later, salt)?.has_head_from(Place { segment: later, offset: 0 })?;
    }
    if is_followed {
        return Err(damaged(index.end));
    }
    // A damaged last write may have had the entries up to the checkpoint.
    if entries.last() < snapshot.index {
        entries = Entries::after(snapshot.index, snapshot.term);
    }
    manifest.hard_state = later(manifest.hard_state, index.hard_state);
    index.hard_state = manifest.hard_state;
    Ok(Scanned { contents: Contents { manifest, entries }, index: Some(index), last_frame })
}

/// The manifest has the hard state of some durable frame. It is later than the log's if the last frame was damaged.
fn later(one: HardState, other: HardState) -> HardState {
    let voted = std::cmp::max_by_key(one, other, |state| (state.term, state.vote != raft::INVALID_ID));
    HardState { commit: one.commit.max(other.commit), start: one.start.max(other.start), ..voted }
}

/// The first segment begins anywhere before the checkpoint, and even with entries that were replaced later.
fn replay(entries: &mut Entries, entry: StoredEntry, snapshot: &Snapshot) {
    if !(entries.first()..=entries.last() + 1).contains(&entry.index) {
        if entry.index != snapshot.index + 1 {
            // The term before it is unknown, so the log begins after it.
            *entries = Entries::after(entry.index, entry.term);
            return;
        }
        *entries = Entries::after(snapshot.index, snapshot.term);
    }
    entries.append(entry);
}

impl Scanned {
    /// Prepares the log for writing, and migrates it from format 1.
    pub(crate) fn open<D: Dir>(self, dir: &D, log_bytes: u64) -> Result<(Writer<D>, Contents), Failure> {
        let Self { contents, index, last_frame } = self;
        let manifest = contents.manifest.clone();
        let writer = if let Some(index) = index {
            if let Some((place, bytes)) = last_frame {
                make_durable(&dir.open(&segments::name(place.segment))?, place.offset, bytes)?;
            }
            // After a kill, the names that were read may be only in memory.
            dir.sync()?;
            Writer::at_end(dir, manifest, index, log_bytes)?
        } else {
            let entries: Vec<_> = contents.entries.tail_from(contents.entries.first()).cloned().collect();
            Writer::create(
                dir,
                manifest,
                entries.chunks(MIGRATED_ENTRIES).map(|chunk| Ok(chunk.to_vec())),
                log_bytes,
            )?
        };
        writer.remove_old_files()?;
        Ok((writer, contents))
    }
}

/// After a kill, the last frame may be only in the page cache. After a sync that has failed, Linux even counts its pages as
/// written, so they are written again.
fn make_durable(file: &impl File, offset: u64, bytes: u64) -> std::io::Result<()> {
    if Rule::LastFrameIsRewritten.holds() {
        // A torn frame may lack its padding.
        let mut frame = vec![0; bytes.min(file.size()? - offset) as usize];
        file.read_at(offset, &mut frame)?;
        file.write_at(offset, &frame)?;
    }
    file.sync()
}
