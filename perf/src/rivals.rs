//! The other transports in `rivals/`. An entry in [`RIVALS`] makes a program known to the build, to `--rival`, to `follow`,
//! and to the tables.

use std::collections::BTreeSet;

use crate::results::report::OWN_NAME;

/// What people usually write.
pub const PLAIN_TCP: &str = "tcp-tokio";
/// TCP with all the tuning that we know.
pub const TUNED_TCP: &str = "tcp-tuned";
/// Tuned TCP that also encodes each proposal once for all followers.
pub const SHARED_TCP: &str = "tcp-shared";
/// gRPC with tonic.
pub const GRPC: &str = "tonic";
/// etcd's transport, in Go.
pub const RAFTHTTP: &str = "go-rafthttp";
/// Aeron, in Java.
pub const AERON: &str = "aeron";
/// ZeroMQ, through libzmq.
pub const ZEROMQ: &str = "zeromq";

/// A program that takes the flags of a load, and prints a `RESULT` line.
#[derive(Clone, Copy, Debug)]
pub struct Rival {
    /// The name of its file, which is beside raftring-perf, and its name in results.
    pub name: &'static str,
    /// Its name for readers.
    pub title: &'static str,
    /// How it is built.
    pub source: Source,
    /// The flags of which it has only one value. It refuses other values.
    pub fixed_flags: &'static [(&'static str, &'static str)],
    /// The loads that it has.
    pub commands: &'static [&'static str],
    /// `follow` may start it for a leader on another machine.
    pub has_remote_followers: bool,
}

/// How a rival is built.
#[derive(Clone, Copy, Debug)]
pub enum Source {
    /// It is a binary of this package of the workspace.
    Cargo(&'static str),
    /// It is the Go module in this directory. It is optional: a comparison skips it if it cannot be built.
    Go(&'static str),
    /// The script `build.sh` in this directory builds it, at the path that it is given. It is optional too.
    Script(&'static str),
}

const SLEEPS: (&str, &str) = ("--spin", "never");
const EPOLL: (&str, &str) = ("--driver", "epoll");
const ALL_LOADS: &[&str] = &["push", "rtt", "load"];

/// All rivals.
pub const RIVALS: &[Rival] = &[
    Rival {
        name: PLAIN_TCP,
        title: "plain TCP",
        source: Source::Cargo("raftring-perf-tcp"),
        fixed_flags: &[SLEEPS, EPOLL],
        commands: ALL_LOADS,
        has_remote_followers: true,
    },
    Rival {
        name: TUNED_TCP,
        title: "tuned TCP",
        source: Source::Cargo("raftring-perf-tcp"),
        fixed_flags: &[EPOLL],
        commands: ALL_LOADS,
        has_remote_followers: true,
    },
    Rival {
        name: SHARED_TCP,
        title: "shared TCP",
        source: Source::Cargo("raftring-perf-tcp"),
        fixed_flags: &[EPOLL],
        commands: ALL_LOADS,
        has_remote_followers: true,
    },
    Rival {
        name: GRPC,
        title: "gRPC",
        source: Source::Cargo("raftring-perf-tonic"),
        fixed_flags: &[SLEEPS, EPOLL],
        commands: ALL_LOADS,
        has_remote_followers: true,
    },
    Rival {
        name: RAFTHTTP,
        title: "rafthttp",
        source: Source::Go("perf/rivals/go-rafthttp"),
        fixed_flags: &[SLEEPS, EPOLL, ("--host", "thread"), ("--send", "owned"), ("--receive", "owned")],
        commands: &["push", "rtt"],
        has_remote_followers: false,
    },
    Rival {
        name: AERON,
        title: "Aeron",
        source: Source::Script("perf/rivals/aeron"),
        fixed_flags: &[EPOLL],
        commands: &["load"],
        has_remote_followers: false,
    },
    Rival {
        name: ZEROMQ,
        title: "ZeroMQ",
        source: Source::Script("perf/rivals/zeromq"),
        fixed_flags: &[SLEEPS, EPOLL],
        commands: &["load"],
        has_remote_followers: false,
    },
];

/// Returns `None` for any other program, such as another build of raftring-perf, or one that only saved results name.
#[must_use]
pub fn named(name: &str) -> Option<&'static Rival> {
    RIVALS.iter().find(|rival| rival.name == name)
}

/// The names of those that `follow` may start.
pub fn with_remote_followers() -> impl Iterator<Item = &'static str> {
    RIVALS.iter().filter(|rival| rival.has_remote_followers).map(|rival| rival.name)
}

/// The name of any program for readers.
#[must_use]
pub fn title(program: &str) -> &str {
    named(program).map_or(program, |rival| rival.title)
}

/// True unless the program is known to lack this command.
#[must_use]
pub fn has_command(program: &str, command: &str) -> bool {
    named(program).is_none_or(|rival| rival.commands.contains(&command))
}

/// True unless the program is known to lack the command `load`.
#[must_use]
pub fn has_load(program: &str) -> bool {
    has_command(program, "load")
}

/// The program to which relative rates refer: the first of `programs` that has `load`, or else raftring.
#[must_use]
pub fn pacer<'a>(programs: &[&'a str]) -> &'a str {
    programs.iter().copied().find(|name| has_load(name)).unwrap_or(OWN_NAME)
}

/// A line for each rival among `programs`. It names the values that the rival gets instead of those of a load.
pub fn notes<'a>(programs: impl IntoIterator<Item = &'a str>) -> Vec<String> {
    let note = |rival: &Rival| {
        let flags: String =
            rival.fixed_flags.iter().map(|(flag, value)| format!(" {flag} {value}")).collect();
        format!("{} always uses{flags}", rival.name)
    };
    BTreeSet::from_iter(programs).into_iter().filter_map(named).map(note).collect()
}
