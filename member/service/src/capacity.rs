//! How many clients a member serves. They must not use up the file descriptors that the log and the peers need.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

const CONNECTIONS_MIN: u64 = 512;
const CONNECTIONS_MAX: u64 = 8_192;

/// For files, peers and the admin port.
const DESCRIPTORS_RESERVED: u64 = 1_024;

pub(crate) struct Capacity {
    pub(crate) connections: u32,
    /// A watch holds its connection, so watches must leave some for other requests.
    pub(crate) watches: usize,
}

impl Capacity {
    /// Raises the soft limit on file descriptors, which is often 1,024, to the hard limit.
    pub(crate) fn of_this_process() -> Self {
        let maximum = getrlimit(Resource::Nofile).maximum;
        // After a failure the soft limit counts.
        let _ = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum });
        let descriptors = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
        let connections =
            descriptors.saturating_sub(DESCRIPTORS_RESERVED).clamp(CONNECTIONS_MIN, CONNECTIONS_MAX);
        let watches = connections / 4 * 3;
        if connections < CONNECTIONS_MAX {
            tracing::warn!(
                "{descriptors} file descriptors allow only {watches} watches: raise the hard limit \
                 (LimitNOFILE, ulimit -Hn) to {}",
                CONNECTIONS_MAX + DESCRIPTORS_RESERVED
            );
        }
        Self { connections: connections as u32, watches: watches as usize }
    }
}
