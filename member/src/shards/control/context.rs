//! What the parts of the coordinator read at a tick, and what an edit of the table returns.

use std::sync::Arc;
use std::time::Duration;

use super::sources::Sources;
use crate::group::status::view::View;
use crate::group::time::Now;
use crate::shards::health::cluster_clock::ClusterClock;
use crate::shards::health::member_reports::MemberReports;
use crate::shards::registry::ReplicaRegistry;
use crate::shards::table::Table;
use crate::wire::ids::MemberId;
use crate::{Config, Refusal};

#[derive(Clone, Copy)]
pub(crate) struct Context<'a> {
    pub(crate) config: &'a Config,
    /// The id of this member.
    pub(crate) own_id: MemberId,
    pub(crate) table: &'a Table,
    /// This member's view of the root group.
    pub(crate) root: &'a View,
    pub(crate) registry: &'a ReplicaRegistry,
    pub(crate) reports: &'a Arc<MemberReports>,
    pub(crate) now: Now,
    pub(crate) clock: &'a ClusterClock,
}

impl<'a> Context<'a> {
    /// Returns `None` until the first table has placed the shards.
    pub(crate) fn sources(&self, shard: u16) -> Option<Sources<'a>> {
        Some(Sources { shard, row: self.table.row(shard)?, reports: self.reports })
    }

    /// Fails if a member of 0.5.0 or earlier reports, beside which a repair could destroy a shard. A member usually drops such
    /// reports, but only once the hello of their sender has arrived.
    pub(super) fn check_releases(&self) -> Result<(), Refusal> {
        match self.reports.iter().find(|(_, report)| !report.follows_verdicts) {
            Some((member, _)) => Err(Refusal::Outdated(self.root.membership.member_url(member).to_owned())),
            None => Ok(()),
        }
    }
}

/// What an edit needs next, given the current table.
pub(super) enum Step {
    Done,
    Refused(Refusal),
    /// The edit has had no effect so far, and is retried. The caller gets this refusal at its deadline.
    RetryLater(Refusal),
    Propose(Box<Table>),
    /// The root group must remove the member with this id. The removal may take effect at any later time.
    Remove(MemberId),
    /// The edit has begun, and its caller waits for the result. A value is the new deadline of the call.
    Underway(Option<Duration>),
}

impl Step {
    /// Refuses the edit now if its cause is certain, and otherwise at its deadline.
    pub(super) const fn refuse_if(is_certain: bool, refusal: Refusal) -> Self {
        if is_certain { Self::Refused(refusal) } else { Self::RetryLater(refusal) }
    }

    /// Proposes the next version of the table, with this change.
    pub(super) fn propose(table: &Table, change: impl FnOnce(&mut Table)) -> Self {
        Self::Propose(Box::new(table.changed(change)))
    }
}
