//! What the threads of a member share.

use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Condvar, Mutex, OnceLock};
use std::time::Instant;

use futures_channel::oneshot;
use raftring::raft_rs::Inbox;
use raftring::{Routes, Transport};

use super::status_waits::StatusWaits;
use crate::apply::progress::Progress;
use crate::error::lock;
use crate::group::ports::Input;
use crate::group::shared_reads::SharedReads;
use crate::group::view::View;
use crate::wire::hello::Identity;
use crate::{Config, Failure, StateMachine, Status};

pub(super) struct Shared<S: StateMachine> {
    pub(super) config: Config,
    pub(super) identity: Identity,
    pub(super) inbox: Arc<Inbox<Input<S>>>,
    pub(super) shared_reads: Arc<Mutex<SharedReads<S>>>,
    /// For read rounds. It refers to this in turn, so it is set only while the raft thread has it.
    pub(super) transport: Mutex<Option<Transport>>,
    /// Serves all paths but that of the hello.
    pub(super) routes: Arc<dyn Routes>,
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

#[derive(Default)]
pub(super) struct End {
    pub(super) result: Option<Result<(), Failure>>,
    pub(super) waiting: Vec<oneshot::Sender<Result<(), Failure>>>,
}
