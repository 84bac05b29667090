//! Replicas that cannot be opened, fail at a write or a snapshot, or differ.

use super::World;
use super::cases::SHARDS;
use super::impairments::Impairment;
use super::losses::Permit;
use super::moves::assert_needs;
use super::run::{REPLACE_AFTER, Shape};
use crate::disk::Dir as _;
use crate::rules::Rule;
use crate::sim::faults::End;
use crate::sim::history::{Step, check};
use crate::sim::world::SECOND;
use crate::wire::ids::MemberId;
use crate::{Error, Problem, Refusal};

const LAYOUTS: [Shape; 2] = [Shape::EVERYWHERE, Shape::SPREAD];

/// The machines and shards of the failed replicas that the health names.
fn named_failures(world: &World<'_>) -> Vec<(usize, u16)> {
    let place = |problem| match problem {
        Problem::FailedReplica { shard, url, .. } | Problem::FailedMove { shard, url, .. } => {
            Some((world.machine_at(&url)?, shard))
        }
        _ => None,
    };
    world.problems().into_iter().filter_map(place).collect()
}

fn has_failed_shard(world: &World<'_>) -> bool {
    world.problems().iter().any(|problem| matches!(problem, Problem::FailedShard { shard: 0, .. }))
}

fn fail_everywhere(world: &mut World<'_>, shard: u16, step: Step) {
    for machine in &mut world.machines {
        machine.app.fails = Some((shard, step));
    }
}

#[test]
#[ignore = "long"]
fn two_members_with_a_bad_replica_each_start_and_get_new_replicas() {
    for shape in LAYOUTS {
        assert_needs(&[Rule::ReplicaFailsAlone, Rule::RebuiltReplicaIsKept], shape, |world| {
            if shape.is_spread() {
                // A rebalance could move a failed replica away.
                world.hold_moves(0)?;
            }
            let damaged = world.homes_of(0)[0];
            let unopened = *world.homes_of(1).iter().find(|at| **at != damaged).ok_or("no other machine")?;
            world.damage_replica(damaged, 0);
            world.machines[unopened].app.fails = Some((1, Step::Open));
            world.end(unopened, End::PowerCut);
            world.poll_until(|world| named_failures(world) == [(damaged, 0), (unopened, 1)])?;
            world.poll_until(|world| world.members().all(|(_, member)| member.start_wait.is_none()))?;
            world.machines[unopened].app.fails = None;

            let lives = world.lives();
            for (at, shard) in [(damaged, 0), (unopened, 1)] {
                let (name, id) = world.replica_directory(at, shard).ok_or("no replica")?;
                world.rebuild_until_dropped(at, shard, id)?;
                world.poll_until(|world| {
                    world.machines[at].dir.has(&format!("replaced-{name}")).unwrap_or(false)
                })?;
            }
            if shape.is_spread() {
                world.release_moves()?;
            }
            world.run_until_healthy()?;
            check(world.lives() == lives, || "a member has stopped".into())
        });
    }
}

#[test]
#[ignore = "long"]
fn a_replica_whose_directory_was_moved_away_fails_alone_and_loses_nothing_if_that_returns() {
    let rules = [Rule::DeletedReplicaIsNoticed, Rule::DamagedLogKeepsRecords];
    assert_needs(&rules, Shape::EVERYWHERE, |world| {
        let shard = SHARDS - 1;
        world.pause_clients()?;
        for _ in 0..3 {
            world.write(0, shard, None);
        }
        world.run_for(SECOND)?;
        let (name, id) = world.replica_directory(0, shard).ok_or("no replica")?;
        let rename = |world: &World<'_>, from: &str, to: &str| {
            let dir = &world.machines[0].dir;
            dir.rename(from, to).and_then(|()| dir.sync()).map_err(|error| error.to_string())
        };
        rename(world, &name, "elsewhere")?;
        world.cluster.damaged.push((0, shard, id));
        world.run_for(SECOND)?;
        check(named_failures(world) == [(0, shard)], || "the loss is not noticed".into())?;

        // The other shards recycle the journal, also across a restart.
        world.cluster.busy_shards = shard;
        for _ in 0..2 {
            world.run_for(10 * SECOND)?;
            world.end(0, End::PowerCut);
        }
        rename(world, "elsewhere", &name)?;
        world.cluster.damaged.clear();
        world.run_until_healthy()
    });
}

#[test]
#[ignore = "long"]
fn no_replica_is_rebuilt_unless_the_others_are_a_majority() {
    for shape in LAYOUTS {
        assert_needs(&[Rule::RebuildNeedsMajority], shape, |world| {
            let [first, second, third] = world.homes_of(0)[..] else {
                return Err("not three replicas".into());
            };
            world.machines[third].app.fails = Some((0, Step::Apply));
            world.poll_until(|world| !named_failures(world).is_empty())?;
            let answer = world.call_until_answered(|world| world.rebuild(first, 0, second))?;
            check(answer == Err(Refusal::NoMajorityToCopy(0).into()), || format!("{answer:?}"))?;
            world.repair()
        });
    }
}

#[test]
#[ignore = "long"]
fn two_rebuilds_at_once_leave_a_majority() {
    for shape in LAYOUTS {
        assert_needs(&[], shape, |world| {
            let homes = world.homes_of(0);
            let calls = [0, 1].map(|rank| world.rebuild(homes[2], 0, homes[rank]));
            for call in calls.into_iter().flatten() {
                drop(world.await_answer(call)?);
            }
            world.repair()?;
            let tables = world.cluster.root.tables();
            check(tables.iter().filter_map(|table| table.row(0)).all(|row| row.replicas.len() >= 2), || {
                "one is left".into()
            })
        });
    }
}

#[test]
#[ignore = "long"]
fn a_poison_write_is_the_cause_of_each_refusal_until_the_program_is_fixed() {
    for shape in LAYOUTS {
        assert_needs(&[Rule::FailedShardIsNamed], shape, |world| {
            fail_everywhere(world, 0, Step::Apply);
            world.poll_until(has_failed_shard)?;
            world.run_for(7 * SECOND)?;
            world.cluster.failures.clear();
            world.run_for(7 * SECOND)?;
            let failures = &world.cluster.failures;
            let names_cause = |error: &Error| matches!(error, Error::Refused(Refusal::ShardFailed(_)));
            let are_named = failures.iter().all(|failed| failed.shard == 0 && names_cause(&failed.error));
            let is_everywhere = world.members().all(|(at, _)| failures.iter().any(|failed| failed.at == at));
            check(are_named && is_everywhere, || format!("{failures:?}"))?;

            if shape.is_spread() {
                let answer = world.call_until_answered(|world| world.begin_recovery(0, 0, None))?;
                let is_refused = matches!(
                    answer,
                    Err(Error::Refused(Refusal::MostReplicasFailed(_) | Refusal::NeedsFailedReplicas { .. }))
                );
                check(is_refused, || format!("{answer:?}"))?;
            }
            world.repair()
        });
    }
}

#[test]
#[ignore = "long"]
fn a_snapshot_that_no_member_can_restore_holds_up_no_other_shard() {
    assert_needs(&[Rule::FailedShardIsBarred], Shape::SPREAD, |world| {
        fail_everywhere(world, 0, Step::Restore);
        let dead = world.homes_of(0)[0];
        let id = world.member(dead).id;
        world.switch_off(dead);
        world.run_for(REPLACE_AFTER)?;
        world.poll_until(|world| {
            world.cluster.root.table().shards[1..].iter().all(|row| !row.is_at(MemberId(id)))
        })?;
        world.run_for(20 * SECOND)?;
        let attempts = world.cluster.root.table().shards[0].next_id.0 - 4;
        check(attempts == 2 && named_failures(world).len() == 2, || {
            format!("{attempts}: {:?}", world.problems())
        })?;
        world.repair()
    });
}

#[test]
#[ignore = "long"]
fn a_shard_with_two_damaged_replicas_is_recovered_from_the_third() {
    assert_needs(&[], Shape::SPREAD, |world| {
        let busy = world.pause_clients()?;
        let homes = world.homes_of(0);
        for &at in &homes[1..] {
            world.damage_replica(at, 0);
        }
        world.poll_until(has_failed_shard)?;
        world.run_for(3 * SECOND)?;
        world.cluster.losses.permit = Permit::Lossless;
        let answer = world.call_until_answered(|world| world.begin_recovery(homes[0], 0, None))?;
        check(answer.as_ref().is_ok_and(|it| it.url == world.url(homes[0])), || format!("{answer:?}"))?;
        world.cluster.busy_shards = busy;
        world.repair()
    });
}

#[test]
#[ignore = "long"]
fn a_replica_with_other_answers_is_named_within_ten_seconds_and_rebuilt() {
    for shape in LAYOUTS {
        assert_needs(&[Rule::AnswersAreCompared], shape, |world| {
            let at = world.homes_of(0)[1];
            world.machines[at].app.differs = Some(0);
            world.run_for(10 * SECOND)?;
            check(world.problems().len() == 1, || format!("{:?}", world.problems()))?;
            world.survive(Impairment::DifferentReplica(at, 0), None)
        });
    }
}
