//! The time that queries get while one clock of three is wrong.

use super::World;
use super::impairments::EIGHT_HOURS;
use super::moves::assert_needs;
use super::run::Shape;
use super::state::number_in;
use crate::rules::Rule;
use crate::sim::Broken;
use crate::sim::faults::End;
use crate::sim::history::check;
use crate::sim::world::{MS, SECOND};
use crate::wire::relay::RelayedCall;

/// The write, the reports and the query all take some time.
const TOLERANCE: u64 = 300 * MS;

/// At this member, the age of the last write must be the time since it was made.
fn check_age(world: &mut World<'_>, at: usize, granted_at: u64) -> Result<(), Broken> {
    let query = || RelayedCall { data: "age".into(), ..RelayedCall::default() };
    let answer = world.call_until_answered(|world| {
        world.call_at(at, |calls| calls.sender().call(0, query(), true, None))
    })?;
    let age = number_in(&answer.map_err(|error| error.to_string())?) as u64;
    let real = world.now - granted_at;
    check(age.abs_diff(real) <= TOLERANCE, || format!("at {at} a lease of {real} µs is {age} µs old"))
}

#[test]
#[ignore = "long"]
fn a_lease_has_its_real_age_at_each_member_whichever_clock_is_wrong() {
    // A leader stamps with its own clock if that is less than 2 s wrong. No stamp goes back, so the clocks that are behind come
    // first.
    let jumps = [-EIGHT_HOURS, -8_000_000, 8_000_000, EIGHT_HOURS, 1_500_000];
    assert_needs(&[Rule::QueryUsesLeadersClock], Shape::EVERYWHERE, |world| {
        world.pause_clients()?;
        for jump in jumps {
            for wrong in 0..Shape::EVERYWHERE.initial {
                world.machines[wrong].clock_jump = jump;
                world.run_for(SECOND)?;
                let granted_at = world.now;
                world.write(wrong, 0, None);
                for pause in [100 * MS, 2 * SECOND] {
                    world.run_for(pause)?;
                    for at in 0..Shape::EVERYWHERE.initial {
                        check_age(world, at, granted_at)?;
                    }
                }
                world.machines[wrong].clock_jump = 0;
            }
        }

        // A member that has just started does not trust its own clock either.
        let [_, follower, _] = world.homes_of(0)[..] else { return Err("not three replicas".into()) };
        world.run_for(2 * SECOND)?;
        let granted_at = world.now;
        world.write(follower, 0, None);
        world.run_for(2 * SECOND)?;
        world.machines[follower].clock_jump = EIGHT_HOURS;
        world.end(follower, End::Kill);
        world.run_until(|world| {
            world.is_running(follower) && world.router(follower).registry().replica(0).votes()
        })?;
        check_age(world, follower, granted_at)
    });
}
