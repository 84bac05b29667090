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
pub(crate) mod policy;
mod read_buffer;
mod reader;
#[cfg(feature = "io")]
pub(crate) mod round_robin;
mod shared;
pub(crate) mod sharing;
mod write_buffer;
mod writer;

pub use super::backpressure::hold::{
    Backpressure, CATCH_UP_BYTES, Decision, HOLD_MAX, OFFER_INTERVAL_MAX, OFFER_INTERVAL_MIN,
};
#[doc(inline)]
pub use crate::buf::{Block, Chain, Pool};
pub use echo::{CONNECTION_OPTION, Echo, Echoes, TooManyEchoes};
pub use format::StreamFormat;
pub(in crate::proto) use read_buffer::ReadBuffer;
pub use reader::{ReadError, Received, STEP_BYTES, Step, StreamReader, StreamReaderConfig};
pub(crate) use shared::SharedFrames;
pub use write_buffer::BodyFraming;
pub(in crate::proto) use write_buffer::WriteBuffer;
pub(crate) use writer::RUN_MESSAGES_MAX;
pub use writer::{
    ENCODED_BYTES_MAX, FLUSH_BYTES, FLUSH_MESSAGES, Flush, Flushed, LANE_MESSAGES_MAX, REFERRED_BYTES_MAX,
    Stalled, StreamWriter, StreamWriterConfig, WriterCounters,
};
