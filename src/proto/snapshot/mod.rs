//! Snapshots: both sides of `POST /raft/snapshot`. See [the protocol](crate::manual::protocol), "Snapshots".
//!
//! ```text
//!   | head | 8: length n | n: MsgSnap | database, until the body ends |       in chunks
//!            '------ envelope -------'
//!
//!   source --blocks--> SnapshotSender --> socket ====> SnapshotReceiver --pieces--> sink
//!   SnapshotAnswer <-- response                             '--> 204, or a Refusal
//! ```
//!
//! The length of the body is not declared, so the end of the body is the end of the database. A failed upload
//! must therefore not end its body, and a receiver accepts only an explicit end.

#[cfg(feature = "io")]
mod checksum;
mod compressed;
mod file;
mod identity;
mod limits;
mod receive;
mod send;
mod sink_failure;

pub use super::limiter::NoSlot;
#[cfg(feature = "io")]
pub(crate) use checksum::{Checksum, Hasher};
#[cfg(feature = "io")]
pub(crate) use compressed::SnapshotCompressor;
#[cfg(feature = "io")]
pub(crate) use file::ENGINE_TAKES_NO_SNAPSHOTS;
pub use file::FileRefusal;
pub use identity::SnapshotIdentity;
pub(crate) use identity::parse_offset;
pub(crate) use limits::{RateLimit, Stall, answer_timeout};
pub(crate) use receive::{SnapshotReceiver, SnapshotStep};
pub use send::SizeMismatch;
pub(crate) use send::{SnapshotAnswer, SnapshotSender};
pub use sink_failure::SinkFailure;

/// Size limit of the message before the database: 64 MiB, as in etcd 3.6.14 and later. It contains the
/// cluster membership, usually a few kilobytes.
pub(crate) const ENVELOPE_BYTES_MAX: usize = 64 << 20;

/// The database is passed on in pieces of at least this size, except for the last. Passing a piece to the
/// thread that writes files costs the same for a kilobyte.
pub(crate) const PIECE_BYTES_MIN: usize = 64 << 10;
