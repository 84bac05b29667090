//! A start on another thread, which can be awaited, watched and cancelled.

use std::marker::PhantomData;
use std::path::Path;
use std::pin::Pin;
use std::sync::{Arc, Mutex, mpsc};
use std::task::{Context, Poll, ready};
use std::{fmt, io, thread};

use raftring::Transport;

use super::admin::Admin;
use crate::error::{catching, lock};
use crate::system::host::no_thread;
use crate::system::running::Running;
use crate::system::start_control::StartControl;
use crate::{Config, Failure, Member, Pending, StartProgress, StateMachine};

/// A member that is starting, from [`Member::start`], or from [`Shards::start`](crate::Shards::start) with `M` = `Shards<S>`.
/// Await it on any runtime, or call [`Starting::wait`].
///
/// Dropping it [cancels](Starting::cancel) the start, and does not block.
#[must_use = "dropping it cancels the start"]
pub struct Starting<S: StateMachine, M = Member<S>> {
    control: Arc<StartControl>,
    /// Completes with the failure, or when `member` is set.
    outcome: Pending<(), Failure>,
    /// The started member, until the caller takes it. If the start is cancelled, the start's thread drops the member, because
    /// dropping blocks.
    member: Arc<Mutex<Option<M>>>,
    state: PhantomData<fn() -> S>,
    /// The start's thread waits until this sender is dropped. `None` once the member is taken.
    claim: Option<mpsc::Sender<()>>,
    /// Completes when the start's thread has released everything.
    released: Option<Pending<(), Failure>>,
}

/// Reports on a start to other threads, for example to those that serve health checks and metrics.
#[derive(Clone)]
pub struct StartWatch(Arc<StartControl>);

impl<S: StateMachine> Member<S> {
    /// Starts the member whose files are in `dir` on another thread, and returns at once. The member bootstraps a cluster, joins
    /// one, or restarts. `state` is the initial state only at the member that bootstraps the cluster.
    ///
    /// The [`Starting`] completes when the member votes. It fails if a setting, the directory or the URL cannot be used, or after
    /// two minutes without progress. [`Member::open`] is the blocking form, and has the details.
    ///
    /// ```no_run
    /// # use raftring_member::{Config, Failure, Member, StateMachine};
    /// # async fn run(config: Config, state: impl StateMachine) -> Result<(), Failure> {
    /// let starting = Member::start("data", config, state);
    /// let watch = starting.watch(); // for the handlers of /readyz and /metrics
    /// println!("{}", watch.progress());
    /// let member = starting.await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn start(dir: impl AsRef<Path>, config: Config, state: S) -> Starting<S> {
        Starting::new(dir.as_ref(), config, |_| Ok(state), Arc::default())
    }

    /// Starts the member whose files are in `dir` on another thread, with a state machine that has files in that directory too,
    /// and returns at once.
    ///
    /// `open` gets the data directory once it exists and is locked. The function runs on the thread of the start, so it may
    /// block, and a cancellation waits for it.
    ///
    /// The [`Starting`] completes when the member votes. It fails if a setting, the directory or the URL cannot be used, after
    /// two minutes without progress, or with [`Failure::Open`] after an error of `open`.
    pub fn start_with(
        dir: impl AsRef<Path>,
        config: Config,
        open: impl FnOnce(&Path) -> io::Result<S> + Send + 'static,
    ) -> Starting<S> {
        let control = Arc::<StartControl>::default();
        let reports = Arc::clone(&control);
        let open = move |dir: &Path| {
            reports.report(StartProgress::OpeningState);
            let state = open(dir)?;
            reports.report(StartProgress::default());
            Ok(state)
        };
        Starting::new(dir.as_ref(), config, open, control)
    }

    pub(crate) fn open_controlled(
        dir: &Path,
        config: Config,
        open: impl FnOnce(&Path) -> io::Result<S>,
        control: &StartControl,
    ) -> Result<Self, Failure> {
        catching(|| {
            let config = config.checked()?.with_observer()?;
            let admin = Admin::new(&config, control);
            let running = Running::open(dir, config, open, control, admin.clone(), None)?;
            admin.note_started(None);
            Ok(Self(Arc::new(running)))
        })
    }
}

impl<S: StateMachine> Starting<S> {
    pub(crate) fn new(
        dir: &Path,
        config: Config,
        open: impl FnOnce(&Path) -> io::Result<S> + Send + 'static,
        control: Arc<StartControl>,
    ) -> Self {
        let dir = dir.to_owned();
        Self::run(control, move |control| Member::open_controlled(&dir, config, open, control))
    }
}

impl<S: StateMachine, M: Send + 'static> Starting<S, M> {
    pub(crate) fn run(
        control: Arc<StartControl>,
        open: impl FnOnce(&StartControl) -> Result<M, Failure> + Send + 'static,
    ) -> Self {
        let lost = Failure::Panicked("the thread of the start has exited".to_owned());
        let (report, mut outcome) = Pending::new(lost.clone());
        let (release, released) = Pending::new(lost);
        let (claim, claimed) = mpsc::channel();
        let member = Arc::<Mutex<Option<_>>>::default();
        let spawned = thread::Builder::new().name("raft-start".to_owned()).spawn({
            let control = Arc::clone(&control);
            let slot = Arc::clone(&member);
            move || {
                let result = match open(&control) {
                    Ok(member) => {
                        *lock(&slot) = Some(member);
                        Ok(())
                    }
                    Err(failure) => Err(failure),
                };
                if !control.is_cancelled() {
                    control.report(match &result {
                        Ok(()) => StartProgress::Started,
                        Err(failure) => StartProgress::Failed(failure.to_string()),
                    });
                }
                let _ = report.send(result);
                let _ = claimed.recv();
                let unclaimed = lock(&slot).take();
                drop(unclaimed);
                if control.is_cancelled() {
                    control.report(StartProgress::Cancelled);
                }
                let _ = release.send(Ok(()));
            }
        });
        let released = spawned.is_ok().then_some(released);
        if let Err(failure) = spawned.map_err(no_thread) {
            control.report(StartProgress::Failed(failure.to_string()));
            outcome = Pending::new(failure).1;
        }
        Self { control, outcome, member, state: PhantomData, claim: Some(claim), released }
    }

    /// Blocks this thread until the member has started.
    ///
    /// # Errors
    /// If a setting, the directory or the URL cannot be used, the state cannot be opened, or joining makes no progress.
    pub fn wait(self) -> Result<M, Failure> {
        futures_executor::block_on(self)
    }

    /// Returns a handle for the progress and the metrics. The handle stays valid after the start.
    pub fn watch(&self) -> StartWatch {
        StartWatch(Arc::clone(&self.control))
    }

    /// Cancels the start. Completes when the state machine is dropped, and the data directory and the port are released.
    /// After `&mut self` was awaited to its end, there is nothing to cancel.
    ///
    /// Waits for other members end within about 100 ms. [`StateMachine::restore`] gets an error from its next read of the file;
    /// other calls of the state machine, and a batch of writes, run to their end. As after a crash, the next start goes on from
    /// the data directory. A member that its cluster has admitted stays in it until it is removed.
    pub fn cancel(mut self) -> Pending<(), Failure> {
        self.released.take().unwrap_or_else(|| {
            let (release, released) = Pending::new(Failure::Panicked(String::new()));
            let _ = release.send(Ok(()));
            released
        })
    }
}

impl<S: StateMachine, M> Future for Starting<S, M> {
    type Output = Result<M, Failure>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let outcome = ready!(Pin::new(&mut self.outcome).poll(cx));
        let member = lock(&self.member).take();
        self.claim = None;
        Poll::Ready(outcome.map(|()| member.expect("it is set before the outcome, which comes once")))
    }
}

impl<S: StateMachine, M> Drop for Starting<S, M> {
    fn drop(&mut self) {
        if self.claim.is_some() {
            self.control.cancel();
        }
    }
}

impl StartWatch {
    /// Returns what the start is doing or waiting for now.
    pub fn progress(&self) -> StartProgress {
        self.0.progress()
    }

    /// Returns the member's [`Transport::metrics_text`]. The text is empty until the member has replayed its log or found its
    /// cluster.
    pub fn metrics_text(&self) -> String {
        self.0.transport().map(Transport::metrics_text).unwrap_or_default()
    }
}

impl<S: StateMachine, M> fmt::Debug for Starting<S, M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Starting").field(&self.control.progress()).finish()
    }
}

impl fmt::Debug for StartWatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("StartWatch").field(&self.progress()).finish()
    }
}
