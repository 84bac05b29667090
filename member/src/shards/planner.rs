//! Computes the next table: a replica of every shard on every voter of the root group, and as many first choices on each.

use std::collections::BTreeMap;

use super::table::{Placed, Row, Table};
use crate::wire::membership::Membership;

/// The members that should have replicas, and those that are leaving, with `removed` among them.
fn wanted(table: &Table, root: &Membership, removed: Option<u64>) -> (Vec<u64>, Vec<u64>) {
    let is_leaving = |id: &u64| table.leaving.contains(id) || Some(*id) == removed;
    (
        root.voters().filter(|id| !is_leaving(id)).collect(),
        root.members.keys().copied().filter(is_leaving).collect(),
    )
}

/// True if the table has the root group's voters, and no other member.
pub(super) fn is_current(table: &Table, root: &Membership) -> bool {
    let (members, leaving) = wanted(table, root, None);
    table.members == members && table.leaving == leaving
}

/// Returns the table after this one, unless it needs no change. With `removed`, that member begins to leave.
pub(super) fn plan(table: &Table, shards: u16, root: &Membership, removed: Option<u64>) -> Option<Table> {
    let (members, leaving) = wanted(table, root, removed);
    if members.is_empty() || (&members, &leaving) == (&table.members, &table.leaving) {
        return None;
    }
    let mut rows = table.shards.clone();
    if rows.is_empty() {
        rows = (0..shards.into()).map(|shard| first_row(shard, &members)).collect();
    }
    for row in &mut rows {
        row.replicas.retain(|replica| members.contains(&replica.home));
        for &home in &members {
            if row.replicas.iter().all(|replica| replica.home != home) {
                row.replicas.push(Placed { id: row.next_id, home });
                row.next_id += 1;
            }
        }
    }
    even_out(&mut rows, &members);

    let mut urls = table.urls.clone();
    urls.retain(|home, _| {
        members.contains(home) || rows.iter().flat_map(|row| &row.initial).any(|it| it.home == *home)
    });
    members.iter().for_each(|home| _ = urls.entry(*home).or_insert_with(|| root.url_of(*home).to_owned()));
    Some(Table { version: table.version + 1, members, leaving, urls, shards: rows })
}

/// The second choices differ too, so that all survivors share the shards of a member that fails. They campaign in the order of their ids.
fn first_row(shard: usize, members: &[u64]) -> Row {
    let mut homes = members.to_vec();
    homes.rotate_left(shard % members.len());
    homes[1..].rotate_left((shard / members.len()).checked_rem(members.len() - 1).unwrap_or(0));
    let replicas: Vec<_> = homes.into_iter().zip(1..).map(|(home, id)| Placed { id, home }).collect();
    Row { next_id: replicas.len() as u64 + 1, initial: replicas.clone(), replicas }
}

/// Changes as few first choices as make their numbers differ by 1 at most. Each row has a replica on each member.
fn even_out(rows: &mut [Row], members: &[u64]) {
    let mut first_at: BTreeMap<u64, Vec<usize>> = members.iter().map(|home| (*home, Vec::new())).collect();
    rows.iter()
        .enumerate()
        .for_each(|(shard, row)| first_at.entry(row.replicas[0].home).or_default().push(shard));
    loop {
        let counts = || first_at.iter().map(|(home, shards)| (shards.len(), *home));
        let (Some((most, from)), Some((least, to))) = (counts().max(), counts().min()) else { return };
        if most <= least + 1 {
            return;
        }
        let shard = first_at.entry(from).or_default().pop().expect("it has the most");
        rows[shard].replicas.sort_by_key(|replica| replica.home != to);
        first_at.entry(to).or_default().push(shard);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn root(ids: impl IntoIterator<Item = u64>) -> Membership {
        let mut root = Membership::default();
        for id in ids {
            root.add(id, &format!("http://m{id}:1"));
            root.promote(id);
        }
        root
    }

    fn firsts(table: &Table) -> Vec<u64> {
        table.shards.iter().map(|row| row.replicas[0].home).collect()
    }

    fn assert_even(table: &Table) {
        let counts = Vec::from_iter(
            table.members.iter().map(|id| firsts(table).iter().filter(|it| *it == id).count()),
        );
        assert!(counts.iter().all(|one| counts.iter().all(|other| one.abs_diff(*other) <= 1)), "{counts:?}");
        for row in &table.shards {
            let mut homes = Vec::from_iter(row.replicas.iter().map(|replica| replica.home));
            homes.sort_unstable();
            assert_eq!(homes, table.members);
        }
    }

    #[test]
    fn a_new_member_takes_only_its_share_of_the_first_choices() {
        for (shards, members) in [(1, 1), (5, 2), (64, 3), (1_024, 5), (1_024, 63)] {
            let table = plan(&Table::default(), shards, &root(1..=members), None).expect("a first table");
            assert_even(&table);
            assert_eq!(plan(&table, shards, &root(1..=members), None), None);

            let grown = plan(&table, shards, &root(1..=members + 1), None).expect("a change");
            assert_even(&grown);
            let moved = firsts(&table).into_iter().zip(firsts(&grown)).filter(|(old, new)| old != new);
            assert!(moved.count() <= usize::from(shards) / (members as usize + 1));
        }
    }

    #[test]
    fn the_survivors_share_the_shards_of_a_member() {
        let table = plan(&Table::default(), 60, &root(1..=3), None).expect("a first table");
        let orphans = table.shards.iter().filter(|row| row.replicas[0].home == 1);
        assert_eq!(orphans.filter(|row| row.replicas[1] == Placed { id: 2, home: 2 }).count(), 10);
    }

    #[test]
    fn a_leaving_member_loses_its_replicas_and_no_id_is_used_again() {
        let table = plan(&Table::default(), 8, &root(1..=3), None).expect("a first table");
        let leaving = plan(&table, 8, &root(1..=3), Some(2)).expect("a change");
        assert_eq!((&*leaving.members, &*leaving.leaving), (&[1, 3][..], &[2][..]));
        assert_eq!(plan(&leaving, 8, &root(1..=3), None), None);

        let replaced = plan(&leaving, 8, &root([1, 3, 4]), None).expect("a change");
        assert_even(&replaced);
        assert!(replaced.leaving.is_empty() && replaced.urls.contains_key(&2));
        assert!(replaced.shards.iter().all(|row| row.replicas.contains(&Placed { id: 4, home: 4 })));
    }
}
