//! Folders that are old, damaged, in use, or all that is left of a cluster.

use std::fs;
use std::path::Path;
use std::process::Command;

use raftring_member::{ClientId, Config, Error, Failure, recover};

use crate::cluster::{LONG, Site, together, words};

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
fn one_folder_becomes_a_new_cluster_at_new_addresses() {
    let (old, new) = (Site::new(3), Site::new(3));
    let members = together::<_, 3>(|at| old.open(at));
    assert_eq!(members[0].allow("http://former:1").wait(), Ok(()));
    let client = members[1].new_client().wait().expect("an id");
    assert_eq!(members[1].write_once(client, 1, "kept").wait(), Ok(1));
    drop(members);

    fs::rename(old.folder(1), new.folder(2)).expect("the folder moves");
    let mut command = Command::new(env!("CARGO_BIN_EXE_raftring-recover"));
    assert_eq!(command.output().expect("it runs").status.code(), Some(2));
    let output = command.arg(new.folder(2)).arg(new.url(2)).output().expect("it runs");
    assert!(
        output.status.success() && String::from_utf8_lossy(&output.stdout).contains("are lost"),
        "{output:?}"
    );

    let members = together::<_, 3>(|at| new.open(at));
    assert_eq!(members[0].write_once(client, 1, "kept").wait(), Err(Error::AppliedBefore));
    assert_eq!(members[0].write("new").wait(), Ok(2));
    assert_eq!(words(&members[1]), ["kept", "new"]);
    assert_eq!(members[1].status().voters, new.urls(0..3));
    assert!(members[1].remove("http://former:1").wait().is_err());
}
