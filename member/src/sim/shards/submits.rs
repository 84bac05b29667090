//! Submitted writes, and the answers that are kept for them.

use super::World;
use super::moves::assert_needs;
use super::run::Shape;
use crate::Error;
use crate::group::calls::submitter::SubmitTarget as _;
use crate::rules::Rule;
use crate::sim::Broken;
use crate::sim::faults::End;
use crate::sim::history::check;
use crate::sim::world::SECOND;
use crate::wire::command::SUBMIT_NUMBERS;

#[test]
#[ignore = "long"]
fn a_repetition_gets_its_answer_at_a_replica_that_has_begun_with_a_snapshot() {
    assert_needs(&[Rule::AnswersAreInSnapshot], Shape::EVERYWHERE, |world| {
        let client =
            world.call_until_answered(|world| world.call_at(0, |calls| calls.sender().new_client()))?;
        let client = client.map_err(|error| error.to_string())?;
        let data = world.next_number().to_le_bytes().to_vec();
        let write_at = |world: &mut World<'_>, at| {
            world.call_until_answered(|world| {
                world.call_at(at, |calls| {
                    calls.sender().write_once(0, client, SUBMIT_NUMBERS.start, data.clone().into())
                })
            })
        };
        let answer = write_at(world, 0)?;
        world.end(1, End::LostDisk);
        world.run_until_healthy()?;
        let repeated = write_at(world, 1)?;
        check(answer.is_ok() && repeated == answer, || format!("{answer:?} is repeated as {repeated:?}"))
    });
}

#[test]
#[ignore = "long"]
fn a_write_that_a_leader_has_appended_is_not_refused_when_its_time_is_over() {
    assert_needs(&[Rule::UnknownAttemptCounts], Shape::EVERYWHERE, |world| {
        world.pause_clients()?;
        let at = world.homes_of(0)[0];
        // The first write gets the client.
        world.submit(at, 0);
        world.run_for(SECOND)?;
        let until = world.now + 60 * SECOND;
        world.machines[at].cut_off(until);
        world.submit(at, 0);
        world.run_for(40 * SECOND)?;
        let errors = Vec::from_iter(world.cluster.failures.iter().map(|failed| &failed.error));
        check(errors.last() == Some(&&Error::Unknown), || format!("{errors:?}"))
    });
}

#[test]
#[ignore = "long"]
fn each_submitted_write_is_answered_while_leaders_die_and_replicas_move() {
    assert_needs(&[], Shape::SPREAD, |world| {
        world.pause_clients()?;
        let caller = (0..5).find(|at| !world.homes_of(0).contains(at)).ok_or("all have shard 0")?;
        for round in 0..20 {
            submit_and_kill(world, caller, round)?;
        }
        world.run_until(|world| world.machines[caller].app.calls.is_empty())?;
        check(world.counts.submits == 20 * 4, || format!("{} writes are answered", world.counts.submits))
    });
}

/// The kill meets the writes at another step in each round.
fn submit_and_kill(world: &mut World<'_>, caller: usize, round: u64) -> Result<(), Broken> {
    world.poll_until(World::is_healthy)?;
    let homes = world.homes_of(0);
    if round == 10 {
        let free = (0..5).find(|at| *at != caller && !homes.contains(at)).ok_or("no free machine")?;
        world.move_replica(0, 0, free)?;
    }
    for _ in 0..4 {
        world.submit(caller, 0);
    }
    world.run_for(round * 500)?;
    let leader = world.member(caller).cluster_view.reports.leader(0).map(|(member, _)| member);
    if let Some(at) = leader.and_then(|member| world.machine_of(member.0)).filter(|at| *at != caller) {
        world.end(at, End::Kill);
    }
    world.run_for(SECOND)
}
