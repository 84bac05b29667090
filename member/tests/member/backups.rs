//! Backups of a running cluster, and new clusters from them.

use std::fs;
use std::io::{self, Read};

use raftring_member::{Config, Error, Failure, restore, verify_backup};
use raftring_testkit::eventually;

use crate::cluster::{Site, together, words};

#[test]
fn a_backup_under_writes_becomes_a_cluster_that_refuses_the_old_members() {
    let old = Site::new(3);
    let members = together::<_, 3>(|at| old.open(at));
    let client = members[0].new_client().wait().expect("an id");
    let writes: Vec<_> = (0..500).map(|number| members[0].write(format!("{number:100}"))).collect();
    assert_eq!(members[0].write_once(client, 1, "once").wait(), Ok(writes.len() + 1));
    let mut backup = members[1].backup().wait().expect("a backup");
    // Later snapshots remove its file.
    let files = old.snapshots(1);
    eventually(|| {
        members[1].write(vec![b'x'; 16 << 10]).wait().is_ok() && !files.iter().any(|file| file.exists())
    });
    let expected = words(&members[1])[..501].to_vec();
    drop(members);
    let mut bytes = Vec::new();
    assert_eq!(io::copy(&mut backup, &mut bytes).ok(), Some(backup.size()));

    // The new cluster has two of the old URLs.
    let config = |at| {
        let mut config = old.config(at);
        config.members = old.urls(0..2);
        config
    };
    assert!(matches!(restore(old.dir(1), &config(1), &*bytes), Err(Failure::NotEmpty)));
    (0..2).for_each(|at| fs::remove_dir_all(old.dir(at)).expect("a directory"));
    assert_eq!(restore(old.dir(1), &config(1), &*bytes).ok(), Some(backup.index()));
    let new = together::<_, 2>(|at| old.try_open(at, config(at)).expect("a member"));
    let survivor = old.open(2);
    assert_eq!(new[0].write_once(client, 1, "again").wait(), Err(Error::AppliedBefore));
    assert_eq!(words(&new[0]), expected);
    assert!(new[0].new_client().wait().expect("an id").0 > backup.index());
    assert_eq!((survivor.status().leader, new[0].status().voters), (None, old.urls(0..2)));
}

#[test]
fn only_a_whole_backup_of_this_cluster_is_restored() {
    let site = Site::new(1);
    let member = site.open(0);
    member.write("word").wait().expect("a write");
    let mut backup = Vec::new();
    member.backup().wait().expect("a backup").read_to_end(&mut backup).expect("its bytes");
    let truncated = &backup[..backup.len() - 1];
    verify_backup("words", &*backup).expect("it is whole");
    let failure = verify_backup("words", truncated).expect_err("it is not whole");
    assert!(failure.to_string().contains("it is truncated"), "{failure}");

    let restore_as = |name, bytes| restore(site.dir(1), &Config::new(name, site.url(1), [""; 0]), bytes);
    let snapshot = fs::read(site.snapshots(0).pop().expect("a snapshot")).expect("its bytes");
    for (name, bytes, cause) in [
        ("words", truncated, "it is truncated"),
        ("words", &snapshot, "does not begin like one"),
        ("shop", &backup, "the backup belongs to \"words\""),
    ] {
        let failure = restore_as(name, bytes).expect_err("it is refused");
        assert!(failure.to_string().contains(cause), "{failure}");
    }
    restore_as("words", &backup).expect("a directory");
    let failure = restore_as("words", &backup).expect_err("the directory has a member");
    assert!(failure.to_string().contains("restore into an empty one"), "{failure}");
    let restored = site.try_open(1, Config::new("words", site.url(1), [""; 0])).expect("a member");
    assert_eq!(words(&restored), ["word"]);
}

#[test]
fn a_backup_from_a_damaged_disk_fails_before_its_end() {
    let site = Site::new(1);
    let member = site.open(0);
    member.write("word").wait().expect("a write");
    let mut backup = member.backup().wait().expect("a backup");
    let path = site.snapshots(0).pop().expect("a snapshot");
    let mut bytes = fs::read(&path).expect("its bytes");
    bytes.reverse();
    fs::write(path, bytes).expect("it is writable");
    let mut copied = Vec::new();
    assert!(backup.read_to_end(&mut copied).is_err() && (copied.len() as u64) < backup.size());
    assert!(member.backup().wait().expect("a new snapshot").read_to_end(&mut copied).is_ok());
}
