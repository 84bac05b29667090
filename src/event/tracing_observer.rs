//! A ready-made observer for the crate `tracing`.

use std::io;
use std::time::Duration;

use tracing::field::display;

use super::{Event, Level, LogLine, LogObserver, Observer, TransportId};

/// Logs events through the crate `tracing`, as [`LogObserver`] does: with the target `raftring` and the
/// fields `member` and `cluster` (of this member) and `peer`.
#[derive(Debug)]
pub struct TracingObserver(LogObserver<fn(&LogLine<'_>)>);

impl TracingObserver {
    /// Calls the subscriber on the core where an event happened, so the subscriber must not block. The
    /// subscriber filters by level.
    #[must_use]
    pub fn new() -> Self {
        Self(LogObserver::new(Level::Debug, write))
    }

    /// Calls the global subscriber for events up to this level on a dedicated thread, as
    /// [`LogObserver::spawn`] does. Use this if the subscriber can block, for example because it writes to
    /// stdout.
    ///
    /// # Errors
    /// If the thread cannot be started.
    pub fn spawn(level_max: Level) -> io::Result<Self> {
        LogObserver::spawn(level_max, write as fn(&LogLine<'_>)).map(Self)
    }

    /// See [`LogObserver::flush`].
    pub fn flush(&self, timeout: Duration) -> bool {
        self.0.flush(timeout)
    }
}

impl Default for TracingObserver {
    fn default() -> Self {
        Self::new()
    }
}

impl Observer for TracingObserver {
    fn event(&self, event: &Event) {
        self.0.event(event);
    }

    fn event_of(&self, transport: &TransportId, event: &Event) {
        self.0.event_of(transport, event);
    }
}

fn write(line: &LogLine<'_>) {
    let TransportId { member, cluster } = line.transport;
    let peer = line.event.peer().map(display);
    macro_rules! write_at {
        ($level:ident) => {
            tracing::event!(
                target: "raftring",
                tracing::Level::$level,
                member = display(member),
                cluster = display(cluster),
                peer,
                left_out = (line.left_out > 0).then_some(line.left_out),
                lost = (line.lost > 0).then_some(line.lost),
                "{}",
                line.event
            )
        };
    }
    match line.level {
        Level::Error => write_at!(ERROR),
        Level::Warn => write_at!(WARN),
        Level::Info => write_at!(INFO),
        Level::Debug => write_at!(DEBUG),
    }
}
