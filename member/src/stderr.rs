//! The default logger. A member's warning needs an operator's attention, so it is printed even if the application sets no logger.

use std::io::{self, Write};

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
            let line = format!("{:.3} raftring-member: {}\n", Timestamp::now(), record.msg());
            let _ = io::stderr().write_all(line.as_bytes());
        }
        Ok(())
    }
}
