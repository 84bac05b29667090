//! When the replicas of a member count as ready.

use super::World;
use super::cases::{SHARDS, in_shape};
use super::run::Shape;
use crate::rules::Rule;
use crate::sim::Broken;
use crate::sim::faults::End;
use crate::sim::history::check;
use crate::sim::sweeps::without;
use crate::sim::world::SECOND;

const SPREAD: Shape = Shape { machines: 3, initial: 3, replicas: 3, zones: 3 };

impl World<'_> {
    fn is_ready(&self, at: usize) -> bool {
        self.machines[at].app.member().is_some_and(|member| member.cluster_view.unready.is_none())
    }

    /// The last entry that each replica of this member has applied.
    fn applied_entries(&self, at: usize) -> Vec<u64> {
        let registry = self.router(at).registry();
        (0..SHARDS)
            .map(|shard| registry.replica(shard).view().map_or(0, |view| view.progress.index()))
            .collect()
    }
}

fn return_after_an_outage(world: &mut World<'_>) -> Result<(), Broken> {
    world.switch_off(2);
    world.run_for(10 * SECOND)?;
    let missed = world.applied_entries(0);
    world.switch_on(2);
    world.run_until(|world| world.is_ready(2))?;
    let applied = world.applied_entries(2);
    check(applied.iter().zip(&missed).all(|(applied, missed)| applied >= missed), || {
        format!("it is ready with the entries {applied:?} of {missed:?}")
    })
}

#[test]
fn a_member_that_returns_is_ready_only_when_it_has_what_it_missed() {
    for shape in [Shape::EVERYWHERE, SPREAD] {
        assert_eq!(in_shape(shape, 0, return_after_an_outage), Ok(()));
    }
    let is_noticed = |seed| {
        without(Rule::ReadinessNeedsLeadersCommit, || in_shape(SPREAD, seed, return_after_an_outage)).is_err()
    };
    assert!((0..10).any(is_noticed));
}

#[test]
fn a_member_stays_ready_while_the_others_die() {
    let case = |world: &mut World<'_>| {
        for other in [0, 1] {
            world.switch_off(other);
            let end = world.now + 10 * SECOND;
            world.run_until(|world| world.now >= end || !world.is_ready(2))?;
            check(world.is_ready(2), || format!("the loss of member {other} makes it unready"))?;
        }
        Ok(())
    };
    assert_eq!(in_shape(SPREAD, 0, case), Ok(()));
}

#[test]
fn a_member_stays_ready_while_it_takes_the_replicas_of_a_dead_one() {
    let case = |world: &mut World<'_>| {
        world.switch_off(3);
        let has_all = |world: &World<'_>, at| {
            (0..SHARDS).all(|shard| world.router(at).registry().replica(shard).votes())
        };
        world
            .run_until(|world| (0..3).all(|at| has_all(world, at)) || (0..3).any(|at| !world.is_ready(at)))?;
        check((0..3).all(|at| world.is_ready(at)), || "a new replica makes its member unready".to_owned())
    };
    assert_eq!(in_shape(Shape { machines: 4, initial: 4, zones: 0, ..SPREAD }, 0, case), Ok(()));
}

#[test]
fn a_member_that_has_lost_its_disk_is_ready_only_when_its_replicas_are_back() {
    let case = |world: &mut World<'_>| {
        world.end(2, End::LostDisk);
        world.run_until(|world| !world.is_ready(2))?;
        world.run_until(|world| world.is_ready(2))?;
        let has_all = (0..SHARDS).all(|shard| world.router(2).registry().replica(shard).votes());
        check(has_all, || format!("it is ready without its replicas: {}", world.describe()))
    };
    assert_eq!(in_shape(SPREAD, 0, case), Ok(()));
}
