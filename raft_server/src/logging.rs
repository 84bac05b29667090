//! Writes the server's log to stderr, on a dedicated thread: a pipe that is not read must not block the raft
//! loop or a core.
//!
//! If standard error blocks, 1 MiB of lines are buffered and the rest counted; shutdown waits 2 s for them.

use std::backtrace::{Backtrace, BacktraceStatus};
use std::fmt::Write as _;
use std::io::{Write, stderr};
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use std::{mem, panic, thread};

use jiff::Timestamp;
use slog::{Drain, KV, Level, Logger, Never, OwnedKVList, Record, Serializer, o};

/// Bytes of lines that wait to be written. Further lines are dropped and counted.
const QUEUE_BYTES_MAX: usize = 1 << 20;

/// How long the end of the program waits for the last lines to be written.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

static QUEUE: Queue = Queue::new();

/// Starts the thread that writes, and sends panics to the log.
pub(crate) fn start() -> FlushGuard {
    panic::set_hook(Box::new(|panic| {
        let trace = Some(Backtrace::capture()).filter(|trace| trace.status() == BacktraceStatus::Captured);
        let trace = trace.map(|trace| format!("\n{trace}")).unwrap_or_default();
        warn(format!("thread `{}` {panic}{trace}", thread::current().name().unwrap_or_default()));
    }));
    let write = || {
        loop {
            QUEUE.wait_for_lines();
            QUEUE.write_to(&mut stderr());
        }
    };
    FlushGuard { has_thread: thread::Builder::new().name("logging".to_owned()).spawn(write).is_ok() }
}

/// Flushes the log when it is dropped.
pub(crate) struct FlushGuard {
    /// Without this thread the server does not start, because it cannot start its other threads either.
    has_thread: bool,
}

impl Drop for FlushGuard {
    fn drop(&mut self) {
        if self.has_thread { QUEUE.wait_until_written() } else { QUEUE.write_to(&mut stderr()) }
    }
}

pub(crate) fn info(text: impl AsRef<str>) {
    write_line("INFO", text.as_ref());
}

pub(crate) fn warn(text: impl AsRef<str>) {
    write_line("WARN", text.as_ref());
}

fn write_line(level: &str, text: &str) {
    QUEUE.push(&line(level, text));
}

fn line(level: &str, text: &str) -> String {
    format!("{:.3} {level} {text}\n", Timestamp::now())
}

struct Queue {
    pending: Mutex<Pending>,
    changed: Condvar,
}

struct Pending {
    lines: String,
    /// The number of later lines that did not fit.
    dropped: u64,
    is_writing: bool,
}

impl Pending {
    fn is_empty(&self) -> bool {
        self.lines.is_empty() && self.dropped == 0
    }
}

impl Queue {
    const fn new() -> Self {
        let pending = Pending { lines: String::new(), dropped: 0, is_writing: false };
        Self { pending: Mutex::new(pending), changed: Condvar::new() }
    }

    fn lock(&self) -> MutexGuard<'_, Pending> {
        self.pending.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn push(&self, line: &str) {
        let mut pending = self.lock();
        if pending.lines.len() + line.len() > QUEUE_BYTES_MAX {
            pending.dropped += 1;
        } else {
            pending.lines.push_str(line);
        }
        self.changed.notify_all();
    }

    fn wait_for_lines(&self) {
        drop(self.changed.wait_while(self.lock(), |pending| pending.is_empty()));
    }

    fn wait_until_written(&self) {
        let is_busy = |pending: &mut Pending| pending.is_writing || !pending.is_empty();
        drop(self.changed.wait_timeout_while(self.lock(), FLUSH_TIMEOUT, is_busy));
    }

    fn write_to(&self, output: &mut impl Write) {
        let next = Pending { lines: String::new(), dropped: 0, is_writing: true };
        let Pending { mut lines, dropped, .. } = mem::replace(&mut *self.lock(), next);
        if dropped > 0 {
            lines +=
                &line("WARN", &format!("{dropped} lines were dropped, because the log was not read in time"));
        }
        // Line by line, so that lines do not mix with the output of other processes on the same pipe.
        for line in lines.split_inclusive('\n') {
            // A log that cannot be written must not stop the server.
            let _ = output.write_all(line.as_bytes());
        }
        self.lock().is_writing = false;
        self.changed.notify_all();
    }
}

/// The logger for raft-rs.
pub(crate) fn raft_logger() -> Logger {
    Logger::root(RaftLog, o!())
}

/// Writes warnings and errors: the server itself logs elections and membership changes.
struct RaftLog;

impl Drain for RaftLog {
    type Ok = ();
    type Err = Never;

    /// The logger's own values are left out: they are only the id of this member.
    fn log(&self, record: &Record<'_>, _values: &OwnedKVList) -> Result<(), Never> {
        if record.level().is_at_least(Level::Warning) {
            let mut text = Text(format!("raft: {}", record.msg()));
            let _ = record.kv().serialize(record, &mut text);
            write_line(record.level().as_short_str(), &text.0);
        }
        Ok(())
    }
}

struct Text(String);

impl Serializer for Text {
    fn emit_arguments(&mut self, key: slog::Key, value: &std::fmt::Arguments<'_>) -> slog::Result {
        write!(self.0, ", {key}: {value}").map_err(slog::Error::from)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_that_do_not_fit_are_counted() {
        let (queue, line) = (Queue::new(), "x".repeat(QUEUE_BYTES_MAX / 4 - 1) + "\n");
        (0..7).for_each(|_| queue.push(&line));
        let mut output = Vec::new();
        queue.write_to(&mut output);
        let (kept, last) = output.split_at(QUEUE_BYTES_MAX);
        assert!(kept == line.repeat(4).as_bytes());
        assert!(String::from_utf8_lossy(last).contains(" WARN 3 lines were dropped"));
        assert!(queue.lock().is_empty());
    }
}
