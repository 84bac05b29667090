//! A member's directory on a simulated disk.

use std::cell::{Cell, RefCell};
use std::io;
use std::rc::Rc;

use raftring::raft_rs::power_cuts::Disk;

use crate::disk::{Dir, File};
use crate::limits::limits;
use crate::wal::manifest;
use crate::wal::segments::PROBE;

/// The size of each volume, a quarter of which limits the log. The size is counted in blocks, because each write takes one.
/// A volume also has room for many growths of a segment, because an empty volume would otherwise rightly count as filling.
pub(crate) fn volume_bytes() -> u64 {
    (8_192 * limits().block_bytes).max(16 * limits().growth_bytes)
}

#[derive(Clone, Default)]
pub(crate) struct SimDir {
    pub(crate) disk: Disk,
    /// The path of this directory on that disk. It is empty for the data directory, and otherwise ends with a slash.
    pub(crate) prefix: Rc<str>,
    /// The next write fails.
    pub(crate) is_full: Rc<Cell<bool>>,
    /// Other data leaves only this many bytes for the member's files.
    pub(crate) capacity: Rc<Cell<Option<u64>>>,
    pub(crate) reserved: Rc<Cell<u64>>,
    /// A write has failed, of another file than a snapshot. Only that may stop a member.
    pub(crate) has_failed_log: Rc<Cell<bool>>,
    /// The free bytes after the last write to a snapshot, and the size of that snapshot.
    pub(crate) left_by_snapshot: Rc<Cell<Option<(u64, u64)>>>,
    /// The next write to the log stays in the page cache, and its sync fails.
    pub(crate) fails_sync: Rc<Cell<bool>>,
    pub(crate) only_cached: Rc<RefCell<Option<Cached>>>,
    /// After this many changes and syncs all further ones fail without an effect, as if the process were killed.
    pub(crate) changes_until_kill: Rc<Cell<Option<u64>>>,
}

/// A write to the log that no later sync brings to the disk.
pub(crate) struct Cached {
    name: String,
    offset: usize,
    bytes: Vec<u8>,
}

/// A member does not use a file after it has been renamed, so its name is enough.
pub(crate) struct SimFile {
    dir: SimDir,
    name: String,
}

impl SimDir {
    fn begin_change(&self) -> io::Result<()> {
        if let Some(left) = self.changes_until_kill.get() {
            self.changes_until_kill.set(Some(left.checked_sub(1).ok_or(io::ErrorKind::Other)?));
        }
        Ok(())
    }

    /// The path of a file of this directory on the disk.
    pub(crate) fn path(&self, name: &str) -> String {
        [&self.prefix, name].concat()
    }

    fn entries(&self) -> io::Result<Vec<String>> {
        self.disk.list(&self.prefix).ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    fn exists(&self) -> bool {
        self.disk.list(&self.prefix).is_some()
    }

    /// Removes the files one by one, as `remove_dir_all` does, so a power cut may keep some.
    fn remove_all(&self) -> io::Result<()> {
        for entry in self.entries()? {
            match entry.strip_suffix('/') {
                Some(child) => self.child(child).remove_all()?,
                None => self.disk.remove(&self.path(&entry)),
            }
        }
        self.disk.remove(&self.prefix);
        Ok(())
    }

    pub(crate) fn read(&self, name: &str) -> Option<Vec<u8>> {
        self.disk.read(&self.path(name))
    }

    pub(crate) fn used_bytes(&self) -> u64 {
        self.disk.names().iter().filter_map(|name| self.disk.size(name)).sum::<usize>() as u64
    }

    pub(crate) fn free(&self) -> u64 {
        self.capacity.get().map_or_else(volume_bytes, |capacity| capacity.saturating_sub(self.used_bytes()))
    }
}

impl Dir for SimDir {
    type File = SimFile;

    fn names(&self) -> io::Result<Vec<String>> {
        Ok(self.entries()?.iter().map(|entry| entry.trim_end_matches('/').to_owned()).collect())
    }

    fn has(&self, name: &str) -> io::Result<bool> {
        Ok(self.disk.size(&self.path(name)).is_some() || self.child(name).exists())
    }

    fn create(&self, name: &str) -> io::Result<SimFile> {
        self.begin_change()?;
        self.entries()?;
        self.disk.set_len(&self.path(name), 0);
        self.open(name)
    }

    fn open(&self, name: &str) -> io::Result<SimFile> {
        let file = SimFile { dir: self.clone(), name: self.path(name) };
        if self.has(name)? { Ok(file) } else { Err(io::ErrorKind::NotFound.into()) }
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.begin_change()?;
        let slash = if self.child(from).exists() { "/" } else { "" };
        self.disk.rename(&(self.path(from) + slash), &(self.path(to) + slash));
        self.only_cached.borrow_mut().take_if(|cached| cached.name == self.path(from));
        Ok(())
    }

    fn link(&self, _: &str, _: &Self) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.begin_change()?;
        self.disk.remove(&self.path(name));
        self.only_cached.borrow_mut().take_if(|cached| cached.name == self.path(name));
        Ok(())
    }

    fn child(&self, name: &str) -> Self {
        Self { prefix: (self.path(name) + "/").into(), ..self.clone() }
    }

    fn create_child(&self, name: &str) -> io::Result<Self> {
        self.begin_change()?;
        let child = self.child(name);
        self.disk.create_directory(&child.prefix);
        Ok(child)
    }

    fn remove_child(&self, name: &str) -> io::Result<()> {
        self.begin_change()?;
        self.child(name).remove_all()
    }

    fn total_bytes(&self) -> u64 {
        let bytes_of = |name: &String| match self.read(name) {
            Some(file) => file.len() as u64,
            None => self.child(name).total_bytes(),
        };
        self.names().unwrap_or_default().iter().map(bytes_of).sum()
    }

    fn sync(&self) -> io::Result<()> {
        self.begin_change()?;
        self.disk.sync_directory(&self.prefix);
        Ok(())
    }

    fn free_bytes(&self) -> io::Result<u64> {
        Ok(self.free().saturating_sub(self.reserved.get()))
    }

    fn reserve_bytes(&self, bytes: u64) {
        self.reserved.set(bytes);
    }
}

impl SimFile {
    fn bytes(&self) -> io::Result<Vec<u8>> {
        let mut bytes = self.dir.disk.read(&self.name).ok_or(io::ErrorKind::NotFound)?;
        if let Some(Cached { name, offset, bytes: cached }) = &*self.dir.only_cached.borrow()
            && *name == self.name
        {
            bytes.resize(bytes.len().max(offset + cached.len()), 0);
            bytes[*offset..][..cached.len()].copy_from_slice(cached);
        }
        Ok(bytes)
    }

    fn is_log(&self) -> bool {
        self.name.ends_with(".wal") && !self.name.ends_with(manifest::NAME)
    }
}

impl File for SimFile {
    fn size(&self) -> io::Result<u64> {
        Ok(self.bytes()?.len() as u64)
    }

    fn extend_to(&self, size: u64) -> io::Result<()> {
        self.dir.begin_change()?;
        self.dir.disk.set_len(&self.name, size as usize);
        Ok(())
    }

    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        io::Read::read_exact(&mut &self.bytes()?[offset as usize..], buffer)
    }

    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.dir.begin_change()?;
        let mut cached = self.dir.only_cached.borrow_mut();
        if self.is_log() && self.dir.fails_sync.get() {
            *cached =
                Some(Cached { name: self.name.clone(), offset: offset as usize, bytes: bytes.to_vec() });
            return Ok(());
        }
        let growth =
            (offset as usize + bytes.len()).saturating_sub(self.dir.disk.size(&self.name).unwrap_or(0));
        let is_full = self.dir.is_full.take() || growth as u64 > self.dir.free();
        let written = if is_full { &bytes[..bytes.len().saturating_sub(1).min(9)] } else { bytes };
        self.dir.disk.write_at(&self.name, offset as usize, written);
        cached.take_if(|cached| cached.name == self.name && cached.offset == offset as usize && !is_full);
        if self.name.ends_with("state.part") {
            self.dir.left_by_snapshot.set(Some((self.dir.free(), offset + written.len() as u64)));
        } else if is_full && !self.name.ends_with(PROBE) {
            self.dir.has_failed_log.set(true);
        }
        if is_full { Err(io::ErrorKind::StorageFull.into()) } else { Ok(()) }
    }

    fn sync(&self) -> io::Result<()> {
        self.dir.begin_change()?;
        let is_cached = self.dir.only_cached.borrow().as_ref().is_some_and(|cached| cached.name == self.name);
        if is_cached && self.dir.fails_sync.take() {
            self.dir.has_failed_log.set(true);
            return Err(io::ErrorKind::StorageFull.into());
        }
        self.dir.disk.sync(&self.name);
        Ok(())
    }
}
