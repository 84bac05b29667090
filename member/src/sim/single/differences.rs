//! A member whose state a check has found to differ.

use super::scenarios::assert_needs;
use super::{MACHINES, World};
use crate::Problem;
use crate::rules::Rule;
use crate::sim::Broken;
use crate::sim::counts::Counts;
use crate::sim::faults::End;
use crate::sim::history::check;
use crate::sim::world::SECOND;

/// All members differ, and lose their power. One of them then returns with an empty disk.
fn rejoin_among_different_members(seed: u64) -> Result<(), Broken> {
    let mut counts = Counts::default();
    let mut world = World::calm(seed, 1 << 20, &mut counts);
    world.run_until(|world| world.settled_voters() == MACHINES)?;
    for at in 0..MACHINES {
        world.process(at).view().progress.checks.set_difference(Some(1));
    }
    world.run_for(SECOND)?;
    for at in 0..MACHINES {
        world.end(at, if at == 0 { End::LostDisk } else { End::PowerCut });
    }
    world.run_for(15 * SECOND)?;
    check(world.settled_voters() < MACHINES, || "a state that differs is copied".into())?;
    let leader = world.leader().ok_or("no leader")?;
    let problems = world.process(leader).view().problems.clone();
    check(problems.contains(&Problem::NoReplicaToCopy { shard: None }), || format!("{problems:?}"))?;

    // The member that is found equal takes the leadership.
    world.process(1).view().progress.checks.set_difference(None);
    world.run_until(|world| world.settled_voters() == MACHINES)
}

#[test]
fn a_state_that_differs_is_not_copied_after_a_restart() {
    for rule in [Rule::DifferenceIsDurable, Rule::DifferentReplicaIsNoSource] {
        assert_needs(rule, "is copied", rejoin_among_different_members);
    }
}
