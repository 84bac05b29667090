//! Why an incoming connection is closed without a response.

use crate::data_path::shared::faults::INJECTED;

/// The cause of an `Event::ConnectionDropped`.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Unserved {
    OutOfDescriptors,
    IncompleteRequest,
    NotHttp,
    TooManyFailures,
    BytesAfterStreamRequest,
    PeerRemoved,
    IncompleteLink,
    Injected,
}

impl Unserved {
    pub(crate) const fn text(self) -> &'static str {
        match self {
            Self::OutOfDescriptors => "out of descriptors",
            Self::IncompleteRequest => "the request did not arrive whole or in time",
            Self::NotHttp => "not HTTP",
            Self::TooManyFailures => "too many failed handshakes",
            Self::BytesAfterStreamRequest => "bytes after a stream request",
            Self::PeerRemoved => "the peer was removed meanwhile",
            Self::IncompleteLink => "the client did not complete its link",
            Self::Injected => INJECTED,
        }
    }
}
