//! A file system in an image, which can freeze, lose power or be almost full.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use raftring_testkit::{Need, skip};
use rustix::fs::{FallocateFlags, fallocate, statvfs};

/// More than all members write; the image only takes what is used.
const BYTES: u64 = 1 << 30;

/// The journal's commit interval in seconds, so long that only fsynced data is on the disk.
const COMMIT_S: u32 = 3_600;

/// It is unmounted when it is dropped.
pub struct Disk {
    folder: PathBuf,
    /// The number of power cuts: each continues in a new image.
    cuts: usize,
}

impl Disk {
    /// Creates the disk in `folder`. `None` if it cannot be mounted: the test is skipped.
    pub fn new(folder: &Path) -> Option<Self> {
        let disk = Self { folder: folder.to_owned(), cuts: 0 };
        match disk.build() {
            Ok(()) => Some(disk),
            Err(why) => {
                skip(Need::LoopDevices, format!("no image of a file system can be mounted here: {why}"));
                None
            }
        }
    }

    fn build(&self) -> Result<(), String> {
        std::fs::create_dir_all(self.mounted()).expect("a folder");
        File::create(self.image()).and_then(|file| file.set_len(BYTES)).expect("an image");
        // No blocks are reserved for root.
        run(Command::new("mkfs.ext4").args(["-q", "-F", "-m", "0"]).arg(self.image()))?;
        self.mount()
    }

    /// The mount point.
    pub fn mounted(&self) -> PathBuf {
        self.folder.join("disk")
    }

    fn image(&self) -> PathBuf {
        self.folder.join(format!("{}.image", self.cuts))
    }

    fn mount(&self) -> Result<(), String> {
        let options = format!("loop,commit={COMMIT_S}");
        run(Command::new("mount").args(["-o", &options]).arg(self.image()).arg(self.mounted()))
    }

    /// Leaves so many bytes free, until the file that is returned is removed.
    pub fn fill(&self, free_bytes: u64) -> PathBuf {
        let disk = statvfs(self.mounted()).expect("it is mounted");
        let path = self.mounted().join("filler");
        let file = File::create(&path).expect("a file");
        let bytes = disk.f_bavail * disk.f_frsize - free_bytes;
        fallocate(file, FallocateFlags::empty(), 0, bytes).expect("there is space");
        path
    }

    /// Blocks all writers until the result is dropped.
    pub fn freeze(&self) -> Frozen {
        run(Command::new("fsfreeze").arg("--freeze").arg(self.mounted())).expect("it is mounted");
        Frozen(self.mounted())
    }

    /// Continues with the data that reached the disk; the page cache is lost. No file on the disk may be
    /// open.
    pub fn cut_power(&mut self) {
        let before = self.image();
        self.cuts += 1;
        // Unmounting writes the page cache back, but into the previous image.
        run(Command::new("cp").arg("--sparse=always").args([&before, &self.image()])).expect("copied");
        run(Command::new("umount").arg(self.mounted())).expect("nobody uses it");
        std::fs::remove_file(before).expect("it is unmounted");
        self.mount().expect("it was mounted before");
    }
}

/// See [`Disk::freeze`].
pub struct Frozen(PathBuf);

impl Drop for Frozen {
    fn drop(&mut self) {
        let _ = run(Command::new("fsfreeze").arg("--unfreeze").arg(&self.0));
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        // After a failed test members may still use the disk: it is unmounted when they exit.
        let _ = run(Command::new("umount").arg("-l").arg(self.mounted()));
    }
}

fn run(command: &mut Command) -> Result<(), String> {
    let out = command.stdin(Stdio::null()).output().map_err(|error| format!("{command:?}: {error}"))?;
    if out.status.success() {
        return Ok(());
    }
    Err(format!("{command:?}: {}", String::from_utf8_lossy(&out.stderr).trim()))
}
