//! Data directories that releases have written. No archive in `tests/fixtures/` may ever change.
//!
//! Each has the directory `data`, and the last responses of its release to `GET /status` and `GET /members`. In `0.1.0.tar.gz` a build of
//! 3fb1af7 was a member beside an etcd, which was removed, so it can lead alone. For `0.9.0.tar.gz` a build of e6379cb5 started in a
//! copy of that directory, put 30 more keys with a snapshot after every 20 entries, and was killed. Its `status.json` is that of
//! a restart in another copy, because the last commit index was not durable.

use std::fs;

use raftring_testkit::{unpack_fixture, wait_for};
use serde_json::Value;

use crate::cluster::Cluster;
use crate::door::{Door, Found};
use crate::member::Kind::Raftring;
use crate::member::Member;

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

/// The revision of the last of [`KEYS`].
const REVISION: u64 = 47;

#[test]
fn the_data_of_the_first_release_open_whole() {
    check("0.1.0", 0);
}

#[test]
fn the_data_of_0_9_0_open_whole() {
    check("0.9.0", 30);
}

/// Goal: whatever the release stored is there: the member, the cluster, the log, keys with their revisions, leases.
///
/// Method: its first start ends before it is a candidate, so that its log is still that of the release.
fn check(release: &str, further_keys: u64) {
    let mut cluster = Cluster::new(&[Raftring], &[]);
    let data = cluster[0].data();
    let directory = data.parent().expect("a directory");
    unpack_fixture(env!("CARGO_MANIFEST_DIR"), release, directory);
    fs::rename(directory.join("data"), &data).expect("it is ours");
    let read = |name| fs::read_to_string(directory.join(name)).expect(name);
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
    let mut members = json(&read("members.json"));
    // The first release did not list this field.
    members[0]["hasRun"] = true.into();
    assert_eq!(json(&for_peers.page("/members").expect("members")), members);
    cluster[0].kill();

    cluster[0].flags.clear();
    cluster[0].start();
    cluster.wait_for_leader();
    let door = cluster[0].door();
    let found = |(key, value, revision): (&str, &str, u64)| {
        assert_eq!(door.get(key), Ok(Some(Found { value: value.to_owned(), revision })), "{key}");
    };
    KEYS.into_iter().for_each(found);
    for number in 0..further_keys {
        found((&format!("next-{number}"), &format!("value {number}"), REVISION + 1 + number));
    }
    assert_eq!(door.get("early-3"), Ok(None), "it was deleted");
    for (id, seconds, keys) in LEASES {
        let lease = lease(&cluster[0], id);
        let has = |part: &[u8]| lease.windows(part.len()).any(|window| window == part);
        assert!(has(seconds) && keys.iter().all(|key| has(key.as_bytes())), "lease {id}: {lease:?}");
    }
    assert_eq!(door.put("new", "value"), Ok(REVISION + further_keys + 1));
}

fn json(text: &str) -> Value {
    serde_json::from_str(text).expect("JSON")
}

/// What a leader tells an etcd member of a lease and its keys.
fn lease(member: &Member, id: u8) -> Vec<u8> {
    let question = [0x0a, 4, 8, id, 16, 1];
    let answer = ureq::post(format!("http://{}/leases/internal", member.peer)).send(&question[..]);
    answer.expect("it leads").body_mut().read_to_vec().expect("an answer")
}
