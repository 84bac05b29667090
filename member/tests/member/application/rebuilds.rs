//! Replicas whose files are damaged.

use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::{fs, io};

use raftring_member::{Failure, Layout, Problem, Refusal, Shards, read_log};
use raftring_testkit::{eventually, wait_for};

use super::{Counters, configure, text, wait_for_health};
use crate::cluster::{Site, together};

/// A state cannot be opened if its directory has the file `damaged`.
fn open(site: &Site, at: usize, layout: Layout) -> Result<Shards<Counters>, Failure> {
    let mut config = site.config(at);
    configure(&mut config);
    Shards::open(site.dir(at), config, layout, |_, dir: &Path| {
        if dir.join("damaged").exists() {
            Err(io::Error::other("not a\ndatabase"))
        } else {
            Ok(Counters::default())
        }
    })
}

fn find(dir: &Path, prefix: &str) -> Option<PathBuf> {
    let mut entries = fs::read_dir(dir).expect("a directory").flatten();
    entries.find(|entry| entry.file_name().to_string_lossy().starts_with(prefix)).map(|entry| entry.path())
}

fn failures(member: &Shards<Counters>) -> Vec<(u16, String, String)> {
    let parts = |problem| match problem {
        Problem::FailedReplica { shard, url, cause } => Some((shard, url, cause)),
        _ => None,
    };
    member.status().problems.into_iter().filter_map(parts).collect()
}

fn count_all(member: &Shards<Counters>) -> Vec<String> {
    member.all().map(|shard| text(shard.submit("a").wait().expect("a write"))).collect()
}

#[test]
#[ignore = "long"]
fn two_bad_replicas_at_two_members_fail_alone_and_are_rebuilt() {
    for layout in [Layout::everywhere(3), Layout::spread(3, 3)] {
        let site = Site::new(3);
        let members = together::<_, 3>(|at| open(&site, at, layout).expect("a member"));
        assert_eq!(count_all(&members[0]), ["1"; 3]);
        wait_for_health(&members[0]);
        drop(members);
        let state = find(&site.dir(1), "shard-0-").expect("a replica").join("state");
        fs::write(state.join("damaged"), "").expect("a file");
        fs::write(find(&site.dir(2), "shard-1-").expect("a replica").join("member.wal"), "noise")
            .expect("a file");

        let members = together::<_, 3>(|at| open(&site, at, layout).expect("a member"));
        eventually(|| failures(&members[0]).len() == 2);
        let named = failures(&members[0]);
        assert_eq!(
            named[0],
            (0, site.url(1), "the state machine cannot be opened: not a database".to_owned())
        );
        assert!(
            named[1].0 == 1 && named[1].1 == site.url(2) && named[1].2.contains("member.wal"),
            "{named:?}"
        );
        assert_eq!(count_all(&members[0]), ["2"; 3]);

        let shards = Vec::from_iter(members[0].all());
        assert_eq!(shards[0].rebuild("http://stranger:1").wait(), Err(Refusal::NotAMember.into()));
        for (shard, url, _) in named {
            eventually(|| shards[usize::from(shard)].rebuild(&url).wait().is_ok());
        }
        eventually(|| {
            find(&site.dir(1), "replaced-shard-0-").is_some()
                && find(&site.dir(2), "replaced-shard-1-").is_some()
        });
        members.iter().for_each(wait_for_health);
        assert_eq!([count_all(&members[1]), count_all(&members[2])], [["3"; 3], ["4"; 3]]);
        assert!(find(&site.dir(1), "replaced-shard-0-").expect("it is kept").join("state/damaged").exists());
        assert_eq!(find(&site.dir(2), "unfiled-"), None);
    }
}

#[test]
fn the_only_replica_of_a_shard_loses_no_write_if_its_directory_is_moved_away_and_back() {
    let has_failed = |member: &Shards<Counters>| {
        member
            .status()
            .problems
            .iter()
            .any(|problem| matches!(problem, Problem::FailedShard { shard: 1, .. }))
    };
    let layout = Layout::everywhere(2);
    let site = Site::new(1);
    let member = open(&site, 0, layout).expect("a member");
    assert_eq!(count_all(&member), ["1"; 2]);
    let replica = find(&site.dir(0), "shard-1-").expect("a replica");
    let elsewhere = site.dir(0).join("elsewhere");
    fs::rename(&replica, &elsewhere).expect("a move");
    eventually(|| has_failed(&member));
    drop(member);
    let member = open(&site, 0, layout).expect("a member");
    eventually(|| has_failed(&member));
    drop(member);

    fs::rename(&elsewhere, &replica).expect("a move");
    assert_eq!(count_all(&open(&site, 0, layout).expect("a member")), ["2"; 2]);
    let mut writes = Vec::new();
    let listed = read_log(&replica, |entry| {
        writes.extend((entry.kind == "write").then(|| entry.data.to_vec()));
        ControlFlow::Continue(())
    });
    assert_eq!((listed.ok(), writes), (Some(()), vec![b"a".to_vec(); 2]));
}

#[test]
#[ignore = "long"]
fn a_recovery_keeps_the_writes_of_a_replica_whose_directory_is_missing() {
    let layout = Layout::everywhere(2);
    let site = Site::new(3);
    let members = together::<_, 3>(|at| open(&site, at, layout).expect("a member"));
    assert_eq!(count_all(&members[1]), ["1"; 2]);
    wait_for_health(&members[0]);
    drop(members);
    let replicas = [1, 2].map(|at| find(&site.dir(at), "shard-0-").expect("a replica"));
    for (replica, at) in replicas.iter().zip(1..) {
        fs::rename(replica, site.dir(at).join("elsewhere")).expect("a move");
    }

    let [first, second, _third] = together::<_, 3>(|at| open(&site, at, layout).expect("a member"));
    eventually(|| first.all().next().expect("a shard").recover().wait().is_ok());
    let set_aside = wait_for("the replica is set aside", || find(&site.dir(1), "set-aside-shard-0-"));
    assert!(find(&set_aside, "unfiled-").is_some());
    wait_for_health(&first);
    drop(second);

    fs::rename(site.dir(1).join("elsewhere"), &replicas[0]).expect("a move");
    let _second = open(&site, 1, layout).expect("a member");
    eventually(|| {
        find(&site.dir(1), "replaced-shard-0-").is_some_and(|kept| kept.join("member.wal").exists())
    });
}
