//! A small disk: a tmpfs, where this process may mount one.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use raftring::{SinkError, SnapshotFolder, SnapshotSink};
use raftring_testkit::{Need, skip};

use raftring_testkit::own_process::is_alone;

/// A tmpfs that is unmounted at the end of the test.
struct Disk(PathBuf);

impl Disk {
    /// Returns `None` and prints a notice if it cannot be mounted.
    fn mount(mebibytes: u32) -> Option<Self> {
        let path = std::env::temp_dir().join(format!("raftring-disk-{}-{mebibytes}", std::process::id()));
        fs::create_dir_all(&path).expect("a folder");
        let disk = Self(path);
        let size = format!("size={mebibytes}m");
        let mount = Command::new("mount").args(["-t", "tmpfs", "-o", &size, "tmpfs"]).arg(&disk.0).output();
        if mount.is_ok_and(|output| output.status.success()) {
            return Some(disk);
        }
        skip(Need::Mounts, "no tmpfs can be mounted here");
        None
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg(&self.0).output();
        let _ = fs::remove_dir(&self.0);
    }
}

#[test]
fn a_full_disk_is_reported_and_the_partial_file_removed() {
    // A child that another test starts would keep the removed file open until its `exec`.
    if !is_alone() {
        return;
    }
    let Some(disk) = Disk::mount(8) else { return };
    let folder = SnapshotFolder::open(&disk.0).expect("a folder").with_reserve(0, 0);
    let piece = vec![7; 1 << 20];
    let mut sink = folder.sink(1).expect("it is empty");
    let written = (0..20).map(|_| sink.write(&piece)).take_while(Result::is_ok).count();
    assert!((6..=8).contains(&written), "{written} MiB");
    assert_eq!(sink.write(&piece), Err(SinkError::Space));
    drop(sink);
    assert_eq!(fs::read_dir(&disk.0).expect("a folder").count(), 0);

    let mut sink = Box::new(folder.sink(2).expect("the disk has room again"));
    sink.write(&piece).expect("written");
    sink.commit().expect("saved");
    let careful = folder.clone().with_reserve(0, 90);
    assert_eq!(careful.sink(3).err(), Some(SinkError::Space), "an eighth is used, only a tenth is allowed");
    assert!(folder.with_reserve(6 << 20, 80).sink(3).is_ok());
}

/// The reserve is checked when the sink is created and again while it fills.
#[test]
fn the_disk_reserve_is_kept_while_a_database_is_received() {
    let Some(disk) = Disk::mount(256) else { return };
    let folder = SnapshotFolder::open(&disk.0).expect("a folder").with_reserve(100 << 20, 0);
    let piece = vec![7; 1 << 20];
    let mut sink = folder.sink(1).expect("it is empty");
    let written = (0..256).map(|_| sink.write(&piece)).take_while(Result::is_ok).count();
    assert!((156 - 1..=156 + 8).contains(&written), "{written} MiB");
}
