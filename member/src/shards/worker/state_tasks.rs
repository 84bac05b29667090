//! How the state machine of a shard is opened, and how its work is kept in order on a pool of threads.

use std::sync::Arc;
use std::{io, mem};

use super::traffic::Resumed;
use crate::apply::applier::Applier;
use crate::apply::work::Work;
use crate::disk::Dir;
use crate::shards::storage::names::STATE;
use crate::shards::storage::own_log::UnopenedReplica;
use crate::{Failure, Sharded};

/// Opens a state machine with `new_state`, which gets the directory for its files, and replays the committed entries into it.
pub(crate) fn open_state<S: Sharded, D: Dir>(
    replica: UnopenedReplica<D>,
    new_state: impl FnOnce(&D) -> io::Result<S>,
    app_version: u16,
    logger: slog::Logger,
) -> Result<(Box<Resumed>, WorkQueue<S>), Failure> {
    if !replica.dir.has(STATE)? {
        replica.dir.create_child(STATE)?;
        replica.dir.sync()?;
    }
    let state = new_state(&replica.dir.child(STATE)).map_err(|error| Failure::Open(Arc::new(error)))?;
    let (log, applier) = replica.resume(state, app_version, logger.clone())?;
    let resumed = Resumed { log, progress: Arc::clone(&applier.progress), logger };
    Ok((Box::new(resumed), WorkQueue { phase: Phase::Idle(Box::new(applier)), work: Vec::new() }))
}

/// The work that waits for one state machine. The applier is lent to one task at a time, so the work stays in order.
pub(crate) struct WorkQueue<S: Sharded> {
    phase: Phase<S>,
    work: Vec<Work<S>>,
}

enum Phase<S: Sharded> {
    /// No work waits.
    Idle(Box<Applier<S>>),
    /// A task has the applier.
    Busy,
    /// The state machine has failed or was dropped.
    Ended,
}

impl<S: Sharded> WorkQueue<S> {
    /// Returns the applier if the caller must start a task with it. Work for a state machine that has ended is dropped.
    pub(crate) fn push(&mut self, mut work: Vec<Work<S>>) -> Option<Box<Applier<S>>> {
        if matches!(self.phase, Phase::Ended) {
            return None;
        }
        if self.work.is_empty() {
            self.work = work;
        } else {
            self.work.append(&mut work);
        }
        match mem::replace(&mut self.phase, Phase::Busy) {
            Phase::Idle(applier) => Some(applier),
            _ => None,
        }
    }

    /// True if the waiting work restores a snapshot, and so is bulk work.
    pub(crate) fn has_restore(&self) -> bool {
        self.work.iter().any(|work| matches!(work, Work::Restore(_)))
    }

    #[cfg(all(test, feature = "simulator"))]
    pub(crate) fn has_read(&self) -> bool {
        self.work.iter().any(|work| matches!(work, Work::Read(_)))
    }

    /// The work for the present task. Later work gets another task, so that a busy shard starves no other.
    pub(crate) fn take_work(&mut self) -> Vec<Work<S>> {
        assert!(matches!(self.phase, Phase::Busy), "work is taken without the applier");
        mem::take(&mut self.work)
    }

    /// Ends a task. Returns the applier again if more work waits, so that the caller must start another task.
    pub(crate) fn finish_task(&mut self, applier: Box<Applier<S>>) -> Option<Box<Applier<S>>> {
        assert!(matches!(self.phase, Phase::Busy), "two tasks have the applier");
        if !self.work.is_empty() {
            return Some(applier);
        }
        self.phase = Phase::Idle(applier);
        None
    }

    /// Takes no more work, and returns the old queue. The caller drops that outside any lock, because it runs the application's code.
    pub(crate) const fn end(&mut self) -> Self {
        mem::replace(self, Self { phase: Phase::Ended, work: Vec::new() })
    }

    #[cfg(test)]
    pub(crate) fn idle_applier(&mut self) -> Option<&mut Applier<S>> {
        if let Phase::Idle(applier) = &mut self.phase { Some(applier) } else { None }
    }
}
