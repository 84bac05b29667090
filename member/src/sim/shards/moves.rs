//! Bugs that other systems have had while replicas move. Each case passes, and fails without its rule if it has one.

use std::collections::BTreeSet;

use super::cases::{SHARDS, in_shape};
use super::process::Thread;
use super::world::{REPLACE_AFTER, SECOND, Shape, World};
use crate::rules::Rule;
use crate::shards::table::Row;
use crate::sim::faults::End;
use crate::sim::history::check;
use crate::sim::liveness::FOR_EVER;
use crate::sim::{Broken, without};

const SEEDS: std::ops::Range<u64> = 0..4;

#[track_caller]
fn assert_passes(shape: Shape, case: impl Fn(&mut World<'_>) -> Result<(), Broken>) {
    SEEDS.for_each(|seed| assert_eq!(in_shape(shape, seed, &case), Ok(()), "seed {seed}"));
}

#[track_caller]
fn assert_needs(rule: Rule, shape: Shape, case: impl Fn(&mut World<'_>) -> Result<(), Broken>) {
    assert_passes(shape, &case);
    assert!(
        SEEDS.into_iter().any(|seed| without(rule, || in_shape(shape, seed, &case)).is_err()),
        "{rule:?} is not noticed"
    );
}

fn has_replica(world: &World<'_>, at: usize) -> bool {
    world
        .root
        .table()
        .shards
        .iter()
        .flat_map(Row::listed)
        .any(|replica| Some(replica.home) == world.machines[at].id)
}

fn cut_off(world: &mut World<'_>, at: usize, until: u64) {
    (world.machines[at].deaf_until, world.machines[at].mute_until) = (until, until);
}

/// A member loses its replicas while it is cut off, and gets new ones when it is back.
fn move_away_and_back(world: &mut World<'_>, at: usize) -> Result<(), Broken> {
    cut_off(world, at, FOR_EVER);
    world.run_until(|world| !has_replica(world, at))?;
    world.repair()?;
    check(has_replica(world, at), || "it gets no replica".into())
}

/// tikv/tikv#10533.
#[test]
fn a_replica_that_was_cut_off_while_all_others_were_replaced_elects_no_second_leader() {
    assert_passes(Shape { machines: 7, initial: 7, ..Shape::SPREAD }, |world| {
        let homes = world.homes_of(0);
        let caller = (0..7).find(|at| !homes.contains(at)).ok_or("no other member")?;
        world.machines[homes[0]].cut_shard = (0, FOR_EVER);
        for at in [homes[1], homes[2]] {
            while !world.machines[at].is_off {
                world.machines[at].id.into_iter().for_each(|id| world.remove(caller, id));
                world.run_for(2 * SECOND)?;
                // Without it the shard would have no majority for the second removal.
                world.machines[homes[0]].cut_shard.1 =
                    world.machines[homes[0]].cut_shard.1.min(world.now + 4 * SECOND);
            }
        }
        world.repair()
    });
}

/// scylladb/scylladb#16752.
#[test]
fn a_shard_that_has_moved_away_and_back_does_not_replay_its_old_records() {
    assert_needs(Rule::RecordsNameTheirReplica, Shape::SPREAD, |world| {
        // The journal of a quiet member keeps them for long.
        world.busy_shards = 0;
        let at = world.homes_of(0)[0];
        cut_off(world, at, FOR_EVER);
        (0..SHARDS).flat_map(|shard| [shard; 20]).for_each(|shard| world.write(at, shard, None));
        world.run_until(|world| !has_replica(world, at))?;
        cut_off(world, at, 0);
        world.run_until(|world| has_replica(world, at))?;
        world.run_until(|world| world.machines[at].state_replicas.iter().any(|id| *id > 3))?;
        world.end(at, End::PowerCut);
        world.repair()
    });
}

/// nats-io/nats-server#5382. A start has a table of any earlier time.
#[test]
fn a_start_with_an_old_table_deletes_no_replica_and_revives_none() {
    for rule in [Rule::OnlyDroppedReplicaIsDeleted, Rule::DeletedReplicaStaysDeleted] {
        assert_needs(rule, Shape::SPREAD, |world| {
            move_away_and_back(world, 4)?;
            for _ in 0..6 {
                world.end(4, End::PowerCut);
                cut_off(world, 4, world.now + 3 * SECOND);
                world.run_for(4 * SECOND)?;
            }
            world.repair()
        });
    }
}

/// redpanda-data/redpanda#8322.
#[test]
fn a_move_whose_target_hangs_is_given_up() {
    assert_needs(Rule::StuckMoveIsCancelled, Shape::SPREAD, |world| {
        world.snapshot_time = 5 * SECOND;
        world.switch_on(5);
        world.run_until(|world| has_replica(world, 5))?;
        world.machines[5].hangs_until.insert(Thread::Journal, FOR_EVER);
        world.run_until(|world| !has_replica(world, 5))?;
        world.snapshot_time = SECOND / 10;
        world.repair()
    });
}

#[test]
fn no_write_fails_while_a_cluster_grows_and_shrinks() {
    assert_needs(Rule::RetiredReplicaFinishesCalls, Shape { initial: 3, ..Shape::SPREAD }, |world| {
        (world.call_interval, world.latency) = (SECOND / 50, SECOND / 100);
        (3..6).for_each(|at| world.switch_on(at));
        world.run_until_healthy()?;
        let loads = Vec::from_iter(world.processes().map(|(_, it)| it.survey.health.local.len()));
        check(loads.iter().all(|load| (2..=3).contains(load)), || {
            format!("the members have {loads:?} replicas")
        })?;
        for at in 0..3 {
            while !world.machines[at].is_off {
                world.machines[at].id.into_iter().for_each(|id| world.remove(5, id));
                world.run_for(SECOND)?;
            }
        }
        world.run_until_healthy()?;
        check(world.tally.unknown == 0, || format!("{} writes have an unknown outcome", world.tally.unknown))
    });
}

#[test]
fn all_shards_serve_and_none_moves_while_one_of_three_zones_is_cut_off() {
    assert_needs(Rule::PartitionMovesNothing, Shape { initial: 6, zones: 3, ..Shape::SPREAD }, |world| {
        let replicas = |world: &World<'_>| {
            Vec::from_iter(
                world.root.table().shards.iter().map(|row| BTreeSet::from_iter(row.listed().map(|it| it.id))),
            )
        };
        let before = replicas(world);
        for at in [0, 3] {
            cut_off(world, at, FOR_EVER);
            world.machines[at].is_off = true;
        }
        world.run_until_served()?;
        world.run_for(3 * REPLACE_AFTER)?;
        // The first to return does not get the other one replaced.
        cut_off(world, 0, 0);
        world.run_for(REPLACE_AFTER / 2)?;
        [0, 3].into_iter().for_each(|at| world.machines[at].is_off = false);
        world.repair()?;
        check(replicas(world) == before, || "replicas have moved".into())
    });
}

#[test]
fn a_silent_member_is_replaced_only_after_a_suspension() {
    assert_passes(Shape::SPREAD, |world| {
        world.run_for(SECOND)?;
        world.suspend_moves(0, 4 * REPLACE_AFTER);
        world.switch_off(4);
        world.run_for(3 * REPLACE_AFTER)?;
        check(world.root.table().shards.iter().all(|row| row.next_id == 4), || "a replica has moved".into())?;
        world.run_until(|world| !has_replica(world, 4))?;
        world.run_until_healthy()
    });
}

#[test]
fn shards_without_a_majority_are_recovered() {
    assert_passes(Shape::SPREAD, |world| world.lose_and_recover());
}
