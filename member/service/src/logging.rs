//! Writes the log to standard error, with priorities if that is systemd's journal.

use std::env;
use std::io::{self, Write};

use tracing::{Level, Metadata};
use tracing_appender::non_blocking::{NonBlocking, WorkerGuard};
use tracing_subscriber::fmt::MakeWriter;

/// Dropping the guard flushes the log.
pub(crate) fn init() -> WorkerGuard {
    // A full pipe must not block the member's threads.
    let (stderr, guard) = tracing_appender::non_blocking(io::stderr());
    if is_journal() {
        tracing_subscriber::fmt()
            .without_time()
            .with_ansi(false)
            .with_writer(Journal { stderr, prefix: "" })
            .init();
    } else {
        tracing_subscriber::fmt().with_ansi(false).with_writer(stderr).init();
    }
    guard
}

/// systemd.exec(5) asks for this comparison, because a process also inherits the variable if its standard error was redirected.
fn is_journal() -> bool {
    let Ok(stat) = rustix::fs::fstat(io::stderr()) else { return false };
    env::var("JOURNAL_STREAM").is_ok_and(|stream| stream == format!("{}:{}", stat.st_dev, stat.st_ino))
}

/// Gives each line a priority prefix of sd-daemon(3).
#[derive(Clone)]
struct Journal {
    stderr: NonBlocking,
    prefix: &'static str,
}

impl MakeWriter<'_> for Journal {
    type Writer = Self;

    fn make_writer(&self) -> Self {
        self.clone()
    }

    fn make_writer_for(&self, event: &Metadata<'_>) -> Self {
        let prefix = match *event.level() {
            Level::ERROR => "<3>",
            Level::WARN => "<4>",
            Level::INFO => "<6>",
            _ => "<7>",
        };
        Self { prefix, ..self.clone() }
    }
}

impl Write for Journal {
    /// The subscriber writes each event with one call.
    fn write(&mut self, event: &[u8]) -> io::Result<usize> {
        let lines = event.split_inclusive(|byte| *byte == b'\n');
        let prefixed = Vec::from_iter(lines.flat_map(|line| [self.prefix.as_bytes(), line]));
        self.stderr.write_all(&prefixed.concat())?;
        Ok(event.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.stderr.flush()
    }
}
