//! The modes of files and directories.

use std::fs::{self, Permissions};
use std::io::ErrorKind;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;

/// Returns the permission bits, with the setgid bit and the sticky bit.
#[track_caller]
pub fn mode(path: impl AsRef<Path>) -> u32 {
    fs::metadata(path).expect("it exists").mode() & 0o7777
}

/// Sets the bits that [`mode`] returns.
#[track_caller]
pub fn set_mode(path: impl AsRef<Path>, mode: u32) {
    fs::set_permissions(path, Permissions::from_mode(mode)).expect("it is ours");
}

/// Checks that each directory from `path` down has mode 0700, and each file 0600. Returns the number of files.
///
/// The program that owns them may still run, and remove some.
#[track_caller]
pub fn assert_private(path: impl AsRef<Path>) -> usize {
    let path = path.as_ref();
    let found = match fs::metadata(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return 0,
        found => found.expect("it can be examined"),
    };
    let (mode, expected) = (found.mode() & 0o777, if found.is_dir() { 0o700 } else { 0o600 });
    assert!(mode == expected, "{} has mode {mode:o}", path.display());
    let entries = fs::read_dir(path).into_iter().flatten().flatten();
    usize::from(found.is_file()) + entries.map(|entry| assert_private(entry.path())).sum::<usize>()
}
