//! An in-memory disk that loses, tears and reorders writes that were not fsynced.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::rc::Rc;

use super::directories::Directories;
use super::random::Random;

/// The unit of atomic writes. Real sectors have 512 bytes; with fewer, small records are torn too.
const SECTOR_BYTES: usize = 32;

/// The data directory of one member in a simulation. Clones refer to the same directory.
///
/// As on Linux, [`Disk::sync`] makes the bytes of a file durable, and [`Disk::sync_folder`] the directory
/// entries. Of all other changes, a power cut keeps an arbitrary set of sectors of each file, and a prefix of
/// the directory changes. A sector has only 32 bytes.
///
/// [`Disk::create_directory`] makes a subdirectory. Its entries are synced and lost independently of those of
/// its parent, and it vanishes with all its files if its own entry is lost.
#[derive(Clone, Debug, Default)]
pub struct Disk(Rc<RefCell<Volume>>);

#[derive(Clone, Debug, Default)]
struct Volume {
    directories: Directories,
    files: Vec<File>,
    /// The member's clock in microseconds. It advances while the member waits for the disk.
    now: u64,
    /// How long an fsync takes, and when the last fsync completes.
    sync_time: u64,
    busy_until: u64,
    /// The asynchronous fsyncs: for each its completion time, its file, and the file's contents at its start.
    syncing: VecDeque<(u64, usize, Vec<u8>)>,
    synced: u64,
    /// The number of changes until the power fails, and the disk as it was then.
    changes_left: Option<u64>,
    at_cut: Option<Box<Self>>,
}

#[derive(Clone, Debug, Default)]
struct File {
    bytes: Vec<u8>,
    durable: Vec<u8>,
}

impl Disk {
    /// The contents of a file; `None` if it does not exist.
    pub fn read(&self, name: &str) -> Option<Vec<u8>> {
        let volume = self.0.borrow();
        Some(volume.files[volume.directories.file(name)?].bytes.clone())
    }

    /// The size of a file; `None` if it does not exist.
    pub fn size(&self, name: &str) -> Option<usize> {
        let volume = self.0.borrow();
        Some(volume.files[volume.directories.file(name)?].bytes.len())
    }

    /// The names of all files, in order. A file in a subdirectory has that directory's name in front.
    pub fn names(&self) -> Vec<String> {
        self.0.borrow().directories.all_files()
    }

    /// The entries of a subdirectory, in order; `None` if it does not exist. The name of a subdirectory ends
    /// with `/`, and `""` stands for the data directory.
    pub fn list(&self, directory: &str) -> Option<Vec<String>> {
        self.0.borrow().directories.list(directory)
    }

    /// Creates a subdirectory, unless it exists. Its name must end with `/`.
    pub fn create_directory(&self, name: &str) {
        let mut volume = self.0.borrow_mut();
        volume.directories.create(name);
        volume.count_change();
    }

    /// Writes at an offset. Creates the file if it does not exist.
    pub fn write_at(&self, name: &str, offset: usize, bytes: &[u8]) {
        self.change(name, |file| {
            file.resize(file.len().max(offset + bytes.len()), 0);
            file[offset..][..bytes.len()].copy_from_slice(bytes);
        });
    }

    /// Appends to a file. Creates the file if it does not exist.
    pub fn append(&self, name: &str, bytes: &[u8]) {
        self.change(name, |file| file.extend_from_slice(bytes));
    }

    /// Truncates a file, or extends it with zeros. Creates the file if it does not exist.
    pub fn set_len(&self, name: &str, length: usize) {
        self.change(name, |file| file.resize(length, 0));
    }

    /// Renames a file within its directory, replacing any file that has the new name. A name that ends with `/`
    /// stands for a subdirectory: all files whose names begin with it are renamed in one step.
    pub fn rename(&self, from: &str, to: &str) {
        let mut volume = self.0.borrow_mut();
        volume.directories.rename(from, to);
        volume.count_change();
    }

    /// Removes a file, or a subdirectory with all its files.
    pub fn remove(&self, name: &str) {
        let mut volume = self.0.borrow_mut();
        volume.directories.remove(name);
        volume.count_change();
    }

    /// `fdatasync`: waits until the bytes of a file are durable, and until all asynchronous fsyncs have
    /// completed.
    pub fn sync(&self, name: &str) {
        let mut volume = self.0.borrow_mut();
        volume.wait_for_a_sync();
        if let Some(file) = volume.directories.file(name) {
            volume.files[file].durable = volume.files[file].bytes.clone();
        }
    }

    /// `fsync` of the data directory: waits until its entries are durable.
    pub fn sync_folder(&self) {
        self.sync_directory("");
    }

    /// `fsync` of a subdirectory: waits until its entries are durable, but not its own name.
    pub fn sync_directory(&self, name: &str) {
        let mut volume = self.0.borrow_mut();
        volume.wait_for_a_sync();
        volume.directories.sync(name);
    }

    /// Starts an asynchronous [`Disk::sync`], as a dedicated thread would.
    pub fn begin_sync(&self, name: &str) {
        let mut volume = self.0.borrow_mut();
        let Some(file) = volume.directories.file(name) else { return };
        // Writes that arrive during an fsync share the next fsync (group commit).
        let is_next_begun = volume.busy_until > volume.now + volume.sync_time;
        if !is_next_begun {
            volume.busy_until = volume.busy_until.max(volume.now) + volume.sync_time;
        }
        let sync = (volume.busy_until, file, volume.files[file].bytes.clone());
        volume.syncing.push_back(sync);
    }

    /// How many asynchronous fsyncs have completed since the member started. With `all`, waits until all
    /// have.
    pub fn synced(&self, all: bool) -> u64 {
        let mut volume = self.0.borrow_mut();
        if let Some(&(end, ..)) = volume.syncing.back().filter(|_| all) {
            volume.count_change();
            volume.pass_to(end);
        }
        volume.synced
    }

    fn change(&self, name: &str, change: impl FnOnce(&mut Vec<u8>)) {
        let mut volume = self.0.borrow_mut();
        let file = volume.directories.file(name).unwrap_or_else(|| volume.create_file(name));
        change(&mut volume.files[file].bytes);
        volume.count_change();
    }

    /// The member's clock, which is ahead of `now` if the member has waited for the disk.
    pub(super) fn pass_to(&self, now: u64) -> u64 {
        let mut volume = self.0.borrow_mut();
        volume.pass_to(now);
        volume.now
    }

    pub(super) fn next_sync_end(&self) -> Option<u64> {
        self.0.borrow().syncing.front().map(|(end, ..)| *end)
    }

    pub(super) fn set_sync_time(&self, time: u64) {
        self.0.borrow_mut().sync_time = time;
    }

    /// No fsync that starts from now on completes before this time.
    pub(super) fn hang_until(&self, time: u64) {
        let mut volume = self.0.borrow_mut();
        volume.busy_until = volume.busy_until.max(time);
    }

    /// Makes the power fail within this many changes and fsyncs. What the member does after that has no
    /// effect. This method and the next two are for writing your own simulator.
    pub fn fail_after(&self, changes: Option<u64>) {
        self.0.borrow_mut().changes_left = changes;
    }

    /// True once the power has failed after [`Disk::fail_after`].
    pub fn has_failed(&self) -> bool {
        self.0.borrow().at_cut.is_some()
    }

    /// The disk after a power cut, now or when the power failed. The seed selects which unsynced changes are
    /// kept.
    #[must_use]
    pub fn after_power_cut(&self, seed: u64) -> Self {
        self.after_cut(Some(&mut Random::new(seed)))
    }

    /// The disk after a power cut; without `random`, only what was fsynced.
    pub(super) fn after_cut(&self, mut random: Option<&mut Random>) -> Self {
        let volume = self.0.borrow();
        let volume = volume.at_cut.as_deref().unwrap_or(&volume);
        let kept_changes =
            |changes: usize| random.as_mut().map_or(0, |random| random.below(changes as u64 + 1) as usize);
        let (directories, kept_files) = volume.directories.after_cut(kept_changes);
        let keep = |file: &usize| {
            let file = &volume.files[*file];
            let bytes = random.as_mut().map_or_else(|| file.durable.clone(), |random| file.torn(random));
            File { durable: bytes.clone(), bytes }
        };
        let files = kept_files.iter().map(keep).collect();
        Self(Rc::new(RefCell::new(Volume {
            directories,
            files,
            sync_time: volume.sync_time,
            ..Volume::default()
        })))
    }
}

impl Volume {
    fn create_file(&mut self, name: &str) -> usize {
        let file = self.files.len();
        self.files.push(File::default());
        self.directories.link(name, file);
        self.count_change();
        file
    }

    fn count_change(&mut self) {
        self.changes_left = self.changes_left.map(|left| left.saturating_sub(1));
        if self.changes_left.take_if(|left| *left == 0).is_some() && self.at_cut.is_none() {
            self.at_cut = Some(Box::new(self.clone()));
        }
    }

    fn wait_for_a_sync(&mut self) {
        self.count_change();
        self.busy_until = self.busy_until.max(self.now) + self.sync_time;
        self.pass_to(self.busy_until);
    }

    fn pass_to(&mut self, now: u64) {
        self.now = self.now.max(now);
        while let Some((_, file, bytes)) = self.syncing.pop_front_if(|(end, ..)| *end <= self.now) {
            self.files[file].durable = bytes;
            self.synced += 1;
        }
    }
}

impl File {
    /// A torn file: any length between the old and the new length, and for each sector the old or the new
    /// bytes.
    fn torn(&self, random: &mut Random) -> Vec<u8> {
        let shorter = self.durable.len().min(self.bytes.len());
        let length =
            shorter + random.below(self.durable.len().abs_diff(self.bytes.len()) as u64 + 1) as usize;
        let mut torn = self.durable.clone();
        torn.resize(length, 0);
        let lost_one_in = [1, 2, 10, u64::MAX][random.below(4) as usize];
        for (kept, new) in torn.chunks_mut(SECTOR_BYTES).zip(self.bytes.chunks(SECTOR_BYTES)) {
            let length = kept.len().min(new.len());
            if kept[..length] != new[..length] && !random.one_in(lost_one_in) {
                kept[..length].copy_from_slice(&new[..length]);
            }
        }
        torn
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cuts(disk: &Disk, name: &str) -> Vec<Option<Vec<u8>>> {
        (0..200).map(|seed| disk.after_cut(Some(&mut Random::new(seed))).read(name)).collect()
    }

    #[test]
    fn what_is_not_synced_is_lost_torn_or_reordered() {
        let disk = Disk::default();
        disk.append("log", &[1; 64]);
        disk.sync("log");
        assert!(cuts(&disk, "log").contains(&None), "its name is not synced");
        disk.sync_folder();
        disk.append("log", &[2; 128]);
        let logs: Vec<Vec<u8>> =
            cuts(&disk, "log").into_iter().map(|log| log.expect("it has a name")).collect();
        assert!(logs.iter().all(|log| log.starts_with(&[1; 64])));
        assert!(
            logs.iter().any(|log| log.len() < 100)
                && logs.iter().any(|log| log.get(64) == Some(&0) && log.ends_with(&[2]))
        );
    }

    #[test]
    fn a_sync_of_one_directory_syncs_no_other() {
        let is_durable = |disk: &Disk, name| !cuts(disk, name).contains(&None);
        for [first, second] in [["", "a/"], ["a/", ""]] {
            let disk = Disk::default();
            disk.create_directory("a/");
            disk.append("a/log", &[1]);
            disk.sync_directory(first);
            assert!(!is_durable(&disk, "a/log"), "only {first:?} is synced");
            disk.sync_directory(second);
            assert!(is_durable(&disk, "a/log"));
        }
    }

    #[test]
    fn a_file_stays_in_its_directory_whether_or_not_the_rename_of_that_survives() {
        let disk = Disk::default();
        disk.create_directory("a/");
        disk.sync_folder();
        disk.rename("a/", "b/");
        disk.append("b/log", &[1]);
        disk.sync_directory("b/");
        let mut names = Vec::from_iter((0..20).map(|seed| disk.after_power_cut(seed).names()));
        names.sort();
        names.dedup();
        assert_eq!(names, [["a/log"], ["b/log"]]);
    }

    #[test]
    fn a_sync_in_the_background_keeps_what_was_written_before_it() {
        let disk = Disk::default();
        disk.set_sync_time(10);
        disk.append("log", &[1]);
        disk.sync_folder();
        disk.begin_sync("log");
        disk.append("log", &[2]);
        assert_eq!((disk.synced(false), disk.after_cut(None).read("log")), (0, Some(vec![])));
        assert_eq!((disk.synced(true), disk.after_cut(None).read("log")), (1, Some(vec![1])));
        assert_eq!(disk.pass_to(0), 20);
    }
}
