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

#[cfg_attr(not(feature = "io"), allow(dead_code, reason = "only the transport compresses"))]
mod compressed;
mod identity;
mod limits;
mod receive;
mod send;
mod sink_failure;

pub use super::limiter::NoSlot;
#[cfg(feature = "io")]
pub(crate) use compressed::SnapshotCompressor;
pub use identity::{SnapshotIdentity, parse_offset};
pub use limits::{RateLimit, Stall, answer_timeout};
pub use receive::{SnapshotReceiver, SnapshotStep};
pub use send::{SizeMismatch, SnapshotAnswer, SnapshotSender};
pub use sink_failure::SinkFailure;

/// Size limit of the message before the database: 64 MiB, as in etcd 3.6.14 and later. It contains the
/// cluster membership, usually a few kilobytes.
pub const ENVELOPE_BYTES_MAX: usize = 64 << 20;

/// The database is passed on in pieces of at least this size, except for the last. Passing a piece to the
/// thread that writes files costs the same for a kilobyte.
pub const PIECE_BYTES_MIN: usize = 64 << 10;
