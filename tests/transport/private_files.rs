//! The modes of stored data.

use std::os::unix::fs::{chown, symlink};
use std::path::PathBuf;
use std::{assert_matches, fs};

use raftring::SnapshotFolder;
use raftring::internals::private_files::{Exposure, close, create_directory};
use raftring::snapshots::SnapshotSink;
use raftring_testkit::{Need, assert_private, mode, set_mode, skip};
use rustix::fs::{XattrFlags, setxattr};
use tempfile::TempDir;

/// The ID of a user and of a group that do not run the test.
const STRANGER: u32 = 54_321;

/// A directory with this mode, and the file `data` in it that all can read.
fn data_directory(mode: u32) -> (TempDir, PathBuf) {
    let directory = TempDir::new().expect("a directory");
    let file = directory.path().join("data");
    fs::write(&file, "data").expect("a file");
    set_mode(&file, 0o644);
    set_mode(directory.path(), mode);
    (directory, file)
}

#[test]
fn only_the_last_new_directory_is_private() {
    let (root, _) = data_directory(0o755);
    let [usual, parent, own] = ["usual", "parent", "parent/own"].map(|name| root.path().join(name));
    fs::create_dir(&usual).expect("a directory");
    create_directory(&own).expect("two directories");
    create_directory(root.path()).expect("it exists");
    assert_eq!([mode(root.path()), mode(&parent), mode(&own)], [0o755, mode(&usual), 0o700]);
}

#[test]
fn the_rights_of_a_umask_are_removed_and_those_of_an_operator_stay() {
    for (before, after) in [(0o755, 0o700), (0o777, 0o700), (0o751, 0o750), (0o775, 0o770), (0o2755, 0o2750)]
    {
        let (directory, _) = data_directory(before);
        assert_matches!(close(directory.path()), Some(Exposure::Closed(_)), "{before:o}");
        assert_eq!(mode(directory.path()), after, "{before:o}");
    }
    for kept in [0o700, 0o750, 0o770, 0o2770] {
        let (directory, _) = data_directory(kept);
        assert_matches!(close(directory.path()), None, "{kept:o}");
        assert_eq!(mode(directory.path()), kept);
    }
}

#[test]
fn a_file_is_closed_through_a_symbolic_link() {
    let (directory, file) = data_directory(0o755);
    let link = directory.path().join("link");
    symlink(&file, &link).expect("a link");
    assert_matches!(close(&link), Some(Exposure::Closed(_)));
    assert_eq!([mode(directory.path()), mode(&file)], [0o755, 0o600]);
}

#[test]
fn an_empty_directory_is_closed_without_a_warning() {
    let (directory, file) = data_directory(0o755);
    fs::remove_file(file).expect("it is there");
    assert_matches!(close(directory.path()), None);
    assert_eq!(mode(directory.path()), 0o700);
}

#[test]
fn a_user_in_an_acl_keeps_its_rights() {
    const READ_AND_ENTER: u32 = 5 << 16;
    // The version, and then a tag with rights and an ID for the owner, one user, the group, the mask and all others.
    let entries = [0x1 | 7 << 16, 0x2, 0x4, 0x10, 0x20].map(|tag| [tag | READ_AND_ENTER, STRANGER]);
    let acl = Vec::from_iter([2].iter().chain(entries.as_flattened()).flat_map(|word| word.to_le_bytes()));
    let (directory, _) = data_directory(0o755);
    let has_acl = setxattr(directory.path(), "system.posix_acl_access", &acl, XattrFlags::empty()).is_ok();
    assert_matches!(close(directory.path()), Some(Exposure::Closed(_)));
    assert_eq!(mode(directory.path()), if has_acl { 0o750 } else { 0o700 });
}

#[test]
fn a_shared_directory_is_left_alone() {
    let (directory, file) = data_directory(0o1777);
    assert_matches!(close(directory.path()), Some(Exposure::Shared(_)));
    assert_eq!([mode(directory.path()), mode(&file)], [0o1777, 0o644]);
}

#[test]
fn other_owners_and_groups_keep_their_rights() {
    let (volume, file) = data_directory(0o777);
    if chown(volume.path(), Some(STRANGER), None).is_err() {
        return skip(Need::Root, "only root can give a file away");
    }
    let (of_group, outside) = data_directory(0o755);
    symlink(&outside, volume.path().join("link")).expect("a link");
    assert_matches!(close(volume.path()), Some(Exposure::Unchanged(_)));
    assert_eq!([mode(volume.path()), mode(&file), mode(&outside)], [0o777, 0o600, 0o644]);

    chown(of_group.path(), None, Some(STRANGER)).expect("root may");
    assert_matches!(close(of_group.path()), Some(Exposure::Closed(_)));
    assert_eq!(mode(of_group.path()), 0o750);

    let (shared, of_stranger) = data_directory(0o755);
    chown(of_stranger, Some(STRANGER), None).expect("root may");
    assert_matches!(close(shared.path()), Some(Exposure::Shared(_)));
    assert_eq!(mode(shared.path()), 0o755);
}

#[test]
fn received_snapshots_are_private_from_their_creation() {
    let root = TempDir::new().expect("a directory");
    let path = root.path().join("received");
    let folder = SnapshotFolder::open(&path).expect("a directory").with_reserve(0, 0);
    Box::new(folder.sink(1).expect("a sink")).commit().expect("the disk works");
    let _unfinished = folder.sink(2).expect("a sink");
    assert_eq!(assert_private(path), 2);
}
