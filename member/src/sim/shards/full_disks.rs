//! Disks that the shards' own data fills up. Each case passes, and fails without its rules.

use super::World;
use super::cases::SHARDS;
use super::impairments::Impairment;
use super::moves::assert_needs;
use super::run::Shape;
use super::state::FREEING_BYTES;
use crate::rules::Rule;
use crate::sim::Broken;
use crate::sim::history::check;
use crate::sim::world::{FOR_EVER, MS, SECOND};
use crate::wire::ids::MemberId;
use crate::{Error, Problem, Refusal};

/// The clients fill this room within a minute.
const SMALL_ROOM: u64 = 96 << 10;

/// Gives these machines small disks. Their states are in memory, so that the snapshots grow with the writes.
fn shrink_disks(world: &mut World<'_>, small: &[usize]) {
    world.call_interval = 20 * MS;
    for &at in small {
        world.machines[at].crowd(SMALL_ROOM, FOR_EVER);
    }
    for at in 0..world.machines.len() {
        for shard in 0..SHARDS {
            world.machines[at].app.states[usize::from(shard)].kinds.syncs = false;
            if world.is_running(at)
                && let Some(list) = world.state(at, shard).list()
            {
                list.kinds.syncs = false;
            }
        }
    }
}

fn replicas_at(world: &World<'_>, at: usize) -> usize {
    world.machines[at].id.map_or(0, |id| world.cluster.root.table().count_at(MemberId(id)))
}

/// tikv/pd#4805.
#[test]
#[ignore = "long"]
fn replicas_leave_small_disks_before_they_are_full() {
    assert_needs(&[Rule::FillingDiskIsEvacuated, Rule::NewReplicaRaisesMargin], Shape::SPREAD, |world| {
        shrink_disks(world, &[0, 1]);
        let has_left = |world: &World<'_>| replicas_at(world, 0) < 3 && replicas_at(world, 1) < 3;
        world.poll_until(|world| has_left(world) || world.counts.failed_calls > 0)?;
        check(world.counts.failed_calls == 0, || format!("{:?}", world.cluster.failures.first()))?;

        // The cluster counts as balanced, and no replica returns.
        world.pause_clients()?;
        world.run_until(|world| world.members().all(|(_, it)| it.cluster_view.health.moves_left == 0))?;
        let moved = world.counts.deleted_replicas;
        world.run_for(20 * SECOND)?;
        check(world.counts.deleted_replicas == moved, || "the replicas do not rest".into())
    });
}

#[test]
#[ignore = "long"]
fn a_checkpoint_that_is_larger_than_the_free_space_stops_no_member() {
    assert_needs(&[Rule::CheckpointMustFit], Shape::SPREAD, |world| {
        let full = world.homes_of(0)[0];
        let kinds = &mut world.state(full, 0).list().ok_or("the shard does not run")?.kinds;
        kinds.has_own_disk = true;
        kinds.syncs = true;
        // Each concurrent write leaves its client and its answer in all later checkpoints.
        for _ in 0..300 {
            world.submit(full, 0);
        }
        world.run_for(10 * SECOND)?;
        let lives = world.lives();
        world.survive(Impairment::FullDisk(full), None)?;
        check(world.lives() == lives, || "a member has stopped".into())
    });
}

/// Returns when no shard accepts writes. All writes must then be refused with that cause.
fn fill_all_disks(world: &mut World<'_>) -> Result<(), Broken> {
    shrink_disks(world, &[0, 1, 2]);
    let full =
        |world: &World<'_>| world.problems().iter().filter(|it| matches!(it, Problem::FullDisk(_))).count();
    world.poll_until(|world| full(world) >= 2)?;
    // Checkpoints make some room again, until the snapshots have it all.
    for _ in 0..20 {
        let writes = world.counts.writes;
        world.cluster.failures.clear();
        world.run_for(6 * SECOND)?;
        if world.counts.writes == writes {
            world.call_interval = 100 * MS;
            let is_true =
                |error: &Error| matches!(error, Error::Refused(Refusal::ShardIsFull | Refusal::FullDisk));
            let wrong =
                world.cluster.failures.iter().find(|failure| failure.is_write && !is_true(&failure.error));
            return check(wrong.is_none(), || format!("{wrong:?}"));
        }
    }
    Err(format!("the writes go on: {}", world.describe()))
}

/// tikv/tikv#10801.
#[test]
#[ignore = "long"]
fn three_full_members_are_backed_up_and_new_members_relieve_them() {
    let rules = [Rule::FullShardTakesChanges, Rule::FullDiskKeepsSnapshotRoom];
    assert_needs(&rules, Shape { initial: 3, ..Shape::SPREAD }, |world| {
        let lives = world.lives();
        fill_all_disks(world)?;
        for shard in 0..SHARDS {
            let (leader, _) = world.member(0).cluster_view.reports.leader(shard).ok_or("no leader")?;
            let seen = world.cluster.histories[usize::from(shard)].seen;
            let backup = world.back_up(world.machine_of(leader.0).ok_or("no machine")?, shard);
            world.run_for(SECOND)?;
            world.read_backup(shard, seen, backup)?.ok_or("a full member cannot be backed up")?;
        }
        for at in [3, 4] {
            world.switch_on(at);
        }
        world.run_until(|world| world.machines[3].app.served.iter().all(|[write, _]| *write > 0))?;
        world.cluster.busy_shards = 0;
        // A shard that is at both new members already needs room at a third one.
        world.machines[1].crowd(4 * SMALL_ROOM, FOR_EVER);
        world.remove_until_gone(3, 0)?;
        check(world.lives()[1..3] == lives[1..3], || "a full member has stopped".into())?;
        world.repair()
    });
}

/// tikv/tikv#10663.
#[test]
#[ignore = "long"]
fn a_full_shard_takes_the_writes_that_free_space_at_each_member() {
    assert_needs(&[Rule::FullShardFreesSpace], Shape { initial: 3, ..Shape::SPREAD }, |world| {
        fill_all_disks(world)?;
        world.pause_clients()?;
        for at in 0..3 {
            let writes = world.counts.writes;
            world.write(at, 0, None);
            world.write_padded(at, 0, None, FREEING_BYTES - 2 * size_of::<u64>());
            world.write(at, 0, None);
            world.run_for(2 * SECOND)?;
            check(world.counts.writes == writes + 1, || {
                format!("at {at}: {:?}", world.cluster.failures.last())
            })?;
        }
        Ok(())
    });
}
