//! Which replicas of a shard may be copied.
//!
//! The table is the one home of the fact that a replica differs. Only a [comparison](super::comparison) of the answers and an
//! [operator](super::verdicts) change it. A replica that differs
//!
//! - sends no snapshot, which its [log](crate::group::storage::log) sees to, and gives up its leadership;
//! - passes its difference on to its [copies](crate::apply::checks::Checks::inherited_difference), whenever they arrive;
//! - has no say in a comparison;
//! - gives no answer from its state, which its [applier](crate::apply::applier) sees to, and relays the calls of its member.
//!
//! Every other replica that runs and keeps up is a *source*. A shard without a source is not repaired until an operator has chosen
//! one.

use crate::apply::checks::Verdict;
use crate::rules::Rule;
use crate::shards::health::member_reports::MemberReports;
use crate::shards::table::{Placed, Row};
use crate::wire::ids::MemberId;

/// The replicas of one shard, as the table and the reports describe them.
#[derive(Clone, Copy)]
pub(crate) struct Sources<'a> {
    pub(super) shard: u16,
    pub(super) row: &'a Row,
    pub(super) reports: &'a MemberReports,
}

impl Sources<'_> {
    /// True if the replica's member is heard, and the replica has not failed.
    pub(super) fn runs(self, replica: Placed) -> bool {
        self.reports.hears(replica.home) && self.reports.failure_of(self.shard, replica).is_none()
    }

    /// True if the replica is reported to have no state yet.
    pub(super) fn is_empty(self, replica: Placed) -> bool {
        let mut empty = self.reports.of(replica.home).into_iter().flat_map(|report| &report.empty);
        empty.any(|it| it.is_of(self.shard, replica.id))
    }

    /// True if the replica is getting the state of another one, or has got it and has not agreed with all the others since. It may
    /// have any fault that its source had, so its agreement with that source shows nothing.
    pub(super) fn is_copy(self, replica: Placed) -> bool {
        let report = self.reports.of(replica.home);
        self.is_empty(replica) || report.is_some_and(|it| it.copies.binary_search(&self.shard.into()).is_ok())
    }

    /// A report may be ahead of the table.
    pub(super) fn differs(self, replica: Placed) -> bool {
        let mut reported = self.reports.of(replica.home).into_iter().flat_map(|report| &report.different);
        self.row.differs(replica.id) || reported.any(|it| it.shard == u32::from(self.shard))
    }

    /// A replica that needs a snapshot from a leader that differs can never lead, and so is no source.
    pub(super) fn keeps_up(self, replica: Placed) -> bool {
        self.reports.leader_report(self.shard).is_none_or(|leader| leader.is_ready(replica.id))
    }

    /// True if some replicas differ, and no source is left once the member `without` has lost its replica.
    pub(crate) fn lack_source(self, without: Option<MemberId>) -> bool {
        let is_source = |it: &Placed| {
            Some(it.home) != without
                && self.runs(*it)
                && !self.is_empty(*it)
                && self.keeps_up(*it)
                && !self.differs(*it)
        };
        self.row.replicas.iter().any(|it| self.differs(*it)) && !self.row.replicas.iter().any(is_source)
    }

    /// True if the replica at this member must not be given up, because it may be the only right one.
    pub(super) fn must_keep(self, member: MemberId) -> bool {
        let has_state = |it: &Placed| it.home == member && self.reports.hears(member) && !self.is_empty(*it);
        self.row.replicas.iter().any(has_state)
            && self.lack_source(Some(member))
            && Rule::LastSourceStays.holds()
    }

    /// True while the shard has a copy, and the latest answers of its other replicas have not been compared. If the source of that
    /// copy has just begun to differ, the next replica that moves away may be the last right one.
    pub(super) fn awaits_comparison(self) -> bool {
        let replicas = self.row.replicas.iter().copied();
        let originals = replicas.clone().filter(|it| !self.is_copy(*it) && !self.differs(*it));
        let reports = originals.filter_map(|it| self.reports.of(it.home));
        let latest =
            reports.filter_map(|report| report.hashes(self.shard).last()).map(|it| (it.last, it.hash));
        replicas.clone().any(|it| self.is_copy(it))
            && latest.clone().min() != latest.max()
            && Rule::RebalanceAwaitsComparison.holds()
    }

    /// Adds the copies that the verdict does not vouch for to those that differ: they may have been made from one of them.
    pub(super) fn suspect_copies(self, verdict: &mut Verdict) {
        let has_news = verdict.different.iter().any(|id| !self.row.differs(*id));
        if !has_news || !Rule::CopyIsSuspected.holds() {
            return;
        }
        for &replica in &self.row.replicas {
            let is_judged = verdict.equal.contains(&replica.id) || verdict.different.contains(&replica.id);
            if self.is_copy(replica) && !is_judged {
                verdict.different.push(replica.id);
            }
        }
    }
}
