//! Voters with different leader priorities.

use super::scenarios::assert_needs;
use super::{FAULTS_END, MACHINES, World};
use crate::rules::Rule;
use crate::sim::Broken;
use crate::sim::counts::Counts;
use crate::sim::faults::{End, SLOW_SYNC};
use crate::sim::history::check;
use crate::sim::world::{FOR_EVER, SECOND};

/// The leadership returns within this time, unless it has done so just before.
const FAILBACK_TIME: u64 = 12 * SECOND;

impl World<'_> {
    /// True if there is a leader, and no voter has a higher priority.
    pub(super) fn is_leader_preferred(&self) -> bool {
        let voters = (0..MACHINES).filter(|at| self.machines[*at].config.votes);
        self.leader().map(|at| self.priority(at)) == voters.map(|at| self.priority(at)).max()
    }

    fn check_leader(&self, expected: usize) -> Result<(), Broken> {
        check(self.leader() == Some(expected), || format!("the leader is {:?}", self.leader()))
    }
}

/// Runs a scenario with the machine of the highest priority, which leads by then, and the machine of the second highest.
fn with_priorities(
    seed: u64,
    scenario: impl Fn(&mut World<'_>, usize, usize) -> Result<(), Broken>,
) -> Result<(), Broken> {
    let mut counts = Counts::default();
    let mut world = World::calm(seed, 1 << 20, &mut counts);
    world.call_interval = SECOND;
    let first = seed as usize % MACHINES;
    let second = (first + 1) % MACHINES;
    world.machines[first].config.leader_priority = 2;
    world.machines[second].config.leader_priority = 1;
    world.run_until(|world| world.settled_voters() == MACHINES)?;
    let transfer = world.transfer(first, first);
    world.answer_of(transfer)?.map_err(|error| error.to_string())?;
    // Until then the network repeats old heartbeats.
    world.advance_to(FAULTS_END + 2 * SECOND)?;
    scenario(&mut world, first, second)
}

#[test]
#[ignore = "long"]
fn the_leadership_returns_after_a_transfer_and_follows_a_changed_priority() {
    assert_needs(Rule::LeadershipFollowsPriority, "the leader is", |seed| {
        with_priorities(seed, |world, first, second| {
            let transfer = world.transfer(first, second);
            world.answer_of(transfer)?.map_err(|error| error.to_string())?;
            world.run_for(FAILBACK_TIME / 2)?;
            world.check_leader(second)?;
            world.run_for(FAILBACK_TIME / 2)?;
            world.check_leader(first)?;

            world.machines[second].config.leader_priority = 3;
            world.end(second, End::Kill);
            world.run_for(FAILBACK_TIME + SECOND)?;
            world.check_leader(second)
        })
    });
}

#[test]
#[ignore = "long"]
fn the_next_priority_leads_after_a_stop_a_kill_and_a_partition() {
    let ends: [fn(&mut World<'_>, usize); 3] = [
        |world, at| world.process(at).mail.closed = true,
        |world, at| world.switch_off(at),
        |world, at| {
            world.machines[at].deaf_until = FOR_EVER;
            world.machines[at].mute_until = FOR_EVER;
        },
    ];
    for end in ends {
        assert_needs(Rule::SuccessorFollowsPriority, "the leader is", |seed| {
            with_priorities(seed, |world, first, second| {
                // No write is under way, so all logs are equally long.
                world.call_interval = FOR_EVER;
                world.run_for(2 * SECOND)?;
                end(world, first);
                world.run_for(4 * SECOND)?;
                world.check_leader(second)
            })
        });
    }
}

#[test]
#[ignore = "long"]
fn a_slow_voter_of_the_highest_priority_follows_until_it_is_repaired() {
    assert_needs(Rule::ImpairedMemberStaysFollower, "returns to the slow voter", |seed| {
        with_priorities(seed, |world, slow, second| {
            // Without writes the slow voter does not lag.
            world.call_interval = FOR_EVER;
            world.machines[slow].slow_syncs = (SLOW_SYNC, FOR_EVER);
            world.run_for(2 * FAILBACK_TIME)?;
            let term = world.term();
            world.run_for(4 * FAILBACK_TIME)?;
            check(world.term() == term, || "the leadership returns to the slow voter".into())?;
            world.check_leader(second)?;
            world.machines[slow].heal();
            world.run_until(World::is_leader_preferred)
        })
    });
}

#[test]
#[ignore = "long"]
fn the_leadership_does_not_return_to_a_voter_that_cannot_reach_another() {
    let scenario = |world: &mut World<'_>, first, second| {
        let transfer = world.transfer(first, second);
        world.answer_of(transfer)?.map_err(|error| error.to_string())?;
        let id = world.process((second + 1) % MACHINES).identity.id;
        world.process(first).io.0.borrow_mut().unreachable = Some(id);
        world.run_for(2 * FAILBACK_TIME)?;
        world.check_leader(second)
    };
    assert_eq!(with_priorities(0, scenario), Ok(()));
}
