//! Runs the state machine. The applier gets writes, reads and snapshot requests through one queue, so it needs no lock: a read
//! sees all writes before it, and a snapshot has the state at its index.
//!
//! Every read and every answer to a write leaves the state here. So this is where a replica that differs withholds them.

use std::io::BufRead;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, UNIX_EPOCH};
use std::{io, iter};

use bytes::Bytes;
use prost::Message as _;

use super::checks::AnswerHasher;
use super::clients::Clients;
use super::hashing::{self, DigestJob};
use super::kept_answers::{KeptAnswers, bytes_of};
use super::progress::{Position, Progress};
use super::saving::{self, Attempt, FREEZE_COPY, NotFrozen};
use super::work::{Caller, CheckpointRequest, Report, WithFile, Work};
use crate::disk::Dir;
use crate::error::catching;
use crate::limits::limits;
use crate::machine::{CannotRetain, shard_of};
use crate::pending::Reply;
use crate::rules::Rule;
use crate::snapshot::checkpoint::{Checkpoint, SnapshotHead};
use crate::snapshot::snapshot_file;
use crate::stopwatch::Activity;
use crate::wire::command::{Command, Kind, SUBMIT_NUMBERS, is_check};
use crate::wire::pack::{self, PackedWrite};
use crate::wire::version::check_app_version;
use crate::{Entry, Error, Failure, FrozenView, Refusal, Sharded, StateMachine};

/// One call of `StateMachine::apply_all` ends with the write that reaches this size.
const BATCH_BYTES_MAX: usize = 4 << 20;

pub(crate) enum Outcome {
    Report(Report),
    /// A frozen view, which the caller must save on another thread.
    View(Box<StateView>),
    /// A frozen view, which the caller must hash on another thread, or drop.
    Digest(Box<DigestJob>),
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

/// A write in the batch for the next `apply_all`.
struct BatchedWrite<A> {
    /// The write index.
    index: u64,
    /// The Raft index of the last entry that is wholly applied once this write is.
    completes: u64,
    term: u64,
    time: u64,
    app_version: u16,
    keeps_answer: bool,
    /// The position in `Applier::buffers` of the buffer with the write's data. `range` is the data's place in that buffer.
    buffer: usize,
    range: Range<usize>,
    reply: Option<Reply<A>>,
}

/// Tells the keys of a shard from the others.
type IsOwn<'a> = &'a dyn Fn(&[u8]) -> bool;

/// What only the applier of a shard has.
struct ShardParts<S> {
    number: u16,
    count: u16,
    /// `Sharded::retain` and `Sharded::restore_own`, which the bounds of the applier do not reach.
    retain: fn(&mut S, IsOwn<'_>) -> io::Result<()>,
    restore_own: fn(S, &mut dyn BufRead, IsOwn<'_>) -> io::Result<S>,
    hasher: AnswerHasher,
}

impl<S> ShardParts<S> {
    fn is_own(&self, key: &[u8]) -> bool {
        shard_of(key, self.count) == self.number
    }
}

pub(crate) struct Applier<S: StateMachine> {
    pub(crate) state: S,
    pub(crate) progress: Arc<Progress>,
    /// The state already had the writes up to this write index when it was opened or restored, so they are not applied again.
    skipped: u64,
    /// The write index of the last write in the state or in the batch. The index never decreases.
    last_write: u64,
    /// The time of that write, in microseconds since 1970. The time never decreases.
    time: u64,
    /// The version of the application at that write. The version never decreases.
    app_version: u32,
    /// The highest version that the state machine supports.
    supported_version: u16,
    shard: Option<ShardParts<S>>,
    kept_answers: KeptAnswers,
    /// The clients of `write_once`. The table already includes the writes in the batch.
    pub(crate) clients: Clients,
    /// The writes are those of a kept replica, and are not known to be committed.
    pub(crate) is_salvaging: bool,
    /// The writes for the next `apply_all`, in order and all after `skipped`. The batch is empty between two calls of `run`.
    batch: Vec<BatchedWrite<S::Answer>>,
    /// The data of the commands in the batch, one buffer for each command.
    buffers: Vec<Bytes>,
    /// The total size of the writes in the batch.
    batch_bytes: usize,
    /// The digests that the present work has begun.
    digest_jobs: Vec<DigestJob>,
    /// The position of the last `Work::Advance`, or of the last restored checkpoint. `progress` follows once the batch is
    /// applied.
    reached: Position,
    /// What the stopwatch of `progress` is timing.
    activity: Activity,
    logger: slog::Logger,
}

impl<S: Sharded> Applier<S> {
    /// Makes this the applier of the shard with this number.
    pub(crate) fn of_shard(self, number: u16, count: u16) -> Self {
        let hasher = AnswerHasher::default();
        Self {
            shard: Some(ShardParts { number, count, retain: S::retain, restore_own: S::restore_own, hasher }),
            clients: Clients::of_shard(count.into()),
            kept_answers: KeptAnswers::new(count.into()),
            ..self
        }
    }
}

impl<S: StateMachine> Applier<S> {
    /// Returns an applier for a state without writes, which counts as the state at the entry `index`.
    pub(crate) fn new(state: S, index: u64, supported_version: u16, logger: slog::Logger) -> Self {
        let progress = Progress::default();
        progress.advance(index, index);
        Self {
            state,
            progress: Arc::new(progress),
            skipped: 0,
            last_write: 0,
            time: 0,
            app_version: 0,
            supported_version,
            shard: None,
            kept_answers: KeptAnswers::new(1),
            clients: Clients::default(),
            is_salvaging: false,
            batch: Vec::new(),
            batch_bytes: 0,
            digest_jobs: Vec::new(),
            buffers: Vec::new(),
            reached: Position { index, ..Position::default() },
            activity: Activity::Other,
            logger,
        }
    }

    /// Continues from a checkpoint. The snapshot file is read only if the state machine lacks some of the checkpoint's writes.
    pub(crate) fn restore(mut self, dir: &impl Dir, checkpoint: Checkpoint) -> Result<Self, Failure> {
        assert!(self.batch.is_empty(), "a restore overtakes writes that are not applied");
        self.reached = Position::of(&checkpoint, self.reached.bytes);
        let SnapshotHead { index, last_write, time, clients, expired_client, app_version, .. } =
            checkpoint.head;
        check_app_version(
            app_version.max(checkpoint.snapshot.membership.app_version),
            self.supported_version,
        )?;
        self.skipped = self.state.applied();
        // A state that has applied a later write has dropped its foreign keys before.
        let has_foreign_keys = checkpoint.head.has_foreign_keys && self.skipped <= last_write;
        // A shard begins without a file, from the state that the application has made.
        let is_initial = last_write == 0 && checkpoint.file_bytes.is_none();
        let reads_file = (self.skipped == 0 || self.skipped < last_write) && !is_initial;
        let split_shard = self.shard.as_ref().filter(|_| has_foreign_keys);
        if reads_file {
            if checkpoint.file_bytes.is_none() {
                let lost = format!(
                    "the state machine has write {}, but had synced write {last_write}",
                    self.skipped
                );
                return Err(Failure::Damaged(lost));
            }
            let mut file = snapshot_file::read(dir, index, Arc::clone(&self.progress.unrestored))?;
            let restored = match split_shard {
                Some(shard) => (shard.restore_own)(self.state, &mut file, &|key| shard.is_own(key)),
                None => self.state.restore(&mut file),
            };
            self.state = restored.map_err(failure_of_restore)?;
            self.progress.unrestored.store(0, Relaxed);
            self.skipped = if Rule::NoWriteIsInSnapshotTwice.holds() { self.state.applied() } else { 0 };
            if self.skipped > self.reached.write_index() {
                let ahead = format!(
                    "snapshot {index} has writes up to {}, which are not applied again",
                    self.skipped
                );
                slog::warn!(self.logger, "{}: {}", ahead, FREEZE_COPY);
            }
        } else if let Some(shard) = split_shard {
            // A crash may have come between the application's `restore` and its `retain`.
            (shard.retain)(&mut self.state, &|key| shard.is_own(key)).map_err(failure_of_restore)?;
        }
        if let Some(shard) = &mut self.shard {
            // The present period lacks the answers to the writes in the snapshot.
            shard.hasher = AnswerHasher::default();
        }
        self.kept_answers.restore(&checkpoint.head.answers);
        self.app_version = app_version;
        self.last_write = last_write;
        self.time = time;
        self.clients = self.clients.restored(clients, expired_client);
        if reads_file {
            // A database then keeps the restored state through a kill, so each start gets further than the last one.
            self.sync()?;
        }
        self.progress.time.store(time, Relaxed);
        self.progress.advance(index, self.reached.write_index());
        Ok(self)
    }

    /// Does the work in order, and applies consecutive writes in batches. `done` gets the outcomes for the node.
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
                Work::Apply(position, command, callers) => {
                    self.add(position, &command, callers)?;
                    self.digest_jobs.drain(..).for_each(|job| done(Outcome::Digest(Box::new(job))));
                }
                Work::Advance(position) => self.advance(position),
                Work::Read(read) if self.progress.checks.withholds_answers() => {
                    read(Err(Refusal::DifferentReplica.into()));
                }
                Work::Read(read) => {
                    self.switch_to(Activity::Reading);
                    self.progress.stopwatch.count_read();
                    read(Ok(&self.state));
                }
                Work::Checkpoint(request) => {
                    self.switch_to(Activity::Other);
                    done(self.checkpoint(*request, dir)?);
                }
                Work::Restore(checkpoint) => {
                    self.switch_to(Activity::Other);
                    self = self.restore(dir, *checkpoint)?;
                    done(Outcome::Report(Report::Restored));
                }
                Work::Notify => done(Outcome::Report(Report::Notified)),
            }
        }
        self.apply_batch()?;
        self.switch_to(Activity::Other);
        Ok(self)
    }

    fn switch_to(&mut self, activity: Activity) {
        if activity != self.activity {
            self.activity = activity;
            self.progress.stopwatch.switch(activity);
        }
    }

    fn advance(&mut self, position: Position) {
        assert!(position.index >= self.reached.index, "{position:?} follows {:?}", self.reached);
        self.reached = position;
    }

    /// Adds the writes of a command to the batch.
    fn add(
        &mut self,
        at: Position,
        command: &Command,
        callers: Vec<Caller<S::Answer>>,
    ) -> Result<(), Failure> {
        let without_caller =
            (command.count() as usize).checked_sub(callers.len()).expect("each call has at most one caller");
        let mut callers =
            iter::repeat_with(|| None).take(without_caller).chain(callers.into_iter().map(Some));
        let mut next_caller = || callers.next().flatten();
        let last = at.write_index();
        match command.kind() {
            Kind::NewClient => {
                let id = self.clients.create(last);
                if let Some(Caller::NewClient(reply)) = next_caller() {
                    reply.send(Ok(id));
                }
                Ok(())
            }
            Kind::Gap => Ok(()),
            Kind::Pack => {
                let first = last + 1 - command.count();
                for (write, index) in pack::unpack(&command.data).zip(first..) {
                    self.add_write(at, command, index, write, next_caller())?;
                }
                Ok(())
            }
            kind => {
                let once = (kind == Kind::WriteOnce).then_some((command.client, command.number));
                let write = PackedWrite { range: 0..command.data.len(), once };
                self.add_write(at, command, last, write, next_caller())
            }
        }
    }

    /// Adds a write to the batch, unless the client table refuses it or the state already has it.
    fn add_write(
        &mut self,
        at: Position,
        command: &Command,
        index: u64,
        write: PackedWrite,
        caller: Option<Caller<S::Answer>>,
    ) -> Result<(), Failure> {
        check_app_version(command.app_version, self.supported_version)?;
        if let Some((client, number)) = write.once {
            let former = self.clients.last_index(client);
            if let Err(error) = self.clients.admit(client, number, index) {
                if is_check(client, &command.data[write.range]) {
                    self.note_digest(number, index)?;
                }
                return self.refuse(error, former.filter(|_| SUBMIT_NUMBERS.contains(&number)), caller);
            }
            if let Some(former) = former {
                self.kept_answers.forget(former);
            }
        }
        if self.batch.len() >= limits().apply_writes || self.batch_bytes >= BATCH_BYTES_MAX {
            self.apply_batch()?;
        }
        assert!(index > self.last_write, "write {index} follows write {}", self.last_write);
        self.last_write = index;
        self.time = self.time.max(command.time);
        self.app_version = self.app_version.max(command.app_version);
        if index <= self.skipped {
            return Ok(());
        }
        // The writes of a pack share one buffer.
        let is_new_command =
            self.batch.last().is_none_or(|last| last.index + command.count() <= at.write_index());
        if is_new_command {
            self.buffers.push(command.data.clone());
        }
        self.batch_bytes += write.range.len();
        self.batch.push(BatchedWrite {
            index,
            completes: at.index - u64::from(index < at.write_index()),
            term: at.term,
            time: self.time,
            app_version: self.app_version as u16,
            keeps_answer: write.once.is_some_and(|(_, number)| SUBMIT_NUMBERS.contains(&number)),
            buffer: self.buffers.len() - 1,
            range: write.range,
            reply: if let Some(Caller::Write(reply)) = caller { Some(reply) } else { None },
        });
        Ok(())
    }

    /// Answers a write that the client table has refused. A repeated submit gets the answer of the write at the index `original`.
    fn refuse(
        &mut self,
        error: Error,
        original: Option<u64>,
        caller: Option<Caller<S::Answer>>,
    ) -> Result<(), Failure> {
        match (caller, original) {
            (Some(Caller::Write(reply)), Some(original)) if error == Error::AppliedBefore => {
                // The original may still be in the batch.
                self.apply_batch()?;
                let kept = self.kept_answers.get(original).ok_or(error);
                reply.send(kept.and_then(|answer| unless_withheld(answer, &self.progress)));
            }
            (Some(caller), _) => caller.fail(error),
            (None, _) => {}
        }
        Ok(())
    }

    /// Begins the digest of the state before the write index `index`, unless the state was opened with later writes.
    fn note_digest(&mut self, check: u64, index: u64) -> Result<(), Failure> {
        if self.skipped >= index {
            return Ok(());
        }
        self.apply_batch()?;
        let result = self.progress.checks.digests.begin(check, index);
        let state = &self.state;
        match catching(|| Ok(state.digest_hasher().map(|hasher| (hasher, state.frozen_view())))) {
            Ok(Some((hasher, Some(view)))) => {
                let saving = Arc::clone(&self.progress.saving);
                self.digest_jobs.push(DigestJob { view, hasher, result, saving });
            }
            Ok(Some((hasher, None))) => result.publish(hashing::hash(hasher, |to| state.save(to), |_| true)),
            Ok(None) => result.publish(catching(|| Ok(state.digest())).unwrap_or(None)),
            Err(_) => result.publish(None),
        }
        Ok(())
    }

    /// Applies the batch, and publishes the progress.
    fn apply_batch(&mut self) -> Result<(), Failure> {
        if let Some(last) = self.batch.last().map(|last| last.index) {
            self.switch_to(Activity::Applying);
            self.progress.stopwatch.count_writes(self.batch.len());
            let mut answered = 0;
            catching(|| self.answer_batch(&mut answered)).map_err(|failure| {
                let Failure::Panicked(text) = failure else { return failure };
                let index = self.batch.get(answered).map_or(last, |write| write.index);
                Failure::Panicked(format!("{text} (before the answer to write {index})"))
            })?;
            self.batch.clear();
            self.buffers.clear();
            self.batch_bytes = 0;
            if let Some(shard) = &self.shard {
                self.progress.checks.publish_hashes(shard.hasher.hashes());
            }
        }
        // The applied writes are ahead of `reached` if their `Work::Advance` is still to come.
        if self.reached.write_index() >= self.progress.write_index() {
            self.progress.advance(self.reached.index, self.reached.write_index());
        }
        self.progress.bytes.store(self.reached.bytes, Relaxed);
        self.progress.time.store(self.time, Relaxed);
        Ok(())
    }

    /// Calls `apply_all`, and sends each answer as soon as the iterator yields it. The default `apply_all` is lazy, so a slow
    /// write does not hold back the answers before it. `answered` counts the answers, for the message after a panic.
    fn answer_batch(&mut self, answered: &mut usize) -> Result<(), Failure> {
        let entry = |write: &BatchedWrite<_>| Entry {
            data: &self.buffers[write.buffer][write.range.clone()],
            index: write.index,
            time: UNIX_EPOCH + Duration::from_micros(write.time),
            term: write.term,
            app_version: write.app_version,
            is_salvaged: self.is_salvaging,
        };
        let entries: Vec<_> = self.batch.iter().map(entry).collect();
        let mut answers = self.state.apply_all(&entries);
        for write in &mut self.batch {
            let answer = answers
                .next()
                .ok_or_else(|| Failure::Panicked("`apply_all` has too few answers".to_owned()))?;
            self.progress.advance(write.completes, write.index);
            *answered += 1;
            if let Some(bytes) = bytes_of(&answer) {
                if let Some(shard) = &mut self.shard {
                    shard.hasher.add(write.index, write.time, bytes);
                }
                if write.keeps_answer {
                    self.kept_answers.keep(write.index, bytes);
                }
            }
            if let Some(reply) = write.reply.take() {
                reply.send(unless_withheld(answer, &self.progress));
            }
        }
        // An iterator may have work left after its last answer.
        drop(answers.next());
        Ok(())
    }

    pub(crate) fn checkpoint(
        &mut self,
        request: CheckpointRequest,
        dir: &impl Dir,
    ) -> Result<Outcome, Failure> {
        let CheckpointRequest { snapshot, file, may_copy, reserve, kept_replica } = request;
        assert_eq!(
            snapshot.index, self.reached.index,
            "a checkpoint is requested for another entry than the last one"
        );
        // The state is synced even if a snapshot follows, so that no start has to restore a database from that snapshot.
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
            app_version: if Rule::AppVersionIsInSnapshot.holds() { self.app_version } else { 0 },
            answers: if Rule::AnswersAreInSnapshot.holds() {
                self.kept_answers.to_list()
            } else {
                Vec::new()
            },
            has_foreign_keys: false,
        };
        let checkpoint = Checkpoint { snapshot, head, file_bytes: None };
        // The log's manifest gets a copy of the checkpoint, and the member stops if that write fails.
        let manifest_bytes =
            if Rule::CheckpointMustFit.holds() { checkpoint.encoded_len() as u64 } else { 0 };
        let lacks_room = dir.free_bytes().is_ok_and(|free| free < manifest_bytes);
        if file != WithFile::Always && is_synced && !lacks_room {
            return Ok(Outcome::Report(Report::Checkpoint(Box::new(checkpoint))));
        }
        if file == WithFile::Never {
            return Ok(Outcome::Report(Report::NotSynced));
        }
        let reserve = reserve.max(manifest_bytes);
        let attempt =
            Attempt { checkpoint, reserve, saving: Arc::clone(&self.progress.saving), kept_replica };
        Ok(match catching(|| Ok(self.state.frozen_view().or_else(|| self.view_of_copy(may_copy)))) {
            Ok(Some(save)) => Outcome::View(Box::new(StateView { save, attempt })),
            Ok(None) => Outcome::Report(attempt.run(dir, |to| self.state.save(to))?),
            Err(failure) => Outcome::Report(saving::report_of(failure)?),
        })
    }

    /// Asks the state machine to sync. Returns true if the state is durable, and `StateMachine::applied` lets the next start see
    /// that the state has all writes.
    fn sync(&mut self) -> io::Result<bool> {
        let reports_last_write = self.last_write > 0 && self.state.applied() >= self.last_write;
        Ok(reports_last_write && (!Rule::StateIsSynced.holds() || self.state.sync_applied()?))
    }

    /// Returns a view that saves a `StateMachine::copy`, and that fails if later writes have changed the copy.
    fn view_of_copy(&self, may_copy: bool) -> Option<FrozenView> {
        if !may_copy {
            return None;
        }
        let copy = self.state.copy()?;
        let applied = self.state.applied();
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

/// The result of a write that is applied.
fn unless_withheld<A>(answer: A, progress: &Progress) -> Result<A, Error> {
    if progress.checks.withholds_answers() { Err(Error::AnswerWithheld) } else { Ok(answer) }
}

fn failure_of_restore(error: io::Error) -> Failure {
    match error.get_ref() {
        Some(cause) if cause.is::<CannotRetain>() => Failure::Layout(cause.to_string()),
        _ => Failure::Restore(Arc::new(error)),
    }
}
