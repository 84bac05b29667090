//! The steps of a start, and how long it waits without progress.

use std::fmt;
use std::time::Duration;

use crate::{Config, Failure};

/// How long `Member::open` waits without progress.
pub(super) const WAIT_MAX: Duration = Duration::from_secs(120);

/// The time between two log lines about a wait.
const LOG_INTERVAL: Duration = Duration::from_secs(5);

/// Limits a wait, and logs its reason.
pub(super) struct Patience {
    /// The wait fails from this time on. The deadline never changes: progress begins a new `Patience`.
    deadline: Duration,
    /// The time of the next log line: `LOG_INTERVAL` after the last line, or after the beginning of the wait.
    next_line: Duration,
}

impl Patience {
    pub(super) fn new(limit: Duration, now: Duration) -> Self {
        Self { deadline: now + limit, next_line: now + LOG_INTERVAL }
    }

    /// Fails with `reason` at the deadline. Until then it logs `reason` every `LOG_INTERVAL`.
    pub(super) fn go_on(&mut self, config: &Config, reason: &str, now: Duration) -> Result<(), Failure> {
        if now >= self.deadline {
            return Err(Failure::NotJoined(reason.to_owned()));
        }
        if now >= self.next_line {
            self.next_line = now + LOG_INTERVAL;
            slog::warn!(config.logger, "the member has not joined its cluster yet: {}", reason);
        }
        Ok(())
    }
}

/// What a start does or waits for. `Display` prints it for an operator.
#[derive(Clone, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub enum StartProgress {
    /// The member reads and verifies its log.
    ReadingLog {
        /// Bytes read so far.
        bytes: u64,
    },
    /// The member restores its own snapshot, and applies its log.
    Replaying {
        /// Bytes read so far. A snapshot is read twice, first to verify it.
        bytes: u64,
    },
    /// The data directory is empty, and the member asks the members of its list. The text is the obstacle.
    FindingCluster(String),
    /// The member has a cluster, and waits for other members. The text is the obstacle.
    Joining(String),
    /// The member receives the leader's snapshot.
    ReceivingSnapshot {
        /// Bytes received so far.
        bytes: u64,
        /// The size of the snapshot.
        size: u64,
    },
    /// The state machine restores the leader's snapshot.
    Restoring {
        /// Bytes that the state machine has not read yet.
        bytes_left: u64,
    },
    /// The state machine applies the entries after the leader's snapshot.
    CatchingUp {
        /// The index of the last applied entry.
        applied: u64,
        /// The index of the last entry that the member knows to be committed.
        committed: u64,
    },
    /// The start has succeeded. From here on its [`Status`](crate::Status) describes the member.
    Started,
    /// The start has failed. The text is the message of the [`Failure`](crate::Failure).
    Failed(String),
    /// The start was cancelled, and has released the data directory and the port.
    Cancelled,
    /// The member runs the function that was passed to [`Member::start_with`](crate::Member::start_with), before it
    /// reads its log.
    OpeningState,
}

/// The first step of each start.
impl Default for StartProgress {
    fn default() -> Self {
        Self::ReadingLog { bytes: 0 }
    }
}

impl fmt::Display for StartProgress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::ReadingLog { bytes } => write!(f, "reading the log: {bytes} bytes so far"),
            Self::Replaying { bytes } => write!(f, "replaying the snapshot and the log: {bytes} bytes read"),
            Self::FindingCluster(obstacle) => write!(f, "finding the cluster: {obstacle}"),
            Self::Joining(obstacle) => write!(f, "joining the cluster: {obstacle}"),
            Self::ReceivingSnapshot { bytes, size } => {
                write!(f, "receiving a snapshot: {bytes} of {size} bytes")
            }
            Self::Restoring { bytes_left } => write!(f, "restoring a snapshot: {bytes_left} bytes are left"),
            Self::CatchingUp { applied, committed } => {
                write!(f, "catching up: at entry {applied} of {committed}")
            }
            Self::Started => f.write_str("started"),
            Self::Failed(failure) => write!(f, "failed: {failure}"),
            Self::Cancelled => f.write_str("cancelled"),
            Self::OpeningState => f.write_str("opening the state machine"),
        }
    }
}
