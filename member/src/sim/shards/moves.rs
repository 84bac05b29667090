//! Bugs that other systems have had while replicas move. Each case passes, and fails without its rule if it has one.

use std::collections::BTreeSet;

use super::World;
use super::cases::{SHARDS, in_shape};
use super::run::{REPLACE_AFTER, Shape};
use super::threads::Thread;
use crate::rules::Rule;
use crate::sim::Broken;
use crate::sim::faults::End;
use crate::sim::history::{Step, check};
use crate::sim::network::Cut;
use crate::sim::sweeps::{assert_is_noticed, first_seeds, without};
use crate::sim::world::{FOR_EVER, MS, SECOND};
use crate::wire::ids::{MemberId, ReplicaId};
use crate::{Error, MoveObstacle};

const GROWING: Shape = Shape { initial: 3, ..Shape::SPREAD };

const SEEDS: u64 = 4;
const SEARCHED_SEEDS: u64 = 20;

#[track_caller]
pub(super) fn assert_passes(shape: Shape, case: impl Fn(&mut World<'_>) -> Result<(), Broken>) {
    for seed in first_seeds(SEEDS) {
        in_shape(shape, seed, &case).unwrap_or_else(|broken| panic!("seed {seed}: {broken}"));
    }
}

#[track_caller]
pub(super) fn assert_needs(
    rules: &[Rule],
    shape: Shape,
    case: impl Fn(&mut World<'_>) -> Result<(), Broken>,
) {
    assert_passes(shape, &case);
    for &rule in rules {
        let is_noticed = |seed| {
            without(rule, || in_shape(shape, seed, &case)).is_err() && in_shape(shape, seed, &case).is_ok()
        };
        assert_is_noticed(rule, || (0..SEARCHED_SEEDS).any(is_noticed));
    }
}

fn has_replica(world: &World<'_>, at: usize) -> bool {
    world.machines[at].id.is_some_and(|id| world.cluster.root.table().count_at(MemberId(id)) > 0)
}

/// A member loses its replicas while it is cut off, and gets new ones when it is back.
fn move_away_and_back(world: &mut World<'_>, at: usize) -> Result<(), Broken> {
    world.machines[at].cut_off(FOR_EVER);
    world.run_until(|world| !has_replica(world, at))?;
    world.repair()?;
    check(has_replica(world, at), || "it gets no replica".into())
}

/// tikv/tikv#10533.
#[test]
#[ignore = "long"]
fn a_replica_that_was_cut_off_while_all_others_were_replaced_elects_no_second_leader() {
    assert_passes(Shape::SPREAD, |world| {
        world.cluster.busy_shards = 1;
        let isolated = world.homes_of(0)[0];
        let row = |world: &World<'_>| world.cluster.root.table().shards[0].clone();
        let first = row(world).replicas;
        world.suspend_moves(0, 100 * SECOND);
        world.network.shard_cuts.insert((isolated, 0), FOR_EVER);
        // Each other replica moves away and back, so the members that the isolated one asks have the shard again.
        for rank in [1, 2] {
            let homes = world.homes_of(0);
            for to in [(0..5).find(|at| !homes.contains(at)).ok_or("no other member")?, homes[rank]] {
                world.run_for(2 * SECOND)?;
                world.move_replica(0, rank, to)?;
                world.run_until(|world| !row(world).is_moving())?;
            }
        }
        check(first.iter().map(|it| row(world).has(it.id)).eq([true, false, false]), || world.describe())?;
        world.repair()
    });
}

/// scylladb/scylladb#16752.
#[test]
#[ignore = "long"]
fn a_shard_that_has_moved_away_and_back_does_not_replay_its_old_records() {
    assert_needs(&[Rule::RecordsNameTheirReplica], GROWING, |world| {
        // The journal keeps the records of shard 0 while it has earlier ones of a quiet shard.
        world.cluster.busy_shards = 0;
        for shard in [1, 0] {
            world.write(0, shard, None);
            world.run_for(SECOND)?;
        }
        let home = world.member(0).id;
        world.network.shard_snapshot_time = 2 * SECOND;
        world.change_row(0, |row| row.retire(|replica| replica.home == MemberId(home)))?;
        world.run_until(|world| world.machines[0].app.state_replicas[0] > 3)?;
        world.end(0, End::PowerCut);
        world.repair()
    });
}

/// Cuts the power. After the start the shards have an old table, because the root group's state machine is slow to replay its log.
fn restart_with_old_table(world: &mut World<'_>, at: usize) -> Result<(), Broken> {
    world.end(at, End::PowerCut);
    world.machines[at].applier_until = world.now + 3 * SECOND;
    world.run_for(4 * SECOND)
}

/// nats-io/nats-server#5382.
#[test]
#[ignore = "long"]
fn a_start_with_an_old_table_deletes_no_replica_and_revives_none() {
    assert_needs(&[Rule::DeletedReplicaStaysDeleted], Shape::SPREAD, |world| {
        world.hold_moves(0)?;
        let at = world.homes_of(0)[1];
        let home = world.member(at).id;
        world.change_row(0, |row| row.retire(|replica| replica.home == MemberId(home)))?;
        world.run_until(|world| world.machines[at].app.deleted[0] > 0)?;
        restart_with_old_table(world, at)?;
        world.release_moves()?;
        world.repair()?;

        move_away_and_back(world, 4)?;
        restart_with_old_table(world, 4)?;
        world.repair()
    });
}

/// The member hears the leaders of its new replicas, but not that of the root group.
#[test]
#[ignore = "long"]
fn a_start_with_an_old_table_deletes_no_replica_that_is_still_joining() {
    assert_needs(&[Rule::OnlyDroppedReplicaIsDeleted], Shape::SPREAD, |world| {
        world.network.shard_snapshot_time = 20 * SECOND;
        world.switch_on(5);
        world.run_until(|world| world.machines[5].app.state_replicas.iter().any(|id| *id > 0))?;
        let leader = world.leader().ok_or("the root group has no leader")?;
        world.network.cut_pair(5, leader, Cut::Drops, FOR_EVER);
        for _ in 0..3 {
            world.end(5, End::PowerCut);
            world.run_for(3 * SECOND)?;
        }
        world.network.shard_snapshot_time = SECOND / 10;
        world.repair()
    });
}

/// redpanda-data/redpanda#8322.
#[test]
#[ignore = "long"]
fn a_move_whose_target_hangs_is_given_up() {
    assert_needs(&[Rule::StuckMoveIsCancelled], Shape::SPREAD, |world| {
        world.network.shard_snapshot_time = 5 * SECOND;
        world.switch_on(5);
        world.run_until(|world| has_replica(world, 5))?;
        world.machines[5].app.hangs_until.insert(Thread::Journal, FOR_EVER);
        world.run_until(|world| !has_replica(world, 5))?;
        world.network.shard_snapshot_time = SECOND / 10;
        world.repair()
    });
}

/// nats-io/nats-server#8432. The target is removed, dies or loses its disk when the table has not yet learned that it votes.
#[test]
#[ignore = "long"]
fn a_move_that_is_called_off_as_it_completes_leaves_three_replicas() {
    let mishaps: [fn(&mut World<'_>, u64); 3] = [
        |world, id| world.remove(0, id),
        |world, _| world.switch_off(5),
        |world, _| world.end(5, End::LostDisk),
    ];
    for mishap in mishaps {
        assert_passes(Shape::SPREAD, |world| {
            world.switch_on(5);
            world.run_until(|world| {
                world.machines[5]
                    .app
                    .member()
                    .is_some_and(|it| (0..SHARDS).any(|shard| it.registry.replica(shard).votes()))
            })?;
            let id = world.member(5).id;
            mishap(world, id);
            world.run_until(|world| world.cluster.root.table().count_at(MemberId(id)) == 0)?;
            world.run_until_healthy()?;
            check((0..SHARDS).all(|shard| world.homes_of(shard).len() == 3), || world.describe())
        });
    }
}

#[test]
#[ignore = "long"]
fn any_member_can_be_stopped_during_a_rebalance_when_the_health_says_so() {
    assert_needs(&[Rule::StopWaitsForRelays], GROWING, |world| {
        world.network.shard_snapshot_time = SECOND;
        for at in 3..6 {
            world.switch_on(at);
        }
        let mut too_early = 0;
        for at in 0..6 {
            world.run_for(SECOND)?;
            world.run_until(|world| {
                world.machines[at].app.member().is_some_and(|it| it.cluster_view.can_lose_voter)
            })?;
            world.stop(at);
            world.machines[at].is_off = true;
            world.run_until(|world| world.machines[at].process.is_none())?;
            world.run_until_served()?;
            too_early += start_until_ready(world, at)?;
        }
        world.run_until_healthy()?;
        let unknown = world.counts.unknown - too_early;
        check(unknown == 0, || format!("{unknown} writes have an unknown outcome"))
    });
}

/// Returns how many of this member's own writes have had an unknown outcome meanwhile. The simulated clients call a member that is
/// not ready yet, and a snapshot that it then receives may contain their writes.
fn start_until_ready(world: &mut World<'_>, at: usize) -> Result<u64, Broken> {
    let earlier = world.cluster.failures.len();
    world.switch_on(at);
    world.run_until(|world| {
        world.machines[at].app.member().is_some_and(|it| it.cluster_view.unready.is_none())
    })?;
    let own = world.cluster.failures[earlier..].iter().filter(|call| call.at == at && call.is_write);
    Ok(own.filter(|call| matches!(call.error, Error::Unknown)).count() as u64)
}

#[test]
#[ignore = "long"]
fn no_write_fails_while_a_cluster_grows_and_shrinks() {
    assert_needs(&[Rule::RetiredReplicaFinishesCalls], GROWING, |world| {
        world.call_interval = SECOND / 50;
        world.network.latency = SECOND / 100;
        for at in 3..6 {
            world.switch_on(at);
        }
        world.run_until_healthy()?;
        let loads = Vec::from_iter(world.members().map(|(_, it)| it.cluster_view.health.local.len()));
        check(loads.iter().all(|load| (2..=3).contains(load)), || {
            format!("the members have {loads:?} replicas")
        })?;
        for at in 0..3 {
            world.remove_until_gone(5, at)?;
        }
        world.run_until_healthy()?;
        check(world.counts.failed_calls == 0, || format!("{} calls have failed", world.counts.failed_calls))
    });
}

#[test]
#[ignore = "long"]
fn a_member_is_removed_only_after_slow_leaders_have_answered_its_calls() {
    assert_needs(&[Rule::RemovedMemberFinishesCalls], Shape::SPREAD, |world| {
        let id = world.member(1).id;
        world.remove(0, id);
        world.run_until(|world| world.cluster.root.table().count_at(MemberId(id)) == 0)?;
        // The member has not applied that table yet, unless it was the first to do so.
        let until = world.now + 2 * SECOND;
        for shard in 0..SHARDS {
            world.write(1, shard, None);
            for at in [0, 2, 3, 4] {
                world.machines[at].app.hangs_until.insert(Thread::State(shard), until);
            }
        }
        world.cluster.busy_shards = 0;
        world.run_until(|world| world.machines[1].app.calls.is_empty())?;
        check(world.is_running(1) && world.counts.unknown == 0, || {
            "the member has left with open calls".into()
        })?;
        world.run_until(|world| world.machines[1].is_off)
    });
}

/// The caller's supervisor hangs while the removal begins and is cancelled. The caller then sees only a table without it.
#[test]
#[ignore = "long"]
fn a_removal_whose_table_its_member_has_skipped_is_not_refused() {
    assert_needs(&[Rule::SkippedTableMayHaveEffect], Shape::SPREAD, |world| {
        world.lead_root(1)?;
        world.network.shard_snapshot_time = 5 * SECOND;
        let id = world.member(2).id;
        world.remove(0, id);
        world.run_until(|world| world.cluster.root.table().leaving.contains(&MemberId(id)))?;
        world.machines[0].app.hangs_until.insert(Thread::Supervisor, FOR_EVER);
        world.cancel_removal(1, id);
        world.run_until(|world| world.cluster.root.table().leaving.is_empty())?;
        world.run_for(SECOND / 2)?;
        world.machines[0].cut_off(FOR_EVER);
        world.run_for(2 * SECOND)?;
        world.machines[0].app.hangs_until.clear();
        world.run_for(8 * SECOND)?;
        world.network.shard_snapshot_time = MS;
        world.repair()
    });
}

/// The leader's workers hang with a write that no other replica has. They go on after the shard has elected a successor and the table has
/// retired their replica, and they learn of both from the reports before any Raft message arrives.
#[test]
#[ignore = "long"]
fn a_relayed_write_does_not_overtake_one_at_a_deposed_leader() {
    assert_needs(&[Rule::DeposedLeaderHoldsRelay], Shape::SPREAD, |world| {
        world.hold_moves(0)?;
        world.pause_clients()?;
        let leader_of = |world: &World<'_>, at: usize| {
            world.machines[at].app.member()?.cluster_view.reports.leader(0).map(|(member, _)| member)
        };
        let home = leader_of(world, 0).ok_or("no leader")?;
        let at = world.machine_of(home.0).ok_or("the leader does not run")?;
        let resume = world.now + 3 * SECOND;
        world.network.shard_cuts.insert((at, 0), resume + 3 * MS);
        world.write(at, 0, None);
        world.run_for(10 * MS)?;
        for worker in 0..world.cluster.workers {
            world.machines[at].app.hangs_until.insert(Thread::Worker(worker), resume);
        }
        world.advance_to(resume - 30 * MS)?;
        check(leader_of(world, at).is_some_and(|leader| leader != home), || "there is no successor".into())?;
        world.change_row(0, |row| row.retire(|replica| replica.home == home))?;
        world.advance_to(resume + 3 * MS)?;
        world.write(at, 0, None);
        world.run_for(SECOND)?;
        world.release_moves()?;
        world.repair()
    });
}

#[test]
#[ignore = "long"]
fn all_shards_serve_and_none_moves_while_one_of_three_zones_is_cut_off() {
    assert_needs(&[Rule::PartitionMovesNothing], Shape { initial: 6, zones: 3, ..Shape::SPREAD }, |world| {
        let replicas = |world: &World<'_>| {
            Vec::from_iter(
                world
                    .cluster
                    .root
                    .table()
                    .shards
                    .iter()
                    .map(|row| BTreeSet::from_iter(row.listed().map(|it| it.id))),
            )
        };
        let before = replicas(world);
        for at in [0, 3] {
            world.machines[at].cut_off(FOR_EVER);
            world.machines[at].is_off = true;
        }
        world.run_until_served()?;
        world.run_for(3 * REPLACE_AFTER)?;
        // The first to return does not get the other one replaced.
        world.machines[0].cut_off(0);
        world.run_for(REPLACE_AFTER / 2)?;
        for at in [0, 3] {
            world.machines[at].is_off = false;
        }
        world.repair()?;
        check(replicas(world) == before, || "replicas have moved".into())
    });
}

#[test]
#[ignore = "long"]
fn a_silent_member_is_replaced_only_after_a_suspension() {
    assert_passes(Shape::SPREAD, |world| {
        world.run_for(SECOND)?;
        world.suspend_moves(0, 4 * REPLACE_AFTER);
        world.switch_off(4);
        world.run_for(3 * REPLACE_AFTER)?;
        check(world.cluster.root.table().shards.iter().all(|row| row.next_id == ReplicaId(4)), || {
            "a replica has moved".into()
        })?;
        world.run_until(|world| !has_replica(world, 4))?;
        world.run_until_healthy()
    });
}

#[test]
#[ignore = "long"]
fn a_member_that_was_replaced_serves_at_once_when_it_returns() {
    assert_needs(&[Rule::CallsAwaitLeader], Shape::SPREAD, |world| {
        world.switch_off(4);
        world.run_until(|world| !has_replica(world, 4))?;
        let failed = world.counts.failed_calls;
        world.switch_on(4);
        let until = world.now + SECOND;
        world.machines[4].cut_off(until);
        world.run_until_healthy()?;
        check(world.counts.failed_calls == failed, || "a call has failed".into())
    });
}

#[test]
#[ignore = "long"]
fn a_move_to_a_member_with_a_slow_disk_takes_one_snapshot() {
    assert_needs(&[Rule::NoAppendOvertakesSnapshot], Shape::SPREAD, |world| {
        world.cluster.busy_shards = 0;
        world.network.shard_snapshot_time = SECOND / 10;
        world.switch_on(5);
        world.run_until(|world| world.counts.shard_transfers > 0)?;
        world.machines[5].app.hangs_until.insert(Thread::Logs, world.now + SECOND);
        world.run_until(World::is_healthy)?;
        let sent = world.counts.shard_transfers;
        let moved = world.counts.deleted_replicas;
        check(sent == moved, || format!("{sent} snapshots for {moved} moves"))
    });
}

#[test]
#[ignore = "long"]
fn a_member_that_is_killed_while_it_creates_a_replica_keeps_nothing_of_it() {
    assert_needs(&[Rule::UnlistedReplicaIsRemoved], Shape::SPREAD, |world| {
        world.cluster.busy_shards = 0;
        world.switch_on(5);
        world.run_until(|world| has_replica(world, 5))?;
        world.machines[5].dir.changes_until_kill.set(Some(3 + world.seed));
        world.run_until(|world| world.machines[5].process.is_none())?;
        world.switch_off(5);
        world.run_until(|world| !has_replica(world, 5))?;
        world.repair()
    });
}

#[test]
#[ignore = "long"]
fn a_move_whose_snapshot_fails_is_reported() {
    assert_passes(GROWING, |world| {
        world.cluster.busy_shards = 0;
        world.suspend_moves(0, 100 * SECOND);
        world.switch_on(3);
        world.run_for(2 * SECOND)?;
        for machine in &mut world.machines[..3] {
            machine.app.fails = Some((0, Step::Save));
        }
        world.move_replica(0, 0, 3)?;
        world.run_for(SECOND)?;
        world.suspend_moves(0, 0);
        world.run_until(|world| {
            world.members().all(|(_, it)| it.cluster_view.health.obstacle == Some(MoveObstacle::NoSnapshot))
        })?;
        world.repair()
    });
}

#[test]
#[ignore = "long"]
fn a_drain_during_which_two_members_die_ends_after_their_removal() {
    assert_needs(&[Rule::SpareMemberLeavesFirst], Shape { zones: 3, ..Shape::SPREAD }, |world| {
        world.cluster.busy_shards = 0;
        world.run_for(SECOND)?;
        let id = world.member(1).id;
        world.remove(2, id);
        world.run_until(|world| !has_replica(world, 1))?;
        // They share a zone, and so no shard.
        for at in [0, 3] {
            world.switch_off(at);
        }
        for at in [0, 3] {
            world.remove_until_gone(2, at)?;
        }
        world.run_until_healthy()
    });
}
