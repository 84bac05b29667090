//! Chooses the preferred leader of each shard, which is the first replica in its row.
//!
//! That replica has the highest leader priority in its row. Members of the same priority get equally many shards.

use std::cmp::Reverse;
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::mem;

use crate::shards::health::member_reports::MemberReports;
use crate::shards::table::{Row, Table};
use crate::wire::ids::MemberId;

/// For each member, the shards whose preferred leader it is.
type Preferences = BTreeMap<MemberId, Vec<usize>>;

/// A shard and its new preferred leader.
struct Reassignment {
    shard: usize,
    to: MemberId,
}

/// The priorities that the table should have. A silent member keeps its last priority, so that its restart reorders no row.
pub(super) fn priorities(table: &Table, reports: &MemberReports) -> BTreeMap<MemberId, u32> {
    let priority = |member| match reports.of(member) {
        Some(report) => report.leader_priority,
        None => table.leader_priority(member).into(),
    };
    let all = table.members.iter().map(|member| (*member, priority(*member)));
    all.filter(|(_, priority)| *priority > 0).collect()
}

/// Sorts each row by priority, and evens out the preferred leaders among these members. No row may have a joining replica.
pub(super) fn choose(table: &mut Table, members: &[MemberId]) {
    let mut rows = mem::take(&mut table.shards);
    for row in &mut rows {
        row.replicas.sort_by_key(|replica| Reverse(table.leader_priority(replica.home)));
    }
    for priority in BTreeSet::from_iter(members.iter().map(|member| table.leader_priority(*member))) {
        let equals = members.iter().copied().filter(|member| table.leader_priority(*member) == priority);
        even_out(&mut rows, &Vec::from_iter(equals));
    }
    table.shards = rows;
}

/// Reorders replicas until none of these members could pass a preference on to one of them that has at least two fewer.
fn even_out(rows: &mut [Row], members: &[MemberId]) {
    let mut preferences: Preferences = members.iter().map(|member| (*member, Vec::new())).collect();
    for (shard, row) in rows.iter().enumerate() {
        if let Some(shards) = preferences.get_mut(&row.replicas[0].home) {
            shards.push(shard);
        }
    }
    while let Some(chain) = next_chain(rows, &preferences) {
        for Reassignment { shard, to } in chain {
            let from = rows[shard].replicas[0].home;
            preferences.entry(from).or_default().retain(|other| *other != shard);
            preferences.entry(to).or_default().push(shard);
            // The sort is stable, so the other replicas keep their order.
            rows[shard].replicas.sort_by_key(|replica| replica.home != to);
        }
    }
}

/// Finds a chain that takes a preference from a member that has too many. The member with the most is tried first.
fn next_chain(rows: &[Row], preferences: &Preferences) -> Option<Vec<Reassignment>> {
    let mut counts = Vec::from_iter(preferences.iter().map(|(member, shards)| (shards.len(), *member)));
    counts.sort_unstable_by_key(|count| Reverse(*count));
    let least = counts.last().map_or(0, |(count, _)| *count);
    let mut givers = counts.into_iter().take_while(|(count, _)| *count >= least + 2);
    givers.find_map(|(_, from)| chain_from(from, rows, preferences))
}

/// Searches breadth-first for the shortest chain that takes a preference from this member to one that has at least two fewer.
///
/// A preference can only go to a member that has a replica of the shard. So members in between may each get one
/// shard and give another.
fn chain_from(from: MemberId, rows: &[Row], preferences: &Preferences) -> Option<Vec<Reassignment>> {
    // Each member that was reached, with the shard that it would get.
    let mut reached = BTreeMap::new();
    let mut queue = VecDeque::from([from]);
    while let Some(giver) = queue.pop_front() {
        for &shard in &preferences[&giver] {
            for member in rows[shard].replicas.iter().map(|replica| replica.home) {
                if member != from
                    && preferences.contains_key(&member)
                    && let Entry::Vacant(entry) = reached.entry(member)
                {
                    entry.insert(shard);
                    queue.push_back(member);
                }
            }
        }
        let (count, mut to) = reached.keys().map(|member| (preferences[member].len(), *member)).min()?;
        if count + 2 <= preferences[&from].len() {
            let mut chain = Vec::new();
            while let Some(&shard) = reached.get(&to) {
                chain.push(Reassignment { shard, to });
                to = rows[shard].replicas[0].home;
            }
            return Some(chain);
        }
    }
    None
}
