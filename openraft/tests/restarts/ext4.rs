//! A real fsync fails: ext4 is in a sparse image on a tmpfs that fills up, as on a thin-provisioned volume.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;

use raftring_openraft::Disk;
use raftring_testkit::{Need, skip};

use super::{append, entries};
use crate::both_versions::CLUSTER;

/// A directory with mount points, which are unmounted when it is dropped.
struct Mounts(PathBuf);

impl Mounts {
    fn run(&self, script: &str) -> bool {
        let output = Command::new("sh").args(["-ec", script]).current_dir(&self.0).output();
        output.is_ok_and(|output| output.status.success())
    }
}

impl Drop for Mounts {
    fn drop(&mut self) {
        self.run("umount --lazy after before volume");
        let _ = fs::remove_dir_all(&self.0);
    }
}

fn open(directory: &Path) -> Disk {
    Disk::open(directory.join("log"), 1, CLUSTER).expect("it can be opened")
}

#[tokio::test]
#[ignore = "long"]
async fn a_restart_after_a_failed_fsync_does_not_build_on_cached_pages() {
    let mounts = Mounts(std::env::temp_dir().join(format!("raftring-ext4-{}", std::process::id())));
    fs::create_dir(&mounts.0).expect("a directory");
    let script = "mkdir volume before after
        mount -t tmpfs -o size=16m tmpfs volume
        truncate --size 32M volume/image
        mkfs.ext4 -q -F -b 4096 -O ^has_journal volume/image
        mount -o loop volume/image before";
    if !mounts.run(script) {
        return skip(Need::LoopDevices, "no file system can be mounted here");
    }
    let [before, after, filler] = ["before", "after", "volume/filler"].map(|name| mounts.0.join(name));
    let mut disk = Disk::create(before.join("log"), 1, CLUSTER).expect("a new file");
    assert!(append(&mut disk, 0..3).await && mounts.run("sync --file-system before"));
    let filled = io::copy(&mut io::repeat(0), &mut File::create(&filler).expect("a file"));
    assert_eq!(filled.map_err(|error| error.kind()), Err(io::ErrorKind::StorageFull));
    assert!(!append(&mut disk, 3..15).await);
    drop(disk);
    fs::remove_file(filler).expect("it is ours");

    let mut disk = open(&before);
    let kept = entries(&mut disk).await;
    assert!(kept >= 3);
    for index in kept..kept + 3 {
        assert!(append(&mut disk, index..index + 1).await);
    }
    // Without a journal, only this writes all metadata. It may report the earlier error.
    mounts.run("sync --file-system before");
    // A copy of the image lacks what is only in the page cache.
    assert!(mounts.run("cp volume/image copy; mount -o loop copy after"));
    assert_eq!(entries(&mut open(&after)).await, kept + 3);
}
