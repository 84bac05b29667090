//! The runs of [`late`](crate::sim::late) without shards, with three or four voters.

use std::collections::BTreeSet;

use raft::StateRole;

use super::{MACHINES, Single, World};
use crate::Problem;
use crate::rules::Rule;
use crate::sim::Broken;
use crate::sim::counts::Counts;
use crate::sim::history::List;
use crate::sim::late::{self, LIMITS, LOG_BYTES, Subject, cases};
use crate::sim::sweeps::{assert_each_seed_passes, without};
use crate::sim::threads::GroupThread;
use crate::sim::world::FOR_EVER;

impl Subject for Single {
    fn members(world: &World<'_>) -> Vec<usize> {
        (0..MACHINES).filter(|at| !world.machines[*at].is_off).collect()
    }

    fn start(world: &mut World<'_>) -> Result<(), Broken> {
        let count = Self::members(world).len();
        world.run_until(|world| world.settled_voters() == count)
    }

    fn write(world: &mut World<'_>, at: usize, _: u64, bytes: usize) {
        world.write(at, bytes, None);
    }

    fn read(world: &mut World<'_>, at: usize, _: u64) {
        let number = world.next_number();
        world.stopwatch.begin(number, world.now);
        world.read_with_number(at, number);
    }

    fn stop(world: &mut World<'_>, at: usize) {
        world.process(at).mail.closed = true;
        world.wake(at, GroupThread::Raft);
    }

    fn serves(world: &World<'_>, at: usize) -> bool {
        let process = world.machines[at].process.as_ref();
        process.is_some_and(|it| it.view().membership.is_voter(it.identity.id))
    }

    fn leaders(world: &World<'_>) -> Vec<Option<(u64, usize)>> {
        let leaders = world.processes().filter(|(_, process)| process.view().role == StateRole::Leader);
        vec![leaders.map(|(at, process)| (process.view().term, at)).max()]
    }

    fn problems(world: &World<'_>) -> BTreeSet<Problem> {
        world.processes().flat_map(|(_, process)| process.view().problems.clone()).collect()
    }
}

fn build(seed: u64, counts: &mut Counts) -> World<'_> {
    let mut world = World::calm(seed, LOG_BYTES, counts);
    LIMITS.set();
    world.faults_end = 0;
    world.call_interval = FOR_EVER;
    world.bad_clock = None;
    world.machines[MACHINES - 1].is_off = !seed.is_multiple_of(4);
    for machine in &mut world.machines {
        machine.config.require_allow = false;
        machine.app.state = List::default();
    }
    world
}

#[test]
#[ignore = "long"]
fn a_late_member_costs_no_more_than_a_dead_one() {
    assert_each_seed_passes(|seed, counts| late::twins(build, seed, counts));
}

#[test]
#[ignore = "long"]
fn a_healthy_cluster_comes_to_rest() {
    assert_each_seed_passes(|seed, counts| late::rest(build, seed, counts));
}

#[test]
#[ignore = "long"]
fn a_preferred_member_behind_a_narrow_uplink_leads_ever_more_seldom() {
    cases::a_preferred_member_behind_a_narrow_uplink_leads_ever_more_seldom(build);
}

#[test]
#[ignore = "long"]
fn a_hot_group_comes_to_rest() {
    cases::a_hot_group_comes_to_rest(build);
}

#[test]
#[ignore = "long"]
fn a_restart_among_equally_slow_members_makes_none_late() {
    cases::a_restart_among_equally_slow_members_makes_none_late(build);
}

#[test]
#[ignore = "long"]
fn a_distant_member_leads_if_it_is_preferred() {
    cases::a_distant_member_leads_if_it_is_preferred(build);
}

#[test]
#[ignore = "long"]
fn a_leader_that_cannot_even_yield_is_replaced() {
    let run = || cases::replace_leader_that_cannot_even_yield(build);
    assert_eq!(run(), Ok(()));
    assert!(without(Rule::TricklingLeaderIsIgnored, run).is_err());
}

#[test]
#[ignore = "long"]
fn both_ends_of_a_broken_link_follow_and_name_it() {
    cases::both_ends_of_a_broken_link_follow_and_name_it(build);
}

#[test]
#[ignore = "long"]
fn a_fault_that_moves_to_the_next_leader_makes_it_yield_too() {
    cases::a_fault_that_moves_to_the_next_leader_makes_it_yield_too(build);
}

#[test]
#[ignore = "long"]
fn a_fault_that_looks_like_load_is_excused_only_for_a_while() {
    cases::a_fault_that_looks_like_load_is_excused_only_for_a_while(build);
}

#[test]
#[ignore = "long"]
fn a_slow_disk_behind_a_longer_wait_makes_a_new_leader_yield() {
    cases::a_slow_disk_behind_a_longer_wait_makes_a_new_leader_yield(build);
}

#[test]
#[ignore = "long"]
fn a_new_leader_with_long_pauses_yields() {
    cases::a_new_leader_with_long_pauses_yields(build);
}

#[test]
#[ignore = "long"]
fn both_ends_of_a_slow_link_follow_and_name_it() {
    cases::both_ends_of_a_slow_link_follow_and_name_it(build);
}

#[test]
#[ignore = "long"]
fn a_busy_link_is_not_broken() {
    cases::a_busy_link_is_not_broken(build);
}

#[test]
#[ignore = "long"]
fn a_slow_member_stays_named_through_a_rolling_restart() {
    cases::a_slow_member_stays_named_through_a_rolling_restart(build);
}

#[test]
#[ignore = "long"]
fn the_backlog_of_a_new_member_is_no_fault() {
    cases::the_backlog_of_a_new_member_is_no_fault(build);
}
