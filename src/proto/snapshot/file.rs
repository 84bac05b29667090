//! The file of an engine, which travels as a snapshot does. See [the protocol](crate::manual::protocol), "Extensions between
//! raftring members".
//!
//! ```text
//!   | 8: length n | n: a message of a made-up type | frame | checksum | frame | checksum | ...
//! ```

use crate::proto::handshake::Refusal;

/// The size of the checksum behind each frame.
pub(super) const CHECKSUM_BYTES: usize = 4;

/// What an engine of 0.9.0 responds to any snapshot, and a later one to a snapshot of Raft.
pub(crate) const ENGINE_TAKES_NO_SNAPSHOTS: &str = "an engine takes no snapshots";

/// The CRC-32 of a piece before its compression. It begins with the offset, so a piece at the wrong place fails too.
pub(super) fn checksum(offset: u64, piece: &[u8]) -> [u8; CHECKSUM_BYTES] {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&offset.to_le_bytes());
    hasher.update(piece);
    hasher.finalize().to_le_bytes()
}

/// Why the receiver has not taken a file of `Peers::send_file`.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
#[non_exhaustive]
pub enum FileRefusal {
    /// The receiver runs raftring 0.9.0, or its transport receives the messages of `Raft`.
    #[error("the receiver cannot take files: upgrade it, and start it as an engine")]
    Unsupported,
    /// The receiver has no `Config::file_folder`.
    #[error("the receiver takes no files: set its `file_folder`")]
    NoFolder,
    /// The sender is no peer of the receiver.
    #[error("the receiver has not added the sender: call `add_peer` there")]
    NotAdded,
    /// The file exceeds the receiver's `Config::snapshot_bytes_max`.
    #[error("the file is too large: raise `snapshot_bytes_max` of the receiver")]
    TooLarge,
    /// The receiver has as many transfers as it may, or an earlier one of this sender.
    #[error("the receiver is busy with other files: try again later")]
    Busy,
    /// A checksum does not match: the network has damaged the file, or the source has changed during a transfer that resumed.
    #[error("the file was damaged on its way: send it again, and check the network if that recurs")]
    Damaged,
    /// The receiver's engine has dropped the file, or has stopped.
    #[error("the receiver's engine has not confirmed the file: see its log")]
    Declined,
}

impl FileRefusal {
    const ALL: [Self; 7] = [
        Self::Unsupported,
        Self::NoFolder,
        Self::NotAdded,
        Self::TooLarge,
        Self::Busy,
        Self::Damaged,
        Self::Declined,
    ];

    /// The response of the receiver. Some responses are those for any snapshot.
    pub(crate) fn response(self) -> Refusal {
        let because = |reason: &str| Refusal::SnapshotProcess(reason.to_owned());
        match self {
            Self::Unsupported => Refusal::SnapshotType,
            Self::NoFolder => because("no `file_folder` is set"),
            Self::NotAdded => because("the sender is no peer"),
            Self::TooLarge => Refusal::SnapshotTooLarge,
            Self::Busy => Refusal::Busy,
            Self::Damaged => because("a checksum does not match"),
            Self::Declined => because("the engine has not confirmed the file"),
        }
    }

    /// Recognises the refusal in the text of a response.
    pub(super) fn of_response(text: &str) -> Option<Self> {
        if text == Refusal::SnapshotProcess(ENGINE_TAKES_NO_SNAPSHOTS.to_owned()).text() {
            return Some(Self::Unsupported);
        }
        Self::ALL.into_iter().find(|refusal| refusal.response().text() == text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_refusal_is_recognised_and_so_is_that_of_an_earlier_release() {
        for refusal in FileRefusal::ALL {
            assert_eq!(FileRefusal::of_response(&refusal.response().text()), Some(refusal));
        }
        let earlier = "failed to process raft message (an engine takes no snapshots)";
        assert_eq!(FileRefusal::of_response(earlier), Some(FileRefusal::Unsupported));
        assert_eq!(FileRefusal::of_response("bad request"), None);
    }
}
