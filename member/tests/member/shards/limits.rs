//! A sole member that starts at a limit of its process names that limit, and keeps its data.

use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::LazyLock;

use raftring_member::{Config, Failure, Member, Shards};
use raftring_testkit::own_process::is_alone;
use raftring_testkit::{
    own_host, set_mode, start_under_each_limit_of_descriptors, start_under_each_limit_of_threads,
};

use super::{LAYOUT, List};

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
