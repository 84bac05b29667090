//! What a raft_server leader does for etcd members and their clients besides raft: it keeps their leases, and
//! promotes their learners.

use std::time::{Duration, Instant};

use raftring_testkit::{free_port, own_host, wait_for, wait_until};
use rustix::process::Signal;

use crate::cluster::{Cluster, PATIENT};
use crate::etcdctl::{self, etcdctl};
use crate::joining::change_members;
use crate::keys;
use crate::member::Kind::{self, Etcd, Raftring};
use crate::tell::tell;

/// The TTL of a lease that is meant to expire: longer than a busy machine stalls its renewals.
const TTL_S: u64 = 20;

/// The TTL of a lease that is not meant to expire.
const LONG_TTL_S: u64 = 600;

/// A lease is renewed for this many times its TTL.
const LIVES: u32 = 2;

/// Goal: clients of an etcd member renew leases, inspect them, and lose their keys with them, while
/// raft_server is the leader: the etcd member forwards each request to the leader.
///
/// Method: leases that were granted under either leader. One is renewed for twice its time and then left
/// alone; another one lives on under both leaders until it is revoked.
#[test]
#[ignore = "long"]
fn a_leader_of_ours_keeps_the_leases_of_etcds_clients() {
    if etcdctl::is_missing() {
        return;
    }
    let mut cluster = Cluster::start(&[Etcd, Raftring, Raftring], &PATIENT);
    cluster.move_leader(0);
    let before = grant(&cluster, TTL_S, "granted-under-etcd");
    let long = grant(&cluster, LONG_TTL_S, "long");
    cluster.move_leader(1);
    let after = grant(&cluster, TTL_S, "granted-under-ours");
    assert_extended(&cluster);

    let began = Instant::now();
    let mut renewed = 0;
    while began.elapsed() < LIVES * Duration::from_secs(TTL_S) {
        for lease in [&before, &after] {
            let out = etcdctl(&cluster[0], &["lease", "keep-alive", "--once", lease]).expect("renewed");
            assert!(out.contains(&format!("keepalived with TTL({TTL_S})")), "{out}");
            renewed += 1;
        }
        std::thread::sleep(Duration::from_secs(1));
    }
    for (lease, key) in [(&before, "granted-under-etcd"), (&after, "granted-under-ours")] {
        let out = etcdctl(&cluster[0], &["lease", "timetolive", "--keys", lease]).expect("told");
        assert!(
            out.contains(&format!("granted with TTL({TTL_S}s), remaining(")) && out.contains(key),
            "{out}"
        );
        assert_eq!(etcdctl::get(&cluster[0], key).as_deref(), Ok("value"));
    }
    let left_alone = Instant::now();
    for key in ["granted-under-etcd", "granted-under-ours"] {
        wait_until(format!("the end of {key}"), || etcdctl::get(&cluster[0], key).as_deref() == Ok(""));
    }
    tell(format!("renewed {renewed} times, ended {:?} after the last time", left_alone.elapsed()));
    let out = etcdctl(&cluster[0], &["lease", "timetolive", &after]).expect("told");
    assert!(out.contains("already expired"), "{out}");

    assert_eq!(etcdctl::get(&cluster[0], "long").as_deref(), Ok("value"));
    cluster.move_leader(0);
    assert_eq!(etcdctl::get(&cluster[0], "long").as_deref(), Ok("value"));
    etcdctl(&cluster[0], &["lease", "revoke", &long]).expect("revoked");
    assert_eq!(etcdctl::get(&cluster[0], "long").as_deref(), Ok(""));
    keys::assert_same_on_all(&mut cluster);
}

/// A lease of 1 s lasts 1.5 election timeouts, rounded up, with either leader: etcd members ask it.
fn assert_extended(cluster: &Cluster) {
    let out = etcdctl(&cluster[0], &["lease", "grant", "1"]).expect("granted");
    assert!(out.contains("granted with TTL(5s)"), "{out}");
    let lease = out.split_whitespace().nth(1).expect("an id").to_owned();
    let renewed = etcdctl(&cluster[0], &["lease", "keep-alive", "--once", &lease]).expect("renewed");
    assert!(renewed.contains("keepalived with TTL(5)"), "{renewed}");
}

/// A lease with one key; its id in hexadecimal.
fn grant(cluster: &Cluster, ttl_s: u64, key: &str) -> String {
    let out = etcdctl(&cluster[0], &["lease", "grant", &ttl_s.to_string()]).expect("granted");
    assert!(out.contains(&format!("granted with TTL({ttl_s}s)")), "{out}");
    let lease = out.split_whitespace().nth(1).expect("an id").to_owned();
    etcdctl(&cluster[0], &["put", "--lease", &lease, key, "value"]).expect("a put");
    lease
}

/// Goal: `etcdctl member promote` through an etcd member promotes a learner of either kind while raft_server
/// is the leader: the etcd member asks the leader, which checks whether the learner has most of the log.
#[test]
#[ignore = "long"]
fn a_leader_of_ours_promotes_learners_of_either_kind() {
    if etcdctl::is_missing() {
        return;
    }
    let mut cluster = Cluster::start(&[Etcd, Etcd, Raftring], &PATIENT);
    for n in 0..50 {
        cluster[0].door().write(&format!("early-{n}"), "value").expect("all are there");
    }
    for kind in [Etcd, Raftring] {
        cluster.move_leader(2);
        let learner = add_learner(&mut cluster, kind);
        let id = format!("{:x}", cluster.id(learner));
        let tries = promote(&cluster, &id);
        println!("{kind:?} was promoted at the {tries}. time");
        let again = etcdctl(&cluster[0], &["member", "promote", &id]).expect_err("it votes");
        assert!(again.contains("can only promote a learner member"), "{again}");
        cluster.wait_for_leader();
        wait_until("a voter that all know", || {
            let list = etcdctl(&cluster[1], &["member", "list"]).expect("etcd lists");
            list.lines()
                .any(|line| line.starts_with(&id) && line.ends_with("false") && line.contains("started"))
        });
        cluster.move_leader(learner);
        cluster[learner].door().write("led-by-a-learner-once", "value").expect("it leads");
    }
    let unknown = etcdctl(&cluster[0], &["member", "promote", "abc"]).expect_err("nobody");
    assert!(unknown.contains("member not found"), "{unknown}");
    let status = cluster[2].door().page("/status").expect("it runs");
    assert!(!status.contains("\"learner\":true"), "{status}");
    let keys = keys::assert_same_on_all(&mut cluster);
    tell(format!("{} members have all {keys} keys", cluster.members.len()));
}

/// Longer than the transport's default `route_timeout`, and shorter than the election timeout of [`VERY_PATIENT`].
const SLOW_COMMIT: Duration = Duration::from_secs(9);

/// The leader stays during [`SLOW_COMMIT`], and requests time out after 29 s.
const VERY_PATIENT: [&str; 2] = ["--election-timeout", "12000"];

/// Goal: a promotion succeeds if it commits within the request timeout. An etcd member repeats a request that the leader
/// has given up, and then reports that the member is no learner.
///
/// Method: two of four voters are paused, so that the promotion cannot commit.
#[test]
#[ignore = "long"]
fn a_leader_of_ours_waits_for_a_promotion_that_commits_slowly() {
    if etcdctl::is_missing() {
        return;
    }
    let mut cluster = Cluster::start(&[Etcd, Raftring, Raftring, Raftring], &VERY_PATIENT);
    cluster.move_leader(1);
    let learner = add_learner(&mut cluster, Raftring);
    let id = format!("{:x}", cluster.id(learner));
    cluster.wait_until_published(1);
    cluster.wait_until_level();
    let signal = |signal| [2, 3].into_iter().for_each(|member| cluster[member].signal(signal));
    signal(Signal::STOP);
    std::thread::scope(|scope| {
        let promoted = scope.spawn(|| etcdctl(&cluster[0], &["member", "promote", &id]));
        std::thread::sleep(SLOW_COMMIT);
        signal(Signal::CONT);
        promoted.join().expect("no panic").expect("the leader waits for the commit");
    });
}

/// Goal: `--max-learners` is etcd's. A member with another limit than the others stops at the learner that it refuses,
/// and goes on when its flag is corrected.
#[test]
#[ignore = "long"]
fn a_member_of_ours_with_another_limit_of_learners_stops_until_it_has_that_of_the_others() {
    if etcdctl::is_missing() || !etcdctl::knows_flag("--max-learners") {
        return;
    }
    let mut cluster = Cluster::new(&[Etcd, Etcd, Raftring, Raftring], &PATIENT);
    let (same, other) = (2, 3);
    let limit = "--max-learners=2".to_owned();
    cluster.members[..=same].iter_mut().for_each(|member| member.flags.push(limit.clone()));
    cluster.start_all();
    cluster.wait_for_leader();
    for name in ["l1", "l2"] {
        let peer = free_port(own_host());
        change_members(&cluster, 0, &["add", name, "--learner", "--peer-urls", &format!("http://{peer}")]);
    }
    assert_eq!(cluster[other].wait().code(), Some(1));
    let log = cluster[other].log();
    let last = log.lines().last().expect("it says why");
    assert!(last.contains("--max-learners of the others"), "{last}");
    tell(last);
    cluster[other].flags.push(limit);
    cluster[other].start();
    cluster.move_leader(other);
    cluster[same].door().write("behind", "learners").expect("all go on");
    for ours in [same, other] {
        let peers = cluster[ours].door().page("/status").expect("it runs");
        assert_eq!(peers.matches("\"learner\":true").count(), 2, "{peers}");
    }
    keys::assert_same_on_all(&mut cluster);
}

/// One more member that does not vote; its index. Its URL is corrected before it starts, unless this makes it a voter for
/// the etcd members.
fn add_learner(cluster: &mut Cluster, kind: Kind) -> usize {
    let joins = cluster.add(kind, &PATIENT);
    joins.state = "existing";
    let (name, url) = (joins.name.clone(), joins.peer_url());
    let at = cluster.members.len() - 1;
    let keeps_learners = etcdctl::cluster_version() != "3.4.0";
    let wrong = format!("http://{}", free_port(own_host()));
    let first = if keeps_learners { &wrong } else { &url };
    let out = change_members(cluster, 0, &["add", &name, "--learner", "--peer-urls", first]);
    let told = out.lines().find_map(|line| line.strip_prefix("ETCD_INITIAL_CLUSTER=")).expect("a cluster");
    cluster[at].cluster = told.trim_matches('"').replace(&wrong, &url);
    if keeps_learners {
        let id = out.split_whitespace().nth(1).expect("an id").to_owned();
        change_members(cluster, 0, &["update", &id, "--peer-urls", &url]);
    }
    cluster[at].start();
    at
}

/// Retries the promotion until the learner has most of the log. Returns the number of attempts.
fn promote(cluster: &Cluster, id: &str) -> usize {
    let mut tries = 0;
    wait_for("a learner in step", || {
        tries += 1;
        match etcdctl(&cluster[0], &["member", "promote", id]) {
            Err(why)
                if ["in sync with leader", "timed out", "no leader"]
                    .iter()
                    .any(|not_yet| why.contains(not_yet)) =>
            {
                None
            }
            // An earlier request was carried out after etcdctl had given up.
            Err(why) if tries > 1 && why.contains("can only promote a learner member") => Some(()),
            promoted => {
                promoted.expect("a leader that promotes");
                Some(())
            }
        }
    });
    tries
}
