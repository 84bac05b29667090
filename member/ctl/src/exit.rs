//! Why a command has failed.

use std::fmt::Display;
use std::path::Path;

use raftring_member::Failure;
use serde::Serialize;

/// The exit code, and the field `error` in JSON.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Exit {
    Failed = 1,
    Usage = 2,
    Refused = 3,
    Unknown = 4,
    Unreachable = 5,
    Unauthorized = 6,
    Unhealthy = 7,
}

#[derive(Clone, Debug)]
pub(crate) struct Problem {
    pub(crate) exit: Exit,
    /// The message is escaped when it is printed.
    pub(crate) message: String,
    /// The member has refused plain HTTP, and this command has a certificate with which it can try https.
    pub(crate) may_try_https: bool,
}

impl Exit {
    pub(crate) fn because(self, message: impl Display) -> Problem {
        Problem { exit: self, message: message.to_string(), may_try_https: false }
    }
}

impl Problem {
    /// Names the member or the file that the problem is about.
    pub(crate) fn at(self, place: impl Display) -> Self {
        self.exit.because(format!("{place}: {}", self.message))
    }

    /// Names the member, unless the cause is a file or an argument on this machine.
    pub(crate) fn at_member(self, url: &str) -> Self {
        if matches!(self.exit, Exit::Failed | Exit::Usage) { self } else { self.at(url) }
    }

    /// Words the failure of a call on the backup or the directory at `path`. The library's advice is for a member that runs.
    pub(crate) fn of_file(path: &Path, failure: Failure) -> Self {
        let problem = match failure {
            Failure::Config { setting: "name", advice } => {
                return Exit::Usage.because(format!("--name: {advice}"));
            }
            Failure::Config { advice, .. } => return Exit::Usage.because(advice),
            Failure::Backup(_) | Failure::Damaged(_) => failure.reason(),
            Failure::OtherCluster { own, other, .. } => format!("it is of cluster {other:?}, not of {own:?}"),
            Failure::Locked => "the directory is in use: stop the member that runs in it".to_owned(),
            Failure::NoData => {
                "this is no data directory of a member: give the one with member.wal".to_owned()
            }
            Failure::Format(what) => format!("{what} comes from a later release: upgrade raftring-ctl"),
            failure => failure.to_string(),
        };
        Exit::Failed.because(problem).at(path.display())
    }
}
