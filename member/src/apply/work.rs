//! What the raft thread passes to the applier, and what the applier reports back.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::mpsc::Sender;

use super::progress::Position;
use crate::pending::Reply;
use crate::snapshot::checkpoint::{Checkpoint, SnapshotMeta};
use crate::wire::command::Command;
use crate::wire::hello::Identity;
use crate::{ClientId, Error, Refusal, StateMachine};

/// Answers a read from the state, or with an error.
pub(crate) type Read<S> = Box<dyn FnOnce(Result<&S, Error>) + Send>;

/// Wraps `read` so that its result goes to `reply`. A panic in `read` fails only that call.
pub(crate) fn answering<S, R: Send + 'static>(
    reply: Reply<R>,
    read: impl FnOnce(&S) -> R + Send + 'static,
) -> Read<S> {
    let read =
        |state: &S| catch_unwind(AssertUnwindSafe(|| read(state))).map_err(|_| Refusal::Panicked.into());
    Box::new(move |state| reply.send(state.and_then(read)))
}

/// Runs `job` in the place of a read. The job gets no state, so it also runs at a replica that differs.
pub(crate) fn without_state<S, R: Send + 'static>(
    reply: Reply<R>,
    job: impl FnOnce() -> R + Send + 'static,
) -> Read<S> {
    Box::new(move |state| match state {
        Ok(_) | Err(Error::Refused(Refusal::DifferentReplica)) => reply.send(Ok(job())),
        Err(error) => reply.send(Err(error)),
    })
}

/// An item in the applier's queue. Every item is as large as the largest variant, so the rare ones are boxed.
pub(crate) enum Work<S: StateMachine> {
    /// Applies the command of an entry. The callers belong to the command's last calls. Any other calls have timed out, or wait
    /// at another member.
    Apply(Position, Command, Vec<Caller<S::Answer>>),
    /// Marks all entries up to this position as applied. It follows the `Apply` of these entries, and also covers entries that
    /// have no command for the state machine.
    Advance(Position),
    Read(Read<S>),
    Checkpoint(Box<CheckpointRequest>),
    /// Replaces the state by a received snapshot.
    Restore(Box<Checkpoint>),
    /// Asks for [`Report::Notified`], which tells the node that all earlier work is done.
    Notify,
}

/// A request to make the state durable: by `StateMachine::sync_applied` if that is supported, and in a snapshot file as `file`
/// says.
pub(crate) struct CheckpointRequest {
    pub(crate) snapshot: SnapshotMeta,
    pub(crate) file: WithFile,
    /// False once a `StateMachine::copy` has turned out not to be frozen.
    pub(crate) may_copy: bool,
    /// The bytes that the snapshot file must leave free on the volume.
    pub(crate) reserve: u64,
    /// With this identity the file becomes the [backup of a kept replica](crate::snapshot::kept_backup).
    pub(crate) kept_replica: Option<Identity>,
}

/// Whether a checkpoint writes a snapshot file.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum WithFile {
    /// A backup or another member needs the file.
    Always,
    /// The file is written only if the state machine cannot sync its own storage.
    UnlessSynced,
    /// The state machine is only asked to sync.
    Never,
}

/// Reports to the node that work has finished.
pub(crate) enum Report {
    /// The state is durable. The checkpoint is boxed, because every call travels in an `Input`, which is as large as the largest
    /// report.
    Checkpoint(Box<Checkpoint>),
    /// The state machine cannot sync or the checkpoint has no room, and no file was wanted.
    NotSynced,
    /// The snapshot has failed for this cause, and its file was discarded.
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
    /// The node has proposed the command. It needs no answer, because it sees the command's effect.
    Node,
    /// One attempt of a `remove`, `cancel_removal` or `move_member`, which the node repeats until the result is final.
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

/// What an applied request for a removal or a URL change means for its caller.
pub(crate) enum Decided {
    Done,
    /// The member with this id is being removed. If a term is given, the removal happens in that term or never.
    Removing(u64, Option<u64>),
    /// Retry later. The caller gets this refusal at its deadline.
    RetryLater(Refusal),
}
