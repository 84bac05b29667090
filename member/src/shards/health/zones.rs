//! Whether the cluster would survive the loss of any one zone, and what in the placement prevents that.

use std::collections::BTreeSet;

use crate::Problem;
use crate::shards::table::{Row, Table};
use crate::wire::ids::MemberId;
use crate::wire::membership::Membership;

/// Returns nothing if no member has a zone.
pub(super) fn problems(table: &Table, root: &Membership) -> Vec<Problem> {
    let zones = BTreeSet::from_iter(table.zones.values());
    let mut problems = Vec::new();
    if zones.is_empty() {
        return problems;
    }
    // A member that has never reported has no replicas, and its zone is not known yet.
    for member in table.members.iter().filter(|id| !table.zones.contains_key(id) && table.count_at(**id) > 0)
    {
        problems.push(Problem::MissingZone(root.member_url(*member).to_owned()));
    }
    for &zone in &zones {
        for other in zones.iter().filter(|other| zone < **other && zone.eq_ignore_ascii_case(other)) {
            problems.push(Problem::SimilarZones(zone.clone(), String::clone(other)));
        }
        if !survives(table, zone, root.voting_members(), |_| true) {
            problems.push(Problem::ZoneHoldsRootGroup(zone.clone()));
        }
    }
    let holding = BTreeSet::from_iter(table.shards.iter().flat_map(|row| holding_zones(table, row)));
    problems.extend(holding.into_iter().map(|zone| Problem::ZoneHoldsShards(zone.clone())));
    problems
}

/// The zones without which a shard would lose its majority, once its replica move is done.
fn holding_zones<'a>(table: &'a Table, row: &'a Row) -> impl Iterator<Item = &'a String> {
    let homes = row.staying().map(|replica| replica.home);
    let zones = homes.clone().filter_map(|home| table.zones.get(&home));
    zones.filter(move |zone| !survives(table, zone, homes.clone(), |_| true))
}

/// True if the members of the root group that run would be a majority without any one zone.
pub(super) fn root_survives_each(
    table: &Table,
    root: &Membership,
    is_running: impl Fn(MemberId) -> bool,
) -> bool {
    BTreeSet::from_iter(table.zones.values())
        .into_iter()
        .all(|zone| survives(table, zone, root.voting_members(), &is_running))
}

/// True if a majority of these members runs outside the zone.
fn survives(
    table: &Table,
    zone: &String,
    members: impl Iterator<Item = MemberId> + Clone,
    is_running: impl Fn(MemberId) -> bool,
) -> bool {
    let survivors = members.clone().filter(|id| table.zones.get(id) != Some(zone) && is_running(*id));
    2 * survivors.count() > members.count()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shards::test_support::members;

    /// Each letter is the zone of a member, and `-` stands for none. Each row lists the members of a shard.
    fn problems_of(zones: &str, rows: &[[u64; 3]]) -> Vec<Problem> {
        let mut table =
            Table { members: (1..=zones.len() as u64).map(MemberId).collect(), ..Table::default() };
        for (zone, member) in zones.chars().zip(1..).filter(|(zone, _)| *zone != '-') {
            table.zones.insert(MemberId(member), zone.to_string());
        }
        for homes in rows {
            let mut row = Row::default();
            for home in homes {
                row.add(MemberId(*home));
            }
            table.shards.push(row);
        }
        problems(&table, &members(zones.len() as u64))
    }

    #[test]
    fn three_zones_and_no_zones_are_both_fine() {
        assert_eq!(problems_of("abcab", &[[1, 2, 3], [3, 4, 5]]), []);
        assert_eq!(problems_of("---", &[[1, 2, 3]]), []);
    }

    #[test]
    fn a_missing_or_mistyped_zone_is_named() {
        assert_eq!(problems_of("abc-", &[[1, 2, 4]]), [Problem::MissingZone("http://m4:1".to_owned())]);
        assert_eq!(
            problems_of("abcA", &[[1, 2, 4]]),
            [Problem::SimilarZones("A".to_owned(), "a".to_owned())]
        );
    }

    #[test]
    fn a_zone_with_half_of_a_group_is_named() {
        assert_eq!(problems_of("abca", &[[1, 2, 3]]), [Problem::ZoneHoldsRootGroup("a".to_owned())]);
        assert_eq!(problems_of("abcab", &[[1, 2, 4]]), [Problem::ZoneHoldsShards("a".to_owned())]);
    }
}
