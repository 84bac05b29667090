//! How the sender of a snapshot learns why the receiver's sink has failed: from the text of the response.

use crate::proto::handshake::Refusal;

/// Precedes the reason if there was no sink.
const NOT_OPENED: &str = "not opened: ";

/// Why the receiver has not stored a snapshot: `SnapshotError::sink_failure`.
///
/// The string of a variant is the message of the receiver's `SinkError`, escaped as ASCII and truncated after
/// about 160 bytes.
#[derive(Clone, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub enum SinkFailure {
    /// The receiver could not open a sink, and has not read the database.
    Open(String),
    /// Writing or committing the database has failed. etcd and earlier releases report [`SinkFailure::Open`] this way, too.
    Write(String),
    /// `SinkError::Space`, at any point.
    Space,
}

impl SinkFailure {
    /// Marks the receiver's refusal as [`SinkFailure::Open`].
    #[doc(hidden)]
    pub fn mark_not_opened(refusal: Refusal) -> Refusal {
        match refusal {
            Refusal::SnapshotSave(reason) => Refusal::SnapshotSave(format!("{NOT_OPENED}{reason}")),
            refusal => refusal,
        }
    }

    /// Reads the text of a [`SnapshotAnswer::Refused`](super::SnapshotAnswer::Refused).
    #[doc(hidden)]
    pub fn of_text(text: &str) -> Option<Self> {
        let as_sent = |refusal: Refusal| super::send::unexpected_status(refusal.status(), &refusal.text());
        if text == as_sent(Refusal::SnapshotSpace) {
            return Some(Self::Space);
        }
        let without_reason = as_sent(Refusal::SnapshotSave(String::new()));
        let reason = text.strip_prefix(without_reason.trim_end_matches(')'))?;
        let reason = reason.strip_suffix(')').unwrap_or(reason);
        Some(match reason.strip_prefix(NOT_OPENED) {
            Some(reason) => Self::Open(reason.to_owned()),
            None => Self::Write(reason.to_owned()),
        })
    }
}
