//! What the threads of a member share.

use std::mem;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Condvar, Mutex, OnceLock};
use std::time::Instant;

use bytes::Bytes;
use futures_channel::oneshot;
use raftring::raft_rs::Inbox;
use raftring::{MemberId, Responder, Routes, Transport};

use super::status_waits::StatusWaits;
use crate::apply::progress::Progress;
use crate::error::{catching, lock};
use crate::group::ports::Input;
use crate::group::shared_reads::SharedReads;
use crate::group::view::View;
use crate::wire::hello::Identity;
use crate::{Config, Failure, Pending, StateMachine, Status};

/// The shards that use the transport of a root group.
pub(crate) trait ShardHooks: Send + Sync {
    /// Returns the responder if the request is for the root group.
    fn serve(&self, from: MemberId, request: &Bytes, responder: Responder) -> Option<Responder>;
    fn report_refused(&self, member: MemberId);
    /// Lets a view of the root group speak for the shards, too.
    fn amend(&self, view: &mut View);
}

pub(super) struct Shared<S: StateMachine> {
    pub(super) config: Config,
    pub(super) identity: Identity,
    pub(super) inbox: Arc<Inbox<Input<S>>>,
    pub(super) shared_reads: Arc<Mutex<SharedReads<S>>>,
    /// For read rounds. It refers to this in turn, so it is set only while the raft thread has it.
    pub(super) transport: Mutex<Option<Transport>>,
    /// Serves all paths but that of the hello.
    pub(super) routes: Arc<dyn Routes>,
    pub(super) shard_hooks: Option<Arc<dyn ShardHooks>>,
    /// The node's time counts from here.
    pub(super) began: Instant,
    pub(super) view: Mutex<View>,
    pub(super) changed: Condvar,
    pub(super) status_waits: StatusWaits,
    pub(super) progress: Arc<Progress>,
    /// Says how much room is needed, once a snapshot has not fit on the disk.
    pub(super) no_room: OnceLock<String>,
    /// The raft thread does not read the inbox any more.
    pub(super) has_exited: AtomicBool,
    pub(super) end: Mutex<End>,
}

impl<S: StateMachine> Shared<S> {
    pub(super) fn current_view(&self) -> View {
        lock(&self.view).clone().at(self.began.elapsed())
    }

    pub(super) fn status(&self) -> Status {
        Status::new(&self.identity.url, self.current_view())
    }
}

/// Logs why a member has stopped, because its program may never ask.
pub(super) fn log_failure(logger: &slog::Logger, result: &Result<(), Failure>) {
    let Err(failure) = result else { return };
    // A panic of the logger may be that failure, and `ended` must still complete.
    let _ = catching(|| {
        slog::error!(logger, "the member has stopped: {}", failure);
        Ok(())
    });
}

#[derive(Default)]
pub(super) struct End {
    pub(super) result: Option<Result<(), Failure>>,
    waiting: Vec<oneshot::Sender<Result<(), Failure>>>,
}

impl End {
    pub(super) fn wait(&mut self) -> Pending<(), Failure> {
        let (sender, pending) = Pending::new(Failure::Panicked("its thread has exited".to_owned()));
        if let Some(result) = self.result.clone() {
            let _ = sender.send(result);
        } else {
            self.waiting.retain(|sender| !sender.is_canceled());
            self.waiting.push(sender);
        }
        pending
    }

    /// Callers are woken after the lock is released.
    pub(super) fn finish(end: &Mutex<Self>, result: Result<(), Failure>) {
        let mut end = lock(end);
        end.result = Some(result.clone());
        let waiting = mem::take(&mut end.waiting);
        drop(end);
        waiting.into_iter().for_each(|sender| _ = sender.send(result.clone()));
    }
}
