//! A transport for an engine that has its own messages.

use std::sync::Arc;

use bytes::Bytes;

use super::Transport;
use crate::config::Config;
use crate::cores::Cores;
use crate::engine::{Engine, NoRaft, SendError};
use crate::error::{ConfigError, StartError};
use crate::event::DropReason;
use crate::id::MemberId;
use crate::proto::frame::Frame;
use crate::raftpb::Priority;
use crate::shared::send::SendCall;

impl Transport {
    /// Like [`Transport::start`], for an engine that has its own messages. It receives what other members send with
    /// [`Transport::send_bytes`], and no Raft messages.
    ///
    /// # Errors
    /// If a setting is invalid, the address cannot be bound, or the cores were stopped.
    pub fn start_engine(config: Config, cores: &Cores, engine: impl Engine) -> Result<Self, StartError> {
        config.validate()?;
        if !config.links {
            let advice = "the messages of an engine travel only on links: leave this on".to_owned();
            return Err(ConfigError { setting: "links", advice }.into());
        }
        Self::start_valid(config, cores, Arc::new(NoRaft), Some(Arc::new(engine)))
    }

    /// Sends one message to the [`Engine`] of a peer, from any thread, and never blocks. Messages of one priority to one peer keep
    /// their order. The [delivery contract](crate#delivery-contract) says which can be lost.
    ///
    /// Messages are not kept for a peer that is not connected. To wait for it, call [`Transport::until_linked`] with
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
        let peer = self.shared.peer(to.into()).ok_or(SendError::UnknownPeer)?;
        match SendCall::new(&self.shared).send_frame(&peer, Frame::Bytes(priority.into(), bytes.into())) {
            // An injected fault is silent, as the network that it stands for.
            Ok(()) | Err(DropReason::Paused | DropReason::Injected) => Ok(()),
            Err(DropReason::LaneFull(_)) => Err(SendError::Full),
            Err(DropReason::TooLarge) => Err(SendError::TooLarge),
            Err(DropReason::Unsupported) if peer.sender(priority.into()).is_link() => {
                Err(SendError::Unsupported)
            }
            Err(DropReason::Unsupported) => Err(SendError::NoLink),
            Err(_) => Err(SendError::NotConnected),
        }
    }
}
