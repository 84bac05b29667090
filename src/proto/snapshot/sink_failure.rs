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
    /// Writing or committing the database has failed. etcd reports [`SinkFailure::Open`] this way, too.
    Write(String),
    /// `SinkError::Space`, at any point.
    Space,
}

impl SinkFailure {
    /// Marks the receiver's refusal as [`SinkFailure::Open`].
    pub(crate) fn mark_not_opened(refusal: Refusal) -> Refusal {
        match refusal {
            Refusal::SnapshotSave(reason) => Refusal::SnapshotSave(format!("{NOT_OPENED}{reason}")),
            refusal => refusal,
        }
    }

    /// Recognises the failure in the status and the text of a response.
    pub(super) fn of_response(status: u16, text: &str) -> Option<Self> {
        let no_space = Refusal::SnapshotSpace;
        if status == no_space.status() && text == no_space.text() {
            return Some(Self::Space);
        }
        let without_reason = Refusal::SnapshotSave(String::new());
        if status != without_reason.status() {
            return None;
        }
        let reason = text.strip_prefix(without_reason.text().trim_end_matches(')'))?;
        let reason = reason.strip_suffix(')').unwrap_or(reason);
        Some(match reason.strip_prefix(NOT_OPENED) {
            Some(reason) => Self::Open(reason.to_owned()),
            None => Self::Write(reason.to_owned()),
        })
    }
}
