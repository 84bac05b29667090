//! etcd's users and roles, which a raft server does not support.

use raftring_testkit::wait_until;

use crate::cluster::{Cluster, PATIENT};
use crate::etcdctl::{self, etcdctl};
use crate::member::Kind::{Etcd, Raftring};
use crate::tell::tell;

/// Goal: a member that cannot apply an entry as etcd does stops, names the entry, and stays stopped; the etcd
/// members go on.
///
/// Method: without a user `root` etcd refuses to enable users, and all go on. Then users are enabled while ours leads,
/// and ours is started again.
#[test]
#[ignore = "long"]
fn a_member_of_ours_stops_at_the_entry_that_enables_users() {
    if etcdctl::is_missing() {
        return;
    }
    let mut cluster = Cluster::start(&[Etcd, Etcd, Raftring], &PATIENT);
    let ours = 2;
    let refused = etcdctl(&cluster[0], &["auth", "enable"]).expect_err("there is no root");
    assert!(refused.contains("root user does not exist"), "{refused}");
    cluster[ours].door().write("refused", "users").expect("nothing has changed");
    for args in [&["user", "add", "root:secret"][..], &["role", "add", "root"]] {
        etcdctl(&cluster[0], args).expect("no user is needed yet");
    }
    etcdctl(&cluster[0], &["user", "grant-role", "root", "root"]).expect("no user is needed yet");
    cluster.move_leader(ours);
    cluster[ours].door().write("before", "users").expect("users without effect change nothing");

    // The answer may get lost with the leader.
    println!("{:?}", etcdctl(&cluster[0], &["auth", "enable"]));
    let first = sentence_at_the_end(&mut cluster, ours, 0);
    let lived = cluster[ours].log().len();
    cluster[ours].start();
    assert_eq!(sentence_at_the_end(&mut cluster, ours, lived), first);
    tell(format!("it ended twice: {first}"));

    for etcd in [0, 1] {
        let as_root = ["--user", "root:secret", "put", "behind", "users"];
        wait_until("the etcd members to go on", || etcdctl(&cluster[etcd], &as_root).is_ok());
        let refused = etcdctl(&cluster[etcd], &["put", "behind", "users"]).expect_err("there are users");
        assert!(refused.contains("user name is empty"), "{refused}");
    }
}

/// `lived`: how much it had logged before.
fn sentence_at_the_end(cluster: &mut Cluster, member: usize, lived: usize) -> String {
    assert_eq!(cluster[member].wait().code(), Some(1));
    let log = cluster[member].log();
    let last = log[lived..].lines().last().expect("it says why").to_owned();
    let (_, sentence) = last.split_once("ending: ").expect("the reason comes last");
    assert!(sentence.starts_with("entry ") && sentence.contains("enables users and roles"), "{last}");
    sentence.to_owned()
}
