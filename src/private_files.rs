//! Keeps stored data from the other users of the machine. The stores of all raftring crates share this module.

use std::fs::{self, DirBuilder, Metadata, Permissions};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::{env, io};

use rustix::fs::{Mode, getxattr};
use rustix::process::{getegid, geteuid};
use thiserror::Error;

/// The mode with which a file is created.
pub const FILE_MODE: u32 = 0o600;

/// The mode with which a directory is created.
pub const DIRECTORY_MODE: u32 = 0o700;

const GROUP: u32 = Mode::RWXG.bits();
const OTHERS: u32 = Mode::RWXO.bits();

/// Data that all users of the machine had rights to. Its text is a warning for the log.
#[derive(Debug, Error)]
pub enum Exposure {
    /// The rights are removed.
    #[error("{} was open to all users of the machine, and is private now", .0.display())]
    Closed(PathBuf),
    /// Other users or programs need the directory.
    #[error("{} is open to all users of the machine, who share it: move the data to its own directory", .0.display())]
    Shared(PathBuf),
    /// It has another owner, or its file system has no modes.
    #[error("{} is open to all users of the machine, and cannot be closed: run `chmod o=` as its owner", .0.display())]
    Unchanged(PathBuf),
}

/// Creates a private directory unless it exists. Missing parents get the usual mode, because others may need to pass them.
///
/// # Errors
/// If a directory cannot be created.
pub fn create_directory(path: &Path) -> io::Result<()> {
    path.parent().map_or(Ok(()), fs::create_dir_all)?;
    DirBuilder::new().recursive(true).mode(DIRECTORY_MODE).create(path)
}

/// Removes the rights that all users have to an existing file or directory, and returns what the caller must log.
///
/// In a directory that cannot be closed, such as a volume of another owner, this closes the entries of this user instead.
#[must_use]
pub fn close(path: &Path) -> Option<Exposure> {
    // The caller reports a path that cannot be examined, when it opens that path.
    let found = fs::metadata(path).ok().filter(is_open)?;
    let entries = entries(path);
    if found.is_dir() && is_shared(path, &found, &entries) {
        return Some(Exposure::Shared(path.to_owned()));
    }
    if remove_rights(path, &found) {
        let had_data = !found.is_dir() || !entries.is_empty();
        return had_data.then(|| Exposure::Closed(path.to_owned()));
    }
    for (path, entry) in entries.iter().filter(|(_, entry)| is_open(entry)) {
        remove_rights(path, entry);
    }
    Some(Exposure::Unchanged(path.to_owned()))
}

/// Symbolic links, devices and sockets hold no data of a store.
fn is_open(found: &Metadata) -> bool {
    (found.is_file() || found.is_dir()) && found.mode() & OTHERS != 0
}

/// Symbolic links are not followed. A file has no entries.
fn entries(path: &Path) -> Vec<(PathBuf, Metadata)> {
    let entries = fs::read_dir(path).into_iter().flatten().flatten();
    entries.filter_map(|entry| Some((entry.path(), entry.metadata().ok()?))).collect()
}

/// Recognizes `/tmp`, `/`, the parents of the working directory, and a directory with the files of further users.
fn is_shared(path: &Path, directory: &Metadata, entries: &[(PathBuf, Metadata)]) -> bool {
    let is_sticky = directory.mode() & Mode::SVTX.bits() != 0;
    let working = env::current_dir().unwrap_or_default();
    let is_parent = fs::canonicalize(path)
        .is_ok_and(|path| path == Path::new("/") || working.ancestors().skip(1).any(|parent| parent == path));
    // Root owns `lost+found`.
    let owners = [0, directory.uid(), geteuid().as_raw()];
    is_sticky || is_parent || entries.iter().any(|(_, entry)| !owners.contains(&entry.uid()))
}

/// Returns true if the path is closed afterwards.
///
/// This opens no descriptor, because closing one would release the application's POSIX locks on that file.
fn remove_rights(path: &Path, found: &Metadata) -> bool {
    // Root could change the mode of another owner too, but might lock itself out of a volume.
    if found.uid() != geteuid().as_raw() {
        return false;
    }
    let removed = if has_chosen_group(path, found) { OTHERS } else { GROUP | OTHERS };
    // Some file systems refuse the change, and others ignore it.
    let _ = fs::set_permissions(path, Permissions::from_mode(found.mode() & !removed));
    fs::metadata(path).is_ok_and(|now| !is_open(&now))
}

/// Returns true if an operator has set the rights of the group. The usual umask treats the user's own group like all other users.
fn has_chosen_group(path: &Path, found: &Metadata) -> bool {
    let has_own_rights = (found.mode() & GROUP) >> 3 != found.mode() & OTHERS;
    // Kubernetes sets this bit for an `fsGroup`.
    let is_setgid = found.mode() & Mode::SGID.bits() != 0;
    // With an ACL, the bits of the group limit the rights of each user and group that it names.
    let has_acl = getxattr(path, "system.posix_acl_access", &mut [0_u8; 0]).is_ok();
    has_own_rights || is_setgid || has_acl || found.gid() != getegid().as_raw()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// These are only examined, because a bug must not change them.
    #[test]
    fn the_root_and_the_parents_of_the_working_directory_are_shared() {
        for (path, expected) in [("/", true), ("..", true), (".", false)] {
            let found = fs::metadata(path).expect("a directory");
            assert_eq!(is_shared(Path::new(path), &found, &[]), expected, "{path}");
        }
    }
}
