//! What the raft thread passes to the applier, and what the applier reports back.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::mpsc::Sender;

use super::progress::Position;
use crate::pending::Reply;
use crate::snapshot::checkpoint::{Checkpoint, SnapshotMeta};
use crate::wire::command::Command;
use crate::{ClientId, Error, Refusal, StateMachine};

/// Answers a read from the state, or with an error.
pub(crate) type Read<S> = Box<dyn FnOnce(Result<&S, Error>) + Send>;

/// A panic in `read` fails only its call.
pub(crate) fn answering<S, R: Send + 'static>(
    reply: Reply<R>,
    read: impl FnOnce(&S) -> R + Send + 'static,
) -> Read<S> {
    let read =
        |state: &S| catch_unwind(AssertUnwindSafe(|| read(state))).map_err(|_| Refusal::Panicked.into());
    Box::new(move |state| reply.send(state.and_then(read)))
}

pub(crate) enum Work<S: StateMachine> {
    /// The command of an entry, with the callers of its last calls. The others have timed out, or wait at another member.
    Apply(Position, Command, Vec<Caller<S::Answer>>),
    /// Follows the work of all entries up to this one, some of which have none.
    Advance(Position),
    Read(Read<S>),
    Checkpoint(CheckpointRequest),
    /// Replaces the state by a received snapshot.
    Restore(Checkpoint),
    /// The node waits until the work so far is done.
    Notify,
}

/// Makes the state durable: by a sync if the state machine can, and in a snapshot file as `file` says.
pub(crate) struct CheckpointRequest {
    pub(crate) snapshot: SnapshotMeta,
    pub(crate) file: WithFile,
    pub(crate) may_copy: bool,
    /// The bytes that the file must leave free.
    pub(crate) reserve: u64,
}

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum WithFile {
    /// For a backup, or another member.
    Always,
    UnlessSynced,
    Never,
}

/// Reports to the node that work has finished.
pub(crate) enum Report {
    /// In a box, because each call is moved in an input as large as any report.
    Checkpoint(Box<Checkpoint>),
    /// The state machine cannot sync, and no file was wanted.
    NotSynced,
    /// The file was discarded. Has the cause.
    SnapshotFailed(String),
    /// Writes have reached the copy while it was saved, so the snapshot was discarded.
    CopyIsNotFrozen,
    Restored,
    Notified,
}

/// The caller that waits for a command.
pub(crate) enum Caller<A> {
    Write(Reply<A>),
    NewClient(Reply<ClientId>),
    Members(Reply<()>),
    /// The node itself, which sees the effect.
    Node,
    /// One request of a call that the node repeats.
    ConfChange(Sender<Result<Decided, Error>>),
}

impl<A> Caller<A> {
    pub(crate) fn fail(self, error: Error) {
        match self {
            Self::Write(reply) => reply.send(Err(error)),
            Self::NewClient(reply) => reply.send(Err(error)),
            Self::Members(reply) => reply.send(Err(error)),
            Self::Node => {}
            Self::ConfChange(call) => _ = call.send(Err(error)),
        }
    }
}

/// What an applied request to remove or to move a member means for its caller.
pub(crate) enum Decided {
    Done,
    /// This member is being removed. With a term, that happens in this term or never.
    Removing(u64, Option<u64>),
    /// Has the refusal, should the time be over.
    NotYet(Refusal),
}
