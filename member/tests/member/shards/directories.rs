//! Starts that are refused: another kind of member, another number of shards, or a directory that lacks a part.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::fs;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};

use raftring_member::{Failure, Layout, Member, SHARDS_MAX, inspect, read_log, recover};
use raftring_testkit::{assert_private, eventually, set_mode};

use super::{LAYOUT, SHARDS, assert_all_have, config, open, try_open, write_to_all};
use crate::cluster::{Log, Site, Words, together, words};

/// All directories and files below `dir`, with the bytes of the files.
fn contents(dir: &Path) -> BTreeMap<PathBuf, Option<Vec<u8>>> {
    let mut found = BTreeMap::new();
    for path in fs::read_dir(dir).expect("a directory").map(|entry| entry.expect("an entry").path()) {
        if path.is_dir() {
            found.append(&mut contents(&path));
        }
        found.insert(path.clone(), fs::read(path).ok());
    }
    found
}

#[track_caller]
fn assert_layout<T: Debug>(result: Result<T, Failure>, cause: &str) {
    assert!(matches!(&result, Err(Failure::Layout(text)) if text.contains(cause)), "{result:?}");
}

/// The call fails with this cause, and changes no file in `dir`.
#[track_caller]
fn assert_refused<T: Debug>(dir: &Path, cause: &str, call: impl FnOnce() -> Result<T, Failure>) {
    let before = contents(dir);
    assert_layout(call(), cause);
    let after = contents(dir);
    let changed =
        Vec::from_iter(before.keys().chain(after.keys()).filter(|it| before.get(*it) != after.get(*it)));
    assert!(changed.is_empty(), "{changed:?}");
}

#[test]
fn invalid_settings_are_refused_before_a_directory_is_created() {
    let site = Site::new(3);
    for count in [0, SHARDS_MAX + 1] {
        let cause = format!("cannot have {count} shards: give 1 to 1024");
        assert_layout(try_open(&site, 0, config(&site, 0), Layout::everywhere(count)), &cause);
    }
    let mut config = config(&site, 3);
    config.votes = false;
    let failure = try_open(&site, 3, config, LAYOUT).expect_err("a failure");
    assert!(matches!(failure, Failure::Config { setting: "votes", .. }), "{failure}");
    assert!(contents(site.root.path()).is_empty());
}

#[test]
fn a_directory_with_shards_opens_only_with_their_number() {
    let site = Site::new(1);
    write_to_all(&open(&site, 0), "kept");
    let (dir, root) = (&site.dir(0), &site.dir(0).join("root"));
    for count in [SHARDS - 1, SHARDS + 1] {
        let cause = format!("never changes: give {SHARDS} instead of {count}");
        assert_refused(dir, &cause, || try_open(&site, 0, config(&site, 0), Layout::everywhere(count)));
    }
    for part in [dir, root] {
        assert_refused(dir, "`Shards::open`", || Member::open(part, site.config(0), Words::default()));
        assert_refused(dir, "recovered", || recover(part, &site.url(1)));
    }
    assert_refused(dir, "with shards", || inspect(dir));
    assert_refused(dir, "each with its own log", || read_log(dir, |_| ControlFlow::Continue(())));

    let member = open(&site, 0);
    assert!(matches!(try_open(&site, 0, config(&site, 0), LAYOUT), Err(Failure::Locked)));
    assert_all_have(&member, "kept");
}

#[test]
fn the_directory_of_a_member_gets_no_shards() {
    let site = Site::new(1);
    site.open(0).write("kept").wait().expect("a write");
    assert_refused(&site.dir(0), "use `Member::open`", || try_open(&site, 0, config(&site, 0), LAYOUT));
    assert_eq!(words(&site.open(0)), ["kept"]);
}

#[test]
#[ignore = "long"]
fn a_cluster_with_shards_admits_only_members_with_as_many() {
    let site = Site::new(2);
    let [first, _second] = together(|at| open(&site, at));
    assert_layout(site.try_open(2, site.config(2)), "use `Shards::open`");
    let cause = format!("give {SHARDS} instead of 3");
    assert_layout(try_open(&site, 2, config(&site, 2), Layout::everywhere(3)), &cause);
    write_to_all(&first, "word");
    assert_eq!((first.status().voters, first.status().learners), (site.urls(0..2), Vec::new()));
    // The cure works in the same directory.
    assert_all_have(&open(&site, 2), "word");
}

#[test]
fn a_cluster_without_shards_admits_no_member_with_shards() {
    let site = Site::new(2);
    let [first, _second] = together(|at| site.open(at));
    assert_layout(try_open(&site, 2, config(&site, 2), LAYOUT), "use `Member::open`");
    first.write("word").wait().expect("a write");
    assert_eq!((first.status().voters, first.status().learners), (site.urls(0..2), Vec::new()));
    // The cure works in the same directory.
    assert_eq!(words(&site.open(2)), ["word"]);
}

#[test]
fn a_directory_that_lacks_a_part_is_damaged_until_that_is_back() {
    let site = Site::new(1);
    write_to_all(&open(&site, 0), "kept");
    for name in ["journal", "root", "shard-0-1", "shard-6-1"] {
        let (part, away) = (site.dir(0).join(name), site.dir(9));
        fs::rename(&part, &away).expect("a part");
        for _ in 0..2 {
            let result = try_open(&site, 0, config(&site, 0), LAYOUT);
            match &result {
                Ok(member) if name.starts_with("shard") => {
                    eventually(|| super::health(member).failed.len() == 1)
                }
                Err(Failure::Damaged(text)) if !name.starts_with("shard") => assert!(text.contains(name)),
                _ => panic!("{name}: {result:?}"),
            }
            assert!(!part.exists(), "{name} was created again");
        }
        fs::rename(away, part).expect("a part");
        assert_all_have(&open(&site, 0), "kept");
    }
}

#[test]
#[ignore = "long"]
fn both_kinds_of_member_log_a_failure_once_and_an_orderly_stop_never() {
    for (has_shards, fails) in [(false, false), (false, true), (true, false), (true, true)] {
        let site = Site::new(1);
        let mut config = config(&site, 0);
        let log = Log::of(&mut config);
        let harm = |file| {
            if fails {
                fs::remove_file(site.dir(0).join(file)).expect("a manifest");
            }
        };
        let end = if has_shards {
            let member = try_open(&site, 0, config, LAYOUT).expect("a member");
            harm("root/member.wal");
            member.stop().wait()
        } else {
            let member = site.try_open(0, config).expect("a member");
            harm("member.wal");
            member.stop().wait()
        };
        assert_eq!(end.is_err(), fails, "{end:?}");
        let lines = Vec::from_iter(log.warnings().into_iter().filter(|line| line.contains("has stopped")));
        assert_eq!(lines, Vec::from_iter(end.err().map(|it| format!("the member has stopped: {it}"))));
    }
}

#[test]
fn other_users_cannot_read_the_data() {
    let site = Site::new(1);
    drop(open(&site, 0));
    assert!(assert_private(site.dir(0)) > usize::from(SHARDS));

    set_mode(site.dir(0), 0o755);
    let mut config = config(&site, 0);
    let log = Log::of(&mut config);
    drop(try_open(&site, 0, config, LAYOUT).expect("a member"));
    assert!(assert_private(site.dir(0)) > usize::from(SHARDS));
    assert!(log.warnings().iter().any(|line| line.contains("was open to all users")));
}
