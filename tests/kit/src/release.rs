//! Real builds of the latest release, which `tests/steps/releases.sh` makes.
//!
//! A test that needs them belongs in a module named `rolling_upgrade`.

use std::env;
use std::path::PathBuf;

use crate::process::todays_ctl;
use crate::skip::{Need, skip};

/// Returns a program of the release, such as `raftring-ctl` or `examples/upgrade_echo`. If it is not built, the test is reported
/// as skipped.
#[track_caller]
pub fn program(name: &str) -> Option<PathBuf> {
    let programs = env::var_os("RAFTRING_RELEASED_PROGRAMS").map(PathBuf::from);
    let path = programs.map(|it| it.join(name)).filter(|path| path.exists());
    if path.is_none() {
        skip(Need::Release, format!("no {name} of the latest release; `tests/run.sh upgrades` builds it"));
    }
    path
}

/// The programs of the release, or today's.
#[derive(Debug)]
pub struct Build {
    /// The program of a member.
    pub server: PathBuf,
    /// `raftring-ctl`.
    pub ctl: PathBuf,
}

impl Build {
    /// The server is a [`program`] of the release.
    #[track_caller]
    pub fn released(server: &str) -> Option<Self> {
        Some(Self { server: program(server)?, ctl: program("raftring-ctl")? })
    }

    /// Adds today's `raftring-ctl` to a server.
    #[track_caller]
    pub fn todays(server: impl Into<PathBuf>) -> Self {
        Self { server: server.into(), ctl: todays_ctl() }
    }
}
