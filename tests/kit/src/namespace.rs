//! Tests that change addresses or files of the system, in their own namespaces.

use std::fs::File;
use std::io::Write;
use std::process::{self, Command, Stdio};
use std::{env, fs, thread};

use crate::skip::{Need, skip};

/// Contains the outer network namespace when [`is_isolated`] has restarted the test.
const OUTSIDE: &str = "RAFTRING_TEST_OUTSIDE";

/// Restarts the test in its own network and mount namespaces and returns true there, so that it cannot affect
/// the machine's network or files.
pub fn is_isolated() -> bool {
    let namespace = fs::read_link("/proc/self/ns/net").expect("a namespace");
    if let Some(outside) = env::var_os(OUTSIDE) {
        assert_ne!(outside, namespace.as_os_str(), "{OUTSIDE} is for this test alone");
        run_isolated("ip link set lo up");
        return true;
    }
    let unshare = |program| {
        let mut command = Command::new("unshare");
        command.args(["--net", "--mount"]).arg(program);
        command
    };
    let mut probe = unshare("ip".as_ref());
    let probe = probe.args(["link", "add", "silent", "type", "bridge"]).stderr(Stdio::null()).status();
    if !probe.is_ok_and(|status| status.success()) {
        skip(Need::NetworkNamespaces, "no network namespaces here (they need root and iproute2)");
        return false;
    }
    let mut again = unshare(env::current_exe().expect("a test").as_os_str());
    // The harness gives the name of a test to its thread.
    again.arg(thread::current().name().expect("a test has its own thread"));
    again.args(["--exact", "--include-ignored", "--nocapture"]).env(OUTSIDE, namespace);
    assert!(again.status().expect("it was started before").success(), "it failed in its namespaces");
    false
}

/// Runs a command after [`is_isolated`] has returned true. One space separates its words.
pub fn run_isolated(command: &str) {
    assert!(env::var_os(OUTSIDE).is_some(), "{command} would change the machine");
    let mut words = command.split(' ');
    let status = Command::new(words.next().expect("a program")).args(words).status();
    assert!(status.expect("it is installed").success(), "{command}");
}

/// Replaces a file of the system inside the test's namespaces. Later writes to the result change it.
pub fn replace_file(path: &str, text: &str) -> File {
    let own = env::temp_dir().join(format!("raftring-file-{}", process::id()));
    let mut file = File::options().create_new(true).append(true).open(&own).expect("a file");
    file.write_all(text.as_bytes()).expect("room");
    run_isolated(&format!("mount --bind {} {path}", own.display()));
    fs::remove_file(&own).expect("it is ours");
    file
}
