//! What a member takes from its machine.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use anyhow::{Context, Result, ensure};

pub(super) const MIB: u64 = 1 << 20;

pub(super) struct Usage {
    /// Resident bytes.
    pub(super) memory: u64,
    pub(super) threads: u64,
    pub(super) descriptors: u64,
}

/// The allocated bytes of a data directory.
#[derive(Default)]
pub(super) struct Disk {
    pub(super) all: u64,
    pub(super) journal: u64,
    pub(super) shards: u64,
    /// The number of shard directories.
    pub(super) replicas: u64,
}

impl Usage {
    pub(super) fn of(pid: u32) -> Result<Self> {
        Ok(Self {
            memory: figure(pid, "status", "VmRSS")? << 10,
            threads: figure(pid, "status", "Threads")?,
            descriptors: fs::read_dir(format!("/proc/{pid}/fd"))?.count() as u64,
        })
    }
}

/// The CPU time of the threads that still run. It is finer than the ticks of `/proc/PID/stat`.
pub(super) fn exact_cpu_ns(pid: u32) -> Result<u64> {
    let threads = fs::read_dir(format!("/proc/{pid}/task"))?.flatten();
    let stats = threads.filter_map(|thread| fs::read_to_string(thread.path().join("schedstat")).ok());
    let total = stats.filter_map(|stat| stat.split(' ').next()?.parse::<u64>().ok()).sum();
    ensure!(total > 0, "this kernel has no /proc/PID/schedstat: leave idle out of --loads");
    Ok(total)
}

/// The bytes that the process has caused to be written to the disk.
pub(super) fn written_bytes(pid: u32) -> Result<u64> {
    figure(pid, "io", "write_bytes")
}

/// A figure in `/proc/PID/FILE`.
fn figure(pid: u32, file: &str, name: &str) -> Result<u64> {
    let path = format!("/proc/{pid}/{file}");
    let text = fs::read_to_string(&path).with_context(|| format!("cannot read {path}"))?;
    figure_in(&text, name).with_context(|| format!("{path} has no {name}"))
}

/// The number in the line `NAME: NUMBER`, which may have a unit.
fn figure_in(text: &str, name: &str) -> Option<u64> {
    let rest = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))?;
    rest.split_whitespace().next()?.parse().ok()
}

impl Disk {
    pub(super) fn of(dir: &Path) -> Self {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_figure_is_found_by_its_whole_name() {
        let text = "cancelled_write_bytes: 1\nwrite_bytes: 2\nVmRSS:\t    3 kB\n";
        assert_eq!(
            ["write_bytes", "VmRSS", "Vm"].map(|name| figure_in(text, name)),
            [Some(2), Some(3), None]
        );
    }
}
