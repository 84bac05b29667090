//! The problems that the members have found in their cluster.

use std::collections::BTreeMap;

use raftring_member::ctl::Finding;

use crate::advice;
use crate::survey::Survey;

/// These explain why a zone cannot be lost.
const OF_ZONES: [&str; 4] = ["missing_zone", "similar_zones", "zone_holds_root_group", "zone_holds_shards"];

const OF_SLOW_MEMBERS: [&str; 4] = ["hung_disk", "hung_state_machine", "lagging_member", "slow_member"];

/// Each member reports its own full disk.
const SHOWN_ELSEWHERE: &str = "full_disk";

pub(crate) struct Findings<'a> {
    survey: &'a Survey,
    /// Most findings come from several members, so they are kept by their messages.
    all: BTreeMap<&'a str, &'a Finding>,
}

impl<'a> Findings<'a> {
    pub(crate) fn of(survey: &'a Survey) -> Self {
        let reports = survey.members().into_iter().filter_map(|url| survey.find(url).ok());
        let findings =
            reports.flat_map(|(_, report)| &report.problems).filter(|it| it.kind != SHOWN_ELSEWHERE);
        let mut all = BTreeMap::from_iter(findings.map(|finding| (finding.message.as_str(), finding)));
        // A member that knows more about a problem appends that to the reason.
        let reasons = Vec::from_iter(all.values().map(|finding| finding.reason.as_str()));
        let extends = |longer: &str, reason: &str| {
            longer.strip_prefix(reason).is_some_and(|rest| rest.starts_with([',', ' ']))
        };
        all.retain(|_, finding| !reasons.iter().any(|longer| extends(longer, &finding.reason)));
        Self { survey, all }
    }

    pub(crate) fn problems(&self) -> Vec<String> {
        self.lines(Finding::is_unhealthy)
    }

    pub(crate) fn notes(&self) -> Vec<String> {
        self.lines(|finding| !finding.is_unhealthy())
    }

    /// Returns `None` if the cluster has no zones. The error is the reason why not.
    pub(crate) fn can_lose_zone(&self) -> Option<Result<(), String>> {
        if self.survey.view.spread()?.can_lose_zone? {
            return Some(Ok(()));
        }
        let placement = self.all.values().find(|finding| OF_ZONES.contains(&finding.kind.as_str()));
        let reason = placement.map_or("a member is down, or a replica lags", |finding| &finding.reason);
        Some(Err(reason.to_owned()))
    }

    /// True if the member runs, but is slow, lags or hangs.
    pub(crate) fn is_slow(&self, url: &str) -> bool {
        let names_it = |finding: &Finding| finding.reason.split([' ', ',']).any(|word| word == url);
        self.all.values().any(|finding| OF_SLOW_MEMBERS.contains(&finding.kind.as_str()) && names_it(finding))
    }

    fn lines(&self, is_wanted: impl Fn(&Finding) -> bool) -> Vec<String> {
        let wanted = self.all.values().filter(|finding| is_wanted(finding));
        wanted.map(|finding| advice::describe(finding, self.survey.view.cluster_kind())).collect()
    }
}
