//! A transport for an engine that has its own messages.

use std::sync::Arc;

use bytes::Bytes;

use super::{Application, Transport};
use crate::config::Config;
use crate::cores::Cores;
use crate::data_path::send::SendCall;
use crate::data_path::shared::peer::PeerShared;
use crate::engine::{Engine, SendError};
use crate::error::StartError;
use crate::event::DropReason;
use crate::id::MemberId;
use crate::proto::codec::StreamKind;
use crate::raftpb::Priority;
use crate::runtime::message::Dirty;

impl Transport {
    /// Like [`Transport::start`], for an engine that has its own messages. It receives what other members send with
    /// [`Transport::send_bytes`], and no Raft messages.
    ///
    /// # Errors
    /// If a setting is invalid, the address cannot be bound, or the cores were stopped.
    pub fn start_engine(config: Config, cores: &Cores, engine: impl Engine) -> Result<Self, StartError> {
        config.validate_for_engine()?;
        Self::start_valid(config, cores, Application::Engine(Arc::new(engine)))
    }

    /// Sends one message to the [`Engine`] of a peer, from any thread, and never blocks. Messages of one priority to one peer keep
    /// their order. The [delivery contract](crate::manual::guide#delivery-contract) says which can be lost.
    ///
    /// Messages wait for a connection only in the first second after `add_peer`. To wait longer, call [`Transport::until_linked`] with
    /// `priority.into()`.
    ///
    /// # Errors
    /// If the message is not sent.
    pub fn send_bytes(
        &self,
        to: impl Into<MemberId>,
        priority: Priority,
        bytes: impl Into<Bytes>,
    ) -> Result<(), SendError> {
        let published = self.shared.peers.published();
        let peer = self.shared.peers.find(&published, to.into()).ok_or(SendError::UnknownPeer)?;
        let messages = [bytes.into()];
        let (_, result) = SendCall::new(&self.shared).send_bytes(&peer, priority.into(), &messages);
        send_result(result, &peer, priority.into())
    }

    /// The engine has room for the messages of this peer that wait at its core.
    pub(crate) fn offer_again(&self, id: MemberId) {
        if let Some(peer) = self.shared.peer(id) {
            peer.notify_core(Dirty::Waiting);
        }
    }
}

/// What an engine learns of a message that it has sent on this stream.
#[inline]
pub(crate) fn send_result(
    result: Result<(), DropReason>,
    peer: &PeerShared,
    kind: StreamKind,
) -> Result<(), SendError> {
    match result {
        Ok(()) => Ok(()),
        Err(DropReason::LaneFull(_)) => Err(SendError::Full),
        Err(DropReason::TooLarge) => Err(SendError::TooLarge),
        Err(DropReason::Unsupported) => Err(SendError::Unsupported),
        Err(DropReason::NoLink) => Err(SendError::NoLink),
        Err(_) if peer.sender(kind).account.is_final() => Err(SendError::UnknownPeer),
        Err(_) => Err(SendError::NotConnected),
    }
}
