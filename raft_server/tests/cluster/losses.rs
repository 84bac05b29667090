//! Members whose disk has lost data that they had acknowledged.

use std::fs;

use crate::cluster::{Cluster, PATIENT};
use crate::etcdctl;
use crate::joining::{change_members, join};
use crate::keys;
use crate::member::Kind::{Etcd, Raftring};
use crate::tell::tell;
use crate::torn;

/// Goal: a member that would vote twice, or has lost entries which it had acknowledged, does not start; and
/// what it advises helps.
///
/// Method: a record in the middle of a member's log is damaged; then its data directory is deleted. The
/// member is removed, and a new member added in its place, which loses its data directory too. The etcd
/// members recognise the first by its client URL, and the second by its name.
#[test]
#[ignore = "long"]
fn a_member_that_lost_what_it_promised_does_not_start_and_is_replaced() {
    if etcdctl::is_missing() {
        return;
    }
    let mut cluster = Cluster::new(&[Etcd, Etcd, Raftring], &PATIENT);
    let lost = 2;
    let advertised = format!("--advertise-client-urls={}", cluster[lost].client_url());
    cluster[lost].flags.push(advertised);
    cluster.start_all();
    cluster.wait_for_leader();
    let door = cluster[lost].door();
    for n in 0..100 {
        door.write(&format!("early-{n}"), "value").expect("all are there");
    }
    let id = format!("{:x}", cluster.id(lost));
    cluster[lost].kill();
    torn::damage(&cluster[lost].data());
    assert_refuses_to_start(&mut cluster, lost, "whole records follow");
    fs::remove_dir_all(cluster[lost].data()).expect("its folder");
    for state in ["new", "existing"] {
        cluster[lost].state = state;
        assert_refuses_to_start(&mut cluster, lost, "its log is not here");
    }
    // An etcd member waits in vain for a request that it has forwarded to a dead leader.
    cluster.wait_for_leader();
    change_members(&cluster, 0, &["remove", &id]);
    let joined = join(&mut cluster);
    let keys = keys::assert_same_on_all(&mut cluster);
    cluster[joined].kill();
    fs::remove_dir_all(cluster[joined].data()).expect("its folder");
    assert_refuses_to_start(&mut cluster, joined, "its log is not here");
    tell(format!("four starts refused, and {keys} keys on all with a new member in its place"));
}

pub fn assert_refuses_to_start(cluster: &mut Cluster, member: usize, why: &str) {
    let lived = cluster[member].log().len();
    cluster[member].start();
    let status = cluster[member].wait();
    let log = cluster[member].log();
    assert_eq!(status.code(), Some(1), "{log}");
    let said = &log[lived..];
    assert!(
        said.contains(why) && said.contains("remove it from the cluster and add it as a new one"),
        "{said}"
    );
}
