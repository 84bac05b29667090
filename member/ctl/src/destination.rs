//! The file that `backup` creates or replaces. A new backup that lacks shards of that file is refused. If it may only lack
//! writes, it gets the name, and the former file is set aside. So a job goes on after a restore, and loses no data.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File, TryLockError};
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};

use raftring_member::{ListedShard, list_backup};
use tempfile::NamedTempFile;

use crate::exit::{Exit, Problem};
use crate::shard_health::{counted, short_list};

/// The first bytes of a backup, in all releases.
const MAGIC: &[u8] = b"RAFTRBAK";

/// The longest wait for the lock of the directory, which another command holds only for one check and one rename.
const LOCK_TIME_MAX: Duration = Duration::from_secs(5);
const LOCK_PAUSE: Duration = Duration::from_millis(10);

/// What a new backup has.
pub(crate) struct Contents<'a> {
    /// The name of the cluster.
    pub(crate) name: &'a str,
    /// The number of shards of the cluster, or 0.
    pub(crate) count: u16,
    /// The shards that are saved, in order.
    pub(crate) shards: &'a [u16],
}

pub(crate) struct Destination<'a> {
    /// The name for messages.
    given: &'a Path,
    /// The absolute path of the file, behind any symbolic link.
    path: PathBuf,
}

impl<'a> Destination<'a> {
    /// Fails if no backup at all may get this name.
    pub(crate) fn new(given: &'a Path) -> Result<Self, Problem> {
        let names_directory =
            given.file_name().is_none() || given.as_os_str().as_encoded_bytes().ends_with(b"/");
        if names_directory {
            return Err(not_regular(given));
        }
        open_existing(given, given)?;
        let exists = given.symlink_metadata().is_ok();
        let path = if exists { fs::canonicalize(given) } else { std::path::absolute(given) };
        Ok(Self { given, path: path.map_err(|error| failed(given, error))? })
    }

    pub(crate) fn directory(&self) -> &Path {
        self.path.parent().expect("the path of a file is absolute")
    }

    /// Fails unless a backup with these contents may replace the file as it is now.
    pub(crate) fn check(&self, new: &Contents<'_>) -> Result<(), Problem> {
        let Some(existing) = open_existing(&self.path, self.given)? else { return Ok(()) };
        new.covers(existing).map_err(|cause| {
            let given = self.given.display();
            Exit::Refused.because(format!(
                "nothing was saved: {given} is not replaced, because {cause}; give another name, or move that file away"
            ))
        })
    }

    /// Gives `file` its name durably. The check is repeated under a lock, because the old file may have changed since the first.
    /// Returns the new name of the old file, if that is set aside.
    pub(crate) fn replace(
        &self,
        file: NamedTempFile,
        new: &Contents<'_>,
    ) -> Result<Option<PathBuf>, Problem> {
        let failed = |error| failed(self.given, error);
        let directory = File::open(self.directory()).map_err(failed)?;
        lock(&directory);
        self.check(new)?;
        let mut aside = None;
        if open_existing(&self.path, self.given)?.is_some_and(|old| !continues(file.as_file(), &old)) {
            aside = Some(self.set_aside().map_err(failed)?);
            // No power cut may keep the rename below, and lose the second name.
            directory.sync_all().map_err(failed)?;
        }
        file.persist(&self.path).map_err(|error| failed(error.error))?;
        // An fsync can be slow, and other commands need not wait for it.
        let _ = directory.unlock();
        directory.sync_all().map_err(failed)?;
        Ok(aside)
    }

    /// Gives the old file a name that no file has. With a hard link it also keeps its present name until it is replaced.
    fn set_aside(&self) -> io::Result<PathBuf> {
        let mut number = 0_u64;
        loop {
            number += 1;
            let aside = self.path.with_added_extension(format!("set-aside-{number}"));
            match fs::hard_link(&self.path, &aside) {
                Ok(()) => return Ok(aside),
                Err(_) if aside.symlink_metadata().is_ok() => {}
                // Some file systems have no hard links.
                Err(_) => return fs::rename(&self.path, &aside).map(|()| aside),
            }
        }
    }
}

/// True if `new` is known to have all writes in `old`. Nothing is known about a part of `old` that cannot be listed.
fn continues(new: &File, old: &File) -> bool {
    let new = BTreeMap::from_iter(list_backup(new).flatten().map(|listed| (listed.shard, listed)));
    list_backup(old)
        .all(|old| old.is_ok_and(|old| new.get(&old.shard).is_some_and(|new| new.continues(&old))))
}

impl Contents<'_> {
    /// Fails with the cause unless the new backup has all shards in `existing`.
    fn covers(&self, existing: File) -> Result<(), String> {
        let is_whole = self.shards.len() == usize::from(self.count);
        let mut lacking = BTreeSet::new();
        for listed in list_backup(existing) {
            match listed {
                Ok(old) if old.is_kept => return Err("it has the state of a kept replica".to_owned()),
                Ok(old) if self.successors(&old)?.all(|shard| self.shards.binary_search(&shard).is_ok()) => {}
                Ok(old) if old.shards == 0 => {
                    return Err(
                        "it has a whole cluster without shards, and the new backup is not whole".to_owned()
                    );
                }
                Ok(old) => _ = lacking.insert(old.shard),
                // The unreadable rest may have any shard of the cluster.
                Err(_) if is_whole => {}
                Err(_) => {
                    let cause =
                        "it is damaged or of a later release, and may have shards that the new backup lacks";
                    return Err(cause.to_owned());
                }
            }
        }
        if lacking.is_empty() {
            return Ok(());
        }
        Err(format!("it has shards that the new backup lacks: {}", short_list(&Vec::from_iter(lacking))))
    }

    /// Returns the shards of this cluster that have the keys of `old`. There are several after `restore --shards`.
    fn successors(&self, old: &ListedShard) -> Result<impl Iterator<Item = u16> + use<>, String> {
        if old.name != self.name {
            return Err(format!("it is of cluster {:?}, not of {:?}", old.name, self.name));
        }
        let step = old.shards.max(1);
        if self.count < old.shards || !self.count.is_multiple_of(step) {
            return Err(format!(
                "it is of a cluster with {}, and this cluster has {}",
                counted(old.shards),
                counted(self.count)
            ));
        }
        Ok((old.shard..self.count).step_by(step.into()))
    }
}

/// Opens the backup at `path`, whole or not. Returns `None` if the file is missing or empty, and fails for any other file.
fn open_existing(path: &Path, given: &Path) -> Result<Option<File>, Problem> {
    let failed = |error| failed(given, error);
    match fs::metadata(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(failed(error)),
        // A rename would replace a device or a pipe.
        Ok(found) if !found.is_file() => return Err(not_regular(given)),
        Ok(_) => {}
    }
    let file = File::open(path).map_err(failed)?;
    let mut start = Vec::new();
    (&file).take(MAGIC.len() as u64).read_to_end(&mut start).map_err(failed)?;
    if !MAGIC.starts_with(&start) {
        return Err(Exit::Failed
            .because("it exists, and is no backup: give another name")
            .at(given.display()));
    }
    Ok((!start.is_empty()).then_some(file))
}

/// Keeps other commands from renaming a file in the directory. The command goes on without the lock if the file system has no
/// locks, or if the wait times out: a job under `flock DIRECTORY` would otherwise wait for itself.
fn lock(directory: &File) {
    let start = Instant::now();
    while matches!(directory.try_lock(), Err(TryLockError::WouldBlock)) && start.elapsed() < LOCK_TIME_MAX {
        thread::sleep(LOCK_PAUSE);
    }
}

fn not_regular(given: &Path) -> Problem {
    Exit::Usage.because("give the name of a regular file").at(given.display())
}

fn failed(given: &Path, error: io::Error) -> Problem {
    Exit::Failed.because(error).at(given.display())
}
