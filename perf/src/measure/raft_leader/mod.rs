//! The leader of `load --leader raft-rs`, as the players see it. They need no type of raft-rs, which only some builds have.

#[cfg(feature = "raft-rs")]
mod raft_rs;

use anyhow::Result;
use raftring::Transport;
use raftring::raftpb::Message;

use crate::measure::plan::{LeaderKind, Plan};

/// Sends messages: to these members, or else each to its own `to`.
pub type SendMessages<'a> = &'a mut dyn FnMut(Option<&[u64]>, &[Message]);

/// A Raft leader with a log in memory. After each [`Turn::Send`](crate::measure::load::Turn::Send), the player calls one of the methods
/// that send, and ignores the batch.
pub trait RaftLeader: Send + Sync {
    /// Appends so many proposals in one call.
    fn propose(&self, proposals: u64) -> Result<()>;

    /// Steps an ack.
    fn step(&self, ack: &Message) -> Result<()>;

    /// Sends nothing more to this follower.
    fn pause(&self, id: u64);

    /// Handles the next `Ready`, and sends its messages with raftring's adapter.
    fn send(&self, transport: &Transport) -> Result<()>;

    /// Handles the next `Ready`, and converts the message of each follower.
    fn send_copies(&self, send: SendMessages<'_>) -> Result<()>;

    /// Like [`Self::send_copies`], but followers that are in step share one append.
    fn send_shared(&self, send: SendMessages<'_>) -> Result<()>;
}

/// Returns `None` for the synthetic leader. [`Plan::check`] refuses a leader that this build lacks.
pub(crate) fn of(plan: &Plan) -> Option<Box<dyn RaftLeader>> {
    match plan.leader {
        #[cfg(feature = "raft-rs")]
        LeaderKind::RaftRs => Some(Box::new(raft_rs::RaftRs::new(plan))),
        #[cfg(not(feature = "raft-rs"))]
        LeaderKind::RaftRs => None,
        LeaderKind::Synthetic => None,
    }
}
