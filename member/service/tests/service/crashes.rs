//! Crashes at the moments at which the database is created or grows. strace kills the service in an fsync.

use std::fs::{self, File};
use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

use raftring_testkit::{Need, Process, skip};

use crate::cluster::{Cluster, PROGRAM};
use crate::load::assert_has;

/// Kills its tracee when one of its threads makes this system call for the `nth` time.
fn strace(call: &str, nth: usize) -> Command {
    let mut strace = Command::new("strace");
    strace.args(["-f", "-o", "/dev/null", "-e", &format!("trace={call}"), "-e"]);
    strace.arg(format!("inject={call}:signal=KILL:when={nth}"));
    strace
}

/// Starts member 0, and returns when it has been killed in that call.
pub(crate) fn start_and_kill(cluster: &Cluster, call: &str, nth: usize) {
    let service = cluster.command(0);
    let variables = service.get_envs().filter_map(|(name, value)| Some((name, value?)));
    let mut killed = Process::spawn(strace(call, nth).arg(PROGRAM).envs(variables).stderr(Stdio::null()));
    assert!(!killed.wait().success());
}

pub(crate) fn can_trace() -> bool {
    strace("fdatasync", 1).arg("true").output().is_ok_and(|output| output.status.success())
}

#[test]
fn a_kill_while_the_database_is_created_does_no_harm() {
    if !can_trace() {
        return skip(Need::Strace, "strace is missing or may not trace");
    }
    for nth in 1..=3 {
        let mut cluster = Cluster::of_one();
        start_and_kill(&cluster, "fdatasync", nth);
        assert!(fs::read_dir(cluster.directory(0)).expect("it has begun").count() > 0);
        cluster.start(&[0]);
        cluster.host.call(0, "PUT /kv/a", "").ok();
    }
}

#[test]
fn a_power_cut_after_the_database_has_grown_loses_no_write() {
    if !can_trace() {
        return skip(Need::Strace, "strace is missing or may not trace");
    }
    let mut cluster = Cluster::of_one();
    cluster.start(&[0]);
    let (path, id) = (cluster.directory(0).join("kv.redb"), cluster.process(0).id());
    let bytes = || fs::metadata(&path).expect("the database").len();
    let durable_bytes = bytes();
    let mut tracer = Process::spawn(
        strace("fdatasync", 1).arg("-P").arg(&path).arg(format!("-p{id}")).stderr(Stdio::piped()),
    );
    let mut lines = BufReader::new(tracer.stderr.take().expect("a pipe")).lines().map_while(Result::ok);
    if !lines.any(|line| line.contains("attached")) {
        return skip(Need::Strace, "strace may not attach to a process");
    }

    let is_acknowledged = |key: &String| {
        cluster.host.try_call(0, &format!("PUT /kv/{key}"), key).is_ok_and(|response| response.status == 200)
    };
    let keys: Vec<_> = (0..1_000).map(|key| key.to_string()).take_while(is_acknowledged).collect();
    assert!(!cluster.wait(0).success());
    assert!(!keys.is_empty() && bytes() > durable_bytes, "the file has not grown before its fsync");
    // ext4 and XFS may write the blocks that were overwritten, such as the header, before they commit the new size.
    File::options().write(true).open(&path).and_then(|file| file.set_len(durable_bytes)).expect("it is ours");
    cluster.start(&[0]);
    assert_has(&cluster.host.list(0), &keys);
}
