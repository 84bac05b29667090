//! Recoveries that must be refused although their reports are from before and after an election.

use super::World;
use super::cases::in_shape;
use super::moves::assert_needs;
use super::recoveries::{LONG_OUTAGE, hold_placement};
use super::run::Shape;
use crate::rules::Rule;
use crate::sim::Broken;
use crate::sim::history::check;
use crate::sim::operator::POLL;
use crate::sim::sweeps::first_seeds;
use crate::sim::world::{FOR_EVER, SECOND};

const REPORT_DELAY_MAX: u64 = 4 * SECOND;
const RANDOM_SEEDS: u64 = 300;

/// Shard 0 has no leader until the dead count as lost. Its election then meets a recovery at the member `asked`.
fn recover_during_election(world: &mut World<'_>, asked: usize) -> Result<(), Broken> {
    world.network.shard_cuts.extend((0..world.machines.len()).map(|at| ((at, 0), FOR_EVER)));
    world.run_for(LONG_OUTAGE)?;
    world.network.shard_cuts.clear();
    let end = world.now + 2 * REPORT_DELAY_MAX;
    while world.now < end {
        world.begin_needless_recovery(asked, 0);
        world.run_for(POLL)?;
    }
    Ok(())
}

/// The shard has four voters during a move, and one of them dies. The others elect a leader, which removes the retired replica. The
/// member that is asked gets the reports of the two other replicas late, so they are from before the election.
fn remove_replica_during_recovery(
    world: &mut World<'_>,
    delay: u64,
    is_root_leader_asked: bool,
) -> Result<(), Broken> {
    let ([staying, retired, dead], others) = hold_placement(world)?;
    let [new, asked] = [others[0], others[1]];
    world.lead_root(if is_root_leader_asked { asked } else { retired })?;
    world.move_replica(0, 1, new)?;
    world.run_until(|world| !world.cluster.root.table().shards[0].retired.is_empty())?;
    world.switch_off(dead);
    world.network.report_delays.extend([staying, new].map(|at| ((at, asked), delay)));
    recover_during_election(world, asked)?;
    let votes = world.member(retired).registry.replica(0).votes();
    check(!votes, || format!("the retired replica is not removed: {}", world.describe()))?;
    world.release_moves()?;
    world.repair()
}

/// The planner has the late reports too, so the table keeps the removed replica, which reports its longer log.
#[test]
#[ignore = "long"]
fn a_removed_replica_hides_no_majority() {
    assert_needs(&[Rule::RemovedReplicaKnowsVoters], Shape::SPREAD, |world| {
        remove_replica_during_recovery(world, SECOND, true)
    });
}

/// The table drops the removed replica, which the late reports still have as a voter.
#[test]
#[ignore = "long"]
fn a_dropped_replica_hides_no_majority() {
    assert_needs(&[Rule::TableOutdatesVoters], Shape::SPREAD, |world| {
        remove_replica_during_recovery(world, REPORT_DELAY_MAX, false)
    });
}

/// A minority of shard 0 dies at a random time of a move, and the reports of random members are late.
fn lose_minority_during_move(world: &mut World<'_>) -> Result<(), Broken> {
    world.cluster.busy_shards = 1;
    world.hold_moves(0)?;
    let mut homes = world.homes_of(0);
    let minority = homes.len() / 2;
    let new = world.members().map(|(at, _)| at).find(|at| !homes.contains(at)).ok_or("no other member")?;
    let rank = world.random(homes.len() as u64) as usize;
    world.move_replica(0, rank, new)?;
    let moved_for = world.random(2 * SECOND);
    world.run_for(moved_for)?;
    homes.push(new);
    for _ in 0..minority {
        let dead = homes.swap_remove(world.random(homes.len() as u64) as usize);
        world.switch_off(dead);
    }
    let running = Vec::from_iter(world.members().map(|(at, _)| at));
    let asked = running[world.random(running.len() as u64) as usize];
    for at in running {
        let delay = world.random(2) * world.random(REPORT_DELAY_MAX);
        world.network.report_delays.insert((at, asked), delay);
    }
    if world.random(2) == 0 {
        world.release_moves()?;
    }
    recover_during_election(world, asked)?;
    world.await_idle_recoveries()
}

#[test]
#[ignore = "long"]
fn no_shard_with_a_majority_is_recovered_whichever_reports_are_late() {
    let five_replicas = Shape { machines: 7, initial: 7, replicas: 5, zones: 0 };
    for seed in first_seeds(RANDOM_SEEDS) {
        let shape = if seed % 3 == 0 { five_replicas } else { Shape::SPREAD };
        assert_eq!(in_shape(shape, seed, lose_minority_during_move), Ok(()), "seed {seed}");
    }
}
