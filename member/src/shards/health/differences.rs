//! Names the replicas that differ, also at members that are down, and their shards that have no source left.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::Problem;
use crate::rules::Rule;
use crate::shards::control::context::Context;
use crate::wire::ids::MemberId;
use crate::wire::report::NAMED_REPLICAS_MAX;

#[derive(Default)]
pub(crate) struct Differences {
    /// Since when each shard has had no source.
    sourceless: BTreeMap<u16, Duration>,
}

impl Differences {
    /// A shard is named after an election timeout without a source, because a new leader does not yet know which replicas keep up.
    pub(crate) fn tick(&mut self, context: &Context<'_>) -> Vec<Problem> {
        let mut problems = Vec::new();
        let mut shards = BTreeSet::new();
        for (member, differences) in by_member(context) {
            shards.extend(differences.keys().copied());
            for (shard, index) in differences.into_iter().take(NAMED_REPLICAS_MAX) {
                let url = context.root.membership.member_url(member).to_owned();
                problems.push(Problem::DifferentReplica { shard: Some(shard), url, index });
            }
        }

        let now = context.now.elapsed;
        shards.retain(|shard| context.sources(*shard).is_some_and(|sources| sources.lack_source(None)));
        let since = |shard| (shard, self.sourceless.get(&shard).copied().unwrap_or(now));
        self.sourceless = shards.into_iter().map(since).collect();
        let has_lasted =
            |since| now >= since + context.config.election_timeout || !Rule::MissingSourceMustLast.holds();
        let named = self.sourceless.iter().filter(|(_, since)| has_lasted(**since)).take(NAMED_REPLICAS_MAX);
        problems.extend(named.map(|(shard, _)| Problem::NoReplicaToCopy { shard: Some(*shard) }));
        problems
    }
}

/// The index of the first difference that was found, for each member and shard.
fn by_member(Context { table, root, reports, .. }: &Context<'_>) -> BTreeMap<MemberId, BTreeMap<u16, u64>> {
    let mut by_member = BTreeMap::<_, BTreeMap<_, _>>::new();
    for (member, report) in reports.iter().filter(|(_, report)| !report.different.is_empty()) {
        by_member.insert(member, report.different.iter().map(|it| (it.shard as u16, it.index)).collect());
    }
    for (row, shard) in table.shards.iter().zip(0..).filter(|(row, _)| !row.different.is_empty()) {
        for replica in row.replicas.iter().filter(|it| root.membership.has_member(it.home)) {
            if let Some(index) = row.difference(replica.id) {
                by_member.entry(replica.home).or_default().insert(shard, index);
            }
        }
    }
    by_member
}
