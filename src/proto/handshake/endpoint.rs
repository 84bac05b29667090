//! The paths that are served. See [the protocol](crate::manual::protocol), "HTTP: routes".

/// The endpoint of a path. The method and headers are checked later.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub enum Endpoint {
    /// `/raft`: one message per POST.
    Pipeline,
    /// `/raft/stream/...`: an outgoing stream.
    Stream,
    /// `/raft/snapshot`: a message and a database.
    Snapshot,
    /// `/raft/snapshot/partial`: how much of a snapshot was received. Not part of etcd.
    SnapshotPartial,
    /// `/raft/probing`: health check.
    Probing,
}

impl Endpoint {
    /// The path of the pipeline.
    pub const PIPELINE_PATH: &'static str = "/raft";
    /// Prefix of the paths of both streams.
    pub const STREAM_PREFIX: &'static str = "/raft/stream/";
    /// The path of snapshots.
    pub const SNAPSHOT_PATH: &'static str = "/raft/snapshot";
    /// The path that returns how much of a snapshot was received.
    pub const SNAPSHOT_PARTIAL_PATH: &'static str = "/raft/snapshot/partial";
    /// The path of probes.
    pub const PROBING_PATH: &'static str = "/raft/probing";

    /// The endpoint of a path without its query; `None` is a 404. Go's redirects for doubled slashes and dots
    /// are not implemented because no peer follows them.
    pub fn of_path(path: &str) -> Option<Self> {
        match path {
            Self::PIPELINE_PATH => Some(Self::Pipeline),
            Self::SNAPSHOT_PATH => Some(Self::Snapshot),
            Self::SNAPSHOT_PARTIAL_PATH => Some(Self::SnapshotPartial),
            Self::PROBING_PATH => Some(Self::Probing),
            _ if path.starts_with(Self::STREAM_PREFIX) => Some(Self::Stream),
            _ => None,
        }
    }

    /// True for every path reserved for the transport, also for unknown ones: none of them is passed to the
    /// application.
    pub fn is_below_raft(path: &str) -> bool {
        path.strip_prefix(Self::PIPELINE_PATH).is_some_and(|below| below.is_empty() || below.starts_with('/'))
    }

    /// The only allowed method; `None` if all are allowed.
    pub const fn method(self) -> Option<&'static str> {
        match self {
            Self::Pipeline | Self::Snapshot => Some("POST"),
            Self::Stream | Self::SnapshotPartial => Some("GET"),
            Self::Probing => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_stream_has_paths_below_it() {
        assert_eq!(Endpoint::of_path("/raft"), Some(Endpoint::Pipeline));
        assert_eq!(Endpoint::of_path("/raft/stream/"), Some(Endpoint::Stream));
        assert_eq!(Endpoint::of_path("/raft/stream/any/thing"), Some(Endpoint::Stream));
        assert_eq!(Endpoint::of_path("/raft/snapshot"), Some(Endpoint::Snapshot));
        assert_eq!(Endpoint::of_path("/raft/snapshot/partial"), Some(Endpoint::SnapshotPartial));
        assert_eq!(Endpoint::of_path("/raft/probing"), Some(Endpoint::Probing));
        for path in ["/", "/raft/", "/raft/stream", "/raft/snapshot/", "/raft/x", "/members", "//raft"] {
            assert_eq!(Endpoint::of_path(path), None, "{path}");
        }
    }

    #[test]
    fn all_paths_below_raft_are_reserved() {
        assert!(["/raft", "/raft/", "/raft/x/y"].iter().all(|path| Endpoint::is_below_raft(path)));
        assert!(["/", "/rafts", "/version", "//raft"].iter().all(|path| !Endpoint::is_below_raft(path)));
    }
}
