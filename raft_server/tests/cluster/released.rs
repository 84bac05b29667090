//! A data directory that the first release has written, and the flags that later releases have added.

use std::fs;
use std::path::Path;
use std::process::Command;

use raftring_testkit::wait_for;
use serde_json::Value;

use crate::cluster::Cluster;
use crate::door::{Door, Found};
use crate::member::Kind::Raftring;
use crate::member::Member;

/// Beside the data there are the last answers of the release to `GET /status` and `GET /members`.
const FOLDER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/released");

/// Keys of the snapshot, of its log, and of both; their values were written by these revisions.
const KEYS: [(&str, &str, u64); 7] = [
    ("early-0", "again", 46),
    ("early-29", "value 29", 31),
    ("leased", "ends with lease 7", 32),
    ("%00%FF%2F", "any bytes\n", 34),
    ("txn-2", "two", 35),
    ("late-9", "behind 9", 45),
    ("alone", "written alone", 47),
];

/// Leases with their seconds, as in etcd's protobuf, and their keys.
const LEASES: [(u8, &[u8], &[&str]); 2] =
    [(7, b"\x20\x80\xa3\x05", &["leased", "txn-2"]), (8, b"\x20\x80\xde\x34", &[])];

/// Goal: whatever the release stored is there: the member, the cluster, the log, keys with their revisions, leases.
///
/// Method: it was a member beside an etcd that was removed, so it can lead alone. Its first start ends before it is a
/// candidate, so that its log is still that of the release.
#[test]
fn the_data_of_the_release_open_whole() {
    let mut cluster = Cluster::new(&[Raftring], &[]);
    copy(&Path::new(FOLDER).join("data"), &cluster[0].data());
    cluster[0].flags = vec!["--election-timeout=50000".to_owned()];
    cluster[0].start();
    let status = wait_for("a status", || cluster[0].door().page("/status").ok());
    let (status, released) = (json(&status), json(&read("status.json")));
    for same in ["id", "cluster", "term", "commit", "applied", "revision", "cluster_version"] {
        assert_eq!(status[same], released[same], "{same}");
    }
    for same in ["log_digest", "kv_digest"] {
        assert_eq!(status[same], released[same], "{same}");
    }
    assert_eq!(status["log"]["entries"], released["log"]["entries"]);
    let for_peers = Door::new(Raftring, cluster[0].peer);
    let mut members = json(&for_peers.page("/members").expect("members"));
    let has_run = members[0].as_object_mut().and_then(|member| member.remove("hasRun"));
    assert_eq!((has_run, members), (Some(true.into()), json(&read("members.json"))));
    cluster[0].kill();

    cluster[0].flags.clear();
    cluster[0].start();
    cluster.wait_for_leader();
    let door = cluster[0].door();
    let found = |(key, value, revision): (&str, &str, u64)| {
        assert_eq!(door.get(key), Ok(Some(Found { value: value.to_owned(), revision })), "{key}");
    };
    KEYS.into_iter().for_each(found);
    assert_eq!(door.get("early-3"), Ok(None), "it was deleted");
    for (id, seconds, keys) in LEASES {
        let lease = lease(&cluster[0], id);
        let has = |part: &[u8]| lease.windows(part.len()).any(|window| window == part);
        assert!(has(seconds) && keys.iter().all(|key| has(key.as_bytes())), "lease {id}: {lease:?}");
    }
    assert_eq!(door.put("new", "value"), Ok(48));
}

#[test]
fn the_read_timeout_of_0_6_keeps_its_flag_and_its_default() {
    let output = Command::new(env!("CARGO_BIN_EXE_raft_server")).arg("--help").output().expect("it starts");
    let help = String::from_utf8(output.stdout).expect("text");
    let (_, description) = help.split_once("--raft-read-timeout <").expect("the flag");
    let (_, default) = description.split_once("[default: ").expect("a default");
    assert!(default.starts_with("5s]"), "{help}");
}

fn read(name: &str) -> String {
    fs::read_to_string(Path::new(FOLDER).join(name)).expect(name)
}

fn json(text: &str) -> Value {
    serde_json::from_str(text).expect("JSON")
}

fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).expect("a folder");
    for file in fs::read_dir(from).expect("a folder") {
        let file = file.expect("a file");
        let (from, to) = (file.path(), to.join(file.file_name()));
        if from.is_dir() {
            copy(&from, &to);
        } else {
            fs::copy(&from, &to).expect("copied");
        }
    }
}

/// What a leader tells an etcd member of a lease and its keys.
fn lease(member: &Member, id: u8) -> Vec<u8> {
    let question = [0x0a, 4, 8, id, 16, 1];
    let answer = ureq::post(format!("http://{}/leases/internal", member.peer)).send(&question[..]);
    answer.expect("it leads").body_mut().read_to_vec().expect("an answer")
}
