//! The one way for a test to leave out what this machine cannot run. Tests have it from `raftring-testkit`.
#![allow(
    dead_code,
    unreachable_pub,
    reason = "the unit tests of raftring include it, and have only some of the needs"
)]

use std::fmt::Display;
use std::fs::File;
use std::io::Write;

/// What a test needs of the machine.
#[derive(Clone, Copy, Debug)]
#[allow(missing_docs, reason = "most names say it all")]
pub enum Need {
    Chromium,
    Curl,
    /// A temporary directory on a disk, and a kernel that counts the pages that a thread dirties.
    DirtyPages,
    /// `etcd` and `etcdctl`, of any release.
    Etcd,
    /// A certain release of etcd, or several.
    EtcdRelease,
    IoUring,
    Ipv6,
    /// The name `localhost` in `/etc/hosts`.
    Localhost,
    /// File systems in image files.
    LoopDevices,
    Mounts,
    NetworkNamespaces,
    Openssl,
    Prometheus,
    Promtool,
    /// `redis-cli` and `redis-benchmark`.
    RedisTools,
    /// Programs built from an earlier release, by `tests/run.sh`.
    Release,
    Root,
    /// `strace`, and the permission to attach it to a process.
    Strace,
    TwoCpus,
    UserNamespaces,
}

impl Need {
    /// `RAFTRING_REQUIRE_TWO_CPUS` for `TwoCpus`.
    fn variable(self) -> String {
        let mut variable = "RAFTRING_REQUIRE".to_owned();
        for letter in format!("{self:?}").chars() {
            if letter.is_uppercase() {
                variable.push('_');
            }
            variable.push(letter.to_ascii_uppercase());
        }
        variable
    }
}

/// Reports that the current test, or a part of it, does not run. The summary of `tests/run.sh` lists these reports.
///
/// # Panics
/// If the variable of the need, such as `RAFTRING_REQUIRE_ETCD`, or `RAFTRING_REQUIRE_ALL` is 1. `.ci/run` sets the latter.
#[track_caller]
pub fn skip(need: Need, why: impl Display) {
    for variable in [&*need.variable(), "RAFTRING_REQUIRE_ALL"] {
        assert!(std::env::var(variable).as_deref() != Ok("1"), "{variable} is set, but {why}");
    }
    let why = why.to_string().replace('\n', " ");
    let line = format!("\nSKIPPED: {}: {why}\n", std::thread::current().name().unwrap_or("a test"));
    // The test harness would hide `eprintln!`. One write keeps the line whole.
    let _ = std::io::stderr().write_all(line.as_bytes());
    // nextest hides that too, so `tests/run.sh` collects the reports in a file.
    if let Some(path) = std::env::var_os("RAFTRING_SKIPPED_FILE") {
        let _ = File::options().append(true).open(path).and_then(|mut file| file.write_all(line.as_bytes()));
    }
}
