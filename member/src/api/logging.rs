//! Sends the log lines of a member to the crate `tracing`.

use std::fmt;
use std::sync::Arc;

use raftring::{LogLine, LogObserver};
use slog::{Drain, KV, Never, OwnedKVList, Record};
use tracing::Level;
use tracing::field::display;

use crate::Config;
use crate::vocabulary::Vocabulary;

/// `tracing::event!` for a level that is not a constant. The fields are evaluated only if the event is enabled.
macro_rules! event {
    ($target:literal, $level:expr, $($fields:tt)*) => {
        match $level {
            Level::ERROR => tracing::event!(target: $target, Level::ERROR, $($fields)*),
            Level::WARN => tracing::event!(target: $target, Level::WARN, $($fields)*),
            Level::INFO => tracing::event!(target: $target, Level::INFO, $($fields)*),
            Level::DEBUG => tracing::event!(target: $target, Level::DEBUG, $($fields)*),
            _ => tracing::event!(target: $target, Level::TRACE, $($fields)*),
        }
    };
}

impl Config {
    /// Replaces [`observer`](Self::observer) and [`logger`](Self::logger), so that everything goes to the global subscriber of
    /// the crate `tracing`. Each event has the member's [`url`](Self::url) as the field `url`. Needs the feature `tracing`.
    ///
    /// | target | events |
    /// |---|---|
    /// | `raftring_member` | the member's warnings, and its snapshots |
    /// | `raftring_member::raft` | raft-rs: elections and membership changes |
    /// | `raftring` | the transport, with the raft ids `member` and `peer`. Repetitions are logged once a minute |
    ///
    /// The subscriber is called on the member's threads. If its output can block, for example on a pipe that is not read, give
    /// the subscriber a non-blocking writer.
    #[must_use]
    pub fn log_to_tracing(mut self) -> Self {
        let url = self.url.clone();
        self.logger = slog::Logger::root(ToTracing { url: url.clone() }, slog::o!());
        let vocabulary = self.vocabulary;
        self.observer = Arc::new(LogObserver::new(raftring::Level::Debug, move |line| {
            log_transport(&url, vocabulary, line)
        }));
        self
    }
}

fn log_transport(url: &str, vocabulary: Vocabulary, line: &LogLine<'_>) {
    let level = match line.level {
        raftring::Level::Error => Level::ERROR,
        raftring::Level::Warn => Level::WARN,
        raftring::Level::Info => Level::INFO,
        raftring::Level::Debug => Level::DEBUG,
    };
    let member = line.transport.member;
    let peer = line.event.peer().map(display);
    let left_out = (line.left_out > 0).then_some(line.left_out);
    event!("raftring", level, %url, %member, peer, left_out, "{}", vocabulary.describe_event(line.event));
}

/// A drain from `slog` to `tracing`. The drain of the crate `tracing-slog` cannot add the URL, and gives all events the target
/// `slog`.
struct ToTracing {
    url: String,
}

impl Drain for ToTracing {
    type Ok = ();
    type Err = Never;

    fn log(&self, record: &Record<'_>, _: &OwnedKVList) -> Result<(), Never> {
        let level = match record.level() {
            slog::Level::Critical | slog::Level::Error => Level::ERROR,
            slog::Level::Warning => Level::WARN,
            slog::Level::Info => Level::INFO,
            slog::Level::Debug => Level::DEBUG,
            slog::Level::Trace => Level::TRACE,
        };
        let url = &self.url;
        if record.module().starts_with(env!("CARGO_CRATE_NAME")) {
            event!("raftring_member", level, %url, "{}", line(record));
        } else {
            // Filters match the beginning of a target, so `raft` would also select the other two.
            event!("raftring_member::raft", level, %url, "{}", line(record));
        }
        Ok(())
    }
}

/// Formats the message of a record with its keys and values. They cannot become fields, because the fields of a `tracing` event
/// must be known at compile time.
fn line(record: &Record<'_>) -> impl fmt::Display {
    fmt::from_fn(|f| {
        f.write_fmt(*record.msg())?;
        record.kv().serialize(record, &mut Pairs(f)).map_err(|_| fmt::Error)
    })
}

struct Pairs<'a, 'b>(&'a mut fmt::Formatter<'b>);

impl slog::Serializer for Pairs<'_, '_> {
    fn emit_arguments(&mut self, key: slog::Key, value: &fmt::Arguments<'_>) -> slog::Result {
        Ok(write!(self.0, ", {key}: {value}")?)
    }
}
