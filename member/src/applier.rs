//! Runs the state machine. It gets writes, reads and snapshot requests through one queue, so it needs no lock: a read sees
//! all writes before it, and a snapshot has the state of its index.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, UNIX_EPOCH};

use crate::clients::Clients;
use crate::command::{Caller, Command, Kind};
use crate::error::catching;
use crate::rules::Rule;
use crate::store::Dir;
use crate::store::record::Snapshot;
use crate::store::snapshot_file::{self, Head};
use crate::{Entry, Error, Failure, StateMachine};

/// The cure for a snapshot that is newer than its index.
pub(crate) const FREEZE_COPY: &str =
    "let `StateMachine::copy` return a frozen view, such as a read transaction, or `None`";

/// Answers a read from the state, or with an error.
pub(crate) type Read<S> = Box<dyn FnOnce(Result<&S, Error>) + Send>;

pub(crate) enum Work<S: StateMachine> {
    /// The command of the entry at an index.
    Apply(u64, Command, Option<Caller<S::Answer>>),
    /// Follows the work of all entries up to this index. Some entries have none.
    Advance(u64),
    Read(Read<S>),
    Snapshot {
        snapshot: Snapshot,
        may_copy: bool,
    },
    /// Replaces the state by the snapshot of this index.
    Restore(u64),
}

/// Reports to the node that a `Snapshot` or a `Restore` has finished.
pub(crate) enum Report {
    SnapshotTaken(Snapshot),
    /// Writes have reached the copy while it was saved, so the snapshot was discarded.
    CopyIsNotFrozen,
    Restored,
}

pub(crate) enum Outcome<S> {
    Report(Report),
    /// Another thread must save this.
    Copy(StateCopy<S>),
}

/// How far the state machine is. Other threads read it while the state machine is busy or hangs.
#[derive(Default)]
pub(crate) struct Progress {
    index: AtomicU64,
    restored_time: AtomicU64,
}

impl Progress {
    /// The last entry that is applied.
    pub(crate) fn index(&self) -> u64 {
        self.index.load(Relaxed)
    }

    /// The time of the last write in the last snapshot that was restored.
    pub(crate) fn restored_time(&self) -> u64 {
        self.restored_time.load(Relaxed)
    }
}

pub(crate) struct StateCopy<S> {
    state: S,
    /// What `StateMachine::applied` returned when the copy was made.
    applied: u64,
    head: Head,
    snapshot: Snapshot,
}

impl<S: StateMachine> StateCopy<S> {
    pub(crate) fn save(self, dir: &impl Dir) -> Result<Report, Failure> {
        let mut is_frozen = true;
        let written = snapshot_file::write(dir, &self.head, |to| {
            self.state.save(to)?;
            is_frozen = !self.has_changed() || !Rule::NoWriteIsInSnapshotTwice.holds();
            if is_frozen { Ok(()) } else { Err(io::Error::other(FREEZE_COPY)) }
        });
        if !is_frozen {
            return Ok(Report::CopyIsNotFrozen);
        }
        written?;
        Ok(Report::SnapshotTaken(self.snapshot))
    }

    /// A frozen view may implement nothing but `save`, and panic in `applied`.
    fn has_changed(&self) -> bool {
        catching(|| Ok(self.state.applied())).is_ok_and(|now| now > self.applied)
    }
}

pub(crate) struct Applier<S> {
    pub(crate) state: S,
    pub(crate) progress: Arc<Progress>,
    /// The state has the writes up to this index already.
    skipped: u64,
    last_write: u64,
    time: u64,
    clients: Clients,
    logger: slog::Logger,
}

impl<S: StateMachine> Applier<S> {
    /// For a state without writes, which is that of the entry at `index`.
    pub(crate) fn new(state: S, index: u64, logger: slog::Logger) -> Self {
        let progress = Arc::new(Progress { index: index.into(), ..Progress::default() });
        Self { state, progress, skipped: 0, last_write: 0, time: 0, clients: Clients::default(), logger }
    }

    /// Continues from the snapshot at `index`.
    pub(crate) fn restore(mut self, dir: &impl Dir, index: u64) -> Result<Self, Failure> {
        let (head, mut rest) = snapshot_file::read(dir, index)?;
        self.skipped = self.state.applied();
        if self.skipped == 0 || self.skipped < head.last_write {
            self.state = self.state.restore(&mut rest).map_err(|error| Failure::Restore(Arc::new(error)))?;
            self.skipped = if Rule::NoWriteIsInSnapshotTwice.holds() { self.state.applied() } else { 0 };
            if self.skipped > index {
                slog::warn!(
                    self.logger,
                    "snapshot {} has writes up to {}, which are not applied again: {}",
                    index,
                    self.skipped,
                    FREEZE_COPY
                );
            }
        }
        self.last_write = head.last_write;
        self.time = head.time;
        self.progress.restored_time.store(head.time, Relaxed);
        self.clients = Clients::from_list(head.clients);
        self.advance(index);
        Ok(self)
    }

    pub(crate) fn run(
        mut self,
        mut work: Vec<Work<S>>,
        dir: &impl Dir,
        mut done: impl FnMut(Outcome<S>),
    ) -> Result<Self, Failure> {
        if !Rule::WorkIsInOrder.holds() {
            work.sort_by_key(|work| !matches!(work, Work::Snapshot { .. }));
        }
        for work in work {
            match work {
                Work::Apply(index, command, caller) => {
                    self.apply(index, &command, caller)?;
                    self.advance(index);
                }
                Work::Advance(index) => self.advance(index),
                Work::Read(read) => read(Ok(&self.state)),
                Work::Snapshot { snapshot, may_copy } => done(self.take_snapshot(snapshot, may_copy, dir)?),
                Work::Restore(index) => {
                    self = self.restore(dir, index)?;
                    done(Outcome::Report(Report::Restored));
                }
            }
        }
        Ok(self)
    }

    fn advance(&self, index: u64) {
        assert!(index >= self.progress.index(), "the state goes back to entry {index}");
        self.progress.index.store(index, Relaxed);
    }

    fn apply(
        &mut self,
        index: u64,
        command: &Command,
        caller: Option<Caller<S::Answer>>,
    ) -> Result<(), Failure> {
        if command.kind() == Kind::NewClient {
            let id = self.clients.create(index);
            if let Some(Caller::NewClient(reply)) = caller {
                reply.send(Ok(id));
            }
            return Ok(());
        }
        if command.kind() == Kind::WriteOnce
            && let Err(error) = self.clients.admit(command.client, command.number, index)
        {
            caller.into_iter().for_each(|caller| caller.fail(error.clone()));
            return Ok(());
        }
        assert!(index > self.last_write, "write {index} follows write {}", self.last_write);
        self.last_write = index;
        self.time = self.time.max(command.time);
        if index > self.skipped {
            let write = Entry::new(&command.data, index, UNIX_EPOCH + Duration::from_micros(self.time));
            let answer = catching(|| Ok(self.state.apply(write))).map_err(|panic| match panic {
                Failure::Panicked(text) => Failure::Panicked(format!("{text} (in `apply` of write {index})")),
                other => other,
            })?;
            if let Some(Caller::Write(reply)) = caller {
                reply.send(Ok(answer));
            }
        }
        Ok(())
    }

    fn take_snapshot(
        &self,
        snapshot: Snapshot,
        may_copy: bool,
        dir: &impl Dir,
    ) -> Result<Outcome<S>, Failure> {
        let clients = if Rule::ClientsAreInSnapshot.holds() { self.clients.to_list() } else { Vec::new() };
        let head = Head { index: snapshot.index, last_write: self.last_write, time: self.time, clients };
        if may_copy && let Some(state) = self.state.copy() {
            let applied = self.state.applied();
            return Ok(Outcome::Copy(StateCopy { state, applied, head, snapshot }));
        }
        snapshot_file::write(dir, &head, |to| self.state.save(to))?;
        Ok(Outcome::Report(Report::SnapshotTaken(snapshot)))
    }
}
