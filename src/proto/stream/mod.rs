//! The two streams of a peer as state machines: bytes, messages and `now` go in; buffers to write, messages and deadlines
//! come out. This is rafthttp's `stream.go` without its sockets; see [the protocol](crate::manual::protocol), "Streams in operation".
//!
//! ```text
//!                 attach                       write error, stall,
//!        Idle ------------------> Working ---- newer attach, stop ----> Idle
//!   (not picked)                  push / tick -> chain -> written
//! ```

mod echo;
mod format;
mod inbox;
mod outbox;
pub(crate) mod policy;
mod reader;
mod released;
#[cfg(feature = "io")]
pub(crate) mod round_robin;
pub(crate) mod sharing;
mod writer;

#[doc(hidden)]
pub use super::backpressure::arrivals;
pub use super::backpressure::hold::{
    Backpressure, CATCH_UP_BYTES, Decision, HOLD_MAX, OFFER_INTERVAL_MAX, OFFER_INTERVAL_MIN,
};
pub use echo::{CONNECTION_OPTION, Echo, Echoes, TooManyEchoes};
pub use format::StreamFormat;
pub(in crate::proto) use inbox::Inbox;
pub use outbox::BodyFraming;
pub(in crate::proto) use outbox::Outbox;
pub use reader::{ReadError, Received, STEP_BYTES, Step, StreamReader, StreamReaderConfig};
#[doc(hidden)]
#[allow(deprecated)]
pub use released::{FlushDecision, HELD_MAX, SendRate, TurnWrites, WriteBatcher};
pub use writer::{
    ENCODED_BYTES_MAX, FLUSH_BYTES, FLUSH_MESSAGES, Flush, Flushed, LANE_MESSAGES_MAX, REFERRED_BYTES_MAX,
    Stalled, StreamWriter, StreamWriterConfig, WriterCounters,
};
