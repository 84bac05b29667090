//! Data directories that are open to all, damaged, deleted or in use.

use std::fs;
use std::ops::ControlFlow;
use std::path::Path;

use raftring_member::{Config, Failure, LogEntry, inspect, read_log, recover};
use raftring_testkit::{assert_private, mode, set_mode};

use crate::cluster::{Log, Site, together, words};

#[test]
fn other_users_cannot_read_the_data() {
    let site = Site::new(1);
    let member = site.open(0);
    (0..150).for_each(|_| _ = member.write("word").wait().expect("a write"));
    drop(member);
    assert!(assert_private(site.dir(0)) >= 3, "a manifest, a segment and a snapshot");
}

#[test]
fn a_start_closes_a_directory_that_is_open_to_all_and_warns() {
    let site = Site::new(1);
    assert_eq!(site.open(0).write("word").wait(), Ok(1));
    set_mode(&site.root, 0o755);
    for (before, after, warnings) in
        [(0o755, 0o700, 1), (0o2775, 0o2770, 1), (0o750, 0o750, 0), (0o1777, 0o1777, 1)]
    {
        set_mode(site.dir(0), before);
        let mut config = site.config(0);
        let log = Log::of(&mut config);
        assert_eq!(words(&site.try_open(0, config).expect("a member")), ["word"]);
        assert_eq!([mode(&site.root), mode(site.dir(0))], [0o755, after]);
        assert_eq!(log.warnings().iter().filter(|line| line.contains("open to all users")).count(), warnings);
    }
}

#[test]
fn a_directory_that_is_not_this_members_is_refused() {
    let site = Site::new(1);
    let member = site.open(0);
    assert!(matches!(site.try_open(0, site.config(0)), Err(Failure::Locked)));
    assert!(matches!(recover(site.dir(0), &site.url(0)), Err(Failure::Locked)));
    assert!(matches!(site.try_open(1, site.config(0)), Err(Failure::Start(_))), "the port is in use");
    member.stop().wait().expect("no failure");
    assert!(matches!(site.try_open(0, site.config(1)), Err(Failure::OtherUrl(url)) if url == site.url(0)));
    let failure = site.try_open(0, Config::new("test", site.url(0), [""; 0])).expect_err("another name");
    assert!(
        failure.to_string().contains("\"test\", but its data directory belongs to \"words\""),
        "{failure}"
    );
    assert!([1, 2].iter().all(|at| matches!(recover(site.dir(*at), &site.url(0)), Err(Failure::NoData))));
}

#[test]
fn a_member_with_a_damaged_or_newer_file_does_not_start() {
    let site = Site::new(1);
    let member = site.open(0);
    (0..150).for_each(|_| _ = member.write("word").wait().expect("a write"));
    drop(member);
    // This start removes a state that the log does not name.
    drop(site.open(0));
    for path in [site.snapshots(0), vec![site.dir(0).join("member.wal")]].concat() {
        let (bytes, name) =
            (fs::read(&path).expect("bytes"), path.file_name().expect("a name").to_string_lossy());
        for (at, expected) in
            [(Some(40), "move this member's directory away"), (Some(9), "upgrade"), (None, "missing")]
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
fn a_damaged_block_of_the_log_costs_at_most_the_last_write() {
    const BLOCK: usize = 4 << 10;
    let site = Site::new(1);
    let mut config = site.config(0);
    config.log_bytes = 256 << 10;
    let member = site.try_open(0, config).expect("a member");
    (0..20).for_each(|_| _ = member.write("word").wait().expect("a write"));
    drop(member);
    let whole = inspect(site.dir(0)).expect("a log").last_index;
    let (mut refused, mut cut) = (0, 0);
    for path in site.files(0).iter().filter(|path| path.to_string_lossy().contains("/member-")) {
        let bytes = fs::read(path).expect("a segment");
        for (block, byte) in (0..bytes.len() / BLOCK).flat_map(|block| [(block, 0), (block, 0xa5)]) {
            let mut damaged = bytes.clone();
            damaged[block * BLOCK..][..BLOCK].fill(byte);
            fs::write(path, damaged).expect("a change");
            match inspect(site.dir(0)) {
                Ok(found) => {
                    cut += usize::from(found.last_index < whole);
                    assert!(count_writes(&site.dir(0)) >= 19, "block {block} of {}", path.display());
                }
                Err(failure) => refused += usize::from(matches!(failure, Failure::Damaged(_))),
            }
        }
        fs::write(path, bytes).expect("repaired");
    }
    assert!(cut == 2 && refused >= 2 * 19, "{cut} logs were cut off, {refused} starts refused");
}

/// The member's own entries do not count. One of them may share an append with a write.
fn count_writes(directory: &Path) -> usize {
    let mut writes = 0;
    let count = |entry: LogEntry<'_>| {
        writes += usize::from(entry.kind == "write");
        ControlFlow::Continue(())
    };
    read_log(directory, count).expect("a log");
    writes
}

#[test]
#[ignore = "long"]
fn a_log_that_is_longer_than_its_tail_in_memory_is_applied_from_the_disk() {
    let site = Site::new(2);
    let open = |at| {
        let mut config = site.config(at);
        config.log_bytes = 4 << 20;
        site.try_open(at, config).expect("a member")
    };
    let [one, two] = together(open);
    assert_eq!(one.allow("http://allowed:1").wait(), Ok(()));
    let three = open(2);
    drop(two);
    let written: Vec<_> = (0..300).map(|number| format!("{number:8000}")).collect();
    written.iter().for_each(|word| _ = one.write(&**word).wait().expect("a write"));
    drop((one, three));
    // The first replays its log, and reads it again for the second.
    let [one, two] = together(open);
    assert!(words(&two) == written && words(&one) == written);
    assert_eq!((one.status().voters, one.remove("http://allowed:1").wait()), (site.urls(0..3), Ok(())));
}

#[test]
fn a_cluster_of_one_that_has_lost_its_log_does_not_start_empty() {
    let site = Site::new(1);
    assert_eq!(site.open(0).write("only in the log").wait(), Ok(1));
    fs::remove_file(site.dir(0).join("member.wal")).expect("a log");
    let failure = site.try_open(0, site.config(0)).expect_err("its snapshot is left");
    assert!(matches!(&failure, Failure::Damaged(text) if text == "member.wal is missing"), "{failure}");
}

#[test]
fn a_member_whose_directory_is_deleted_acknowledges_nothing_and_fails() {
    for writes in [true, false] {
        let site = Site::new(1);
        let member = site.open(0);
        assert_eq!(member.write("before").wait(), Ok(1));
        fs::remove_dir_all(site.dir(0)).expect("a directory");
        assert!(!writes || member.write("after").wait().is_err());
        let failure = member.stop().wait().expect_err("its log is gone").to_string();
        assert!(failure.contains("from deleting files in the data directory"), "{failure}");
    }
}

#[test]
fn a_segment_that_is_cut_short_anywhere_is_refused() {
    let site = Site::new(1);
    let mut config = site.config(0);
    config.log_bytes = 2 << 20;
    let member = site.try_open(0, config.clone()).expect("a member");
    (0..20).for_each(|_| _ = member.write("acknowledged").wait().expect("a write"));
    drop(member);
    let has_writes = |bytes: &[u8]| bytes.windows(12).any(|part| part == b"acknowledged");
    let files = site.files(0).into_iter().map(|path| (fs::read(&path).expect("its bytes"), path));
    let (bytes, path) = files.rev().find(|(bytes, _)| has_writes(bytes)).expect("a segment");
    for size in (0..bytes.len()).step_by(4 << 10).chain([100, bytes.len() - 1]) {
        fs::write(&path, &bytes[..size]).expect("it is writable");
        let failure = site.try_open(0, config.clone()).expect_err("it is cut short");
        assert!(
            matches!(&failure, Failure::Damaged(text) if text.contains("is cut short")),
            "{size}: {failure}"
        );
    }
    fs::write(&path, bytes).expect("it is writable");
    assert_eq!(words(&site.try_open(0, config).expect("a member")).len(), 20);
}
