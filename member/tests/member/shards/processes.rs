//! Members with shards in other processes.

use std::num::NonZero;
use std::process::Command;
use std::time::Duration;
use std::{env, fs, thread};

use raftring_member::{Config, Layout, SHARDS_MAX};
use raftring_testkit::{eventually, example};

use super::{Cluster, List, configure, write_to_all};
use crate::cluster::Site;
use crate::processes::Example;

/// Repeats a line until the example has no error for it.
#[track_caller]
fn ask(member: &mut Example, line: &str) -> String {
    let mut answer = String::new();
    eventually(|| {
        member.tell(line);
        let output = member.answer().expect("it runs");
        output.strip_prefix(&format!("{line}: ")).expect("the line comes first").clone_into(&mut answer);
        ["added", "taken", "free"].contains(&&*answer)
    });
    answer
}

#[test]
#[ignore = "long"]
fn the_example_has_under_40_lines_and_keeps_its_names_through_kills_and_a_lost_disk() {
    assert!(include_str!("../../../examples/names/program.rs").lines().count() < 40);
    let site = Site::new(3);
    let start = |at| {
        Example::start(
            Command::new(example("names")).arg(site.url(at)).args(site.urls(0..3)).current_dir(&site.root),
        )
    };
    let names = Vec::from_iter((0..12).map(|number| format!("name-{number}")));
    let mut members = [0, 1, 2].map(start);
    for (number, name) in names.iter().enumerate() {
        assert_eq!(ask(&mut members[number % 3], &format!("?{name}")), "free");
        assert_ne!(ask(&mut members[number % 3], name), "free");
    }
    drop(members);

    let port = site.url(0).rsplit(':').next().expect("a port").to_owned();
    fs::remove_dir_all(site.root.path().join(format!("names-{port}"))).expect("its directory");
    let mut members = [0, 1, 2].map(start);
    for (number, name) in names.iter().enumerate() {
        assert_eq!(ask(&mut members[0], &format!("?{name}")), "taken");
        assert_eq!(ask(&mut members[number % 3], name), "taken");
    }
    assert_eq!(ask(&mut members[0], "?another"), "free");
}

/// The threads and the file descriptors of this process.
fn resources() -> [usize; 2] {
    ["task", "fd"].map(|name| fs::read_dir(format!("/proc/self/{name}")).expect("procfs").count())
}

/// It runs itself in a child process, which has no other test and few file descriptors.
#[test]
#[ignore = "long"]
fn threads_and_file_descriptors_do_not_grow_with_the_shards() {
    const IS_CHILD: &str = "RAFTRING_TEST_IS_CHILD";
    if env::var_os(IS_CHILD).is_none() {
        let name = "shards::processes::threads_and_file_descriptors_do_not_grow_with_the_shards";
        let mut child = Command::new("sh");
        child.args(["-c", r#"ulimit -n 256 && exec "$@""#, "sh"]).arg(env::current_exe().expect("a path"));
        let output = child.args(["--exact", name, "--ignored"]).env(IS_CHILD, "1").output().expect("a shell");
        let text = String::from_utf8_lossy(&output.stdout);
        assert!(text.contains("1 passed"), "{text}{}", String::from_utf8_lossy(&output.stderr));
        return;
    }
    let start = |count| {
        // Few ticks, because those of all shards keep a debug build busy.
        let patient = |_, config: &mut Config| {
            configure(config);
            config.election_timeout = Duration::from_secs(20);
        };
        let layout = Layout::everywhere(count).with_raft_threads(1);
        let mut cluster =
            Cluster::start_sharded(2, layout, patient, |_, _| Ok(List::default())).expect("a cluster");
        write_to_all(cluster.member(0), "before");
        cluster.restart(1).expect("a restart");
        write_to_all(cluster.member(1), "after");
        cluster
    };
    let cluster = start(4);
    let [threads, descriptors] = resources();
    drop(cluster);

    let _cluster = start(SHARDS_MAX);
    // Each member starts its threads for state machines and snapshots when it needs them. Further ones exit when they are idle.
    let pooled = 2 * (thread::available_parallelism().map_or(1, NonZero::get) + 2);
    eventually(|| {
        let now = resources();
        now[0] <= threads + pooled && now[1] <= descriptors + 8
    });
}
