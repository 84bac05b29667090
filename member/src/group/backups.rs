//! A backup is a read that waits for the next snapshot.

use std::mem;

use super::node::Node;
use super::warnings::Warning;
use crate::disk::reserve;
use crate::pending::Reply;
use crate::snapshot::checkpoint::Checkpoint;
use crate::{Backup, Refusal, StateMachine};

#[derive(Default)]
pub(super) struct Backups {
    /// Their reads are confirmed. They share the next snapshot.
    pub(super) waiting: Vec<Reply<Backup>>,
    /// Their snapshot is being taken.
    begun: Vec<Reply<Backup>>,
}

impl Backups {
    pub(super) const fn is_empty(&self) -> bool {
        self.waiting.is_empty() && self.begun.is_empty()
    }

    /// A checkpoint is requested.
    pub(super) fn begin(&mut self) {
        self.begun.append(&mut self.waiting);
    }

    pub(super) fn refuse(&mut self, cause: &str) {
        self.begun.drain(..).for_each(|reply| reply.send(Err(Refusal::Snapshot(cause.to_owned()).into())));
    }

    /// The snapshot was discarded, and the next one will do.
    pub(super) fn retry(&mut self) {
        self.waiting.append(&mut self.begun);
    }
}

impl<S: StateMachine> Node<S> {
    pub(super) fn tick_backups(&mut self) {
        if self.store.cancel_backups(reserve(self.log_bytes, self.volume_bytes)) {
            self.warnings.log(Warning::BackupIsCancelled, self.now, || {
                "a backup is cancelled, because writes need its space: make room on the disk".to_owned()
            });
        }
    }

    /// Opens the file before a later checkpoint can remove it.
    pub(super) fn answer_backups(&mut self, checkpoint: &Checkpoint) {
        for reply in mem::take(&mut self.backups.begun) {
            let backup = match self.store.open_snapshot(checkpoint.snapshot.index) {
                Ok(file) => Ok(Backup::new(&self.identity.name, checkpoint, file)),
                Err(error) => Err(Refusal::Snapshot(error.to_string()).into()),
            };
            reply.send(backup);
        }
    }
}
