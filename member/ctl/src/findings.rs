//! The problems that the members have found in their cluster.

use std::collections::BTreeMap;

use crate::report::Finding;
use crate::survey::Survey;

/// With one of these the cluster is not healthy. The other kinds are risks, and get a note.
const UNHEALTHY: [&str; 10] = [
    "broken_link",
    "different_replica",
    "failed_move",
    "failed_replica",
    "failed_shard",
    "hung_disk",
    "hung_state_machine",
    "no_replica_to_copy",
    "slow_member",
    "stalled_move",
];

/// These explain why a zone cannot be lost.
const OF_ZONES: [&str; 4] = ["missing_zone", "similar_zones", "zone_holds_root_group", "zone_holds_shards"];

/// Each member reports its own full disk, also in release 0.4.0.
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
        Self { survey, all: findings.map(|finding| (finding.message.as_str(), finding)).collect() }
    }

    pub(crate) fn problems(&self) -> Vec<String> {
        self.lines(|kind| UNHEALTHY.contains(&kind))
    }

    pub(crate) fn notes(&self) -> Vec<String> {
        self.lines(|kind| !UNHEALTHY.contains(&kind))
    }

    /// Returns `None` if the cluster has no zones. The error is the reason why not.
    pub(crate) fn can_lose_zone(&self) -> Option<Result<(), String>> {
        if self.survey.view.spread()?.can_lose_zone? {
            return Some(Ok(()));
        }
        let placement = self.all.values().find(|finding| OF_ZONES.contains(&finding.kind.as_str()));
        let reason =
            placement.map_or("a member is down, or a replica lags", |finding| finding.diagnosis.reason());
        Some(Err(reason.to_owned()))
    }

    fn lines(&self, is_wanted: impl Fn(&str) -> bool) -> Vec<String> {
        let wanted = self.all.values().filter(|finding| is_wanted(&finding.kind));
        wanted.map(|finding| finding.describe(self.survey.view.layout())).collect()
    }
}
