//! The input of an engine that keeps its own thread or task. The engine reads its links itself, and what it sends is written when
//! it has no more input. So no other thread is on the way of a message.
//!
//! ```text
//!   other threads --> InputSender ------+--> InputQueue --+
//!   core: events, links, and messages --+                 +--> ReadyInputs --> recv --> engine --> Peers::try_send
//!   sockets of the links ---------------------------------+                      '-- no input is left --> Peers::flush
//! ```
//!
//! The core still dials, accepts, sends heartbeats and writes what a full socket refuses. It also reads a link while faults are
//! injected, or while the engine is busy elsewhere. `thread.rs` and `task.rs` differ only in how they wait.

mod links;
mod peers;
mod queue;
pub(crate) mod ready;
mod restarts;
#[cfg(feature = "tokio")]
pub(crate) mod task;
mod thread;

use std::net::IpAddr;

use bytes::Bytes;

pub use self::peers::Peers;
pub use self::queue::InputSender;
#[cfg(feature = "tokio")]
pub use self::task::TokioInputs;
pub use self::thread::Inputs;
use crate::id::MemberId;
use crate::proto::connection::unreachable::UnreachableReason;
use crate::raftpb::Priority;
use crate::requests::Responder;
use crate::transfer::ReceivedFile;

/// One input of an engine. `T` is what the application's own threads or tasks send to it.
///
/// If the engine has not yet taken a report about a peer, a later one of the same kind takes its place.
#[derive(Debug)]
#[non_exhaustive]
pub enum Input<T = ()> {
    /// A message of a peer. The [delivery contract](crate::manual::guide#delivery-contract) says what arrives.
    Message {
        /// The sender.
        from: MemberId,
        /// The priority with which it was sent.
        priority: Priority,
        /// A slice of a receive buffer. It can keep up to eight times its size in memory, and a small one up to 8 KiB.
        bytes: Bytes,
    },
    /// What a peer has sent with [`Peers::request`].
    Request {
        /// The sender.
        from: MemberId,
        /// The request.
        body: Bytes,
        /// Sends the response, from any thread. Dropping it refuses the request.
        responder: Responder,
    },
    /// Messages of this priority can be sent to the peer, for the first time or again. Repeat now what it may have missed.
    /// The connection may take messages before the engine has got this, so go back to the peer's last ack at [`Loss`](Self::Loss).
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
    /// A member that is no peer has dialled, and was refused. [`Peers::add_peer`] admits it. It is reported only if it has set
    /// `Config::peer_urls`, and was not removed. Without mutual TLS and a `Tls::verifier`, any program can claim any id.
    Unknown {
        /// The id that it claims.
        member: MemberId,
        /// Its `Config::peer_urls`.
        urls: Vec<String>,
    },
    /// What an [`InputSender`] has sent.
    Local(T),
    /// What a process has sent with [`ask`](crate::ask). It need not be a member, and only TLS keeps strangers out.
    Question {
        /// The address from which it has connected.
        from: IpAddr,
        /// The question.
        body: Bytes,
        /// Sends the answer, from any thread. Dropping it declines the question.
        responder: Responder,
    },
    /// A peer has no link, and a dial has failed. The transport keeps dialling, and reports each reason once in 10 s.
    Unreachable {
        /// The peer.
        peer: MemberId,
        /// Why the dial has failed.
        reason: UnreachableReason,
    },
    /// The peer is another process than at its last connection, so it may have lost what it had in memory. All messages and requests
    /// of the former process come before this, in both priorities. Those of the new process and its `Connected` follow.
    Restarted {
        /// The peer.
        peer: MemberId,
    },
    /// A peer has called [`Peers::remove_peer`] for this member. This is repeated every 10 s. One peer may be wrong, so
    /// [stop only if a majority says so](crate::manual::guide#when-to-stop).
    Removed {
        /// That peer.
        by: MemberId,
    },
    /// Two processes have the id of a peer. This is repeated every 10 s, until an operator stops one of them.
    DuplicateId {
        /// The id.
        peer: MemberId,
        /// The address of the process that keeps the links.
        first: String,
        /// The address of the process that is refused.
        second: String,
    },
    /// What a peer has sent with [`Peers::send_file`]. It has no order with the peer's messages.
    File {
        /// The sender.
        from: MemberId,
        /// The message that goes with the file.
        message: Bytes,
        /// Confirm it once you have used or kept it. Dropping it declines the file.
        file: ReceivedFile,
    },
}
