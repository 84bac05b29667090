//! A snapshot on disk. The same file is sent to members that need a snapshot.
//!
//! ```text
//!   header | length of the head (4) | head | what `StateMachine::save` wrote | CRC-32 of everything before (4)
//! ```

use std::io::{self, BufRead, BufReader, BufWriter, Read, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use prost::Message as _;

use super::checkpoint::{Checkpoint, SnapshotHead, SnapshotMeta};
use crate::Failure;
use crate::disk::{Checksum, Dir, File, HEADER_BYTES, header, numbered, read_header, replace};
use crate::limits::limits;

pub(super) const PART: &str = "state.part";
const MAGIC: &[u8; 8] = b"RAFTRSTA";
const FORMAT: u32 = 1;

/// The size of the header and of the field with the head's length.
pub(super) const START_BYTES: u64 = HEADER_BYTES as u64 + 4;
pub(super) const CHECKSUM_BYTES: u64 = 4;

/// The extension that `raftring::SnapshotFolder` gives to the files that it receives.
const EXTENSION: &str = ".snap.db";

/// The largest size of a head. A head with a full client table has about 2 MiB, and up to 1 MiB of kept answers.
const HEAD_BYTES_MAX: u64 = 4 << 20;

/// A file is fsynced each time it has grown by these bytes. One large fsync at the end would delay the fsyncs of the log.
const SYNC_BYTES: u64 = 8 << 20;

pub(crate) fn name(index: u64) -> String {
    format!("{index:016x}{EXTENSION}")
}

/// The indexes of all snapshot files.
pub(crate) fn indexes(dir: &impl Dir) -> io::Result<Vec<u64>> {
    numbered(dir, "", EXTENSION, name)
}

pub(crate) fn remove_where(dir: &impl Dir, is_removed: impl Fn(u64) -> bool) -> io::Result<()> {
    for index in indexes(dir)? {
        if is_removed(index) {
            dir.remove(&name(index))?;
        }
    }
    Ok(())
}

/// Removes what a crash has left: a partly written file, and all snapshots but the one at `index`.
pub(crate) fn keep_only(dir: &impl Dir, index: u64) -> io::Result<()> {
    remove_part(dir)?;
    remove_where(dir, |other| other != index)
}

pub(crate) fn remove_part(dir: &impl Dir) -> io::Result<()> {
    if dir.has(PART)? { dir.remove(PART) } else { Ok(()) }
}

/// Writes a snapshot file durably, and returns its size.
pub(crate) fn write(
    dir: &impl Dir,
    head: &SnapshotHead,
    save: impl FnOnce(&mut dyn Write) -> io::Result<()>,
) -> io::Result<u64> {
    write_checked(dir, head, &|_, _| Ok(()), save)
}

/// A function that gets the offset and the length of each write to a file, and can refuse the write.
pub(super) type BeforeWrite<'a> = &'a dyn Fn(u64, u64) -> io::Result<()>;

pub(crate) fn write_checked(
    dir: &impl Dir,
    head: &SnapshotHead,
    before_write: BeforeWrite<'_>,
    save: impl FnOnce(&mut dyn Write) -> io::Result<()>,
) -> io::Result<u64> {
    replace(dir, PART, &name(head.index), |file| write_at(file, 0, head, before_write, save))
}

/// Writes the bytes of a snapshot file from this offset on, and returns their number.
pub(super) fn write_at(
    file: &impl File,
    offset: u64,
    head: &SnapshotHead,
    before_write: BeforeWrite<'_>,
    save: impl FnOnce(&mut dyn Write) -> io::Result<()>,
) -> io::Result<u64> {
    let writer =
        ChecksumWriter { to: FileWriter { file, offset, before_write }, checksum: Checksum::default() };
    let mut writer = BufWriter::with_capacity(limits().snapshot_buffer_bytes, writer);
    let head = head.encode_to_vec();
    writer.write_all(&[&header(MAGIC, FORMAT)[..], &(head.len() as u32).to_le_bytes(), &head].concat())?;
    save(&mut writer)?;
    let ChecksumWriter { mut to, checksum } = writer.into_inner().map_err(io::IntoInnerError::into_error)?;
    to.write_all(&checksum.0.finalize().to_le_bytes())?;
    Ok(to.offset - offset)
}

pub(crate) enum CopyError {
    Read(io::Error),
    Write(io::Error),
}

impl From<io::Error> for CopyError {
    fn from(error: io::Error) -> Self {
        Self::Write(error)
    }
}

/// Durably stores a complete snapshot file that is read from `from`.
pub(crate) fn copy(dir: &impl Dir, index: u64, from: impl Read) -> Result<(), CopyError> {
    replace(dir, PART, &name(index), |file| {
        let mut from = BufReader::with_capacity(limits().snapshot_buffer_bytes, from);
        let mut to = FileWriter { file, offset: 0, before_write: &|_, _| Ok(()) };
        loop {
            let length = match from.fill_buf() {
                Ok([]) => return Ok(()),
                Ok(bytes) => to.write(bytes)?,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => 0,
                Err(error) => return Err(CopyError::Read(error)),
            };
            from.consume(length);
        }
    })
}

/// Like [`copy`], but only links the file with this index in `twin` if `from` has the same bytes.
pub(crate) fn copy_or_link<D: Dir>(
    dir: &D,
    index: u64,
    mut from: impl Read,
    twin: &D,
) -> Result<(), CopyError> {
    let mut twin_bytes = FileReader::whole(twin.open(&name(index))?)?;
    let mut equal_bytes = 0;
    let (mut own, mut other) = (Vec::new(), Vec::new());
    loop {
        next_piece(&mut from, &mut own).map_err(CopyError::Read)?;
        next_piece(&mut twin_bytes, &mut other)?;
        if own != other || own.is_empty() {
            break;
        }
        equal_bytes += own.len() as u64;
    }
    if own == other && dir.link(&name(index), twin).is_ok() {
        return Ok(dir.sync()?);
    }
    let equal_start = FileReader { offset: 0, end: equal_bytes, ..twin_bytes };
    copy(dir, index, equal_start.chain(&*own).chain(from))
}

fn next_piece(from: impl Read, piece: &mut Vec<u8>) -> io::Result<usize> {
    piece.clear();
    from.take(limits().snapshot_buffer_bytes as u64).read_to_end(piece)
}

fn damaged(index: u64) -> Failure {
    Failure::Damaged(format!("{} is missing or damaged", name(index)))
}

/// Returns the head, and a reader of the state after it. The checksum is not verified.
fn open<F: Dir>(dir: &F, index: u64) -> Result<(SnapshotHead, FileReader<F::File>), Failure> {
    if !dir.has(&name(index))? {
        return Err(damaged(index));
    }
    let file = dir.open(&name(index))?;
    let end = file
        .size()?
        .checked_sub(CHECKSUM_BYTES)
        .filter(|end| *end >= START_BYTES)
        .ok_or_else(|| damaged(index))?;
    let mut start = [0; START_BYTES as usize];
    file.read_at(0, &mut start)?;
    read_header(&name(index), MAGIC, FORMAT, &start)?;
    let head_bytes = start.last_chunk().map_or(0, |length| u32::from_le_bytes(*length).into());
    if head_bytes > HEAD_BYTES_MAX.min(end - START_BYTES) {
        return Err(damaged(index));
    }
    let mut head = vec![0; head_bytes as usize];
    file.read_at(START_BYTES, &mut head)?;
    let head = SnapshotHead::decode(&*head)
        .ok()
        .filter(|head| head.index == index && index.checked_add(head.shift) >= Some(head.last_write));
    let reader = FileReader { file, offset: START_BYTES + head_bytes, end, remaining: Arc::default() };
    Ok((head.ok_or_else(|| damaged(index))?, reader))
}

/// Returns the checkpoint of a snapshot file whose checksum is known to be right.
pub(crate) fn checkpoint(dir: &impl Dir, snapshot: SnapshotMeta) -> Result<Checkpoint, Failure> {
    let (head, reader) = open(dir, snapshot.index)?;
    Ok(Checkpoint { snapshot, head, file_bytes: Some(reader.end + CHECKSUM_BYTES) })
}

/// A prefix of this size always includes the file's head.
pub(super) const START_BYTES_MAX: u64 = START_BYTES + HEAD_BYTES_MAX;

/// Decodes the head in the first bytes of a backup's snapshot file.
pub(super) fn head_in(start: &[u8]) -> Result<SnapshotHead, Failure> {
    read_header("the backup", MAGIC, FORMAT, start)?;
    let head = start[HEADER_BYTES..].split_first_chunk().and_then(|(length, rest)| {
        SnapshotHead::decode(rest.get(..u32::from_le_bytes(*length) as usize)?).ok()
    });
    head.ok_or_else(|| Failure::Backup("its snapshot has no valid head".to_owned()))
}

pub(crate) fn verify(dir: &impl Dir, index: u64) -> Result<(), Failure> {
    let (_, reader) = open(dir, index)?;
    let whole = FileReader { offset: 0, end: reader.end + CHECKSUM_BYTES, ..reader };
    let mut writer = ChecksumWriter { to: io::sink(), checksum: Checksum::default() };
    io::copy(&mut BufReader::with_capacity(limits().snapshot_buffer_bytes, whole), &mut writer)?;
    if writer.checksum.is_whole() { Ok(()) } else { Err(damaged(index)) }
}

/// Returns a reader of what `StateMachine::save` wrote, which keeps the number of unread bytes in `remaining`. The whole file is
/// verified first, so that a state machine never reads damaged bytes.
pub(crate) fn read<F: Dir>(
    dir: &F,
    index: u64,
    remaining: Arc<AtomicU64>,
) -> Result<impl BufRead + use<F>, Failure> {
    let (_, reader) = open(dir, index)?;
    remaining.store(reader.end - reader.offset, Relaxed);
    verify(dir, index)?;
    Ok(BufReader::with_capacity(limits().snapshot_buffer_bytes, FileReader { remaining, ..reader }))
}

/// Returns the CRC-32 of what `save` writes, which is also written to `to`.
pub(crate) fn checksum_of(
    to: impl Write,
    save: impl FnOnce(&mut dyn Write) -> io::Result<()>,
) -> io::Result<u32> {
    let mut writer = ChecksumWriter { to, checksum: Checksum::default() };
    save(&mut writer)?;
    Ok(writer.checksum.0.finalize())
}

/// Passes bytes on, and computes their checksum.
struct ChecksumWriter<W> {
    to: W,
    checksum: Checksum,
}

impl<W: Write> Write for ChecksumWriter<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.to.write(bytes)?;
        self.checksum.add(&bytes[..written]);
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.to.flush()
    }
}

struct FileWriter<'a, F> {
    file: &'a F,
    offset: u64,
    before_write: BeforeWrite<'a>,
}

impl<F: File> Write for FileWriter<'_, F> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let bytes = &bytes[..bytes.len().min(limits().snapshot_buffer_bytes)];
        (self.before_write)(self.offset, bytes.len() as u64)?;
        self.file.write_at(self.offset, bytes)?;
        let end = self.offset + bytes.len() as u64;
        if end / SYNC_BYTES > self.offset / SYNC_BYTES {
            self.file.sync()?;
            self.file.uncache();
        }
        self.offset = end;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

pub(super) struct FileReader<F> {
    file: F,
    /// The offset of the next byte to read. Each read advances the offset, up to `end`.
    offset: u64,
    end: u64,
    /// `end - offset`, for other threads.
    remaining: Arc<AtomicU64>,
}

impl<F: File> FileReader<F> {
    pub(super) fn whole(file: F) -> io::Result<Self> {
        Ok(Self { end: file.size()?, file, offset: 0, remaining: Arc::default() })
    }
}

impl<F: File> Read for FileReader<F> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = (self.end - self.offset).min(buffer.len() as u64) as usize;
        self.file.read_at(self.offset, &mut buffer[..length])?;
        self.offset += length as u64;
        self.remaining.store(self.end - self.offset, Relaxed);
        Ok(length)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_support::SimDir;

    #[test]
    fn a_state_is_read_as_it_was_written_and_every_change_is_found() {
        let dir = SimDir::default();
        let state = "state ".repeat(100);
        let head = SnapshotHead { index: 7, last_write: 5, time: 3, shift: 2, ..SnapshotHead::default() };
        write(&dir, &head, |to| to.write_all(state.as_bytes())).expect("a file");
        let read = |dir: &SimDir, index| read(dir, index, Arc::default());
        let (found, _) = open(&dir, 7).expect("a head");
        let rest = read(&dir, 7).expect("it is whole");
        assert_eq!((found, io::read_to_string(rest).ok()), (head, Some(state)));

        let bytes = dir.disk.read(&name(7)).expect("a file");
        for at in 0..bytes.len() {
            dir.disk.write_at(&name(7), at, &[bytes[at] ^ 2]);
            assert!(read(&dir, 7).is_err(), "changed at {at}");
            dir.disk.set_len(&name(7), at);
            assert!(matches!(read(&dir, 7), Err(Failure::Damaged(_))), "cut at {at}");
            dir.disk.write_at(&name(7), 0, &bytes);
        }
        dir.disk.rename(&name(7), &name(8));
        assert!(read(&dir, 7).is_err() && read(&dir, 8).is_err());
    }

    #[test]
    fn a_file_is_stored_whole_wherever_it_differs_from_its_twin() {
        let piece = limits().snapshot_buffer_bytes;
        let bytes = Vec::from_iter((0..3 * piece).map(|at| at as u8));
        let twin = SimDir::default();
        assert!(copy(&twin, 7, &bytes[..2 * piece]).is_ok());
        let mut changed = bytes[..2 * piece].to_vec();
        changed[piece + 1] ^= 1;
        for own in [&bytes[..2 * piece], &bytes[..piece], &bytes[1..], &bytes, &changed] {
            let dir = SimDir::default();
            assert!(copy_or_link(&dir, 7, own, &twin).is_ok());
            assert!(dir.disk.read(&name(7)).is_some_and(|stored| stored == own));
        }
    }
}
