//! The default logger. An operator needs a member's warnings and events, so they are printed even if the application sets no logger.

use std::env;
use std::io;
use std::os::fd::AsFd;
use std::sync::LazyLock;

use jiff::Timestamp;
use slog::{Drain, Level, Never, OwnedKVList, Record};

use crate::stderr_thread::Output;

/// The tag of the `info` lines that are printed by default.
pub(crate) const NOTICE: &str = "notice";

pub(crate) const LEVEL_VARIABLE: &str = "RAFTRING_LOG";

/// Each level also prints the lines of those before it.
#[derive(Clone, Copy, Debug, PartialEq, PartialOrd)]
pub(crate) enum Verbosity {
    Error,
    Warn,
    /// The events of the history, the progress of a start, and reloads of the secret or the certificates.
    Notice,
    /// The other lines of the member and of its transport.
    Info,
    /// The lines of raft-rs, up to its level `info`.
    Debug,
}

impl Verbosity {
    pub(crate) fn named(name: &str) -> Option<Self> {
        Some(match &*name.trim().to_ascii_lowercase() {
            "error" => Self::Error,
            "warn" | "warning" => Self::Warn,
            "notice" | "" => Self::Notice,
            "info" => Self::Info,
            "debug" => Self::Debug,
            _ => return None,
        })
    }

    /// Returns `None` for a line that is never printed.
    fn of(record: &Record<'_>) -> Option<Self> {
        Some(match record.level() {
            Level::Debug | Level::Trace => return None,
            _ if !record.module().starts_with(env!("CARGO_CRATE_NAME")) => Self::Debug,
            Level::Critical | Level::Error => Self::Error,
            Level::Warning => Self::Warn,
            Level::Info if record.tag() == NOTICE => Self::Notice,
            Level::Info => Self::Info,
        })
    }
}

/// `Config::with_env` refuses a name that is not known.
static VERBOSITY: LazyLock<Verbosity> = LazyLock::new(|| {
    Verbosity::named(&env::var(LEVEL_VARIABLE).unwrap_or_default()).unwrap_or(Verbosity::Notice)
});

static OUTPUT: LazyLock<Output> = LazyLock::new(|| Output::start(io::stderr()));

/// Prints the lines that the variable `RAFTRING_LOG` selects.
pub(crate) struct Stderr;

impl Drain for Stderr {
    type Ok = ();
    type Err = Never;

    fn log(&self, record: &Record<'_>, _: &OwnedKVList) -> Result<(), Never> {
        if Verbosity::of(record).is_some_and(|needed| needed <= *VERBOSITY) {
            let message = format!("raftring-member: {}", record.msg());
            let is_journal = env::var("JOURNAL_STREAM").is_ok_and(|stream| is_stream(io::stderr(), &stream));
            let lines = match is_journal {
                true => for_journal(record.level(), &message),
                false => format!("{:.3} {message}\n", Timestamp::now()),
            };
            OUTPUT.print(lines);
        }
        Ok(())
    }
}

/// True if `stream` has the device and the inode of `file`. systemd.exec(5) asks for this comparison, because a process also
/// inherits `JOURNAL_STREAM` if its standard error was redirected.
fn is_stream(file: impl AsFd, stream: &str) -> bool {
    rustix::fs::fstat(file).is_ok_and(|stat| stream == format!("{}:{}", stat.st_dev, stat.st_ino))
}

/// Gives each line the priority prefix of sd-daemon(3). The journal adds the time.
fn for_journal(level: Level, message: &str) -> String {
    let prefix = match level {
        Level::Critical => "<2>",
        Level::Error => "<3>",
        Level::Warning => "<4>",
        _ => "<6>",
    };
    message.lines().flat_map(|line| [prefix, line, "\n"]).collect()
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt;

    use super::*;

    #[test]
    fn only_the_file_that_the_variable_names_is_the_journal() {
        let [journal, redirected] = [(); 2].map(|()| tempfile::tempfile().expect("a file"));
        let metadata = journal.metadata().expect("it is open");
        let stream = format!("{}:{}", metadata.dev(), metadata.ino());
        assert!(is_stream(&journal, &stream));
        assert!(!is_stream(&redirected, &stream));
        assert!(!is_stream(&journal, ""));
    }

    #[test]
    fn each_line_for_the_journal_has_the_priority() {
        assert_eq!(for_journal(Level::Warning, "slow"), "<4>slow\n");
        assert_eq!(for_journal(Level::Error, "panicked:\nleft"), "<3>panicked:\n<3>left\n");
    }

    #[test]
    fn the_levels_of_the_default_logger_keep_their_names() {
        assert_eq!(LEVEL_VARIABLE, "RAFTRING_LOG");
        for (name, level) in [
            ("error", Verbosity::Error),
            ("warn", Verbosity::Warn),
            ("warning", Verbosity::Warn),
            ("", Verbosity::Notice),
            ("notice", Verbosity::Notice),
            ("info", Verbosity::Info),
            ("debug", Verbosity::Debug),
            ("DEBUG", Verbosity::Debug),
        ] {
            assert_eq!(Verbosity::named(name), Some(level), "{name:?}");
        }
    }
}
