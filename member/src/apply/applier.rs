//! Runs the state machine. It gets writes, reads and snapshot requests through one queue, so it needs no lock: a read sees
//! all writes before it, and a snapshot has the state of its index.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, UNIX_EPOCH};
use std::{io, iter};

use bytes::Bytes;

use super::clients::Clients;
use super::progress::{Position, Progress};
use super::saving::{self, Attempt, FREEZE_COPY, NotFrozen};
use super::work::{Caller, CheckpointRequest, Report, WithFile, Work};
use crate::disk::Dir;
use crate::error::catching;
use crate::limits::limits;
use crate::pending::Reply;
use crate::rules::Rule;
use crate::snapshot::checkpoint::{Checkpoint, SnapshotHead};
use crate::snapshot::snapshot_file;
use crate::wire::command::{Command, Kind};
use crate::wire::pack::{self, PackedWrite};
use crate::{Entry, Failure, FrozenView, StateMachine};

/// One call of `StateMachine::apply_all` ends with the write that reaches this size.
const BATCH_BYTES_MAX: usize = 4 << 20;

pub(crate) enum Outcome {
    Report(Report),
    /// Another thread must save this.
    View(Box<StateView>),
}

pub(crate) struct StateView {
    save: FrozenView,
    attempt: Attempt,
}

impl StateView {
    pub(crate) fn save(self, dir: &impl Dir) -> Result<Report, Failure> {
        self.attempt.run(dir, self.save)
    }
}

/// A write that waits for the others of its batch.
struct BatchedWrite<A> {
    index: u64,
    /// The last entry that is complete with this write.
    completes: u64,
    term: u64,
    time: u64,
    /// Which of the batch's buffers has its data, and where.
    buffer: usize,
    range: Range<usize>,
    reply: Option<Reply<A>>,
}

pub(crate) struct Applier<S: StateMachine> {
    pub(crate) state: S,
    pub(crate) progress: Arc<Progress>,
    /// The state had the writes up to this index when it was opened or restored, so they are not applied again.
    skipped: u64,
    /// The index and the time of the last write in the state or in the batch. Neither decreases.
    last_write: u64,
    time: u64,
    /// It includes the writes in the batch.
    pub(crate) clients: Clients,
    /// The writes for the next `apply_all`, in order and all after `skipped`. It is empty between two calls of `run`.
    batch: Vec<BatchedWrite<S::Answer>>,
    /// The data of the batch's commands, and the size of its writes. They are cleared with it.
    buffers: Vec<Bytes>,
    batch_bytes: usize,
    /// The last `Work::Advance`, or the last restored checkpoint. `progress` follows it once the batch is applied.
    reached: Position,
    logger: slog::Logger,
}

impl<S: StateMachine> Applier<S> {
    /// For a state without writes, which is that of the entry at `index`.
    pub(crate) fn new(state: S, index: u64, logger: slog::Logger) -> Self {
        let progress = Progress::default();
        progress.advance(index, index);
        Self {
            state,
            progress: Arc::new(progress),
            skipped: 0,
            last_write: 0,
            time: 0,
            clients: Clients::default(),
            batch: Vec::new(),
            batch_bytes: 0,
            buffers: Vec::new(),
            reached: Position { index, ..Position::default() },
            logger,
        }
    }

    /// Continues from a checkpoint. Its file is read only if the state machine lacks some of its writes.
    pub(crate) fn restore(mut self, dir: &impl Dir, checkpoint: Checkpoint) -> Result<Self, Failure> {
        self.reached = Position::of(&checkpoint, self.reached.bytes);
        let SnapshotHead { index, last_write, time, clients, expired_client, .. } = checkpoint.head;
        self.skipped = self.state.applied();
        // A shard begins without a file, from the state that the application has made.
        let is_initial = last_write == 0 && checkpoint.file_bytes.is_none();
        if (self.skipped == 0 || self.skipped < last_write) && !is_initial {
            if checkpoint.file_bytes.is_none() {
                let lost = format!(
                    "the state machine has write {}, but had synced write {last_write}",
                    self.skipped
                );
                return Err(Failure::Damaged(lost));
            }
            let mut file = snapshot_file::read(dir, index, Arc::clone(&self.progress.unrestored))?;
            self.state = self.state.restore(&mut file).map_err(|error| Failure::Restore(Arc::new(error)))?;
            self.progress.unrestored.store(0, Relaxed);
            self.skipped = if Rule::NoWriteIsInSnapshotTwice.holds() { self.state.applied() } else { 0 };
            if self.skipped > self.reached.write_index() {
                let ahead = format!(
                    "snapshot {index} has writes up to {}, which are not applied again",
                    self.skipped
                );
                slog::warn!(self.logger, "{}: {}", ahead, FREEZE_COPY);
            }
        }
        self.last_write = last_write;
        self.time = time;
        self.clients = self.clients.restored(clients, expired_client);
        self.progress.time.store(time, Relaxed);
        self.progress.advance(index, self.reached.write_index());
        Ok(self)
    }

    pub(crate) fn run(
        mut self,
        work: impl IntoIterator<Item = Work<S>>,
        dir: &impl Dir,
        mut done: impl FnMut(Outcome),
    ) -> Result<Self, Failure> {
        for work in work {
            let joins_batch = match work {
                Work::Apply(..) | Work::Advance(_) => true,
                Work::Checkpoint(_) => !Rule::WorkIsInOrder.holds(),
                _ => false,
            };
            if !joins_batch {
                self.apply_batch()?;
            }
            match work {
                Work::Apply(position, command, callers) => self.add(position, &command, callers)?,
                Work::Advance(position) => self.reached = position,
                Work::Read(read) => read(Ok(&self.state)),
                Work::Checkpoint(request) => done(self.checkpoint(request, dir)?),
                Work::Restore(checkpoint) => {
                    self = self.restore(dir, checkpoint)?;
                    done(Outcome::Report(Report::Restored));
                }
                Work::Notify => done(Outcome::Report(Report::Notified)),
            }
        }
        self.apply_batch()?;
        Ok(self)
    }

    /// Adds the writes of a command to the batch.
    fn add(
        &mut self,
        at: Position,
        command: &Command,
        callers: Vec<Caller<S::Answer>>,
    ) -> Result<(), Failure> {
        let without_caller = command.count() as usize - callers.len();
        let mut callers =
            iter::repeat_with(|| None).take(without_caller).chain(callers.into_iter().map(Some));
        let mut caller = || callers.next().flatten();
        let last = at.write_index();
        match command.kind() {
            Kind::NewClient => {
                let id = self.clients.create(last);
                if let Some(Caller::NewClient(reply)) = caller() {
                    reply.send(Ok(id));
                }
                Ok(())
            }
            Kind::Gap => Ok(()),
            Kind::Pack => (pack::unpack(&command.data).zip(last + 1 - command.count()..))
                .try_for_each(|(write, index)| self.add_write(at, command, index, write, caller())),
            kind => {
                let once = (kind == Kind::WriteOnce).then_some((command.client, command.number));
                let write = PackedWrite { range: 0..command.data.len(), once };
                self.add_write(at, command, last, write, caller())
            }
        }
    }

    /// Adds a write to the batch, if the state machine must get it.
    fn add_write(
        &mut self,
        at: Position,
        command: &Command,
        index: u64,
        write: PackedWrite,
        caller: Option<Caller<S::Answer>>,
    ) -> Result<(), Failure> {
        if let Some(Err(error)) = write.once.map(|(client, number)| self.clients.admit(client, number, index))
        {
            caller.into_iter().for_each(|caller| caller.fail(error.clone()));
            return Ok(());
        }
        if self.batch.len() >= limits().apply_writes || self.batch_bytes >= BATCH_BYTES_MAX {
            self.apply_batch()?;
        }
        assert!(index > self.last_write, "write {index} follows write {}", self.last_write);
        self.last_write = index;
        self.time = self.time.max(command.time);
        if index <= self.skipped {
            return Ok(());
        }
        if self.batch.last().is_none_or(|last| last.index + command.count() <= at.write_index()) {
            self.buffers.push(command.data.clone());
        }
        self.batch_bytes += write.range.len();
        self.batch.push(BatchedWrite {
            index,
            completes: at.index - u64::from(index < at.write_index()),
            term: at.term,
            time: self.time,
            buffer: self.buffers.len() - 1,
            range: write.range,
            reply: if let Some(Caller::Write(reply)) = caller { Some(reply) } else { None },
        });
        Ok(())
    }

    fn apply_batch(&mut self) -> Result<(), Failure> {
        if let Some(last) = self.batch.last().map(|last| last.index) {
            let mut answered = 0;
            catching(|| self.answer_batch(&mut answered)).map_err(|failure| {
                let Failure::Panicked(text) = failure else { return failure };
                let index = self.batch.get(answered).map_or(last, |write| write.index);
                Failure::Panicked(format!("{text} (before the answer to write {index})"))
            })?;
            self.batch.clear();
            self.buffers.clear();
            self.batch_bytes = 0;
        }
        if self.reached.write_index() >= self.progress.write_index() {
            self.progress.advance(self.reached.index, self.reached.write_index());
        }
        self.progress.bytes.store(self.reached.bytes, Relaxed);
        self.progress.time.store(self.time, Relaxed);
        Ok(())
    }

    /// The default of `apply_all` is lazy, so a slow write does not hold back the answers before it.
    fn answer_batch(&mut self, answered: &mut usize) -> Result<(), Failure> {
        let entry = |write: &BatchedWrite<_>| Entry {
            data: &self.buffers[write.buffer][write.range.clone()],
            index: write.index,
            time: UNIX_EPOCH + Duration::from_micros(write.time),
            term: write.term,
        };
        let entries: Vec<_> = self.batch.iter().map(entry).collect();
        let mut answers = self.state.apply_all(&entries);
        for write in &mut self.batch {
            let answer = answers
                .next()
                .ok_or_else(|| Failure::Panicked("`apply_all` has too few answers".to_owned()))?;
            self.progress.advance(write.completes, write.index);
            *answered += 1;
            if let Some(reply) = write.reply.take() {
                reply.send(Ok(answer));
            }
        }
        // An iterator may have work left after its last answer.
        drop(answers.next());
        Ok(())
    }

    fn checkpoint(&mut self, request: CheckpointRequest, dir: &impl Dir) -> Result<Outcome, Failure> {
        let CheckpointRequest { snapshot, file, may_copy, reserve } = request;
        // Also before a snapshot, so that no start has to restore a database from it.
        let is_synced = self.sync()?;
        if file == WithFile::Never && !is_synced {
            return Ok(Outcome::Report(Report::NotSynced));
        }
        let clients = if Rule::ClientsAreInSnapshot.holds() { self.clients.to_list() } else { Vec::new() };
        let head = SnapshotHead {
            index: snapshot.index,
            last_write: self.last_write,
            time: self.time,
            clients,
            shift: self.reached.shift,
            expired_client: self.clients.expired(),
        };
        let checkpoint = Checkpoint { snapshot, head, file_bytes: None };
        if file != WithFile::Always && is_synced {
            return Ok(Outcome::Report(Report::Checkpoint(Box::new(checkpoint))));
        }
        let attempt = Attempt { checkpoint, reserve, saving: Arc::clone(&self.progress.saving) };
        Ok(match catching(|| Ok(self.state.frozen_view().or_else(|| self.view_of_copy(may_copy)))) {
            Ok(Some(save)) => Outcome::View(Box::new(StateView { save, attempt })),
            Ok(None) => Outcome::Report(attempt.run(dir, |to| self.state.save(to))?),
            Err(failure) => Outcome::Report(saving::report_of(failure)?),
        })
    }

    /// True if the state is durable, and the next start can tell that it is whole.
    fn sync(&mut self) -> io::Result<bool> {
        let is_marked = self.last_write > 0 && self.state.applied() >= self.last_write;
        Ok(is_marked && (!Rule::StateIsSynced.holds() || self.state.sync_applied()?))
    }

    fn view_of_copy(&self, may_copy: bool) -> Option<FrozenView> {
        let (copy, applied) = (may_copy.then(|| self.state.copy())??, self.state.applied());
        Some(Box::new(move |to| {
            copy.save(to)?;
            // A copy may implement nothing but `save`, and panic in `applied`.
            let has_changed = catching(|| Ok(copy.applied())).is_ok_and(|now| now > applied);
            if has_changed && Rule::NoWriteIsInSnapshotTwice.holds() {
                Err(io::Error::other(NotFrozen))
            } else {
                Ok(())
            }
        }))
    }
}
