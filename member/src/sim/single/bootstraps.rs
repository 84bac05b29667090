//! Members that must not bootstrap a second cluster, or replace a member that runs.

use super::scenarios::assert_needs;
use super::{MACHINES, World};
use crate::Failure;
use crate::cluster::recover::recover_in;
use crate::rules::Rule;
use crate::sim::Broken;
use crate::sim::counts::Counts;
use crate::sim::faults::End;
use crate::sim::world::{Event, MS, SECOND};

/// The member that has joined later. No other lists it.
const UNLISTED: usize = MACHINES - 1;

/// The initial members lose their disks, and start at the same time. They must wait until the operator adds the unlisted member to
/// their lists.
fn initial_members_start_empty(seed: u64, recovers: bool) -> Result<(), Broken> {
    let mut counts = Counts::default();
    let mut world = World::calm(seed, 1 << 20, &mut counts);
    world.run_until(|world| world.settled_voters() == MACHINES)?;
    world.run_for(SECOND)?;
    for at in 0..UNLISTED {
        world.machines[at].is_off = true;
        world.end(at, End::LostDisk);
    }
    if recovers {
        let count = world.process(UNLISTED).applier.as_ref().map_or(0, |it| it.state.writes.len());
        world.end(UNLISTED, End::Kill);
        let origin = world.begin_cluster(count);
        let machine = &world.machines[UNLISTED];
        let recovered =
            recover_in(&machine.dir, machine.config.url.clone(), origin, machine.config.log_bytes);
        drop(recovered.map_err(|failure| failure.to_string())?);
        world.cluster.may_be_alone = true;
    }
    // The dials have another phase in each run.
    world.run_for(4 * SECOND + seed * 230 * MS)?;
    for at in 0..UNLISTED {
        world.machines[at].is_off = false;
        world.soon(MS, at, Event::Start);
    }
    world.run_for(40 * SECOND)?;
    assert!((0..UNLISTED).all(|at| world.machines[at].discovery.is_some()), "{}", world.describe());
    if !recovers {
        return Ok(());
    }
    for at in 0..UNLISTED {
        let url = world.url(UNLISTED);
        world.machines[at].config.members.insert(0, url);
        world.end(at, End::Kill);
    }
    world.run_until_all_serve()
}

/// A process starts with a copy of a member's settings. Then that member is down for a while.
fn settings_are_copied(seed: u64) -> Result<(), Broken> {
    let mut counts = Counts::default();
    let mut world = World::calm(seed, 1 << 20, &mut counts);
    for machine in &mut world.machines {
        machine.config.require_allow = false;
    }
    world.machines[UNLISTED].is_off = true;
    world.run_until(|world| world.settled_voters() == UNLISTED)?;
    world.machines[UNLISTED].config = world.machines[1].config.clone();
    world.switch_on(UNLISTED);
    world.run_for(3 * SECOND)?;
    world.switch_off(1);
    world.run_for(8 * SECOND)?;
    world.switch_on(1);
    world.run_for(5 * SECOND)
}

#[test]
fn the_dials_of_an_unlisted_member_prevent_a_second_cluster() {
    for rule in [Rule::NewMemberListens, Rule::BootstrapWaitsForSilence] {
        assert_needs(rule, "second cluster", |seed| initial_members_start_empty(seed, false));
    }
}

#[test]
fn the_announcements_of_a_recovered_member_prevent_a_second_cluster() {
    assert_needs(Rule::RecoveryIsAnnounced, "second cluster", |seed| initial_members_start_empty(seed, true));
}

#[test]
fn a_copy_of_its_settings_does_not_replace_a_member_that_restarts() {
    assert_needs(Rule::TakenUrlIsNotUsed, &Failure::Removed.to_string(), settings_are_copied);
}
