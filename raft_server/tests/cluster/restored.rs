//! etcd members that begin with the database of a backup.

use std::process::Command;

use raftring_testkit::{Need, skip};

use crate::cluster::{Cluster, PATIENT};
use crate::etcdctl::{self, etcdctl};
use crate::keys;
use crate::member::Kind::{Etcd, Raftring};
use crate::tell::tell;

/// Goal: after `etcdctl snapshot restore` for the etcd members, one of ours with the same flags and no data has what they
/// have.
#[test]
fn a_member_of_ours_gets_the_keys_of_etcd_members_that_were_restored() {
    if etcdctl::is_missing() {
        return;
    }
    if !["3.4.0", "3.5.0"].contains(&&*etcdctl::cluster_version()) {
        return skip(Need::EtcdRelease, "this etcd needs the database of etcdutl");
    }
    // A single member cannot lose its leadership.
    let mut old = Cluster::start(&[Etcd], &[]);
    for n in 0..10 {
        etcdctl::put(&old[0], &format!("saved-{n}"), "value").expect("a put");
    }
    let backup = old.folder().join("backup.db").display().to_string();
    etcdctl(&old[0], &["snapshot", "save", &backup]).expect("a backup");
    old[0].kill();

    let mut cluster = Cluster::new(&[Etcd, Etcd, Raftring], &PATIENT);
    for member in cluster.members.iter().filter(|member| member.kind == Etcd) {
        let restored = Command::new("etcdctl")
            .env("ETCDCTL_API", "3")
            .args(["snapshot", "restore", &backup, "--name", &member.name, "--data-dir"])
            .arg(member.data())
            .args(["--initial-cluster", &member.cluster])
            .args(["--initial-advertise-peer-urls", &member.peer_url()])
            .output();
        let restored = restored.expect("etcdctl starts");
        assert!(restored.status.success(), "{restored:?}");
    }
    cluster.start_all();
    cluster.wait_for_leader();
    let ours = cluster[2].door();
    assert_eq!(ours.read("saved-9").expect("it is served").expect("a key").value, "value");
    ours.write("behind", "the backup").expect("it follows on");
    let keys = keys::assert_same_on_all(&mut cluster);
    tell(format!("{keys} keys are on all"));
}
