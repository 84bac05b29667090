//! A run that is killed leaves no process behind.

use std::fs;
use std::process::{Command, Stdio};

use raftring_testkit::{wait_for, wait_until};

/// The process that a thread of this one has started.
fn child_of(process: u32) -> Option<u32> {
    let threads = fs::read_dir(format!("/proc/{process}/task")).ok()?;
    let mut lists =
        threads.filter_map(|thread| fs::read_to_string(thread.ok()?.path().join("children")).ok());
    lists.find_map(|list| list.split_whitespace().next()?.parse().ok())
}

/// The arguments of a process, which are empty when it has exited.
fn arguments(process: u32) -> String {
    fs::read_to_string(format!("/proc/{process}/cmdline")).unwrap_or_default()
}

#[test]
fn the_load_of_a_comparison_ends_with_it() {
    let results = format!("{}/killed-{}", env!("CARGO_TARGET_TMPDIR"), std::process::id());
    let mut command = Command::new(env!("CARGO_BIN_EXE_raftring-perf"));
    command.args(["compare", "--results", &results, "--", "load", "--rate", "10", "--duration", "600s"]);
    let mut comparison = command.stdout(Stdio::null()).spawn().expect("it starts");
    let is_load = |child: &u32| arguments(*child).contains("--hgrm");
    let load = wait_for("the load runs", || child_of(comparison.id()).filter(is_load));
    comparison.kill().and_then(|()| comparison.wait()).expect("it runs");
    wait_until("the load has ended", || arguments(load).is_empty());
    fs::remove_dir_all(results).expect("the load has had a directory");
}
