//! The commands for files.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::os::unix::fs::{MetadataExt, chown};
use std::path::Path;

use raftring_member::{Failure, Member};
use raftring_testkit::{Need, skip, wait_for};
use serde_json::{Value, json};

use crate::fixtures::{Blob, Run, Site, has};

fn contents(directory: &Path) -> BTreeMap<std::ffi::OsString, Vec<u8>> {
    let files = fs::read_dir(directory).expect("a directory").flatten();
    files.map(|file| (file.file_name(), fs::read(file.path()).expect("a file"))).collect()
}

#[test]
fn the_log_shows_each_write_at_its_index_and_the_one_that_panics() {
    let site = Site::new();
    let mut config = site.config(0, 1);
    // Most entries are then read from the disk, and some are before the checkpoint.
    config.log_bytes = 256 << 10;
    let (member, mut written) = (site.open("data", config), BTreeMap::new());
    wait_for("the protocol with packs", || (site.run("status --json").json()["protocol"] == 2).then_some(()));
    for round in 0..40 {
        let texts = Vec::from_iter((0..50).map(|number| format!("{round}-{number:>100}")));
        let calls = Vec::from_iter(texts.iter().map(|text| member.write(&**text)));
        written.extend(calls.into_iter().map(|call| call.wait().expect("a write")).zip(texts));
        if round == 20 {
            site.expect(0, "snapshot");
        }
    }
    has(&site.expect(1, "log data"), "in use");
    let binary = member.write(b"\x1b[2J\xff").wait().expect("a write");
    assert!(member.write("poison").wait().is_err());
    let message = member.ended().wait().expect_err("it panics").to_string();
    let index = message.rsplit(' ').next().expect("a number").trim_end_matches(')');

    let before = contents(&site.path("data"));
    has(&site.expect(0, &format!("log data --from {index} --limit 1")), "poison");
    has(&site.expect(0, &format!("log data --from {binary}")), r"\u{1b}[2J\xff");
    assert_eq!(site.json(0, &format!("log data --from {binary} --limit 1"))["hex"], "1b5b324aff");
    has(&site.expect(0, "log data --from 99999"), &format!("ends at index {index}"));
    let all = site.run("log data --json").out;
    let entries: Vec<Value> = all.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect();
    let writes =
        entries.iter().filter(|entry| entry["kind"] == "write" && entry["index"].as_u64() < Some(binary));
    let check =
        |entry: &&Value| assert_eq!(entry["text"], written[&entry["index"].as_u64().expect("an index")]);
    assert!(writes.inspect(check).count() > 19 * 50);
    assert!(entries.iter().any(|entry| entry["index"] != entry["raft_index"]));

    let (reader, writer) = std::io::pipe().expect("a pipe");
    drop(reader);
    let closed = Run::of(site.command("log data").stdout(writer).output().expect("it starts"));
    assert_eq!((closed.code, &*closed.err), (Some(0), ""));
    assert!(before == contents(&site.path("data")));
}

#[test]
fn the_directory_with_the_latest_writes_is_recovered() {
    let site = Site::new();
    let mut members = site.cluster(3, |_| ());
    drop(members.pop());
    members[0].write("milk").wait().expect("a write");
    has(&site.expect(1, "compare 0 2"), "in use");
    drop(members);
    assert_eq!(site.json(0, "compare 2 0")["latest"], "0");
    // Each of them may have been meant to be the one with the latest writes.
    fs::create_dir_all(site.path("unreadable/member.wal")).expect("a directory");
    fs::write(site.path("1/member.wal"), "damaged").expect("a file");
    for unusable in ["missing", ".", "unreadable", "1"] {
        let text = site.expect(1, &format!("compare {unusable} 2"));
        assert!(text.contains(&format!("{unusable}: ")) && !text.contains("Recover"), "{text}");
    }
    has(&site.expect(2, &format!("recover 0 {}", site.url(5))), "--yes");
    site.expect(2, "recover 0 nowhere --yes");
    has(&site.expect(0, "compare 0 2"), "Recover 0");
    assert_eq!(site.json(0, &format!("recover 0 {} --yes", site.url(5)))["url"], site.url(5));
    has(&site.expect(1, "compare 0 2"), "different clusters");
    assert_eq!(site.open("0", site.config(5, 0)).read(|blob| blob.0.clone()).wait(), Ok(b"milk".to_vec()));
}

#[test]
fn a_restore_that_fails_keeps_a_member_from_starting_empty() {
    let site = Site::new();
    let index = site.cluster(1, |_| ()).pop().map(|member| {
        let index = member.write("milk").wait().expect("a write");
        site.expect(0, "backup whole");
        index
    });
    let whole = fs::read(site.path("whole")).expect("a file");
    fs::write(site.path("cut"), &whole[..whole.len() - 1]).expect("a file");
    fs::write(site.path("empty"), "").expect("a file");
    let found = site.json(0, "verify whole");
    assert!(found["name"] == "shop" && found["index"].as_u64() >= index && found["last_write"].is_string());
    for (name, file, cause) in [
        ("shop", "cut", "truncated"),
        ("shop", "empty", "truncated"),
        ("shop", "missing", "No such file"),
        ("bank", "whole", "not of \"bank\""),
    ] {
        has(&site.expect(1, &format!("verify {file} --name {name}")), cause);
        let directory = format!("{name}-{file}");
        fs::create_dir(site.path(&directory)).expect("a directory");
        has(&site.expect(1, &format!("restore --name {name} {file} {directory} {}", site.url(0))), cause);
        let start = Member::open(site.path(&directory), site.config(0, 1), Blob::default());
        assert!(matches!(start, Err(Failure::Unrestored)), "{file}: {start:?}");
    }
    has(
        &site.expect(1, &format!("restore --name shop whole 0 {}", site.url(0))),
        "restore into an empty one",
    );
    let mut piped = site.command(&format!("restore --name shop - shop-cut {}", site.url(0)));
    assert!(
        piped
            .stdin(File::open(site.path("whole")).expect("a file"))
            .output()
            .expect("it starts")
            .status
            .success()
    );
    assert_eq!(
        site.open("shop-cut", site.config(0, 1)).read(|blob| blob.0.clone()).wait(),
        Ok(b"milk".to_vec())
    );
}

#[test]
fn a_restore_without_its_directory_creates_nothing() {
    let site = Site::new();
    let _member = site.cluster(1, |_| ());
    site.expect(0, "backup whole");
    for urls in ["9001 9002", "http://a:1 http://b:1", "a:1 http://b:1"] {
        has(&site.expect(2, &format!("restore --name shop whole {urls}")), "give the directory");
    }
    assert_eq!(fs::read_dir(&site.root).expect("a directory").count(), 2);
    has(
        &site.expect(0, "restore --name shop whole ./9001 9001 9002"),
        "Start the member in ./9001 at http://127.0.0.1:9001",
    );
}

#[test]
fn a_backup_replaces_only_a_backup_or_an_empty_file() {
    let site = Site::new();
    let member = site.cluster(1, |_| ()).remove(0);
    member.write("milk").wait().expect("a write");
    has(&site.expect(1, "backup 0/member.wal"), "is no backup");
    fs::write(site.path("file"), "").expect("a file");
    site.expect(0, "backup file");
    File::options().write(true).open(site.path("file")).and_then(|file| file.set_len(20)).expect("it is cut");
    site.expect(0, "backup file");
    drop(member);
    assert_eq!(site.open("0", site.config(0, 1)).read(|blob| blob.0.clone()).wait(), Ok(b"milk".to_vec()));
}

#[test]
fn a_restore_and_a_recovery_never_drop_tls_in_silence() {
    let site = Site::new();
    let _member = site.cluster(1, |_| ());
    site.expect(0, "backup whole");
    for (at, (arguments, scheme, warns)) in [
        ("a:1 b:1", "http", true),
        ("a:1 b:1 --cert any", "https", false),
        ("a:1 https://b:1", "https", false),
        ("http://a:1 b:1", "http", false),
        ("http://a:1 b:1 --cert any", "http", true),
    ]
    .into_iter()
    .enumerate()
    {
        let run = site.run(&format!("restore --json --name shop whole new{at} {arguments}"));
        assert_eq!(run.json()["urls"], json!([format!("{scheme}://a:1"), format!("{scheme}://b:1")]));
        assert_eq!(run.err.contains("will not use TLS"), warns, "{arguments}");
    }
    fs::create_dir(site.path("mixed")).expect("a directory");
    for urls in ["http://a:1 https://b:1", "https://a:1 http://b:1"] {
        has(&site.expect(2, &format!("restore --name shop whole mixed {urls}")), "has one scheme");
    }
    let start = Member::open(site.path("mixed"), site.config(1, 0), Blob::default());
    assert!(matches!(start, Err(Failure::Unrestored)), "{start:?}");

    assert_eq!(site.json(0, "recover new0 c:1 --yes")["url"], "http://c:1");
    assert_eq!(site.json(0, "recover new1 c:1 --yes")["url"], "https://c:1");
    has(&site.expect(0, "recover new1 http://c:1 --yes"), "will not use TLS");
}

#[test]
fn restored_and_recovered_files_are_private_and_belong_to_the_user_of_the_member() {
    const USER: u32 = 65534;
    let site = Site::new();
    let _member = site.cluster(1, |_| ());
    site.expect(0, "backup whole");
    let files = |directory| {
        let files = fs::read_dir(site.path(directory)).expect("a directory").flatten();
        let found = files.map(|file| file.metadata().expect("a file"));
        BTreeSet::from_iter(found.map(|found| (found.uid(), found.mode() & 0o777)))
    };
    site.expect(0, "restore --name shop whole new a:1");
    let new = fs::metadata(site.path("new")).expect("a directory");
    assert_eq!((new.mode() & 0o777, files("new")), (0o700, [(new.uid(), 0o600)].into()));

    fs::create_dir(site.path("other")).expect("a directory");
    if new.uid() == USER || chown(site.path("other"), Some(USER), Some(USER)).is_err() {
        return skip(Need::Root, "only root can give files to another user");
    }
    site.expect(1, "restore --name shop missing other a:1");
    for command in ["restore --name shop whole other a:1", "recover other b:1 --yes"] {
        assert_eq!(files("other"), [(USER, 0o600)].into());
        site.expect(0, command);
    }
    // Like a mounted volume.
    chown(site.path("other"), Some(0), None).expect("root may");
    site.expect(0, "recover other c:1 --yes");
    assert_eq!(files("other"), [(USER, 0o600)].into());
}
