//! The data directory, with its `kv.redb`, and a backup of the service of 0.3.0. `0.3.0.tar.gz` must never change.
//!
//! A build of bc0ce962 wrote it, as a cluster of one. It made the first five changes of [`HISTORY`] with `KV_LOG_BYTES=1024`, so
//! the log was truncated and only the database has them. After a restart with the default it made the other changes, renewed the
//! first lease, and was killed, so those are durable only in the log. That is the directory `0`. A copy of it was started to take `backup`.

use std::fs::File;

use raftring_testkit::unpack_fixture;
use serde_json::Value;

use crate::cluster::Cluster;

/// Each has a TTL of a day.
const LEASES: [u64; 3] = [7, 80, 82];

/// The key, its value and its lease, from revision 1 on.
type Change<'a> = (&'a str, Option<&'a str>, Option<u64>);

const HISTORY: [Change<'_>; 11] = [
    ("kept", Some("in the database"), None),
    ("swapped", Some("old"), None),
    ("deleted", Some("soon"), None),
    ("deleted", None, None),
    ("leased/1", Some("ü"), Some(LEASES[0])),
    ("swapped", Some("new"), None),
    ("leased/2", Some("in the log"), Some(LEASES[1])),
    ("revoked", Some("soon"), Some(LEASES[2])),
    ("revoked", None, None),
    ("deleted", Some("again"), None),
    ("deleted", None, None),
];

fn change(record: &Value) -> Change<'_> {
    (record["key"].as_str().expect("a key"), record["value"].as_str(), record["lease"].as_u64())
}

fn unpack(mut cluster: Cluster) -> Cluster {
    cluster.environment.push(("KV_MEMBERS", cluster.url(0)));
    unpack_fixture(env!("CARGO_MANIFEST_DIR"), "0.3.0", cluster.root());
    cluster
}

fn check(mut cluster: Cluster) {
    cluster.start(&[0]);
    let host = &cluster.host;
    // A lease may have expired since the start. Either way its key must be deleted.
    for lease in &LEASES[..2] {
        assert!(matches!(host.call(0, &format!("DELETE /leases/{lease}"), "").status, 200 | 404));
    }
    let keys = host.list(0);
    assert_eq!(Vec::from_iter(keys.iter().map(change)), [HISTORY[0], HISTORY[5]]);
    assert!(keys[0]["revision"] == 1 && keys[1]["revision"] == 6);
    let history = host.watch(0, 0, HISTORY.len() + 2);
    let (old, new) = history.split_at(HISTORY.len());
    assert_eq!(Vec::from_iter(old.iter().map(change)), HISTORY);
    assert!(old.iter().zip(1..).all(|(record, revision)| record["revision"] == revision));
    let mut deleted = Vec::from_iter(new.iter().map(change));
    deleted.sort_unstable();
    assert_eq!(deleted, [("leased/1", None, None), ("leased/2", None, None)]);
    host.call(0, "PUT /kv/swapped?if_revision=6", "newer").ok();
}

#[test]
fn the_data_directory_of_0_3_0_opens_whole() {
    check(unpack(Cluster::at([127, 0, 59, 5].into())));
}

#[test]
fn the_backup_of_0_3_0_is_restored() {
    let mut cluster = unpack(Cluster::new());
    cluster.lose_disk(0);
    let backup = File::open(cluster.path("backup")).expect("a file");
    assert!(cluster.command(0).arg("restore").stdin(backup).status().expect("it starts").success());
    check(cluster);
}
