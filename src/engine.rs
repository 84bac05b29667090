//! The interface for a Raft engine that has its own messages.

use bytes::Bytes;
use thiserror::Error;

use crate::id::MemberId;
use crate::raftpb::Priority;
use crate::transfer::ReceivedFile;

/// Receives what other members send with [`Transport::send_bytes`](crate::Transport::send_bytes). Any closure with the arguments of
/// [`Engine::receive`] implements it.
///
/// The methods are called on the transport's I/O threads: concurrently for different peers, and in order for one peer. They must not
/// block, and may send. The [delivery contract](crate::manual::guide#delivery-contract) says what arrives.
pub trait Engine: Send + Sync + 'static {
    /// Receives messages of one peer, and returns how many it has taken from the front.
    ///
    /// The transport offers the rest again, after 1 ms and then less often. Until all are taken it reads no more messages of this
    /// peer and priority, so the sender's queue fills up.
    ///
    /// The messages are slices of a receive buffer. Decode them in place, or clone them, which copies nothing. A clone can keep up
    /// to eight times its size in memory, and a small one up to 8 KiB.
    ///
    /// A panic closes the connection, and loses the messages that wait.
    fn receive(&self, from: MemberId, priority: Priority, messages: &[Bytes]) -> usize;

    /// Receives what a peer has sent with [`Transport::send_file`](crate::Transport::send_file). Move the file to another thread to read
    /// it, and confirm it there. By default it is declined.
    fn receive_file(&self, from: MemberId, message: Bytes, file: ReceivedFile) {
        let _ = (from, message, file);
    }

    /// Reports that the connection for this peer and priority has closed, so the last messages that were accepted for it may be lost.
    /// An engine that retransmits after a timeout can ignore this.
    fn report_loss(&self, peer: MemberId, priority: Priority) {
        let _ = (peer, priority);
    }

    /// Reports that a member which is no peer has dialled, and was refused. To admit it, call
    /// [`Transport::add_peer`](crate::Transport::add_peer) with its `Config::peer_urls`, which are in `urls`.
    ///
    /// It has passed the same checks as a peer: the cluster's id, and with TLS its certificate and `Tls::verifier`. Without
    /// mutual TLS any program can claim any id. A member without `peer_urls` is not reported.
    fn report_unknown(&self, member: MemberId, urls: &[String]) {
        let _ = (member, urls);
    }

    /// Reports that messages of this priority can be sent to the peer, for the first time or again. An engine that has relied on TCP
    /// repeats here what the peer may have missed.
    fn report_connected(&self, peer: MemberId, priority: Priority) {
        let _ = (peer, priority);
    }
}

impl<F: Fn(MemberId, Priority, &[Bytes]) -> usize + Send + Sync + 'static> Engine for F {
    fn receive(&self, from: MemberId, priority: Priority, messages: &[Bytes]) -> usize {
        self(from, priority, messages)
    }
}

/// Why [`Peers`](crate::Peers) or [`Transport::send_bytes`](crate::Transport::send_bytes) refused a message. The message is not sent.
#[derive(Clone, Copy, Debug, Eq, Error, PartialEq)]
#[non_exhaustive]
pub enum SendError {
    /// The member was not added, or was removed, or the transport was stopped.
    #[error("there is no such peer: call `add_peer` first")]
    UnknownPeer,
    /// The peer is down or cut off. The transport keeps dialling. For a second after `add_peer`, an engine's messages wait instead.
    #[error("the peer is not connected: try again later; an `observer` logs the reason")]
    NotConnected,
    /// The peer is connected by etcd's streams. If a failed link handshake is the cause, the transport retries it.
    #[error("the peer is connected without a link: it must be raftring, and proxies must forward TCP")]
    NoLink,
    /// The peer runs raftring 0.5.0 or earlier, or its transport receives the messages of [`Raft`](crate::Raft).
    #[error(
        "the peer takes only Raft messages: upgrade it, and start it with `Inputs` or `Transport::start_engine`"
    )]
    Unsupported,
    /// The queue for this peer and priority is full, or all queues together are.
    #[error("the queue is full, because the peer or the network is too slow: try again later")]
    Full,
    /// The message exceeds `Config::frames`.
    #[error("the message is too large: split it, or raise `frames.frame_bytes_max` of all members")]
    TooLarge,
}
