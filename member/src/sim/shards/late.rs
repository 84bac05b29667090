//! The runs of [`late`](crate::sim::late) with shards.

use std::collections::BTreeSet;
use std::time::Duration;

use raft::StateRole;

use super::run::Shape;
use super::{WithShards, World};
use crate::Problem;
use crate::sim::Broken;
use crate::sim::counts::Counts;
use crate::sim::history::List;
use crate::sim::late::{self, LIMITS, LOG_BYTES, Subject, cases};
use crate::sim::sweeps::assert_each_seed_passes;
use crate::sim::world::FOR_EVER;

pub(super) const SHARDS: u16 = 3;

impl Subject for WithShards {
    fn members(world: &World<'_>) -> Vec<usize> {
        (0..world.cluster.shape.initial).collect()
    }

    fn start(world: &mut World<'_>) -> Result<(), Broken> {
        world.poll_until(|world| world.is_healthy() && Self::leaders(world).iter().all(Option::is_some))
    }

    fn write(world: &mut World<'_>, at: usize, key: u64, bytes: usize) {
        world.write_padded(at, (key % u64::from(SHARDS)) as u16, None, bytes);
    }

    fn read(world: &mut World<'_>, at: usize, key: u64) {
        world.read(at, (key % u64::from(SHARDS)) as u16);
    }

    fn stop(world: &mut World<'_>, at: usize) {
        world.stop(at);
    }

    fn serves(world: &World<'_>, at: usize) -> bool {
        world.is_running(at)
    }

    fn leaders(world: &World<'_>) -> Vec<Option<(u64, usize)>> {
        let leader = |shard| {
            let terms = world.members().filter_map(|(at, member)| {
                let replica = member.registry.replica(shard);
                replica.view().filter(|view| view.role == StateRole::Leader).map(|view| (view.term, at))
            });
            terms.max()
        };
        (0..SHARDS).map(leader).collect()
    }

    fn problems(world: &World<'_>) -> BTreeSet<Problem> {
        world.problems()
    }
}

fn build(seed: u64, shape: Shape, counts: &mut Counts) -> World<'_> {
    LIMITS.set();
    let mut world = World::calm(seed, shape, SHARDS, LOG_BYTES, counts);
    world.cluster.busy_shards = 0;
    world.call_interval = FOR_EVER;
    for machine in &mut world.machines {
        machine.app.states.fill_with(List::default);
        machine.config.replace_after = Duration::from_secs(600);
    }
    world
}

pub(super) fn everywhere(seed: u64, counts: &mut Counts) -> World<'_> {
    build(seed, Shape::EVERYWHERE, counts)
}

pub(super) fn spread(seed: u64, counts: &mut Counts) -> World<'_> {
    build(seed, Shape { initial: 4 + seed as usize % 2, ..Shape::SPREAD }, counts)
}

#[test]
#[ignore = "long"]
fn a_late_member_with_every_shard_costs_no_more_than_a_dead_one() {
    assert_each_seed_passes(|seed, counts| late::twins(everywhere, seed, counts));
}

#[test]
#[ignore = "long"]
fn a_late_member_with_spread_shards_costs_no_more_than_a_dead_one() {
    assert_each_seed_passes(|seed, counts| late::twins(spread, seed, counts));
}

#[test]
#[ignore = "long"]
fn a_healthy_cluster_with_shards_comes_to_rest() {
    assert_each_seed_passes(|seed, counts| {
        late::rest(if seed % 4 < 2 { everywhere } else { spread }, seed, counts)
    });
}

#[test]
#[ignore = "long"]
fn a_hot_shard_comes_to_rest() {
    cases::a_hot_group_comes_to_rest(everywhere);
}

#[test]
#[ignore = "long"]
fn a_restart_among_equally_slow_members_makes_none_late() {
    cases::a_restart_among_equally_slow_members_makes_none_late(everywhere);
}

#[test]
#[ignore = "long"]
fn a_distant_follower_does_not_lag() {
    cases::a_distant_follower_does_not_lag(everywhere);
}

#[test]
#[ignore = "long"]
fn a_distant_member_leads_if_it_is_preferred() {
    cases::a_distant_member_leads_if_it_is_preferred(everywhere);
}

#[test]
#[ignore = "long"]
fn a_leader_that_cannot_even_yield_is_replaced() {
    assert_eq!(cases::replace_leader_that_cannot_even_yield(spread), Ok(()));
}

#[test]
#[ignore = "long"]
fn a_fault_that_moves_to_the_next_leader_makes_it_yield_too() {
    cases::a_fault_that_moves_to_the_next_leader_makes_it_yield_too(everywhere);
}

#[test]
#[ignore = "long"]
fn equally_slow_states_with_few_writes_move_nothing() {
    cases::equally_slow_states_with_few_writes_move_nothing(everywhere);
}

#[test]
#[ignore = "long"]
fn both_ends_of_a_slow_link_follow_and_name_it() {
    cases::both_ends_of_a_slow_link_follow_and_name_it(everywhere);
    cases::both_ends_of_a_slow_link_follow_and_name_it(spread);
}

#[test]
#[ignore = "long"]
fn a_member_with_slow_queries_yields_and_is_named() {
    cases::a_member_with_slow_queries_yields_and_is_named(spread);
}

#[test]
#[ignore = "long"]
fn a_slow_member_stays_named_through_a_rolling_restart() {
    cases::a_slow_member_stays_named_through_a_rolling_restart(everywhere);
}

#[test]
#[ignore = "long"]
fn the_snapshots_of_a_new_member_are_no_fault() {
    cases::the_snapshots_of_a_new_member_are_no_fault(everywhere);
    cases::the_snapshots_of_a_new_member_are_no_fault(spread);
}
