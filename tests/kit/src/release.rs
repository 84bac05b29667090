//! Real builds of releases, which `tests/steps/releases.sh` makes.
//!
//! CI builds only 0.7.0. A test that needs an earlier release belongs in a module named `before_0_7`, and one that
//! needs 0.8.0 or 0.9.0 in a module named `with_0_8` or `with_0_9`.

use std::env;
use std::path::PathBuf;

use crate::process::todays_ctl;
use crate::skip::{Need, skip};

/// The commit of the second 0.2.0.
pub const V0_2: &str = "03b039b";
/// The commit of 0.3.0.
pub const V0_3: &str = "bc0ce962";
/// The commit of 0.4.0.
pub const V0_4: &str = "a152860e";
/// The commit of 0.5.0.
pub const V0_5: &str = "23462f7c";
/// The commit of 0.6.0.
pub const V0_6: &str = "4b5b3497";
/// The commit of 0.7.0.
pub const V0_7: &str = "576d24ff";
/// The commit of 0.8.0.
pub const V0_8: &str = "9aaea501";
/// The commit of 0.9.0.
pub const V0_9: &str = "e6379cb5";

/// Returns a program of a release, such as `echo`, `member` or `redis`. If it is not built, the test is reported as skipped.
#[track_caller]
pub fn program(name: &str, commit: &str) -> Option<PathBuf> {
    let programs = env::var_os("RAFTRING_RELEASED_PROGRAMS").map(PathBuf::from);
    let path = programs.map(|it| it.join(format!("released_{name}_{commit}"))).filter(|path| path.exists());
    if path.is_none() {
        let step = match commit {
            V0_7 => "upgrades",
            V0_9 => "upgrades_from_0_9",
            _ => "old_upgrades",
        };
        skip(Need::Release, format!("no program of {commit}; `tests/run.sh {step}` builds it"));
    }
    path
}

/// The programs of one release, or today's.
#[derive(Debug)]
pub struct Build {
    /// The program of a member.
    pub server: PathBuf,
    /// Releases before 0.4.0 lack this file.
    pub ctl: PathBuf,
}

impl Build {
    /// The server is a [`program`] of the release.
    #[track_caller]
    pub fn released(name: &str, commit: &str) -> Option<Self> {
        let server = program(name, commit)?;
        let ctl = server.with_file_name(format!("released_ctl_{commit}"));
        Some(Self { server, ctl })
    }

    /// Adds today's `raftring-ctl` to a server.
    #[track_caller]
    pub fn todays(server: impl Into<PathBuf>) -> Self {
        Self { server: server.into(), ctl: todays_ctl() }
    }
}
