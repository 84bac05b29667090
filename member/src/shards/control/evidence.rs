//! Decides from the reports of all members whether a member is lost. One member's silence is no evidence of that.
//!
//! The monitors are this member and the members that it hears, and they must be a majority. A single monitor that hears a member
//! outweighs all other monitors. So does an operator who has reached that member.

use super::context::Context;
use crate::Refusal;
use crate::rules::Rule;
use crate::wire::ids::MemberId;
use crate::wire::report::MemberReport;

/// How a refusal names the operator as a monitor.
const OPERATOR: &str = "raftring-ctl";

/// What is known about one member, the subject.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Liveness {
    /// This member has a recent report from the subject.
    Heard,
    /// This member has no recent report from the subject, but the monitor with this id hears the subject.
    HeardBy(MemberId),
    ReachedByOperator,
    /// No monitor hears the subject, but some have not listened for long enough.
    Undecided,
    /// No monitor has heard the subject for a long time. The subject may be dead, or may serve behind a partition.
    Silent,
    /// The subject's host has refused the connections of every monitor for a long time, so the process is gone.
    Stopped,
    /// The subject is no longer in the root group, and can never take part again.
    Removed,
}

/// The result of an operator's own attempt to reach all members, just before a call.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct OperatorProbe {
    /// The URLs of the members that have not responded. All other members count as reached.
    pub(crate) unreached: Vec<String>,
}

pub(super) struct Evidence<'a> {
    context: &'a Context<'a>,
    probe: Option<&'a OperatorProbe>,
}

impl Liveness {
    pub(super) const fn is_lost(self) -> bool {
        matches!(self, Self::Stopped | Self::Removed)
    }
}

impl<'a> Evidence<'a> {
    /// Fails if the monitors are too few, or if one is outdated.
    pub(super) fn gather(
        context: &'a Context<'a>,
        probe: Option<&'a OperatorProbe>,
    ) -> Result<Self, Refusal> {
        let Context { root, reports, .. } = context;
        context.check_releases()?;
        let voters = root.membership.voting_members();
        let monitors = voters.clone().filter(|id| reports.hears(*id)).count();
        if 2 * monitors <= voters.count() && Rule::MonitorsAreMajority.holds() {
            return Err(Refusal::TooFewWitnesses);
        }
        Ok(Self { context, probe })
    }

    pub(super) fn liveness(&self, member: MemberId) -> Liveness {
        let Context { root, reports, .. } = self.context;
        let Some(info) = root.membership.member(member) else { return Liveness::Removed };
        if reports.hears(member) {
            return Liveness::Heard;
        }
        let mut testimony = Vec::new();
        for (monitor, report) in self.monitors() {
            match report.outage_of(member) {
                Some(unheard) => testimony.push(unheard),
                None => return Liveness::HeardBy(monitor),
            }
        }
        let has_reached = |probe: &OperatorProbe| !probe.unreached.iter().any(|url| info.has_url(url));
        if self.probe.is_some_and(has_reached) && Rule::OperatorIsMonitor.holds() {
            Liveness::ReachedByOperator
        } else if !testimony.iter().all(|it| it.is_silent) {
            Liveness::Undecided
        } else if testimony.iter().all(|it| it.is_stopped) || !Rule::SilenceIsNoLoss.holds() {
            Liveness::Stopped
        } else {
            Liveness::Silent
        }
    }

    /// True if the operator has reached this member. That is newer than any report, so waiting would not change it.
    pub(super) fn has_operator_reached(&self, member: MemberId) -> bool {
        let url = self.context.root.membership.member(member).map(|info| &info.url);
        self.probe.zip(url).is_some_and(|(probe, url)| !probe.unreached.contains(url))
    }

    /// If a monitor reaches the member, returns the URL of the member and the name of that monitor.
    pub(super) fn sighting(&self, member: MemberId) -> Option<(String, String)> {
        let url = |id| self.context.root.membership.member_url(id).to_owned();
        let monitor = match self.liveness(member) {
            Liveness::Heard => url(self.context.own_id),
            Liveness::HeardBy(monitor) => url(monitor),
            Liveness::ReachedByOperator => OPERATOR.to_owned(),
            _ => return None,
        };
        Some((url(member), monitor))
    }

    fn monitors(&self) -> impl Iterator<Item = (MemberId, &'a MemberReport)> {
        let own = self.context.own_id;
        let all = self.context.reports.iter();
        all.filter(move |(id, _)| *id == own || Rule::AllMonitorsAreAsked.holds())
    }
}
