//! Probing: checks whether a member responds, and measures its round trip and clock difference. See [the protocol](crate::manual::protocol),
//! "Probing".
//!
//! ```text
//!   Prober::begin ──GET /raft/probing──▶ write_probe_answer {"OK":true,"Now":"..."}
//!   Prober::handle_success, handle_failure ◀──┘
//!   Prober::look: returns warnings every 30 s, or every 5 s while the member is unhealthy
//! ```
//!
//! Probes only report: whether a peer is active never depends on them.

mod prober;

pub(crate) use prober::{ANSWER_BYTES_MAX, PROBE_INTERVAL, Prober, parse_probe_answer};
pub use prober::{ProbeStats, Warning, write_probe_answer};

use std::fmt;

use jiff::Timestamp;

/// A wall-clock time in nanoseconds since the Unix epoch.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct WallTime {
    /// Negative before 1970.
    pub unix_ns: i128,
}

/// RFC 3339. A clock beyond the year 9999 is shown as the epoch.
impl fmt::Display for WallTime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        Timestamp::from_nanosecond(self.unix_ns).unwrap_or(Timestamp::UNIX_EPOCH).fmt(f)
    }
}

/// The two probers of a peer, named after the HTTP clients of rafthttp that they test.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub enum RoundTripper {
    /// The client for snapshots and posts: one connection is kept open.
    Snapshot,
    /// The client for streams: a new connection for each probe.
    RaftMessage,
}

impl RoundTripper {
    /// Both, in the order of their index.
    pub const ALL: [Self; 2] = [Self::Snapshot, Self::RaftMessage];

    /// Index in [`RoundTripper::ALL`].
    pub const fn index(self) -> usize {
        self as usize
    }
}

/// etcd's name for the prober.
impl fmt::Display for RoundTripper {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Snapshot => "ROUND_TRIPPER_SNAPSHOT",
            Self::RaftMessage => "ROUND_TRIPPER_RAFT_MESSAGE",
        })
    }
}
