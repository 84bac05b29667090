//! The other transports in `rivals/`. An entry in [`RIVALS`] makes a program known to the build, to `--rival`, to `follow`,
//! and to the tables.

use std::collections::BTreeSet;

use crate::results::report::OWN_NAME;

/// What people usually write.
pub const PLAIN_TCP: &str = "tcp-tokio";
/// TCP with all the tuning that we know.
pub const TUNED_TCP: &str = "tcp-tuned";
/// gRPC with tonic.
pub const GRPC: &str = "tonic";
/// etcd's transport, in Go.
pub const RAFTHTTP: &str = "go-rafthttp";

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
    /// It has the command `load`, besides `push` and `rtt`.
    pub has_load: bool,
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
}

const SLEEPS: (&str, &str) = ("--spin", "never");
const EPOLL: (&str, &str) = ("--driver", "epoll");

/// All rivals.
pub const RIVALS: &[Rival] = &[
    Rival {
        name: PLAIN_TCP,
        title: "plain TCP",
        source: Source::Cargo("raftring-perf-tcp"),
        fixed_flags: &[SLEEPS, EPOLL],
        has_load: true,
        has_remote_followers: true,
    },
    Rival {
        name: TUNED_TCP,
        title: "tuned TCP",
        source: Source::Cargo("raftring-perf-tcp"),
        fixed_flags: &[EPOLL],
        has_load: true,
        has_remote_followers: true,
    },
    Rival {
        name: GRPC,
        title: "gRPC",
        source: Source::Cargo("raftring-perf-tonic"),
        fixed_flags: &[SLEEPS, EPOLL],
        has_load: true,
        has_remote_followers: true,
    },
    Rival {
        name: RAFTHTTP,
        title: "rafthttp",
        source: Source::Go("perf/rivals/go-rafthttp"),
        fixed_flags: &[SLEEPS, EPOLL, ("--host", "thread"), ("--send", "owned"), ("--receive", "owned")],
        has_load: false,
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

/// True unless the program is known to lack the command `load`.
#[must_use]
pub fn has_load(program: &str) -> bool {
    named(program).is_none_or(|rival| rival.has_load)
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
