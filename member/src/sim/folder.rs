//! A member's folder on a simulated disk.

use std::cell::Cell;
use std::io;
use std::rc::Rc;

use raftring::raft_rs::power_cuts::Disk;

use crate::store::{File, Folder};

#[derive(Clone, Default)]
pub(crate) struct SimFolder {
    pub(crate) disk: Disk,
    /// The next write fails.
    pub(crate) is_full: Rc<Cell<bool>>,
}

/// A member does not use a file after it has been renamed, so its name is enough.
pub(crate) struct SimFile {
    folder: SimFolder,
    name: String,
}

impl Folder for SimFolder {
    type File = SimFile;

    fn names(&self) -> io::Result<Vec<String>> {
        Ok(self.disk.names())
    }

    fn create(&self, name: &str) -> io::Result<SimFile> {
        self.disk.set_len(name, 0);
        self.open(name)
    }

    fn open(&self, name: &str) -> io::Result<SimFile> {
        let file = SimFile { folder: self.clone(), name: name.to_owned() };
        if self.has(name)? { Ok(file) } else { Err(io::ErrorKind::NotFound.into()) }
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.disk.rename(from, to);
        Ok(())
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.disk.remove(name);
        Ok(())
    }

    fn sync(&self) -> io::Result<()> {
        self.disk.sync_folder();
        Ok(())
    }
}

impl SimFile {
    fn bytes(&self) -> io::Result<Vec<u8>> {
        Ok(self.folder.disk.read(&self.name).ok_or(io::ErrorKind::NotFound)?)
    }
}

impl File for SimFile {
    fn size(&self) -> io::Result<u64> {
        Ok(self.bytes()?.len() as u64)
    }

    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        io::Read::read_exact(&mut &self.bytes()?[offset as usize..], buffer)
    }

    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let is_full = self.folder.is_full.take();
        let written = if is_full { &bytes[..bytes.len().min(9)] } else { bytes };
        self.folder.disk.write_at(&self.name, offset as usize, written);
        if is_full { Err(io::ErrorKind::StorageFull.into()) } else { Ok(()) }
    }

    fn truncate(&self, size: u64) -> io::Result<()> {
        self.folder.disk.set_len(&self.name, size as usize);
        Ok(())
    }

    fn sync(&self) -> io::Result<()> {
        self.folder.disk.sync(&self.name);
        Ok(())
    }
}
