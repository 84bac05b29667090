//! A replica whose state differs, together with the faults that could make it the source of a copy.

use super::World;
use super::losses::Permit;
use super::moves::assert_needs;
use super::run::Shape;
use crate::rules::Rule;
use crate::sim::Broken;
use crate::sim::faults::End;
use crate::sim::history::check;
use crate::sim::world::SECOND;
use crate::wire::ids::MemberId;
use crate::wire::relay::RelayedCall;
use crate::{Failure, Problem, Refusal};

const LAYOUTS: [Shape; 2] = [Shape::EVERYWHERE, Shape::SPREAD];

/// The machines whose replica of shard 0 the health names as different.
fn named(world: &World<'_>) -> Vec<usize> {
    let place = |problem| match problem {
        Problem::DifferentReplica { shard: Some(0), url, .. } => world.machine_at(&url),
        _ => None,
    };
    let mut named = Vec::from_iter(world.problems().into_iter().filter_map(place));
    named.dedup();
    named
}

/// Lets the preferred leader of shard 0 differ, and returns the three homes when the health names it.
fn let_leader_differ(world: &mut World<'_>) -> Result<[usize; 3], Broken> {
    world.cluster.busy_shards = 1;
    let homes: [usize; 3] = world.homes_of(0).try_into().map_err(|_| "not three replicas")?;
    world.machines[homes[0]].app.differs = Some(0);
    world.poll_until(|world| named(world) == [homes[0]])?;
    world.machines[homes[0]].app.differs = None;
    Ok(homes)
}

#[test]
#[ignore = "long"]
fn a_replica_that_differs_does_not_outvote_the_last_right_one_after_a_lost_disk_and_restarts() {
    for shape in LAYOUTS {
        assert_needs(&[Rule::DifferentReplicaHasNoSay, Rule::DifferentReplicaYields], shape, |world| {
            let [wrong, _, lost] = let_leader_differ(world)?;
            world.switch_off(lost);
            world.end(lost, End::LostDisk);
            for at in 0..world.machines.len() {
                world.end(at, End::PowerCut);
            }
            world.run_for(20 * SECOND)?;
            check(named(world) == [wrong], || format!("{:?}", world.problems()))?;
            let leader = world.member(wrong).cluster_view.reports.leader(0).map(|(member, _)| member);
            check(leader != world.machines[wrong].id.map(MemberId), || {
                "the replica that differs leads".into()
            })?;
            world.follow_cures()
        });
    }
}

#[test]
#[ignore = "long"]
fn a_shard_does_not_lack_a_source_because_its_leader_is_new() {
    assert_needs(&[Rule::MissingSourceMustLast], Shape::SPREAD, |world| {
        let [_, right, other] = let_leader_differ(world)?;
        // The replica that differs has the longest log then, and wins the next election.
        for at in [right, other] {
            world.machines[at].cut_off(world.now + SECOND / 2);
        }
        world.run_for(SECOND / 4)?;
        for at in 0..world.machines.len() {
            world.end(at, End::Kill);
        }
        for _ in 0..100 {
            world.run_for(SECOND / 10)?;
            let problems = world.problems();
            check(!problems.contains(&Problem::NoReplicaToCopy { shard: Some(0) }), || {
                format!("{problems:?}")
            })?;
        }
        Ok(())
    });
}

#[test]
#[ignore = "long"]
fn the_member_of_a_replica_that_differs_gives_right_answers() {
    for shape in LAYOUTS {
        assert_needs(&[Rule::DifferentReplicaRelays], shape, |world| {
            let [wrong, ..] = let_leader_differ(world)?;
            world.run_for(5 * SECOND)?;
            world.end(wrong, End::PowerCut);
            world.cluster.flawed_answers.clear();
            world.run_until_served()?;
            check(world.cluster.flawed_answers.is_empty(), || format!("{:?}", world.cluster.flawed_answers))
        });
    }
}

#[test]
#[ignore = "long"]
fn a_shard_whose_replicas_all_differ_refuses_calls_at_each_member_until_the_operator_has_chosen() {
    for shape in LAYOUTS {
        assert_needs(&[Rule::DifferentReplicaGivesNoAnswer], shape, |world| {
            let [wrong, right, stopped] = world.homes_of(0)[..] else {
                return Err("not three replicas".into());
            };
            world.hold_moves(stopped)?;
            world.switch_off(stopped);
            world.machines[wrong].app.differs = Some(0);
            world.poll_until(|world| named(world).len() == 2)?;
            world.run_for(SECOND)?;
            for at in Vec::from_iter(world.members().map(|(at, _)| at)) {
                let call =
                    world.call_at(at, |calls| calls.sender().call(0, RelayedCall::default(), true, None));
                let error = world.error_of(call)?;
                check(error == Some(Refusal::DifferentReplica.into()), || format!("at {at}: {error:?}"))?;
            }

            let url = world.url(right);
            let choice = world
                .call_until_answered(|world| world.call_at(right, |calls| calls.choose(0, url.clone())))?;
            choice.map_err(|error| error.to_string())?;
            world.cluster.flawed_answers.clear();
            world.run_until_served()?;
            check(world.cluster.flawed_answers.is_empty(), || format!("{:?}", world.cluster.flawed_answers))
        });
    }
}

/// The sender and the receiver each refuse the copy here. A case without shards notices `DifferentReplicaIsNoSource` alone.
#[test]
#[ignore = "long"]
fn of_two_replicas_that_disagree_none_is_copied_or_given_up_until_the_operator_has_chosen() {
    assert_needs(&[Rule::LastSourceStays], Shape::EVERYWHERE, |world| {
        let [wrong, right, lost] = world.homes_of(0)[..] else { return Err("not three replicas".into()) };
        world.switch_off(lost);
        world.end(lost, End::LostDisk);
        world.machines[wrong].app.differs = Some(0);
        world.poll_until(|world| world.problems().contains(&Problem::NoReplicaToCopy { shard: Some(0) }))?;
        world.switch_on(lost);
        world.run_for(20 * SECOND)?;
        check(!world.member(lost).registry.replica(0).votes(), || "a replica that differs is copied".into())?;

        // The refused rebuild must not have chosen its source.
        let (url, source) = (world.url(right), world.url(wrong));
        let answer = world.call_until_answered(|world| {
            world.call_at(right, |calls| calls.rebuild(0, url.clone(), Some(source.clone())))
        })?;
        check(answer == Err(Refusal::LeaderDiffers.into()) && named(world).len() == 2, || {
            format!("{answer:?}")
        })?;

        let answer =
            world.call_until_answered(|world| world.call_at(right, |calls| calls.remove(url.clone())))?;
        check(answer == Err(Refusal::LeaderDiffers.into()), || format!("the removal: {answer:?}"))?;
        world.follow_cures()
    });
}

#[test]
#[ignore = "long"]
fn a_replica_that_could_never_lead_is_not_chosen() {
    assert_needs(&[], Shape::EVERYWHERE, |world| {
        let [wrong, right, behind] = world.homes_of(0)[..] else { return Err("not three replicas".into()) };
        world.switch_off(behind);
        world.run_for(20 * SECOND)?;
        world.machines[wrong].app.differs = Some(0);
        world.poll_until(|world| named(world).len() == 2)?;
        world.switch_on(behind);
        world.run_for(5 * SECOND)?;

        let url = world.url(behind);
        let answer =
            world.call_until_answered(|world| world.call_at(right, |calls| calls.choose(0, url.clone())))?;
        check(answer == Err(Refusal::ReplicaIsBehind(url).into()), || format!("{answer:?}"))?;
        world.follow_cures()
    });
}

#[test]
#[ignore = "long"]
fn no_snapshot_replaces_a_replica_that_has_missed_the_choice_of_another_one() {
    assert_needs(&[Rule::DifferentStateIsNotReplaced], Shape::EVERYWHERE, |world| {
        let [chosen, _, behind] = world.homes_of(0)[..] else { return Err("not three replicas".into()) };
        world.switch_off(behind);
        let url = world.url(chosen);
        let choice =
            world.call_until_answered(|world| world.call_at(chosen, |calls| calls.choose(0, url.clone())))?;
        choice.map_err(|error| error.to_string())?;
        world.run_for(20 * SECOND)?;
        world.switch_on(behind);
        world.run_for(5 * SECOND)?;
        let is_spared = |problem: &Problem| matches!(problem, Problem::FailedReplica { cause, .. } if *cause == Failure::DifferentAndBehind.reason());
        check(world.problems().iter().any(is_spared), || format!("{:?}", world.problems()))
    });
}

#[test]
#[ignore = "long"]
fn a_recovery_goes_on_from_the_replica_that_does_not_differ() {
    let shape = Shape { machines: 7, initial: 7, replicas: 5, zones: 0 };
    assert_needs(&[Rule::SurvivorIsTrusted], shape, |world| {
        let homes = world.homes_of(0);
        let wrong = homes[4];
        world.machines[wrong].app.differs = Some(0);
        world.poll_until(|world| named(world) == [wrong])?;
        world.pause_clients()?;
        for &at in &homes[..3] {
            world.damage_replica(at, 0);
        }
        world.run_for(5 * SECOND)?;
        world.cluster.losses.permit = Permit::Lossless;
        let answer = world.recover(wrong, 0)?;
        check(answer.as_ref().is_ok_and(|it| it.url == world.url(homes[3])), || format!("{answer:?}"))
    });
}
