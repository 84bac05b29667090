//! Gives each member as many first choices for the leadership.

use std::cmp::Reverse;
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, VecDeque};

use crate::shards::table::Row;

/// The shards that prefer each member.
type Firsts = BTreeMap<u64, Vec<usize>>;

/// Changes first choices until no member could pass one on to a member that has two fewer.
pub(super) fn even_out(rows: &mut [Row], members: &[u64]) {
    let mut firsts: Firsts = members.iter().map(|member| (*member, Vec::new())).collect();
    for (shard, row) in rows.iter().enumerate() {
        firsts.entry(row.replicas[0].home).and_modify(|shards| shards.push(shard));
    }
    loop {
        let mut counts = Vec::from_iter(firsts.iter().map(|(member, shards)| (shards.len(), *member)));
        counts.sort_unstable_by_key(|count| Reverse(*count));
        let least = counts.last().map_or(0, |(count, _)| *count);
        let mut givers = counts.into_iter().take_while(|(count, _)| *count >= least + 2);
        let Some(chain) = givers.find_map(|(_, from)| chain_from(from, rows, &firsts)) else { return };
        for (shard, to) in chain {
            firsts.entry(rows[shard].replicas[0].home).or_default().retain(|other| *other != shard);
            firsts.entry(to).or_default().push(shard);
            rows[shard].replicas.sort_by_key(|replica| replica.home != to);
        }
    }
}

/// The shortest chain of shards, each with its new first choice, that takes one from this member to one that has two fewer.
fn chain_from(from: u64, rows: &[Row], firsts: &Firsts) -> Option<Vec<(usize, u64)>> {
    // Each member that was reached, with the shard that it would get.
    let (mut reached, mut queue) = (BTreeMap::new(), VecDeque::from([from]));
    while let Some(giver) = queue.pop_front() {
        let others =
            firsts[&giver].iter().flat_map(|shard| rows[*shard].replicas.iter().map(|it| (it.home, *shard)));
        for (member, shard) in others.filter(|(member, _)| *member != from && firsts.contains_key(member)) {
            if let Entry::Vacant(entry) = reached.entry(member) {
                entry.insert(shard);
                queue.push_back(member);
            }
        }
        let (count, last) = reached.keys().map(|member| (firsts[member].len(), *member)).min()?;
        if count + 2 <= firsts[&from].len() {
            let step = |to| Some((*reached.get(&to)?, to));
            return Some(
                std::iter::successors(step(last), |(shard, _)| step(rows[*shard].replicas[0].home)).collect(),
            );
        }
    }
    None
}
