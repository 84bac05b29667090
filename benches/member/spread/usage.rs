//! What a member takes from its machine.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::Duration;

use crate::Result;

pub(crate) struct Usage {
    pub(crate) cpu: Duration,
    /// Resident bytes.
    pub(crate) memory: u64,
    pub(crate) threads: u64,
    pub(crate) descriptors: u64,
}

/// The allocated bytes of a data directory.
#[derive(Default)]
pub(crate) struct Disk {
    pub(crate) all: u64,
    pub(crate) journal: u64,
    pub(crate) shards: u64,
    /// The number of shard directories.
    pub(crate) replicas: u64,
}

impl Usage {
    pub(crate) fn of(pid: u32) -> Result<Self> {
        let stat = fs::read_to_string(format!("/proc/{pid}/stat"))?;
        let (_, fields) = stat.rsplit_once(") ").ok_or("no name in `stat`")?;
        // Numbered as in proc_pid_stat(5).
        let field = |number: usize| fields.split(' ').nth(number - 3).unwrap_or_default().parse::<u64>();
        Ok(Self {
            cpu: Duration::from_secs(field(14)? + field(15)?)
                / rustix::param::clock_ticks_per_second() as u32,
            memory: field(24)? * rustix::param::page_size() as u64,
            threads: field(20)?,
            descriptors: fs::read_dir(format!("/proc/{pid}/fd"))?.count() as u64,
        })
    }
}

impl Disk {
    pub(crate) fn of(dir: &Path) -> Self {
        let mut disk = Self::default();
        for entry in entries(dir) {
            let bytes = allocated(&entry);
            disk.all += bytes;
            if entry.file_name() == "journal" {
                disk.journal = bytes;
            } else if entry.file_name().to_string_lossy().starts_with("shard-") {
                disk.shards += bytes;
                disk.replicas += 1;
            }
        }
        disk
    }
}

/// Skips what the member deletes meanwhile.
fn entries(dir: &Path) -> impl Iterator<Item = fs::DirEntry> {
    fs::read_dir(dir).into_iter().flatten().flatten()
}

fn allocated(entry: &fs::DirEntry) -> u64 {
    entry.metadata().map_or(0, |metadata| match metadata.is_dir() {
        true => entries(&entry.path()).map(|entry| allocated(&entry)).sum(),
        false => metadata.blocks() * 512,
    })
}
