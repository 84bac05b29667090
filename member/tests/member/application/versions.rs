//! The rollout of a new version of the application.

use std::io::Read as _;

use raftring_member::{Failure, Layout, LocalCluster, Member, Shards, restore};
use raftring_testkit::eventually;

use super::{Counters, configure, start_sharded, text};
use crate::cluster::Site;

fn restart_with<M>(cluster: &mut LocalCluster<Counters, M>, at: usize, version: u16) -> Result<(), Failure> {
    cluster.configure(at, |config| config.app_version = version)?;
    cluster.restart(at)
}

fn is_refused_as_older<T>(result: Result<T, Failure>) -> bool {
    matches!(result, Err(Failure::AppVersion { needed: 2, supported: 1 }))
}

#[test]
#[ignore = "long"]
fn members_are_upgraded_rolled_back_while_the_version_is_held_and_refused_after_the_switch() {
    let first_release = |_, config: &mut _| {
        configure(config);
        config.app_version = 1;
    };
    let mut cluster = LocalCluster::start_with(3, first_release, |_| Counters::default()).expect("a cluster");
    let count = |cluster: &LocalCluster<_>, at, name: &str| {
        text(cluster.member(at).submit(name).wait().expect("a write"))
    };
    assert_eq!(count(&cluster, 2, "new cluster"), "2");
    eventually(|| cluster.member(1).hold_app_version(true).wait().is_ok());
    for (step, (at, version)) in [(0, 2), (1, 2), (2, 2), (1, 1), (1, 2)].into_iter().enumerate() {
        restart_with(&mut cluster, at, version).expect("a start");
        assert_eq!(count(&cluster, at, &format!("step {step}")), "2");
    }
    assert!(cluster.member(1).status().is_app_version_held);

    eventually(|| cluster.member(0).hold_app_version(false).wait().is_ok());
    for at in 0..3 {
        eventually(|| cluster.member(at).app_version() == 2);
        assert_eq!(count(&cluster, at, &format!("switched {at}")), "3");
    }
    cluster.assert_equal_replicas();
    assert!(is_refused_as_older(restart_with(&mut cluster, 2, 1)));
    cluster.wipe(2).expect("an empty directory");
    assert!(is_refused_as_older(cluster.restart(2)));

    let mut backup = Vec::new();
    cluster.member(0).backup().wait().expect("a backup").read_to_end(&mut backup).expect("its bytes");
    let site = Site::new(1);
    let mut config = site.config(0);
    config.name = "local".to_owned();
    config.app_version = 1;
    restore(site.dir(0), &config, &*backup).expect("a restore");
    assert!(is_refused_as_older(Member::open(site.dir(0), config.clone(), Counters::default())));
    let unreadable = |_: &_| Err::<Counters, _>(std::io::Error::other("a later format"));
    assert!(is_refused_as_older(Member::open_with(site.dir(0), config.clone(), unreadable)));
    config.app_version = 2;
    assert_eq!(Member::open(site.dir(0), config, Counters::default()).expect("a member").app_version(), 2);
}

#[test]
#[ignore = "long"]
fn each_shard_has_the_version_that_the_caller_has_seen() {
    let mut cluster = start_sharded(4, Layout::spread(4, 3));
    let counts = |member: &Shards<Counters>, name: &str| {
        Vec::from_iter(member.all().map(|shard| text(shard.submit(name).wait().expect("a write"))))
    };
    for at in 0..4 {
        assert_eq!(counts(cluster.member(0), &format!("before {at}")), ["1"; 4]);
        restart_with(&mut cluster, at, 2).expect("a start");
    }
    for at in 0..4 {
        eventually(|| cluster.member(at).app_version() == 2);
        assert_eq!(counts(cluster.member(at), &format!("after {at}")), ["3"; 4]);
    }
    assert!(is_refused_as_older(restart_with(&mut cluster, 1, 1)));
}
