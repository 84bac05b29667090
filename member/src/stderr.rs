//! The default logger. A warning of the member needs an operator, so it must not depend on a setting.

use std::io::{self, Write};

use slog::{Drain, Level, Never, OwnedKVList, Record};

/// Prints the member's warnings and errors, those of its transport included, and nothing of raft-rs.
pub(crate) struct Stderr;

impl Drain for Stderr {
    type Ok = ();
    type Err = Never;

    fn log(&self, record: &Record<'_>, _: &OwnedKVList) -> Result<(), Never> {
        if record.level().is_at_least(Level::Warning) && record.module().starts_with(env!("CARGO_CRATE_NAME"))
        {
            let _ = io::stderr().write_all(format!("raftring-member: {}\n", record.msg()).as_bytes());
        }
        Ok(())
    }
}
