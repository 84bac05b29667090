//! The two streams between members. An engine knows them as [`Priority`], and the origin of a message as [`Via`]. Both are converted
//! at the public interface.

use std::fmt;

use crate::raft::Via;
use crate::raftpb::Priority;

/// One of the two streams ("Stream handshake: paths" in [the protocol](crate::manual::protocol)).
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub enum StreamKind {
    /// MsgApp, encoded with msgappv2.
    Msgapp,
    /// All other messages except MsgSnap.
    Message,
}

impl StreamKind {
    /// Both, in the order in which a peer starts them.
    pub const ALL: [Self; 2] = [Self::Msgapp, Self::Message];

    /// The path element: `/raft/stream/<this>/<id of the client>`.
    ///
    /// Note that the path says `msgapp`, while the codec is called msgappv2.
    pub const fn path_element(self) -> &'static str {
        match self {
            Self::Msgapp => "msgapp",
            Self::Message => "message",
        }
    }

    /// The stream for a path element.
    pub fn from_path_element(element: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.path_element() == element)
    }
}

impl From<Priority> for StreamKind {
    fn from(priority: Priority) -> Self {
        match priority {
            Priority::Urgent => Self::Message,
            Priority::Bulk => Self::Msgapp,
        }
    }
}

impl From<StreamKind> for Priority {
    fn from(kind: StreamKind) -> Self {
        match kind {
            StreamKind::Msgapp => Self::Bulk,
            StreamKind::Message => Self::Urgent,
        }
    }
}

impl From<StreamKind> for Via {
    fn from(kind: StreamKind) -> Self {
        match kind {
            StreamKind::Msgapp => Self::Msgapp,
            StreamKind::Message => Self::Message,
        }
    }
}

impl StreamKind {
    /// The name in log lines, which an engine's author understands too.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Msgapp => "the bulk stream",
            Self::Message => "the urgent stream",
        }
    }
}

/// etcd's name: `stream MsgApp v2` or `stream Message`.
impl fmt::Display for StreamKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Msgapp => "stream MsgApp v2",
            Self::Message => "stream Message",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_kind_is_found_by_its_path_element() {
        for kind in StreamKind::ALL {
            assert_eq!(StreamKind::from_path_element(kind.path_element()), Some(kind));
        }
        for other in ["", "msgappv2", "Message", "strange"] {
            assert_eq!(StreamKind::from_path_element(other), None);
        }
    }
}
