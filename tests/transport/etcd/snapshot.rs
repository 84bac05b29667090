//! A real etcd sends a snapshot to a follower whose missing entries it has compacted.

use raftring::raftpb::{Message, MessageType};
use raftring::{Event, FileSource, SnapshotFolder, Via};
use raftring_testkit::{PATIENCE, wait_until};

use super::cluster::{Cluster, LEADER_TIMEOUT, key};
use super::server;

/// Number of keys put first; etcd compacts its log every ten entries.
const KEYS: usize = 60;

/// Minimum number of keys in the snapshot. When it was killed, etcd may not have known that the last ones
/// were committed.
const IN_SNAPSHOT: usize = 40;

/// Starts both members after ours lost its state and got a snapshot, which is in the returned folder.
fn brought_up_to_date() -> (Cluster, SnapshotFolder) {
    let mut cluster = Cluster::new();
    cluster.etcd.flags.extend(["--snapshot-count", "10"].map(str::to_owned));
    cluster.etcd.start();
    cluster.start_ours(|_| ());
    cluster.etcd.put_until_it_works("first", "put", LEADER_TIMEOUT);
    cluster.put_all(0..KEYS);
    wait_until("etcd has compacted its log", || cluster.etcd.log().matches("saved snapshot").count() >= 2);
    cluster.stop_ours();
    cluster.etcd.kill();
    cluster.forget();

    cluster.start_ours(|_| ());
    let folder = SnapshotFolder::open(cluster.etcd.folder("received")).expect("a folder").with_reserve(0, 0);
    *cluster.application().folder.lock().expect("no panic") = Some(folder.clone());
    cluster.etcd.start();
    wait_until("the snapshot has come", || cluster.application().follower().snapshot.0 > 0);
    (cluster, folder)
}

/// Goal: etcd's `POST /raft/snapshot` is accepted, its database arrives complete, replication continues after
/// it, and etcd counts a success.
///
/// Method: stop both members, delete our state, and restart etcd, whose log now begins after its last
/// snapshot, so it cannot append to our empty log. etcd's own tools must be able to open and restore the
/// received database.
#[test]
#[ignore = "long"]
fn etcd_sends_a_snapshot_to_a_follower_that_fell_behind() {
    if server::is_missing() {
        return;
    }
    let (cluster, folder) = brought_up_to_date();
    let index = cluster.application().follower().snapshot.0;
    assert!(index > IN_SNAPSHOT as u64, "{index}");
    assert_eq!(cluster.application().follower().tally.messages(MessageType::MsgSnap, Via::Snapshot), 1);
    let ended = |event: &Event| match event {
        Event::SnapshotReceiveEnded { index: of, bytes, refusal: None, .. } => *of == index && *bytes > 0,
        _ => false,
    };
    wait_until("it is reported", || cluster.application().count(0, ended) == 1);

    cluster.etcd.put_until_it_works("behind", "the snapshot", LEADER_TIMEOUT);
    assert_eq!(cluster.etcd.get("behind"), Ok("the snapshot".to_owned()));
    let us = format!("To=\"{}\"", cluster.us.id);
    let count =
        |name: &str| cluster.etcd.metric(&format!("etcd_network_snapshot_send_{name}"), &us).round() as u64;
    wait_until("etcd counts it", || count("success") == 1);
    assert_eq!((count("failures"), count("inflights_total")), (0, 0));

    let file = folder.file(index);
    let path = file.to_str().expect("a path");
    let status = cluster.etcd.etcdctl(&["snapshot", "status", path, "-w", "json"], PATIENCE);
    let status = status.expect("etcd reads it");
    println!("the database that came: {status}");
    let keys = status.split("\"totalKey\":").nth(1).and_then(|rest| rest.split([',', '}']).next());
    let keys: usize = keys.and_then(|keys| keys.parse().ok()).expect("a count");
    assert!(keys > IN_SNAPSHOT, "every key is in it: {status}");
    let restored = cluster.etcd.folder("restored");
    let dir = restored.to_str().expect("a path");
    let restore = ["snapshot", "restore", path, "--skip-hash-check", "--data-dir", dir];
    cluster.etcd.etcdctl(&restore, PATIENCE).expect("etcd makes a member of it");
    let database = std::fs::read(restored.join("member/snap/db")).expect("the database of that member");
    for n in 0..IN_SNAPSHOT {
        let key = key(n);
        assert!(database.windows(key.len()).any(|bytes| bytes == key.as_bytes()), "{key}");
    }
    cluster.finish();
}

/// Goal: etcd accepts a snapshot that we send by `POST /raft/snapshot`, counts a success and serves its
/// contents.
///
/// Method: send etcd's own snapshot back as if from the leader of a later term with a longer log, while etcd
/// holds a key that is not in it. (Afterwards the cluster has no leader, because our member never campaigns.)
#[test]
#[ignore = "long"]
fn etcd_accepts_a_snapshot_from_raftring() {
    if server::is_missing() {
        return;
    }
    let (cluster, folder) = brought_up_to_date();
    cluster.etcd.put_until_it_works("behind", "the snapshot", LEADER_TIMEOUT);
    let (index, term, message) = {
        let follower = cluster.application().follower();
        (follower.snapshot.0, follower.term(), follower.snapshot_message.clone().expect("it came"))
    };
    let mut message =
        Message { from: Some(cluster.us.id.0), to: Some(cluster.etcd_id.0), term: Some(term + 1), ..message };
    let metadata = message.snapshot.as_mut().and_then(|snapshot| snapshot.metadata.as_mut()).expect("there");
    (metadata.index, metadata.term) = (Some(index + 1_000), Some(term + 1));
    let source = FileSource::open(folder.file(index)).expect("it was saved");
    let handle = cluster.member().transport().send_snapshot(message, source);
    assert_eq!(handle.wait(PATIENCE), Some(Ok(())));
    assert_eq!(handle.sent(), handle.size());

    let us = format!("From=\"{}\"", cluster.us.id);
    let count = |name: &str| {
        cluster.etcd.metric(&format!("etcd_network_snapshot_receive_{name}"), &us).round() as u64
    };
    wait_until("etcd counts it", || count("success") == 1);
    assert_eq!((count("failures"), count("inflights_total")), (0, 0));
    let get = |key: &str| {
        let args = ["get", "--consistency", "s", "--print-value-only", key];
        cluster.etcd.etcdctl(&args, PATIENCE).map(|value| value.trim_end().to_owned())
    };
    wait_until("etcd serves what is in it", || get("behind") == Ok(String::new()));
    assert_eq!(get("first"), Ok("put".to_owned()));
    assert!(cluster.etcd.is_running());
}
