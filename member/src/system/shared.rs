//! What the threads of a member share.

use std::mem;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Condvar, Mutex, OnceLock};
use std::thread::JoinHandle;
use std::time::Instant;

use bytes::Bytes;
use futures_channel::oneshot;
use raftring::raft_rs::Inbox;
use raftring::{MemberId, Responder, Routes, Transport};

use super::host::IS_OF_MEMBER;
use super::load::Load;
use super::release_guard::PeerReleases;
use super::status_waits::StatusWaits;
use crate::apply::progress::Progress;
use crate::error::{catching, lock};
use crate::group::calls::shared_reads::SharedReads;
use crate::group::calls::submitter::Submitter;
use crate::group::delay::SharedMeter;
use crate::group::history::SharedHistory;
use crate::group::history::observer::Observer;
use crate::group::ports::Input;
use crate::group::status::view::View;
use crate::metrics::Metrics;
use crate::wire::hello::Identity;
use crate::{Config, Failure, Pending, StateMachine, Status};

/// What the root group passes on to the shards, which share its transport.
pub(crate) trait ShardHooks: Send + Sync {
    /// Returns the responder if the request is for the root group.
    fn serve(&self, from: MemberId, request: &Bytes, responder: Responder) -> Option<Responder>;
    fn report_refused(&self, member: MemberId);
    /// The meter that the root group shares with the shards.
    fn meter(&self) -> SharedMeter;
    fn metrics(&self) -> Arc<Metrics>;

    /// The history that the root group's state machine keeps.
    fn history(&self) -> SharedHistory;

    /// Sums up the replicas of all shards at this member.
    fn load(&self) -> Load;

    /// Lets a view of the root group speak for the shards, too.
    fn amend(&self, view: &mut View);
}

pub(super) struct Shared<S: StateMachine> {
    pub(super) config: Config,
    pub(super) identity: Identity,
    /// [`Hello::process`](crate::wire::hello::Hello::process).
    pub(super) process: u64,
    pub(super) releases: Arc<PeerReleases>,
    pub(super) inbox: Arc<Inbox<Input<S>>>,
    pub(super) shared_reads: Arc<Mutex<SharedReads<S>>>,
    /// Callers send read rounds through it. The transport refers to this struct in turn, so it is set only while the raft thread runs.
    pub(super) transport: Mutex<Option<Transport>>,
    /// These routes serve all paths except the hello.
    pub(super) routes: Arc<dyn Routes>,
    pub(super) shard_hooks: Option<Arc<dyn ShardHooks>>,
    /// The node's time counts from here.
    pub(super) began: Instant,
    pub(super) view: Mutex<View>,
    pub(super) changed: Condvar,
    pub(super) status_waits: StatusWaits,
    pub(super) submitter: Arc<Submitter>,
    pub(super) progress: Arc<Progress>,
    pub(super) meter: SharedMeter,
    pub(super) metrics: Arc<Metrics>,
    pub(super) history: SharedHistory,
    pub(super) observer: Mutex<Observer>,
    /// The message about the first received snapshot that did not fit on the disk.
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

/// The thread whose end is the end of a member. Only one handle of the member has it.
pub(super) struct OwnedThread(JoinHandle<()>);

impl OwnedThread {
    pub(super) const fn new(thread: JoinHandle<()>) -> Self {
        Self(thread)
    }

    /// A thread of a member does not wait, because the member may be waiting for that thread.
    pub(super) fn join(self) {
        if !IS_OF_MEMBER.get() {
            let _ = self.0.join();
        }
    }
}

/// How a member has ended, and the callers that wait for that.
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
        assert!(end.result.is_none(), "the member has ended twice");
        end.result = Some(result.clone());
        let waiting = mem::take(&mut end.waiting);
        drop(end);
        for sender in waiting {
            let _ = sender.send(result.clone());
        }
    }
}
