//! A member whose state a check has found to differ.

use super::scenarios::assert_needs;
use super::{MACHINES, World};
use crate::Problem;
use crate::group::ports::Input;
use crate::rules::Rule;
use crate::sim::Broken;
use crate::sim::counts::Counts;
use crate::sim::faults::End;
use crate::sim::history::check;
use crate::sim::operator::begin;
use crate::sim::world::SECOND;

fn judge(world: &mut World<'_>, at: usize, difference: Option<u64>) -> Result<(), Broken> {
    let (reply, call) = begin();
    world.input(at, Input::SetDifference(difference, reply));
    world.answer_of(call)?.map_err(|error| error.to_string())
}

/// All members differ, and lose their power as soon as they have answered. One of them returns with an empty disk.
fn rejoin_among_different_members(seed: u64) -> Result<(), Broken> {
    let mut counts = Counts::default();
    let mut world = World::calm(seed, 1 << 20, &mut counts);
    world.run_until(|world| world.settled_voters() == MACHINES)?;
    for at in 0..MACHINES {
        judge(&mut world, at, Some(1))?;
    }
    for at in 0..MACHINES {
        world.end(at, if at == 0 { End::LostDisk } else { End::PowerCut });
    }
    world.run_for(15 * SECOND)?;
    check(world.settled_voters() < MACHINES, || "a state that differs is copied".into())?;
    let leader = world.leader().ok_or("no leader")?;
    let problems = world.process(leader).view().problems.clone();
    check(problems.contains(&Problem::NoReplicaToCopy { shard: None }), || format!("{problems:?}"))?;

    // The member that is found equal takes the leadership.
    judge(&mut world, 1, None)?;
    world.run_until(|world| world.settled_voters() == MACHINES)
}

#[test]
fn a_state_that_differs_is_not_copied_after_a_restart() {
    for rule in [Rule::DifferenceIsDurable, Rule::DifferentReplicaIsNoSource] {
        assert_needs(rule, "is copied", rejoin_among_different_members);
    }
}
