//! The default logger. A member's warning needs an operator's attention, so it is printed even if the application sets no logger.

use std::env;
use std::io::{self, Write};
use std::os::fd::AsFd;

use jiff::Timestamp;
use slog::{Drain, Level, Never, OwnedKVList, Record};

/// Prints the warnings and errors of the member and of its transport, but no lines of raft-rs.
pub(crate) struct Stderr;

impl Drain for Stderr {
    type Ok = ();
    type Err = Never;

    fn log(&self, record: &Record<'_>, _: &OwnedKVList) -> Result<(), Never> {
        if record.level().is_at_least(Level::Warning) && record.module().starts_with(env!("CARGO_CRATE_NAME"))
        {
            let message = format!("raftring-member: {}", record.msg());
            let is_journal = env::var("JOURNAL_STREAM").is_ok_and(|stream| is_stream(io::stderr(), &stream));
            let lines = match is_journal {
                true => for_journal(record.level(), &message),
                false => format!("{:.3} {message}\n", Timestamp::now()),
            };
            let _ = io::stderr().write_all(lines.as_bytes());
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
        _ => "<4>",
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
}
