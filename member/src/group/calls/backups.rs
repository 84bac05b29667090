//! A backup is a read that waits for the next snapshot.

use std::io::{self, Read};

use crate::pending::Reply;
use crate::snapshot::checkpoint::Checkpoint;
use crate::wire::hello::Identity;
use crate::{Backup, Refusal};

struct Request {
    reply: Reply<Backup>,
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

impl Backups {
    pub(crate) const fn is_empty(&self) -> bool {
        self.waiting.is_empty() && self.begun.is_empty()
    }

    pub(crate) const fn is_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    pub(crate) fn add(&mut self, reply: Reply<Backup>, index: u64) {
        self.waiting.push(Request { reply, index });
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

    /// Lets the backups whose snapshot was discarded wait for the next snapshot.
    pub(crate) fn retry(&mut self) {
        self.waiting.append(&mut self.begun);
    }

    /// Answers the backups of this checkpoint. Each opens the file now, before a later checkpoint can remove it.
    pub(crate) fn answer(
        &mut self,
        identity: &Identity,
        checkpoint: &Checkpoint,
        mut open: impl FnMut() -> io::Result<Box<dyn Read + Send>>,
    ) {
        for Request { reply, .. } in self.begun.drain(..) {
            let file = open().map_err(|error| Refusal::Snapshot(error.to_string()).into());
            reply.send(file.map(|file| Backup::new(identity, checkpoint, file)));
        }
    }
}
