//! Runs the planner against shards that do at once what the table says.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use super::hosts::tie_breaker;
use super::spread::INCOMING_MAX;
use super::*;
use crate::Config;
use crate::rules::{Rule, SWITCHED_OFF};
use crate::shards::health::member_reports::LastReports;
use crate::shards::table::{Joining, Placed};
use crate::wire::ids::ReplicaId;
use crate::wire::report::{AnswerHash, DifferentReplica, LeaderReport, MemberReport};

const SHARD_BYTES: u64 = 1 << 20;

struct Cluster {
    config: Config,
    table: Table,
    root: Membership,
    /// The members that run, each with its report without shards.
    running: BTreeMap<u64, MemberReport>,
    overdue: Vec<u64>,
    stalled: StalledMoves,
    last: Plan,
}

impl Cluster {
    /// With 0 zones, the members have no zone.
    fn new(shards: u16, replicas: u8, members: u64, zones: u64) -> Self {
        let mut cluster = Self {
            config: Config { shards, replicas, ..Config::new("a", "", [""]) },
            table: Table::default(),
            root: Membership::default(),
            running: BTreeMap::new(),
            overdue: Vec::new(),
            stalled: StalledMoves::default(),
            last: Plan::default(),
        };
        for id in 1..=members {
            cluster.add(id, zones);
        }
        assert_eq!(cluster.settle(), 0, "the first table is final");
        cluster
    }

    fn add(&mut self, id: u64, zones: u64) {
        self.root.add(id, &format!("http://m{id}:1"));
        self.root.promote(id);
        let zone = id.checked_rem(zones).map(|zone| format!("zone-{zone}"));
        self.running.insert(id, MemberReport { zone, room: u64::MAX, ..MemberReport::default() });
    }

    /// Returns false if the table stays.
    fn step(&mut self) -> bool {
        let mut reports = self.running.clone();
        for (row, shard) in self.table.shards.iter().zip(0..) {
            let ready =
                Vec::from_iter(row.replicas.iter().filter(|it| self.running.contains_key(&it.home.0)));
            let ids = |replicas: &[Placed]| Vec::from_iter(replicas.iter().map(|it| it.id.0));
            if 2 * ready.len() > row.replicas.len() {
                let leader = LeaderReport {
                    shard,
                    voters: ids(&row.replicas),
                    ready: ready.iter().map(|it| it.id.0).collect(),
                    removed: ids(&row.retired),
                    is_settled: true,
                    bytes: SHARD_BYTES,
                    ..LeaderReport::default()
                };
                reports.entry(ready[0].home.0).or_default().led.push(leader);
            }
        }
        let reports: LastReports =
            reports.into_iter().map(|(id, it)| (MemberId(id), (Duration::ZERO, Arc::new(it)))).collect();
        let reports = &MemberReports::new(&self.config, &reports, Duration::ZERO);
        let Config { shards, replicas, .. } = self.config;
        let root = &self.root;
        let overdue = &Vec::from_iter(self.overdue.iter().copied().map(MemberId));
        let situation = Situation {
            impaired: &BTreeSet::new(),
            failing: &BTreeSet::new(),
            shards,
            replicas,
            root,
            reports,
            silent: overdue,
            overdue,
            stalled: &self.stalled,
            time: 1,
        };
        self.last = plan(&self.table, &situation);
        let Some(next) = self.last.next.take() else { return false };
        let joining =
            next.shards.iter().filter(|row| row.joining.is_some()).filter_map(|row| row.replicas.last());
        assert!(counts(joining).into_values().all(|count| count <= INCOMING_MAX));
        for row in &next.shards {
            assert_eq!(BTreeSet::from_iter(row.listed().map(|it| it.home)).len(), row.listed().count());
        }
        let write = next.clone().into_write(&self.table);
        assert!(self.table.after_write(&write).as_ref() == Some(&next) && next.after_write(&write).is_none());
        self.table = next;
        true
    }

    /// Returns how many replicas it has created, beside those of the first table.
    fn settle(&mut self) -> usize {
        let created = |table: &Table| {
            table.shards.iter().map(|row| row.next_id.0 as usize - row.initial.len() - 1).sum::<usize>()
        };
        let before = created(&self.table);
        assert!((0..10_000).any(|_| !self.step()), "it does not converge");
        created(&self.table) - before
    }

    fn loads(&self) -> BTreeMap<u64, usize> {
        counts(self.table.shards.iter().flat_map(|row| &row.replicas))
    }

    /// The difference between the members with the most and the fewest of these replicas.
    fn range<'a>(&self, replicas: impl Iterator<Item = &'a Placed>) -> usize {
        let counts = counts(replicas);
        let counts = Vec::from_iter(self.running.keys().map(|id| counts.get(id).copied().unwrap_or(0)));
        counts.iter().max().unwrap_or(&0) - counts.iter().min().unwrap_or(&0)
    }

    #[track_caller]
    fn assert_even(&self, tolerance: usize) {
        let wanted = if self.config.is_spread() { self.config.replicas.into() } else { usize::MAX };
        let is_whole = |row: &Row| row.replicas.len() == wanted.min(self.running.len()) && !row.is_moving();
        assert!(self.table.shards.iter().all(is_whole) && self.last.moves_left == 0);
        assert!(self.loads().keys().all(|id| self.running.contains_key(id)));
        assert!(
            self.range(self.table.shards.iter().flat_map(|row| &row.replicas)) <= tolerance,
            "{:?}",
            self.loads()
        );
        assert!(self.range(self.table.shards.iter().map(|row| &row.replicas[0])) <= 2);
    }

    fn most_in_a_zone(&self) -> usize {
        let in_row = |row: &Row| {
            let zones = Vec::from_iter(row.replicas.iter().map(|it| &self.table.zones[&it.home]));
            zones.iter().map(|zone| zones.iter().filter(|other| *other == zone).count()).max()
        };
        self.table.shards.iter().filter_map(in_row).max().unwrap_or(0)
    }

    fn kill(&mut self, id: u64) {
        self.running.remove(&id);
        self.overdue.push(id);
    }
}

fn counts<'a>(replicas: impl Iterator<Item = &'a Placed>) -> BTreeMap<u64, usize> {
    let mut counts = BTreeMap::new();
    for replica in replicas {
        *counts.entry(replica.home.0).or_default() += 1;
    }
    counts
}

/// Shards, replicas and members: the largest, and seeded ones.
fn sizes() -> impl Iterator<Item = (u16, u8, u64)> {
    let seeded = (0..40).map(|seed| {
        let draw = |what, end| tie_breaker(seed, MemberId(what)) % end;
        (1 + draw(1, 100) as u16, [3, 3, 5, 7][draw(2, 4) as usize], 3 + u64::from(draw(3, 12)))
    });
    [(1, 3, 3), (64, 3, 3), (1_024, 3, 61)].into_iter().chain(seeded)
}

#[test]
fn the_members_with_the_highest_priority_share_the_leaders_and_no_replica_moves() {
    for replicas in [0, 3] {
        let mut cluster = Cluster::new(64, replicas, 6, 3);
        let leaders = |cluster: &Cluster| counts(cluster.table.shards.iter().map(|row| &row.replicas[0]));
        for id in [1, 2, 4, 5] {
            cluster.running.get_mut(&id).expect("it runs").leader_priority = 1;
        }
        assert_eq!(cluster.settle(), 0);
        assert_eq!(leaders(&cluster), [(1, 16), (2, 16), (4, 16), (5, 16)].into());

        let table = cluster.table.clone();
        let report = cluster.running.remove(&1).expect("it runs");
        cluster.settle();
        assert!(cluster.table == table, "a silent member loses its priority");

        cluster.running.insert(1, report);
        for report in cluster.running.values_mut() {
            report.leader_priority = 0;
        }
        assert_eq!(cluster.settle(), 0);
        cluster.assert_even(1);
    }
}

#[test]
#[ignore = "long"]
fn members_that_join_leave_and_die_move_little_more_than_their_share() {
    for (shards, replicas, members) in sizes() {
        println!("{shards} shards with {replicas} replicas on {members} members");
        let mut cluster = Cluster::new(shards, replicas, members, 0);
        cluster.assert_even(1);
        let assert_moves = |cluster: &mut Cluster, least: &dyn Fn(&Cluster) -> usize| {
            let moves = cluster.settle();
            let least = least(cluster);
            assert!(moves <= least + least / 4 + 2, "{moves} moves, of which {least} are needed");
        };

        for new in 1..=3 {
            cluster.add(members + new, 0);
        }
        let before = cluster.loads();
        let gained = |cluster: &Cluster| {
            cluster.loads().iter().map(|(id, load)| load.saturating_sub(*before.get(id).unwrap_or(&0))).sum()
        };
        assert_moves(&mut cluster, &gained);
        cluster.assert_even(1);

        let load = cluster.table.count_at(MemberId(2));
        cluster.table.leaving.push(MemberId(2));
        assert_moves(&mut cluster, &|_| load);
        cluster.root.remove(2);
        cluster.running.remove(&2);
        assert_eq!(cluster.settle(), 0);
        cluster.assert_even(1);

        if cluster.running.len() > replicas.into() {
            let load = cluster.table.count_at(MemberId(1));
            cluster.kill(1);
            assert_moves(&mut cluster, &|_| load);
            cluster.assert_even(1);
        }
    }
}

#[test]
#[ignore = "long"]
fn no_zone_has_a_majority_while_there_are_enough_zones() {
    for ((shards, replicas, per_zone), zones) in sizes().zip([3, 4, 5].into_iter().cycle()) {
        let replicas = replicas.min(5);
        let members = zones * (2 + per_zone % 3);
        println!("{shards} shards with {replicas} replicas on {members} members in {zones} zones");
        let mut cluster = Cluster::new(shards.min(256), replicas, members, zones);
        cluster.assert_even(2);
        for new in 1..=zones {
            cluster.add(members + new, zones);
        }
        cluster.settle();
        cluster.assert_even(2);
        cluster.kill(1);
        while cluster.step() {}
        assert!(
            cluster.most_in_a_zone() <= usize::from(replicas) / 2 && cluster.table.count_at(MemberId(1)) == 0
        );
    }
}

#[test]
#[ignore = "long"]
fn the_members_of_a_zone_are_even_after_any_joins_and_removals() {
    for seed in 0..150 {
        let draw = |what, end: u64| u64::from(tie_breaker(seed, MemberId(what))) % end;
        let zones = 3 + draw(0, 3);
        let mut cluster = Cluster::new(4 + draw(1, 20) as u16, 3, 6, zones);
        for step in 1..8 {
            let members = Vec::from_iter(cluster.running.keys().copied());
            if members.len() > 5 && draw(10 + step, 2) == 0 {
                let id = members[draw(20 + step, members.len() as u64) as usize];
                cluster.root.remove(id);
                cluster.running.remove(&id);
            } else {
                cluster.add(10 * step + draw(30 + step, 10), zones);
            }
            cluster.settle();
            let table = &cluster.table;
            let ids = || cluster.running.keys().copied();
            let is_even = |id| {
                ids().all(|other| {
                    id % zones != other % zones
                        || table.count_at(MemberId(id)) <= table.count_at(MemberId(other)) + 1
                })
            };
            assert!(ids().all(is_even), "seed {seed}, step {step}: {:?}", cluster.loads());
        }
    }
}

#[test]
fn a_third_zone_takes_a_replica_of_every_shard() {
    let mut cluster = Cluster::new(64, 3, 4, 2);
    assert_eq!(cluster.most_in_a_zone(), 2);
    cluster.add(5, 3);
    assert_eq!(
        (cluster.settle(), cluster.most_in_a_zone(), cluster.table.count_at(MemberId(5))),
        (64, 1, 64)
    );
}

#[test]
fn repairs_begin_before_any_other_move() {
    let mut cluster = Cluster::new(64, 3, 5, 0);
    cluster.add(6, 0);
    cluster.kill(1);
    let mut has_balanced = false;
    while cluster.step() {
        let rows = || cluster.table.shards.iter();
        let replaced = |row: &Row| {
            row.replicas.iter().find(|it| Some(it.id) == row.joining.and_then(|it| it.replaces)).copied()
        };
        has_balanced |= rows().filter_map(replaced).any(|replica| replica.home != MemberId(1));
        let waits =
            |row: &Row| row.replicas.iter().any(|it| it.home == MemberId(1) && Some(*it) != replaced(row));
        assert!(!(has_balanced && rows().any(waits)));
    }
    cluster.assert_even(1);
}

#[test]
fn nothing_moves_during_a_partition_or_a_suspension_except_for_a_removal() {
    let mut cluster = Cluster::new(64, 3, 6, 3);
    cluster.kill(3);
    cluster.kill(6);
    assert_eq!((cluster.settle(), cluster.last.obstacle), (0, Some(MoveObstacle::ManySilent)));
    cluster.add(7, 3);
    assert_eq!((cluster.settle(), cluster.last.obstacle), (0, Some(MoveObstacle::ManySilent)));

    let mut cluster = Cluster::new(64, 3, 6, 0);
    cluster.table.suspended_until = 2;
    cluster.kill(1);
    assert!(cluster.settle() == 0 && cluster.table.absent.is_empty());
    cluster.table.leaving.push(MemberId(1));
    assert_eq!((cluster.settle(), cluster.table.count_at(MemberId(1))), (32, 0));
}

#[test]
fn a_dead_member_is_drained_although_the_only_other_place_is_dead_too() {
    let mut cluster = Cluster::new(8, 3, 6, 3);
    cluster.table.suspended_until = 2;
    cluster.kill(1);
    cluster.kill(4);
    cluster.table.leaving.push(MemberId(1));
    assert_eq!((cluster.settle(), cluster.table.count_at(MemberId(1))), (0, 0));
}

#[test]
fn a_shard_without_replicas_keeps_no_new_member_from_its_share() {
    let mut cluster = Cluster::new(64, 3, 4, 0);
    for replica in &mut cluster.table.shards[0].replicas {
        replica.home.0 += 100;
    }
    cluster.add(5, 0);
    cluster.settle();
    assert!(cluster.table.count_at(MemberId(5)) >= 63 * 3 / 5 - 3, "{:?}", cluster.loads());
    assert_eq!(cluster.last.obstacle, Some(MoveObstacle::NoLeader));
}

#[test]
fn a_member_without_room_or_in_trouble_gets_no_replica() {
    for report in [
        MemberReport { room: 3 * SHARD_BYTES, ..MemberReport::default() },
        MemberReport { room: u64::MAX, is_troubled: true, ..MemberReport::default() },
    ] {
        let mut cluster = Cluster::new(8, 3, 3, 0);
        cluster.add(4, 0);
        cluster.running.insert(4, report);
        assert_eq!((cluster.settle(), cluster.last.obstacle), (0, Some(MoveObstacle::NoRoom)));
        cluster.table.leaving.push(MemberId(1));
        assert_eq!((cluster.settle(), cluster.table.count_at(MemberId(1))), (0, 8));
    }
}

#[test]
fn a_repair_avoids_the_target_of_a_stalled_move_also_if_the_other_member_has_no_spare_room() {
    for (avoided, other) in [(0, 1), (1, 0)] {
        let mut cluster = Cluster::new(1, 3, 5, 0);
        let row = cluster.table.shards[0].clone();
        let free = Vec::from_iter((1..=5).map(MemberId).filter(|id| !row.is_at(*id)));
        cluster.stalled.avoided.push(free[avoided]);
        cluster.running.entry(free[other].0).or_default().spare_room = Some(0);
        cluster.kill(row.replicas[0].home.0);
        assert_eq!(cluster.settle(), 1);
        assert!(cluster.table.shards[0].is_at(free[other]));
    }
}

#[test]
fn a_shard_that_has_no_other_place_keeps_the_replica_of_a_silent_member() {
    let mut cluster = Cluster::new(8, 3, 3, 0);
    cluster.kill(1);
    assert_eq!((cluster.settle(), cluster.table.count_at(MemberId(1)), cluster.last.moves_left), (0, 8, 0));
}

#[test]
fn with_every_shard_everywhere_a_new_member_takes_only_its_share_of_the_first_choices() {
    for (shards, members) in [(1, 1), (5, 2), (64, 3), (1_024, 5), (1_024, 63)] {
        let mut cluster = Cluster::new(shards, 0, members, 0);
        let firsts = |table: &Table| Vec::from_iter(table.shards.iter().map(|row| row.replicas[0]));
        let before = firsts(&cluster.table);
        cluster.add(members + 1, 0);
        cluster.settle();
        cluster.assert_even(0);
        assert!(cluster.range(firsts(&cluster.table).iter()) <= 1);
        let moved = before.into_iter().zip(firsts(&cluster.table)).filter(|(old, new)| old != new);
        assert!(moved.count() <= usize::from(shards) / (members as usize + 1));
    }
}

#[test]
fn with_every_shard_everywhere_the_survivors_share_the_shards_of_a_member_and_no_id_is_used_again() {
    let mut cluster = Cluster::new(60, 0, 3, 0);
    let orphans = cluster.table.shards.iter().filter(|row| row.replicas[0].home == MemberId(1));
    assert_eq!(
        orphans.filter(|row| row.replicas[1] == Placed { id: ReplicaId(2), home: MemberId(2) }).count(),
        10
    );

    cluster.root.remove(2);
    cluster.running.remove(&2);
    cluster.add(4, 0);
    cluster.settle();
    cluster.assert_even(0);
    assert!(
        cluster
            .table
            .shards
            .iter()
            .all(|row| row.replicas.contains(&Placed { id: ReplicaId(4), home: MemberId(4) }))
    );
}

/// Random runs meet this only once in thousands of seeds.
#[test]
fn no_replica_is_rebalanced_until_the_sources_of_a_copy_agree() {
    let moves = |hashes: [u32; 2]| {
        let mut cluster = Cluster::new(4, 3, 3, 0);
        cluster.running.entry(3).or_default().copies = (0..4).collect();
        for (member, hash) in (1..).zip(hashes) {
            let of_shard = |shard| AnswerHash { shard, first: 1, last: 2, hash, replica: 0 };
            cluster.running.entry(member).or_default().answers = (0..4).map(of_shard).collect();
        }
        cluster.add(4, 0);
        cluster.settle()
    };
    assert_eq!([moves([7, 7]), moves([7, 8])], [3, 0]);
    SWITCHED_OFF.set(vec![Rule::RebalanceAwaitsComparison]);
    assert_eq!(moves([7, 8]), 3);
    SWITCHED_OFF.set(Vec::new());
}

/// Random runs meet this only once in thousands of seeds.
#[test]
fn a_move_is_abandoned_if_only_the_replica_that_it_replaces_does_not_differ() {
    let keeps_first_replica = |different: &[u64]| {
        let mut cluster = Cluster::new(1, 3, 3, 0);
        cluster.add(4, 0);
        cluster.settle();
        let row = &mut cluster.table.shards[0];
        let first = row.replicas.iter().find(|it| it.home == MemberId(1)).map(|it| it.id);
        row.joining = Some(Joining { id: row.add(MemberId(4)), replaces: first, is_evacuation: false });
        for &member in different {
            cluster.running.entry(member).or_default().different = vec![DifferentReplica::default()];
        }
        cluster.settle();
        cluster.table.shards[0].replicas.iter().any(|it| Some(it.id) == first)
    };
    assert!(!keeps_first_replica(&[2, 3]));
    assert!(keeps_first_replica(&[2, 3, 4]));
    SWITCHED_OFF.set(vec![Rule::MoveKeepsLastSource]);
    assert!(!keeps_first_replica(&[2, 3, 4]));
    SWITCHED_OFF.set(Vec::new());
}
