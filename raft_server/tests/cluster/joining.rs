//! raft_server members that are added to a running cluster and removed from it.

use std::collections::BTreeSet;

use raftring_testkit::{wait_for, wait_until};

use crate::cluster::{Cluster, PATIENT};
use crate::etcdctl::{self, etcdctl};
use crate::keys;
use crate::member::Kind::{Etcd, Raftring};
use crate::tell::tell;

/// Keys that are there before it joins.
const KEYS: usize = 100;

/// Goal: `etcdctl member add` and a raft_server with `--initial-cluster-state existing` add a member; after
/// `etcdctl member remove` it exits, and says why in its log and its exit status.
///
/// Method: the first is removed while it leads, the second while it follows. The third is dead meanwhile,
/// so that it can learn of its removal from others alone: they answer 410.
#[test]
#[ignore = "long"]
fn a_member_of_ours_joins_at_run_time_and_learns_that_it_was_removed() {
    if etcdctl::is_missing() {
        return;
    }
    let mut cluster = Cluster::start(&[Etcd, Etcd], &PATIENT);
    for n in 0..KEYS {
        cluster[0].door().write(&format!("early-{n}"), "value").expect("two are a majority");
    }
    for fate in [Fate::Leads, Fate::Follows, Fate::IsDead] {
        let member = join(&mut cluster);
        remove(&mut cluster, member, fate);
    }
}

/// The state of a member while it is removed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Fate {
    Leads,
    Follows,
    IsDead,
}

/// Adds a member, starts it, and checks that it follows and leads. Returns its index.
pub fn join(cluster: &mut Cluster) -> usize {
    let joins = cluster.add(Raftring, &PATIENT);
    joins.state = "existing";
    let (name, url) = (joins.name.clone(), joins.peer_url());
    let at = cluster.members.len() - 1;
    let out = change_members(cluster, 0, &["add", &name, "--peer-urls", &url]);
    // etcdctl prints what the new one has to be told, in whatever order.
    let told = out.lines().find_map(|line| line.strip_prefix("ETCD_INITIAL_CLUSTER=")).expect("a cluster");
    cluster[at].cluster = told.trim_matches('"').to_owned();
    cluster[at].start();
    cluster.wait_for_leader();
    assert_eq!(cluster[at].door().read("early-99").expect("it follows").expect("a key").value, "value");
    let id = format!("{:x}", cluster.id(at));
    cluster.move_leader(at);
    cluster[at].door().write(&format!("led-by-{name}"), "value").expect("it leads");
    assert_listed(cluster, &id, &name);
    let keys = keys::assert_same_on_all(cluster);
    tell(format!("{name} joined as {id}, led, and has all {keys} keys"));
    at
}

/// `etcdctl member`, as soon as it is allowed: an etcd changes nothing before its connections to a majority
/// are five seconds old.
pub fn change_members(cluster: &Cluster, member: usize, change: &[&str]) -> String {
    wait_for("a cluster that etcd takes for healthy", || {
        match etcdctl(&cluster[member], &[&["member"], change].concat()) {
            Err(why) if why.contains("unhealthy cluster") => None,
            changed => Some(changed.expect("a majority agrees")),
        }
    })
}

/// It published its name, and no URL for etcd's clients.
fn assert_listed(cluster: &Cluster, id: &str, name: &str) {
    wait_until("the member's attributes", || {
        let list = etcdctl(&cluster[0], &["member", "list"]).expect("etcd lists");
        let line = list.lines().find(|line| line.starts_with(id)).expect("it is a member");
        let fields: BTreeSet<_> = line.split(", ").collect();
        fields.contains("started") && fields.contains(name) && line.matches("http://").count() == 1
    });
}

/// Removes a member, and checks that it exits with a log message and a distinct status.
fn remove(cluster: &mut Cluster, member: usize, fate: Fate) {
    let id = format!("{:x}", cluster.id(member));
    if fate == Fate::Follows {
        cluster.move_leader(0);
    }
    let mut lived = cluster[member].log().len();
    if fate == Fate::IsDead {
        cluster[member].kill();
        cluster.wait_for_leader();
        lived = cluster[member].log().len();
    }
    let out = change_members(cluster, 1, &["remove", &id]);
    assert!(out.contains("removed"), "{out}");
    if fate == Fate::IsDead {
        cluster[member].start();
    }
    assert_ended_with_a_word(cluster, member, lived, fate);
    cluster.wait_for_leader();
    cluster[0].door().write("without-it", "value").expect("the others go on");
}

/// `lived`: how much it had logged before.
fn assert_ended_with_a_word(cluster: &mut Cluster, member: usize, lived: usize, fate: Fate) {
    let status = cluster[member].wait();
    let log = cluster[member].log();
    let said: Vec<_> = log[lived..].lines().filter(|line| line.contains("removed")).collect();
    tell(format!("removed, and it {fate:?}: {status}; it said {said:?}"));
    assert!(!said.is_empty(), "it said nothing");
    assert!(status.code().is_some_and(|code| code > 1), "a status of its own: {status}");
}
