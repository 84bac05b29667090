//! The commands for files.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::os::unix::fs::{MetadataExt, chown};
use std::path::Path;
use std::sync::atomic::Ordering::SeqCst;
use std::time::{Duration, Instant};

use raftring_member::{Failure, Layout, Member};
use raftring_testkit::{Need, skip, wait_for};
use serde_json::{Value, json};

use crate::fixtures::{Blob, Run, Site, has};
use crate::sharded::{Running, begin_held_backup, start, start_with, status_when};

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
fn a_replica_that_was_set_aside_without_its_log_is_not_taken_for_a_wrong_directory() {
    let site = Site::new();
    let replica = site.path("set-aside-shard-5-1");
    fs::create_dir(&replica).expect("a directory");
    has(&site.expect(1, "log set-aside-shard-5-1"), "no data directory");
    File::create(replica.join("set-aside")).expect("a marker");
    has(&site.expect(1, "log set-aside-shard-5-1"), "had lost its log");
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
    let with_own_url = site.expect(0, "restore --name shop whole ./9002 9002 9001,9002,9003");
    has(&with_own_url, "empty directories at http://127.0.0.1:9001, http://127.0.0.1:9003.");
}

#[test]
fn a_backup_replaces_only_a_backup_or_an_empty_file() {
    let site = Site::new();
    let member = site.cluster(1, |_| ()).remove(0);
    member.write("milk").wait().expect("a write");
    has(&site.expect(1, "backup 0/member.wal"), "is no backup");
    fs::write(site.path("file"), "").expect("a file");
    site.expect(0, "backup file");
    assert_is_set_aside(&site, &read(&site, "file")[..20], "");
    drop(member);
    assert_eq!(site.open("0", site.config(0, 1)).read(|blob| blob.0.clone()).wait(), Ok(b"milk".to_vec()));
}

fn read(site: &Site, file: &str) -> Vec<u8> {
    fs::read(site.path(file)).expect("a file")
}

/// Starts a cluster of one member, whose backups can have parts.
fn start_spread(site: &Site, prefix: &str, shards: u16) -> Running {
    start_with(site, prefix, 0..1, Layout::spread(shards, 3), |_, _| {}).remove(0)
}

#[track_caller]
fn assert_is_kept(site: &Site, old: &[u8], flags: &str, cause: &str) {
    fs::write(site.path("file"), old).expect("a file");
    let text = site.expect(3, &format!("backup file {flags}"));
    has(&text, cause);
    has(&text, "give another name");
    assert!(read(site, "file") == old);
}

#[track_caller]
fn assert_is_replaced(site: &Site, old: &[u8], flags: &str) {
    fs::write(site.path("file"), old).expect("a file");
    site.expect(0, &format!("backup file {flags}"));
    assert!(read(site, "file") != old);
}

#[track_caller]
fn assert_is_set_aside(site: &Site, old: &[u8], flags: &str) {
    fs::write(site.path("file"), old).expect("a file");
    let saved = site.json(7, &format!("backup file {flags}"));
    assert!(read(site, "file") != old && read(site, saved["set_aside"].as_str().expect("a path")) == old);
}

#[test]
#[ignore = "long"]
fn a_backup_without_the_failed_shards_never_replaces_the_whole_one() {
    let site = Site::new();
    let member = start(&site, "data", 1, 4).remove(0);
    member.write_all();
    site.expect(0, "backup whole");
    member.write_all();
    member.faults.panics.store(true, SeqCst);
    drop(member.shards.all().nth(2).expect("a shard").write("poison"));
    status_when(&site, |status| status["shards"]["failed"] == json!([2]));

    has(&site.expect(3, "backup whole"), "under another name with `backup NEW_FILE --skip-failed`");
    // A refusal after the download would now have another cause.
    member.faults.refuses_snapshots.store(true, SeqCst);
    assert_is_kept(&site, &read(&site, "whole"), "--skip-failed", "shards that the new backup lacks: 2;");
    member.faults.refuses_snapshots.store(false, SeqCst);
    site.expect(0, "backup others --skip-failed");
    member.write(0, "later");
    assert_is_replaced(&site, &read(&site, "others"), "--skip-failed");
}

#[test]
#[ignore = "long"]
fn a_part_replaces_only_a_file_that_is_known_to_have_no_other_shard() {
    let site = Site::new();
    let member = start_spread(&site, "data", 4);
    let [whole, even, odd, zero] = ["", "--part 1/2", "--part 2/2", "--part 1/4"].map(|flags| {
        site.expect(0, &format!("backup new {flags}"));
        fs::rename(site.path("new"), site.path("old")).expect("a file");
        read(&site, "old")
    });
    member.write_all();
    assert_is_kept(&site, &whole, "--part 1/2", "lacks: 1, 3;");
    assert_is_kept(&site, &[&even[..], &even, &odd].concat(), "--part 1/2", "lacks: 1, 3;");
    assert_is_kept(&site, &even, "--part 1/4", "lacks: 2;");
    for old in [&[][..], &zero, &even, &[&even[..], &zero].concat()] {
        assert_is_replaced(&site, old, "--part 1/2");
    }

    let mut damaged = [&even[..], &odd].concat();
    damaged[even.len() + 20] ^= 1;
    let cut_before_others = [&even[..even.len() - 1], &odd].concat();
    for old in [&damaged, &cut_before_others, &whole[..whole.len() - 1], &whole[..20]] {
        assert_is_kept(&site, old, "--part 1/2", "it is damaged");
        assert_is_set_aside(&site, old, "");
    }
}

#[test]
#[ignore = "long"]
fn a_backup_of_another_cluster_takes_the_name_of_a_file_only_if_it_can_have_all_its_keys() {
    let site = Site::new();
    let member = start_spread(&site, "data", 2);
    member.write_all();
    site.expect(0, "backup two");
    site.expect(0, "backup odd --part 2/2");
    drop(member);
    let [two, odd] = ["two", "odd"].map(|file| read(&site, file));

    site.expect(0, &format!("restore --name shop --shards 4 two split0 {}", site.url(0)));
    let member = start_spread(&site, "split", 4);
    assert_is_kept(&site, &odd, "--part 2/4", "lacks: 1;");
    assert_is_set_aside(&site, &odd, "--part 2/2");
    assert_is_set_aside(&site, &two, "");
    let four = read(&site, "file");
    drop(member);

    let member = site.open("plain", site.config(0, 1));
    assert_is_kept(&site, &two, "", "with 2 shards, and this cluster has 0 shards");
    site.expect(0, "backup unsharded");
    let unsharded = read(&site, "unsharded");
    drop(member);

    let member = start_spread(&site, "three", 3);
    assert_is_kept(&site, &two, "", "with 2 shards, and this cluster has 3 shards");
    assert_is_kept(&site, &four, "", "with 4 shards, and this cluster has 3 shards");
    assert_is_kept(&site, &unsharded, "--part 1/2", "the new backup is not whole");
    assert_is_set_aside(&site, &unsharded, "");
    drop(member);

    let _bank =
        start_with(&site, "bank", 0..1, Layout::everywhere(2), |_, config| config.name = "bank".to_owned());
    for old in [two, unsharded] {
        assert_is_kept(&site, &old, "", "it is of cluster \"shop\", not of \"bank\"");
    }
}

#[test]
fn a_file_that_appears_or_changes_during_the_download_is_checked_too() {
    let site = Site::new();
    let larger = start(&site, "larger", 1, 4);
    site.expect(0, "backup four");
    drop(larger);
    let member = start(&site, "data", 1, 2).remove(0);
    for (code, other) in [(3, read(&site, "four")), (1, b"notes".to_vec())] {
        let mut backup = begin_held_backup(&site, &member);
        fs::write(site.path("file"), &other).expect("a file");
        member.faults.holds_snapshots.store(false, SeqCst);
        assert_eq!(backup.wait().code(), Some(code));
        assert!(read(&site, "file") == other && site.files().len() == 2);
        fs::write(site.path("file"), "").expect("a file");
    }
}

#[test]
#[ignore = "long"]
fn a_backup_waits_for_the_lock_of_its_directory_but_not_forever() {
    let site = Site::new();
    let _member = site.cluster(1, |_| ());
    let directory = File::open(&site.root).expect("a directory");
    directory.lock().expect("a lock");
    let start = Instant::now();
    site.expect(0, "backup file");
    assert!(start.elapsed() >= Duration::from_secs(5));
}

#[test]
fn a_restore_names_each_filled_shard_and_refuses_files_in_the_wrong_order() {
    let site = Site::new();
    let member = start_spread(&site, "data", 4);
    member.write(1, "old");
    site.expect(0, "backup old");
    site.expect(0, "backup odd --part 2/2");
    member.write_all();
    site.expect(0, "backup new --part 1/2");
    drop(member);
    let restore = |arguments: &str| format!("restore --name shop {arguments} {}", site.url(0));

    has(&site.expect(1, &restore("old --fill-from new wrong")), "is ahead in shard 0: exchange");
    has(&site.expect(1, &restore("old --fill-from odd wrong")), "supplies no shard");

    let filled = site.json(0, &restore("new --fill-from old restored0"))["filled"].clone();
    let saved = site.json(0, "verify odd --part 2/2");
    assert_eq!((&filled[0]["shard"], &filled[0]["source"]), (&json!(1), &json!("old")));
    assert!(filled[0]["last_write"] == saved["last_write"] && filled[0]["age_ms"].is_u64(), "{filled}");
    assert!(filled[1]["shard"] == 3 && filled[1]["last_write"].is_null() && filled[2].is_null(), "{filled}");
    assert_eq!(start_spread(&site, "restored", 4).states(), [&b"0;"[..], b"old", b"2;", b""]);

    let text = site.expect(0, &restore("new --fill-from old text"));
    let time = saved["last_write"].as_str().expect("a time");
    has(&text, &format!("Shard 1 is from old, and its later writes are lost. Its last write is of {time}, "));
    has(&text, "Shard 3 is from old, and its later writes are lost. It has no write.");

    // The first of three members gets shards 0, 3 and 6 of the eight.
    let part = restore("--part --shards 8 new --fill-from old part");
    let filled = site.json(0, &format!("{part} {} {}", site.url(1), site.url(2)))["filled"].clone();
    assert!(filled[0]["shard"] == 3 && filled[1].is_null(), "{filled}");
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
