//! The cluster for the tests of applications.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;

use raftring_member::raftring::{Fault, Injection};
use raftring_member::{Config, Failure, LocalCluster, Refusal};
use raftring_testkit::{PATIENCE, eventually};

use crate::cluster::{Words, together, words};

fn patient(_: usize, config: &mut Config) {
    config.timeout = PATIENCE;
}

/// Three members, and the directories of their starts.
fn with_dirs(configure: fn(usize, &mut Config)) -> (LocalCluster<Words>, Receiver<PathBuf>) {
    let (sender, dirs) = channel();
    let state = move |dir: &Path| {
        fs::write(dir.join("own"), "").expect("the directory exists");
        let _ = sender.send(dir.to_owned());
        Words::default()
    };
    (LocalCluster::start_with(3, configure, state).expect("a cluster"), dirs)
}

fn is_stored(dir: &Path, text: &str) -> bool {
    // The member may remove a file meanwhile.
    let mut files = fs::read_dir(dir).expect("a directory").flatten().flat_map(|file| fs::read(file.path()));
    files.any(|bytes| String::from_utf8_lossy(&bytes).contains(text))
}

#[test]
fn a_write_survives_the_loss_of_its_leader() -> Result<(), Box<dyn std::error::Error>> {
    let mut cluster = LocalCluster::start_with(3, patient, |_dir| Words::default())?;
    let old = cluster.leader();
    cluster.member(old).write("before").wait()?;
    cluster.partition(&[old]);
    cluster.member(cluster.leader()).write("after").wait()?;
    cluster.restart(old)?;
    cluster.heal();
    assert_eq!(cluster.member(old).read(|words| words.0.join(" ")).wait()?, "before after");
    Ok(())
}

#[test]
#[ignore = "long"]
fn clusters_of_several_sizes_run_side_by_side() {
    let clusters: [_; 3] = together(|at| LocalCluster::start_with(1 + 2 * at, patient, |_| Words::default()));
    for (cluster, count) in clusters.into_iter().zip([1, 3, 5]) {
        let cluster = cluster.expect("a cluster");
        assert!((0..count).all(|at| cluster.member(at).status().voters.len() == count));
        assert_eq!(cluster.member(count - 1).write("a").wait(), Ok(1));
    }
}

#[test]
fn a_read_replica_joins_the_voters() {
    let configure = |at, config: &mut Config| (config.timeout, config.votes) = (PATIENCE, at < 2);
    let mut cluster = LocalCluster::start_with(3, configure, |_| Words::default()).expect("a cluster");
    let status = cluster.member(2).status();
    assert_eq!((status.voters.len(), status.replicas), (2, vec![status.url]));
    cluster.restart(2).expect("a member");
    assert_eq!(cluster.member(2).write("a").wait(), Ok(1));
}

#[test]
fn a_restart_has_the_same_directory_and_a_new_state_and_a_drop_leaves_nothing() {
    let (mut cluster, dirs) = with_dirs(patient);
    let first: Vec<_> = dirs.try_iter().collect();
    let old = cluster.leader();
    assert_eq!(cluster.member(old).write("a").wait(), Ok(1));
    cluster.stop(old).expect("it has not failed");
    assert_eq!(cluster.member(old).read(|_| ()).wait(), Err(Refusal::Ended.into()));
    assert_ne!(cluster.leader(), old);
    cluster.restart(old).expect("a member");
    assert_eq!(
        (dirs.try_recv().as_ref(), words(cluster.member(old))),
        (Ok(&first[old]), vec!["a".to_owned()])
    );

    let clone = cluster.member(0).clone();
    drop(cluster);
    assert_eq!(clone.read(|_| ()).wait(), Err(Refusal::Ended.into()));
    assert!(first.len() == 3 && !first[0].parent().expect("a root").exists());
}

#[test]
#[ignore = "long"]
fn nothing_crosses_a_partition_even_after_restarts_on_both_sides() {
    let short =
        |_, config: &mut Config| (config.timeout, config.log_bytes) = (Duration::from_secs(1), 1 << 10);
    let (mut cluster, dirs) = with_dirs(short);
    let dirs: Vec<_> = dirs.try_iter().collect();
    let apart = (cluster.leader() + 1) % 3;
    let (other, third) = ((apart + 1) % 3, (apart + 2) % 3);
    // So large that the member soon needs a snapshot.
    let word = "majority".repeat(512);
    cluster.partition(&[apart]);
    for restarted in [None, Some(apart), Some(other), Some(third)] {
        restarted.into_iter().for_each(|at| cluster.restart(at).expect("a member"));
        (0..5).for_each(|_| eventually(|| cluster.member(other).write(&*word).wait().is_ok()));
        assert!(cluster.member(apart).write("minority").wait().is_err());
        assert!(!is_stored(&dirs[apart], "majority") && !is_stored(&dirs[other], "minority"));
    }
    let transport = cluster.member(apart).transport().clone();
    let own = transport.inject(Injection::new(Fault::Cut).peer(1)).expect("a fault");
    cluster.heal();
    assert_eq!(transport.injections().iter().map(|fault| fault.id).collect::<Vec<_>>(), [own]);
    eventually(|| cluster.member(apart).read(|words| words.0.len() >= 20).wait() == Ok(true));
    eventually(|| is_stored(&dirs[apart], "majority"));
}

#[test]
fn a_mistake_in_one_member_fails_the_start() {
    let failed_setting = |count, configure: fn(&mut Config)| {
        let last = |at, config: &mut Config| {
            if at + 1 == count {
                configure(config);
            }
        };
        match LocalCluster::start_with(count, last, |_| Words::default()) {
            Err(Failure::Config { setting, .. }) => setting,
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(failed_setting(3, |config| config.log_bytes = 0), "log_bytes");
    assert_eq!(failed_setting(3, |config| config.members.clear()), "url");
    assert_eq!([0, 10].map(|count| failed_setting(count, |_| ())), ["members"; 2]);
}

#[test]
#[ignore = "long"]
fn a_cluster_of_one_grows_and_replaces_a_wiped_member() -> Result<(), Box<dyn std::error::Error>> {
    let strict = |_, config: &mut Config| (config.timeout, config.require_allow) = (PATIENCE, true);
    let mut cluster = LocalCluster::start_with(1, strict, |_| Words::default())?;
    cluster.member(0).write("a").wait()?;
    assert!(matches!(cluster.add(|config| config.url.clear()), Err(Failure::Config { setting: "url", .. })));
    assert!(matches!(cluster.add(|config| config.log_bytes = 0), Err(Failure::Config { .. })));
    assert_eq!(
        [cluster.add(|_| ())?, cluster.add(|_| ())?, cluster.add(|config| config.votes = false)?],
        [1, 2, 3]
    );
    let status = cluster.member(3).status();
    assert_eq!((status.voters.len(), status.replicas), (3, vec![status.url]));

    // It has the lowest URL, and must not bootstrap again.
    let former = cluster.member(0).transport().id();
    (0..2).try_for_each(|_| cluster.wipe(0))?;
    cluster.member(cluster.leader()).write("b").wait()?;
    cluster.member(1).allow(&cluster.member(0).status().url).wait()?;
    cluster.restart(0)?;
    assert_ne!(cluster.member(0).transport().id(), former);
    assert!((0..4).all(|at| words(cluster.member(at)) == ["a", "b"]));
    Ok(())
}

#[test]
fn a_partition_holds_for_a_member_that_was_added_during_it() -> Result<(), Box<dyn std::error::Error>> {
    let mut cluster = LocalCluster::start_with(3, patient, |_| Words::default())?;
    cluster.partition(&[(cluster.leader() + 1) % 3]);
    let new = cluster.add(|_| ())?;
    assert_eq!(cluster.member(new).write("a").wait(), Ok(1));
    assert_eq!(cluster.member(new).transport().injections().len(), 2);
    Ok(())
}
