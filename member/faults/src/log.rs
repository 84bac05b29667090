//! Prints the log of raft-rs and of the member. The judge reacts to some of its lines.

use std::fmt;

use raftring_member::slog::{self, KV};

pub(crate) fn logger() -> slog::Logger {
    slog::Logger::root(Printer, slog::o!())
}

struct Printer;

impl slog::Drain for Printer {
    type Ok = ();
    type Err = slog::Never;

    fn log(&self, record: &slog::Record<'_>, _: &slog::OwnedKVList) -> Result<(), slog::Never> {
        if record.level().is_at_least(slog::Level::Info) {
            let mut line = Line(record.msg().to_string());
            record.kv().serialize(record, &mut line).expect("a string takes any text");
            println!("{}", line.0);
        }
        Ok(())
    }
}

struct Line(String);

impl slog::Serializer for Line {
    fn emit_arguments(&mut self, key: slog::Key, value: &fmt::Arguments<'_>) -> slog::Result {
        self.0 += &format!(" {key}={value}");
        Ok(())
    }
}
