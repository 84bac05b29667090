//! The input of an engine that keeps its own thread or task. The engine reads its links itself, and what it sends is written when
//! it has no more input. So no other thread is on the way of a message.
//!
//! ```text
//!   other threads --> InputSender --> mail --+
//!   core: events, links, and messages -------+--> Intake --> receive --> engine --> Peers::try_send
//!   sockets of the links --------------------+                  '-- no input is left --> Peers::flush
//! ```
//!
//! The core still dials, accepts, sends heartbeats and writes what a full socket refuses. It also reads a link while faults are
//! injected, or while the engine is busy elsewhere. `thread.rs` and `task.rs` differ only in how they wait.

pub(crate) mod intake;
mod links;
mod mail;
mod peers;
#[cfg(feature = "tokio")]
pub(crate) mod task;
mod thread;

use bytes::Bytes;

pub use self::mail::InputSender;
pub use self::peers::Peers;
#[cfg(feature = "tokio")]
pub use self::task::TokioInputs;
pub use self::thread::Inputs;
use crate::id::MemberId;
use crate::raftpb::Priority;
use crate::requests::Responder;

/// One input of an engine. `T` is what the application's own threads or tasks send to it.
///
/// If the engine has not yet taken a `Connected`, `Loss` or `Room`, a later equal one takes its place.
#[derive(Debug)]
#[non_exhaustive]
pub enum Input<T> {
    /// A message of a peer. The [delivery contract](crate#delivery-contract) says what arrives.
    Message {
        /// The sender.
        from: MemberId,
        /// The priority with which it was sent.
        priority: Priority,
        /// A slice of a receive buffer. It can keep up to eight times its size in memory, and a small one up to 8 KiB.
        bytes: Bytes,
    },
    /// What a peer has sent with [`Transport::request`](crate::Transport::request).
    Request {
        /// The sender.
        from: MemberId,
        /// The request.
        body: Bytes,
        /// Sends the response, from any thread. Dropping it refuses the request.
        responder: Responder,
    },
    /// Messages of this priority can be sent to the peer, for the first time or again. Repeat now what it may have missed.
    Connected {
        /// The peer.
        peer: MemberId,
        /// Each priority has its own connection.
        priority: Priority,
    },
    /// A connection has closed, so the last messages that were accepted for it may be lost. The next connection takes no
    /// message until the engine has taken this.
    Loss {
        /// The peer.
        peer: MemberId,
        /// Each priority has its own connection.
        priority: Priority,
    },
    /// A queue that has refused a message with [`SendError::Full`](crate::SendError::Full) has room again, or has ended with its peer.
    Room {
        /// The peer.
        peer: MemberId,
        /// Each priority has its own queue.
        priority: Priority,
    },
    /// A member that is no peer has dialled, and was refused. [`Engine::report_unknown`](crate::Engine::report_unknown) says how to
    /// admit it, and what was checked.
    Unknown {
        /// The id that it claims.
        member: MemberId,
        /// Its `Config::peer_urls`.
        urls: Vec<String>,
    },
    /// What an [`InputSender`] has sent.
    Local(T),
    /// The transport was stopped, and all earlier input was taken. Each further call returns this again.
    Stopped,
}
