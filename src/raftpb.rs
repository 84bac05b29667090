//! Raft messages as etcd puts them on the wire ("Protobuf" in [the protocol](crate::manual::protocol)). Presence of fields is kept, so that
//! the bytes of every release of etcd can be produced.

mod class;
mod message;
pub(crate) mod priority;
mod types;

pub use class::{ClassCounts, MessageClass};
pub use message::fan_out;
pub(crate) use priority::Priority;
pub use types::*;
