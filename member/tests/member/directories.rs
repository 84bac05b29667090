//! Data directories that are old, damaged, deleted or in use.

use std::fs;
use std::path::Path;

use raftring_member::{ClientId, Config, Error, Failure, recover};

use crate::cluster::{LONG, Site, words};

/// `tests/released/` has a folder for each format. None of them may ever change.
#[test]
fn a_folder_of_the_first_release_opens() {
    let site = Site::new(1);
    fs::create_dir(site.folder(0)).expect("a folder");
    for file in
        fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/released/1")).expect("a folder")
    {
        let file = file.expect("a file");
        fs::copy(file.path(), site.folder(0).join(file.file_name())).expect("a copy");
    }
    let mut config = Config::new("words", "http://127.0.59.1:23800", [""; 0]);
    config.timeout = LONG;
    let member = site.try_open(0, config).expect("a member");
    assert_eq!(words(&member), ["in", "the snapshot", "and in", "the log"]);
    assert_eq!(member.write_once(ClientId(3), 7, "again").wait(), Err(Error::AppliedBefore));
    assert_eq!(member.write_once(ClientId(9), 1, "again").wait(), Err(Error::AppliedBefore));
    assert_eq!(member.status().voters, ["http://127.0.59.1:23800"]);
    assert_eq!(member.remove("http://allowed:1").wait(), Ok(()));
}

#[test]
fn a_folder_that_is_not_this_members_is_refused() {
    let site = Site::new(1);
    let member = site.open(0);
    assert!(matches!(site.try_open(0, site.config(0)), Err(Failure::Locked)));
    assert!(matches!(recover(site.folder(0), &site.url(0)), Err(Failure::Locked)));
    assert!(matches!(site.try_open(1, site.config(0)), Err(Failure::Start(_))), "the port is in use");
    member.stop().wait().expect("no failure");
    assert!(matches!(site.try_open(0, site.config(1)), Err(Failure::OtherUrl(url)) if url == site.url(0)));
    let failure = site.try_open(0, Config::new("test", site.url(0), [""; 0])).expect_err("another name");
    assert!(failure.to_string().contains("\"test\", but its folder belongs to \"words\""), "{failure}");
    assert!([1, 2].iter().all(|at| matches!(recover(site.folder(*at), &site.url(0)), Err(Failure::NoData))));
}

#[test]
fn a_member_with_a_damaged_or_newer_file_does_not_start() {
    let site = Site::new(1);
    let member = site.open(0);
    (0..150).for_each(|_| _ = member.write("word").wait().expect("a write"));
    drop(member);
    // This start removes a state that the log does not name.
    drop(site.open(0));
    let files: Vec<_> =
        fs::read_dir(site.folder(0)).expect("a folder").map(|it| it.expect("a file").path()).collect();
    assert_eq!(files.len(), 2, "the log and one state");
    for path in files {
        let (bytes, name) =
            (fs::read(&path).expect("bytes"), path.file_name().expect("a name").to_string_lossy());
        for (at, expected) in
            [(Some(40), "delete this member's directory"), (Some(9), "upgrade"), (None, "missing")]
        {
            let mut changed = bytes.clone();
            at.into_iter().for_each(|at| changed[at] ^= 1);
            if at.is_some() { fs::write(&path, changed) } else { fs::remove_file(&path) }.expect("a change");
            let failure = site.try_open(0, site.config(0)).expect_err("it is changed").to_string();
            assert!(failure.contains(expected) && failure.contains(&*name), "{failure}");
        }
        fs::write(&path, bytes).expect("repaired");
    }
    assert_eq!(words(&site.open(0)).len(), 150);
}

#[test]
fn a_cluster_of_one_that_has_lost_its_log_does_not_start_empty() {
    let site = Site::new(1);
    assert_eq!(site.open(0).write("only in the log").wait(), Ok(1));
    fs::remove_file(site.folder(0).join("member.wal")).expect("a log");
    let failure = site.try_open(0, site.config(0)).expect_err("its snapshot is left");
    assert!(matches!(&failure, Failure::Damaged(text) if text == "member.wal is missing"), "{failure}");
}

#[test]
fn a_member_whose_directory_is_deleted_acknowledges_nothing_and_fails() {
    for writes in [true, false] {
        let site = Site::new(1);
        let member = site.open(0);
        assert_eq!(member.write("before").wait(), Ok(1));
        fs::remove_dir_all(site.folder(0)).expect("a directory");
        assert!(!writes || member.write("after").wait().is_err());
        let failure = member.stop().wait().expect_err("its log is gone").to_string();
        assert!(failure.contains("from deleting files in the data directory"), "{failure}");
    }
}
