//! A backup is a read that waits for the next snapshot.

use std::io::{self, Read};
use std::sync::Arc;

use crate::apply::progress::Progress;
use crate::pending::Reply;
use crate::snapshot::checkpoint::Checkpoint;
use crate::wire::hello::Identity;
use crate::{Backup, Refusal};

/// What the caller wants of a backup.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Wanted {
    Bytes,
    /// The caller only wants the replica to take a snapshot, which one that differs may do too.
    Snapshot,
}

struct Request {
    reply: Reply<Backup>,
    wanted: Wanted,
    /// The state machine must apply the entries up to this one before it can save the snapshot.
    index: u64,
}

#[derive(Default)]
pub(crate) struct Backups {
    /// The backups whose read index is confirmed. They share the next snapshot.
    waiting: Vec<Request>,
    /// The backups whose snapshot is being taken.
    begun: Vec<Request>,
}

/// The snapshot file of a backup. Its reader may take hours, in which a check can find that the replica differs.
struct GuardedFile {
    file: Box<dyn Read + Send>,
    progress: Arc<Progress>,
}

impl Read for GuardedFile {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.progress.checks.withholds_answers() {
            return Err(io::Error::other(Refusal::DifferentReplica));
        }
        self.file.read(buffer)
    }
}

impl Backups {
    pub(crate) const fn is_empty(&self) -> bool {
        self.waiting.is_empty() && self.begun.is_empty()
    }

    pub(crate) const fn is_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    pub(crate) fn add(&mut self, reply: Reply<Backup>, wanted: Wanted, index: u64) {
        self.waiting.push(Request { reply, wanted, index });
    }

    /// Assigns the waiting backups to a snapshot that has just been requested.
    pub(crate) fn begin(&mut self) {
        assert!(self.begun.is_empty(), "a snapshot is requested while backups wait for an earlier one");
        self.begun.append(&mut self.waiting);
    }

    /// Fails the backups whose snapshot has failed.
    pub(crate) fn refuse(&mut self, cause: &str) {
        for Request { reply, .. } in self.begun.drain(..) {
            reply.send(Err(Refusal::Snapshot(cause.to_owned()).into()));
        }
    }

    /// Fails the backups that need an entry after `applied`. Another backup may only wait for a `save` that is slow to begin.
    pub(crate) fn refuse_after(&mut self, applied: u64) {
        for requests in [&mut self.waiting, &mut self.begun] {
            for Request { reply, .. } in requests.extract_if(.., |request| request.index > applied) {
                reply.send(Err(Refusal::Behind.into()));
            }
        }
    }

    /// Fails the backups whose bytes are wanted, if the replica differs.
    pub(crate) fn refuse_if_withheld(&mut self, progress: &Progress) {
        if !progress.checks.withholds_answers() {
            return;
        }
        for requests in [&mut self.waiting, &mut self.begun] {
            for Request { reply, .. } in requests.extract_if(.., |request| request.wanted == Wanted::Bytes) {
                reply.send(Err(Refusal::DifferentReplica.into()));
            }
        }
    }

    /// Lets the backups whose snapshot was discarded wait for the next snapshot.
    pub(crate) fn retry(&mut self) {
        self.waiting.append(&mut self.begun);
    }

    /// Answers the backups of this checkpoint. Each opens the file now, before a later checkpoint can remove it.
    pub(crate) fn answer(
        &mut self,
        identity: &Identity,
        checkpoint: &Checkpoint,
        progress: &Arc<Progress>,
        mut open: impl FnMut() -> io::Result<Box<dyn Read + Send>>,
    ) {
        self.refuse_if_withheld(progress);
        let guard = |file| Box::new(GuardedFile { file, progress: Arc::clone(progress) });
        for Request { reply, .. } in self.begun.drain(..) {
            let file = open().map_err(|error| Refusal::Snapshot(error.to_string()).into());
            reply.send(file.map(|file| Backup::new(identity, checkpoint, guard(file))));
        }
    }
}
