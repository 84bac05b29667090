//! Runs the state machine. It gets writes, reads and snapshot requests through one queue, so it needs no lock: a read sees all writes
//! before it, and a snapshot is that of its index.

use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use crate::clients::Clients;
use crate::command::{Caller, Command, Kind};
use crate::rules::Rule;
use crate::store::Dir;
use crate::store::record::Snapshot;
use crate::store::snapshot_file::{self, Head};
use crate::{Entry, Error, Failure, StateMachine};

/// Answers a read from the state, or with an error.
pub(crate) type Read<S> = Box<dyn FnOnce(Result<&S, Error>) + Send>;

pub(crate) enum Work<S: StateMachine> {
    /// The command of the entry at an index.
    Apply(u64, Command, Option<Caller<S::Answer>>),
    Read(Read<S>),
    Snapshot(Snapshot),
    /// Replaces the state by that in the file of this index.
    Restore(u64),
}

/// Reports to the node that a `Snapshot` or a `Restore` has finished.
pub(crate) enum Report {
    SnapshotTaken(Snapshot),
    Restored,
}

pub(crate) enum Outcome<S> {
    Report(Report),
    /// For another thread.
    Copy(StateCopy<S>),
}

pub(crate) struct StateCopy<S> {
    state: S,
    head: Head,
    snapshot: Snapshot,
}

impl<S: StateMachine> StateCopy<S> {
    pub(crate) fn save(self, dir: &impl Dir) -> Result<Report, Failure> {
        snapshot_file::write(dir, &self.head, |to| self.state.save(to))?;
        Ok(Report::SnapshotTaken(self.snapshot))
    }
}

pub(crate) struct Applier<S> {
    pub(crate) state: S,
    /// A state on its own disk has the writes up to this index already.
    skipped: u64,
    last_write: u64,
    time: u64,
    clients: Clients,
}

impl<S: StateMachine> Applier<S> {
    /// For a member without a snapshot file.
    pub(crate) fn new(state: S) -> Self {
        Self { state, skipped: 0, last_write: 0, time: 0, clients: Clients::default() }
    }

    /// Goes on from the snapshot file at `index`.
    pub(crate) fn restore(mut state: S, dir: &impl Dir, index: u64) -> Result<Self, Failure> {
        let (head, mut rest) = snapshot_file::read(dir, index)?;
        let mut skipped = state.applied();
        if skipped == 0 || skipped < head.last_write {
            state = state.restore(&mut rest).map_err(|error| Failure::Restore(Arc::new(error)))?;
            skipped = 0;
        }
        let Head { last_write, time, clients, .. } = head;
        Ok(Self { state, skipped, last_write, time, clients: Clients::from_list(clients) })
    }

    pub(crate) fn run(
        mut self,
        mut work: Vec<Work<S>>,
        dir: &impl Dir,
        mut done: impl FnMut(Outcome<S>),
    ) -> Result<Self, Failure> {
        if !Rule::WorkIsInOrder.holds() {
            work.sort_by_key(|work| !matches!(work, Work::Snapshot(_)));
        }
        for work in work {
            match work {
                Work::Apply(index, command, caller) => self.apply(index, &command, caller),
                Work::Read(read) => read(Ok(&self.state)),
                Work::Snapshot(snapshot) => done(self.take_snapshot(snapshot, dir)?),
                Work::Restore(index) => {
                    self = Self::restore(self.state, dir, index)?;
                    done(Outcome::Report(Report::Restored));
                }
            }
        }
        Ok(self)
    }

    fn apply(&mut self, index: u64, command: &Command, caller: Option<Caller<S::Answer>>) {
        if command.kind() == Kind::NewClient {
            let id = self.clients.create(index);
            if let Some(Caller::NewClient(reply)) = caller {
                reply.send(Ok(id));
            }
            return;
        }
        if command.kind() == Kind::WriteOnce
            && let Err(error) = self.clients.admit(command.client, command.number, index)
        {
            return caller.map_or((), |caller| caller.fail(error));
        }
        assert!(index > self.last_write, "write {index} follows write {}", self.last_write);
        self.last_write = index;
        self.time = self.time.max(command.time);
        if index > self.skipped {
            let time = UNIX_EPOCH + Duration::from_micros(self.time);
            let answer = self.state.apply(Entry::new(&command.data, index, time));
            if let Some(Caller::Write(reply)) = caller {
                reply.send(Ok(answer));
            }
        }
    }

    fn take_snapshot(&self, snapshot: Snapshot, dir: &impl Dir) -> Result<Outcome<S>, Failure> {
        let clients = if Rule::ClientsAreInSnapshot.holds() { self.clients.to_list() } else { Vec::new() };
        let head = Head { index: snapshot.index, last_write: self.last_write, time: self.time, clients };
        if let Some(state) = self.state.copy() {
            return Ok(Outcome::Copy(StateCopy { state, head, snapshot }));
        }
        snapshot_file::write(dir, &head, |to| self.state.save(to))?;
        Ok(Outcome::Report(Report::SnapshotTaken(snapshot)))
    }
}
