//! Records the metrics of a member. Without [`Member::metrics`] it does nothing, and reads no clock.

#![cfg_attr(
    not(feature = "io"),
    allow(
        unused_variables,
        clippy::needless_pass_by_ref_mut,
        reason = "there are no metrics without a transport"
    )
)]

use std::time::Instant;

use super::Member;
#[cfg(feature = "io")]
use crate::metrics::{MemberMetrics, MemberState};

#[derive(Debug, Default)]
pub(super) struct Meter {
    #[cfg(feature = "io")]
    metrics: Option<MemberMetrics>,
}

impl Meter {
    pub(super) fn of<M: Member + ?Sized>(member: &M) -> Self {
        Self {
            #[cfg(feature = "io")]
            metrics: member.metrics().cloned(),
        }
    }

    /// For one of many members that return the same metrics.
    pub(super) fn of_group<M: Member>(member: &M) -> Self {
        Self {
            #[cfg(feature = "io")]
            metrics: member.metrics().map(MemberMetrics::for_group),
        }
    }

    pub(super) const fn is_on(&self) -> bool {
        #[cfg(feature = "io")]
        return self.metrics.is_some();
        #[cfg(not(feature = "io"))]
        false
    }

    /// The start time of an fsync or a round.
    pub(super) fn now(&self) -> Option<Instant> {
        self.is_on().then(Instant::now)
    }

    pub(super) fn sync_ended(&self, began: Option<Instant>) {
        #[cfg(feature = "io")]
        if let (Some(metrics), Some(began)) = (&self.metrics, began) {
            metrics.observe_sync(began.elapsed());
        }
    }

    pub(super) fn round_ended(&self, began: Option<Instant>) {
        #[cfg(feature = "io")]
        if let (Some(metrics), Some(began)) = (&self.metrics, began) {
            metrics.observe_round(began.elapsed());
        }
    }

    pub(super) fn report<M: Member + ?Sized>(&self, member: &mut M) {
        #[cfg(feature = "io")]
        if let Some(metrics) = &self.metrics {
            let applied_index = member.applied_index();
            let raft = &member.node().raft;
            metrics.report(MemberState {
                term: raft.term,
                has_leader: raft.leader_id != ::raft::INVALID_ID,
                is_leader: raft.state == ::raft::StateRole::Leader,
                commit_index: raft.raft_log.committed,
                applied_index: applied_index.unwrap_or(raft.raft_log.applied),
            });
        }
    }

    pub(super) fn count_tick(&self) {
        #[cfg(feature = "io")]
        self.metrics.iter().for_each(MemberMetrics::count_tick);
    }

    pub(super) fn clear(&self) {
        #[cfg(feature = "io")]
        self.metrics.iter().for_each(MemberMetrics::clear);
    }
}
