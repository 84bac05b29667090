//! Decides when bulk work may begin: the restores, the snapshots and the digests of all replicas at a member.
//!
//! Only a few jobs run at once, so their memory is bounded, and a kill loses little work. A job that has stopped reading and
//! writing may hang. It no longer counts, so that it holds up no other shard. A slow job still counts.

use std::collections::{BTreeMap, VecDeque};

use crate::limits::ELECTION_TICKS;

/// A job may hang if it has moved no byte for so many ticks.
const PATIENCE_TICKS: usize = 10 * ELECTION_TICKS;

/// The most jobs that run beside those that count. If more hang, the others wait.
const HANGING_MAX: usize = 64;

#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) struct JobId(u64);

#[derive(Clone, Copy)]
pub(crate) enum JobKind {
    /// The job saves or hashes a frozen view. It goes first, because the view keeps memory or disk space in use while it waits.
    View,
    Restore,
}

pub(crate) struct Admission<J> {
    /// The number of jobs that may move bytes at once.
    places: usize,
    views: VecDeque<J>,
    restores: VecDeque<J>,
    /// For each job that runs, the ticks since it last moved a byte.
    idle_ticks: BTreeMap<JobId, usize>,
    next_id: u64,
}

impl<J> Admission<J> {
    pub(crate) const fn new(places: usize) -> Self {
        Self {
            places,
            views: VecDeque::new(),
            restores: VecDeque::new(),
            idle_ticks: BTreeMap::new(),
            next_id: 0,
        }
    }

    /// Each replica has at most one restore, one snapshot and a few digests, which bounds the queues.
    pub(crate) fn push(&mut self, kind: JobKind, job: J) {
        match kind {
            JobKind::View => self.views.push_back(job),
            JobKind::Restore => self.restores.push_back(job),
        }
    }

    /// Returns a job that the caller must begin now.
    pub(crate) fn admit(&mut self) -> Option<(JobId, J)> {
        let counted = self.idle_ticks.values().filter(|ticks| **ticks < PATIENCE_TICKS).count();
        if counted >= self.places || self.idle_ticks.len() >= self.places + HANGING_MAX {
            return None;
        }
        let job = self.views.pop_front().or_else(|| self.restores.pop_front())?;
        let id = JobId(self.next_id);
        self.next_id += 1;
        self.idle_ticks.insert(id, 0);
        Some((id, job))
    }

    /// `has_moved` says whether a job has read or written a byte since the last tick.
    pub(crate) fn tick(&mut self, mut has_moved: impl FnMut(JobId) -> bool) {
        for (id, ticks) in &mut self.idle_ticks {
            *ticks = if has_moved(*id) { 0 } else { *ticks + 1 };
        }
    }

    pub(crate) fn finish(&mut self, id: JobId) {
        assert!(self.idle_ticks.remove(&id).is_some(), "{id:?} ends, but does not run");
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.idle_ticks.is_empty() && self.views.is_empty() && self.restores.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use std::iter;

    use super::*;

    fn with_restores(count: usize) -> Admission<usize> {
        let mut admission = Admission::new(2);
        (0..count).for_each(|job| admission.push(JobKind::Restore, job));
        admission
    }

    fn admit_all(admission: &mut Admission<usize>) -> Vec<(JobId, usize)> {
        iter::from_fn(|| admission.admit()).collect()
    }

    #[test]
    fn slow_jobs_keep_their_places_and_a_view_is_next() {
        let mut admission = with_restores(5);
        let running = admit_all(&mut admission);
        assert_eq!(running.len(), 2);
        admission.push(JobKind::View, 9);
        for tick in 0..10 * PATIENCE_TICKS {
            admission.tick(|_| tick % PATIENCE_TICKS == 0);
            assert!(admission.admit().is_none());
        }
        admission.finish(running[0].0);
        assert!(matches!(admit_all(&mut admission)[..], [(_, 9)]));
    }

    #[test]
    fn jobs_that_hang_delay_the_others_only_once() {
        let mut admission = with_restores(10);
        admit_all(&mut admission);
        (0..PATIENCE_TICKS).for_each(|_| admission.tick(|_| false));
        for _ in 0..4 {
            let running = admit_all(&mut admission);
            assert_eq!(running.len(), 2);
            running.into_iter().for_each(|(id, _)| admission.finish(id));
        }
        assert!(admission.admit().is_none() && !admission.is_idle());
    }

    #[test]
    fn the_number_of_jobs_that_hang_is_limited() {
        let mut admission = with_restores(1_000);
        let mut admitted = 0;
        for _ in 0..100 * PATIENCE_TICKS {
            admitted += admit_all(&mut admission).len();
            admission.tick(|_| false);
        }
        assert_eq!(admitted, 2 + HANGING_MAX);
    }
}
