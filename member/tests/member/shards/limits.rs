//! A member that starts at a limit of its process names that limit, and keeps its data. Later a limit costs only a replica.

use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Arc, LazyLock};

use raftring_member::{Config, Failure, Member, Shards};
use raftring_testkit::own_process::is_alone;
use raftring_testkit::{
    eventually, own_host, set_mode, start_under_each_limit_of_descriptors, start_under_each_limit_of_threads,
};
use rustix::io::Errno;

use super::{Cluster, LAYOUT, List, config, configure, health, retry, shard, wait_for_health, write_to_all};
use crate::cluster::Site;

static URL: LazyLock<String> = LazyLock::new(|| format!("http://{}:23800", own_host()));
static ROOT: LazyLock<tempfile::TempDir> = LazyLock::new(|| tempfile::tempdir().expect("a directory"));

/// Runs `starts` in a process of its own.
fn alone(starts: fn()) {
    if is_alone() {
        LazyLock::force(&URL);
        set_mode(ROOT.path(), 0o777);
        starts();
        std::fs::remove_dir_all(ROOT.path()).expect("it is ours");
    }
}

fn start<M>(open: fn(&Path, Config) -> Result<M, Failure>) -> Result<(), String> {
    // All starts of one user have the same directory.
    let user = std::fs::metadata("/proc/thread-self").expect("it needs no descriptor").uid();
    let dir = ROOT.path().join(user.to_string());
    open(&dir, Config::new("words", &*URL, [&*URL])).map(drop).map_err(|failure| failure.to_string())
}

fn without_shards() -> Result<(), String> {
    start(|dir, config| Member::open(dir, config, List::default()))
}

fn with_shards() -> Result<(), String> {
    start(|dir, config| Shards::open(dir, config, LAYOUT, |_, _| Ok(List::default())))
}

#[test]
fn a_member_names_a_lack_of_threads() {
    alone(|| start_under_each_limit_of_threads(without_shards));
}

#[test]
fn a_member_with_shards_names_a_lack_of_threads() {
    alone(|| start_under_each_limit_of_threads(with_shards));
}

#[test]
fn a_member_names_a_lack_of_descriptors() {
    alone(|| start_under_each_limit_of_descriptors(without_shards));
}

#[test]
fn a_member_with_shards_names_a_lack_of_descriptors() {
    alone(|| start_under_each_limit_of_descriptors(with_shards));
}

#[test]
fn a_start_fails_if_one_replica_lacks_descriptors() {
    let site = Site::new(1);
    let new = |shard, _: &Path| if shard == 1 { Err(Errno::MFILE.into()) } else { Ok(List::default()) };
    let failure = Shards::open(site.dir(0), config(&site, 0), LAYOUT, new).expect_err("a failure");
    assert!(failure.to_string().contains("ulimit -n"), "{failure}");
    write_to_all(&super::open(&site, 0), "later");
}

#[test]
#[ignore = "long"]
fn a_replica_that_lacks_descriptors_after_the_start_fails_alone() {
    let is_at_limit = Arc::new(AtomicBool::new(false));
    let new = {
        let is_at_limit = Arc::clone(&is_at_limit);
        move |_, _: &Path| {
            if is_at_limit.load(SeqCst) { Err(Errno::MFILE.into()) } else { Ok(List::default()) }
        }
    };
    let cluster = Cluster::start_sharded(3, LAYOUT, |_, it| configure(it), new).expect("a cluster");
    wait_for_health(&cluster, &[0, 1, 2]);
    is_at_limit.store(true, SeqCst);
    let member = cluster.member(0);
    retry(|| shard(cluster.member(1), 1).rebuild(&member.status().url));
    eventually(|| health(member).failed == [1]);
    retry(|| shard(member, 0).write("served"));
    assert!(member.status().is_running);
}
