//! Snapshot databases as files: a source that sends a file, and a directory for received files with etcd's
//! layout.
//!
//! ```text
//!   0000000000000010.3.snap.db.part      is being written; removed if it fails, and at the start
//!   0000000000000010.snap.db             whole and durable, named by its index
//!   file.4.snap.db.part                  the file of an engine, which keeps this name until the engine moves it
//! ```

use std::fmt;
use std::fs::{self, File, OpenOptions};
use std::io::{self, BufRead, BufReader, Seek, Write};
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::SystemTime;

use rustix::fs::statvfs;
use xxhash_rust::xxh3::Xxh3Default;

use crate::private_files::{FILE_MODE, create_directory};
use crate::snapshot::{SinkError, SnapshotSink, SnapshotSource};

/// Bytes that stay free on the disk: a member with a full disk fails, while a member that lacks a snapshot
/// only waits.
const FREE_BYTES_MIN: u64 = 1 << 30;

/// The free space in percent of the disk. The greater of the two reserves applies.
const FREE_PERCENT_MIN: u64 = 10;

/// After this many bytes the file is fsynced and the free space checked again. Otherwise the kernel would
/// delay the writes, and the final fsync would take as long as all of them. An fsync that takes 30 s counts
/// as a hung disk, so the amount is small enough for disks of 300 KB/s.
const SYNC_BYTES: u64 = 8 << 20;

/// The size of one read when a received file is verified.
const READ_BACK_BYTES: usize = 256 << 10;

const PART: &str = ".snap.db.part";

/// Makes the names of partial files unique in a process. A sink may outlive its `SnapshotFolder` on a helper
/// thread whose disk hangs; if a later sink had the same name, the old sink would remove or rename the new
/// file.
static NEXT_PART: AtomicU64 = AtomicU64::new(0);

/// A directory that stores received snapshot databases, or the files of an engine. Clones share it. Each process needs its own
/// directory. A new directory gets mode 0700, and each file 0600.
#[derive(Clone, Debug)]
pub struct SnapshotFolder {
    path: Arc<Path>,
    free_bytes_min: u64,
    free_percent_min: u64,
}

impl SnapshotFolder {
    /// Opens the directory, creates it if necessary, and removes unfinished files in it.
    ///
    /// # Errors
    /// If the directory cannot be created or read.
    pub fn open(path: impl AsRef<Path>) -> io::Result<Self> {
        let path = path.as_ref();
        create_directory(path)?;
        for entry in fs::read_dir(path)? {
            let entry = entry?;
            if entry.file_name().to_str().is_some_and(|name| name.ends_with(PART)) {
                match fs::remove_file(entry.path()) {
                    // A sink of this process has removed it.
                    Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                    removed => removed?,
                }
            }
        }
        Ok(Self { path: path.into(), free_bytes_min: FREE_BYTES_MIN, free_percent_min: FREE_PERCENT_MIN })
    }

    /// Sets how much of the disk stays free: this many bytes or percent, whichever is more. Default: 1 GiB and 10
    /// percent.
    pub const fn with_reserve(mut self, bytes: u64, percent: u64) -> Self {
        self.free_bytes_min = bytes;
        self.free_percent_min = percent;
        self
    }

    /// Creates a file for the database of the snapshot at `index`.
    ///
    /// # Errors
    /// If the disk is full, or the file cannot be created.
    pub fn sink(&self, index: u64) -> Result<FileSink, SinkError> {
        self.create(Arc::new(self.name_part(&format!("{index:016x}"))), Some(self.file(index)), 0)
    }

    /// Chooses the name of an engine's next file, without touching the disk.
    pub(crate) fn name_file(&self) -> TemporaryFile {
        self.name_part("file")
    }

    /// Creates an engine's file, if the disk has room for this size.
    pub(crate) fn sink_of_file(&self, file: Arc<TemporaryFile>, size: u64) -> Result<FileSink, SinkError> {
        self.create(file, None, size)
    }

    fn name_part(&self, prefix: &str) -> TemporaryFile {
        let number = NEXT_PART.fetch_add(1, Ordering::Relaxed);
        TemporaryFile(self.path.join(format!("{prefix}.{number}{PART}")))
    }

    fn create(
        &self,
        part: Arc<TemporaryFile>,
        path: Option<PathBuf>,
        size: u64,
    ) -> Result<FileSink, SinkError> {
        self.check_space(size)?;
        let file =
            OpenOptions::new().read(true).write(true).create_new(true).mode(FILE_MODE).open(part.path())?;
        Ok(FileSink {
            folder: self.clone(),
            file,
            part,
            path,
            written: 0,
            unsynced: 0,
            hasher: Box::default(),
        })
    }

    /// Returns the path of the database of the snapshot at `index`, if it was received.
    pub fn file(&self, index: u64) -> PathBuf {
        self.path.join(format!("{index:016x}.snap.db"))
    }

    fn check_space(&self, needed: u64) -> Result<(), SinkError> {
        let disk = statvfs(&*self.path).map_err(io::Error::from)?;
        let (free, all) =
            (disk.f_bavail.saturating_mul(disk.f_frsize), disk.f_blocks.saturating_mul(disk.f_frsize));
        let reserve = self.free_bytes_min.max((all / 100).saturating_mul(self.free_percent_min));
        if free < reserve.saturating_add(needed) { Err(SinkError::Space) } else { Ok(()) }
    }
}

/// Writes one database to a file of a [`SnapshotFolder`]. The file appears under its final name only once it is
/// complete and durable, and replaces any file of that name.
///
/// `commit` reads the file back, and fails if another program has changed, moved or removed it.
pub struct FileSink {
    folder: SnapshotFolder,
    file: File,
    part: Arc<TemporaryFile>,
    /// The final name, which the file of an engine lacks.
    path: Option<PathBuf>,
    written: u64,
    unsynced: u64,
    /// Has hashed all bytes that were written.
    hasher: Box<Xxh3Default>,
}

impl FileSink {
    /// Fails unless the part is at its path and has its length. That is cheap enough for each write, so a transfer that resumes
    /// with such a part fails at once.
    fn check_is_in_place(&self) -> Result<(), SinkError> {
        let own = self.file.metadata()?;
        match fs::symlink_metadata(self.part.path()) {
            Ok(named) if (named.dev(), named.ino(), named.len()) == (own.dev(), own.ino(), self.written) => {
                Ok(())
            }
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error.into()),
            _ => Err(changed_part()),
        }
    }

    /// Fails unless the part has the bytes that were written. Timestamps would miss a write through a memory map.
    fn check_content(&self) -> Result<(), SinkError> {
        let mut reader = BufReader::with_capacity(READ_BACK_BYTES, &self.file);
        reader.rewind()?;
        let mut stored = Xxh3Default::new();
        while let bytes @ [_, ..] = reader.fill_buf()? {
            stored.update(bytes);
            let count = bytes.len();
            reader.consume(count);
        }
        if stored.digest() == self.hasher.digest() { Ok(()) } else { Err(changed_part()) }
    }
}

fn changed_part() -> SinkError {
    SinkError::Failed("another program has changed or removed the part that was received".to_owned())
}

impl fmt::Debug for FileSink {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FileSink")
            .field("part", &self.part.path())
            .field("written", &self.written)
            .finish_non_exhaustive()
    }
}

impl SnapshotSink for FileSink {
    fn write(&mut self, bytes: &[u8]) -> Result<(), SinkError> {
        self.check_is_in_place()?;
        self.file.write_all(bytes)?;
        self.hasher.update(bytes);
        self.written += bytes.len() as u64;
        self.unsynced += bytes.len() as u64;
        if self.unsynced >= SYNC_BYTES {
            self.unsynced = 0;
            self.file.sync_data()?;
            self.folder.check_space(0)?;
        }
        Ok(())
    }

    fn commit(self: Box<Self>) -> Result<(), SinkError> {
        self.file.sync_all()?;
        self.check_content()?;
        self.check_is_in_place()?;
        let Some(path) = &self.path else { return Ok(()) };
        fs::rename(self.part.path(), path)?;
        File::open(&self.folder.path)?.sync_all()?;
        Ok(())
    }
}

/// A name whose file is removed when this is dropped, unless it was renamed.
#[derive(Debug)]
pub(crate) struct TemporaryFile(PathBuf);

impl TemporaryFile {
    pub(crate) fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for TemporaryFile {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.0);
    }
}

/// Sends a database from a file, which must not change any more. It may be renamed or deleted.
///
/// A transfer [reads the file twice](SnapshotSource::tag), and fails if the reads differ, so the receiver never gets a mix of two
/// versions. A change before the first read is noticed only by the file's size and modification time.
#[derive(Debug)]
pub struct FileSource {
    file: File,
    size: u64,
    modified: SystemTime,
    tag: Vec<u8>,
}

impl FileSource {
    /// Opens the file. Its current size is the size of the database.
    ///
    /// # Errors
    /// If the path cannot be opened, or is not a regular file.
    pub fn open(path: impl AsRef<Path>) -> io::Result<Self> {
        let file = File::open(path)?;
        let meta = file.metadata()?;
        if !meta.is_file() {
            return Err(io::Error::new(io::ErrorKind::InvalidInput, "a snapshot is sent from a file"));
        }
        // These values miss a write through a memory map. The checksum of the transfer finds that.
        let marks = [meta.dev(), meta.ino(), meta.size(), meta.mtime() as u64, meta.mtime_nsec() as u64];
        let changed = [meta.ctime() as u64, meta.ctime_nsec() as u64];
        let tag = marks.iter().chain(&changed).flat_map(|mark| mark.to_be_bytes()).collect();
        Ok(Self { file, size: meta.size(), modified: meta.modified()?, tag })
    }
}

impl SnapshotSource for FileSource {
    fn size(&self) -> u64 {
        self.size
    }

    fn read_at(&mut self, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.file.read_at(buffer, offset)?;
        if count == 0 && offset == self.size && self.file.metadata()?.modified()? != self.modified {
            return Err(io::Error::other("the file has changed while it was sent"));
        }
        Ok(count)
    }

    fn tag(&self) -> Option<Vec<u8>> {
        Some(self.tag.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::snapshot::{FileSource, SnapshotSource};

    /// A directory that is removed at the end of the test.
    struct Scratch(PathBuf);

    impl Scratch {
        fn new() -> Self {
            static NEXT: AtomicU64 = AtomicU64::new(0);
            let number = NEXT.fetch_add(1, Ordering::Relaxed);
            Self(std::env::temp_dir().join(format!("raftring-folder-{}-{number}", std::process::id())))
        }

        fn open(&self) -> SnapshotFolder {
            SnapshotFolder::open(&self.0).expect("a folder").with_reserve(0, 0)
        }

        fn names(&self) -> Vec<String> {
            let entries = fs::read_dir(&self.0).expect("a folder");
            let mut names: Vec<_> =
                entries.map(|e| e.expect("an entry").file_name().into_string().expect("UTF-8")).collect();
            names.sort();
            names
        }
    }

    impl Drop for Scratch {
        fn drop(&mut self) {
            let _ = fs::remove_dir_all(&self.0);
        }
    }

    fn save(folder: &SnapshotFolder, index: u64, bytes: &[u8]) {
        let mut sink = Box::new(folder.sink(index).expect("a sink"));
        sink.write(bytes).expect("written");
        sink.commit().expect("saved");
    }

    #[test]
    fn only_a_complete_database_appears_under_its_index() {
        let scratch = Scratch::new();
        let folder = scratch.open();
        save(&folder, 0x10, b"DATABASE");
        assert_eq!(scratch.names(), ["0000000000000010.snap.db"]);
        let mut half = folder.sink(0x11).expect("a sink");
        half.write(b"DATA").expect("written");
        assert_eq!(scratch.names().len(), 2);
        drop(half);
        assert_eq!(scratch.names().len(), 1);
        assert_eq!(fs::read(folder.file(0x10)).expect("there"), b"DATABASE");
    }

    #[test]
    fn a_part_that_was_cut_deleted_moved_or_replaced_takes_nothing_more() {
        let scratch = Scratch::new();
        let folder = scratch.open();
        let damages: [fn(&Path) -> io::Result<()>; 4] = [
            |path| fs::write(path, "D"),
            |path| fs::remove_file(path),
            |path| fs::rename(path, path.with_extension("moved")),
            |path| fs::rename(path, path.with_extension("moved")).and_then(|()| fs::write(path, "DATA")),
        ];
        for damage in damages {
            let file = Arc::new(folder.name_file());
            let mut sink = Box::new(folder.sink_of_file(Arc::clone(&file), 8).expect("a sink"));
            sink.write(b"DATA").expect("written");
            damage(file.path()).expect("a file");
            assert_eq!((sink.write(b"BASE"), sink.commit()), (Err(changed_part()), Err(changed_part())));
        }
    }

    #[test]
    fn a_database_replaces_an_older_file_of_its_index_only_once_it_is_whole() {
        let scratch = Scratch::new();
        let folder = scratch.open();
        save(&folder, 7, b"first");
        let mut overwritten = Box::new(folder.sink(7).expect("a sink"));
        overwritten.write(b"second").expect("written");
        fs::write(overwritten.part.path(), "SECOND").expect("written");
        assert_eq!(overwritten.commit(), Err(changed_part()));
        assert_eq!(fs::read(folder.file(7)).expect("there"), b"first");
        save(&folder, 7, b"third");
        assert_eq!(fs::read(folder.file(7)).expect("there"), b"third");
        assert_eq!(scratch.names().len(), 1);
    }

    #[test]
    fn leftovers_are_removed_at_the_start_and_nothing_else_is() {
        let scratch = Scratch::new();
        save(&scratch.open(), 7, b"whole");
        for name in ["0000000000000008.0.snap.db.part", "other.part", "x.snap"] {
            fs::write(scratch.0.join(name), b"").expect("written");
        }
        scratch.open();
        assert_eq!(scratch.names(), ["0000000000000007.snap.db", "other.part", "x.snap"]);
    }

    /// An application that restarts in the same process opens its directory again, while a helper still writes.
    #[test]
    fn a_sink_of_before_harms_none_of_after() {
        let scratch = Scratch::new();
        let sink = || {
            let mut sink = Box::new(scratch.open().sink(7).expect("a sink"));
            sink.write(b"half").expect("written");
            sink
        };
        let (committed, dropped, last) = (sink(), sink(), sink());
        assert!(committed.commit().is_err(), "its file was removed");
        drop(dropped);
        assert!(!last.folder.file(7).exists());
        last.commit().expect("saved");
        assert_eq!(scratch.names(), ["0000000000000007.snap.db"]);
    }

    #[test]
    fn a_folder_is_opened_while_sinks_are_dropped() {
        let scratch = Scratch::new();
        let folder = scratch.open();
        std::thread::scope(|scope| {
            let drops = scope.spawn(|| {
                for _ in 0..300 {
                    drop((0..20).map(|index| folder.sink(index)).collect::<Vec<_>>());
                }
            });
            while !drops.is_finished() {
                scratch.open();
            }
        });
    }

    #[test]
    fn a_disk_below_its_reserve_takes_nothing() {
        let scratch = Scratch::new();
        let full = scratch.open().with_reserve(u64::MAX, 0);
        assert_eq!(full.sink(1).err(), Some(SinkError::Space));
        assert_eq!(scratch.open().with_reserve(0, u64::MAX).sink(1).err(), Some(SinkError::Space));
        assert_eq!(scratch.open().with_reserve(0, 101).sink(1).err(), Some(SinkError::Space));
        assert!(scratch.names().is_empty());
    }

    #[test]
    fn a_file_is_read_at_any_offset_and_known_again_until_it_changes() {
        let scratch = Scratch::new();
        let folder = scratch.open();
        save(&folder, 1, b"0123456789");
        let mut source = FileSource::open(folder.file(1)).expect("a file");
        let mut buffer = [0; 4];
        assert_eq!(source.size(), 10);
        assert_eq!(source.read_at(8, &mut buffer).expect("read"), 2);
        assert_eq!(&buffer[..2], b"89");
        assert_eq!(source.read_at(10, &mut buffer).expect("read"), 0);
        let again = FileSource::open(folder.file(1)).expect("a file");
        assert_eq!(source.tag(), again.tag());
        fs::write(folder.file(1), b"9876543210").expect("written");
        assert_ne!(source.tag(), FileSource::open(folder.file(1)).expect("a file").tag());
        assert!(FileSource::open(&scratch.0).is_err(), "a folder is no file");
    }
}
