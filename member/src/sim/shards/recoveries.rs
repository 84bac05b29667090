//! Recoveries that must be refused, and recoveries that must keep what they can. Each case passes, and fails without its rules.

use super::World;
use super::cases::in_shape;
use super::losses::{Death, Permit};
use super::moves::{assert_needs, assert_passes};
use super::run::{Shape, URLS};
use super::threads::Thread;
use crate::rules::Rule;
use crate::shards::control::evidence::OperatorProbe;
use crate::shards::storage::set_aside;
use crate::sim::Broken;
use crate::sim::faults::End;
use crate::sim::history::check;
use crate::sim::network::Cut;
use crate::sim::world::{FOR_EVER, SECOND};
use crate::wire::ids::MemberId;
use crate::{Error, MoveObstacle, Refusal};

const SEVEN: Shape = Shape { machines: 7, initial: 7, ..Shape::SPREAD };

/// Longer than any monitor needs to call a member silent.
pub(super) const LONG_OUTAGE: u64 = 10 * SECOND;

/// With this many free bytes a member runs, and takes no entries.
const NEARLY_FULL: u64 = 2 << 10;

/// Returns the three machines with shard 0, and the other members. No replica moves by itself from now on.
pub(super) fn hold_placement(world: &mut World<'_>) -> Result<([usize; 3], Vec<usize>), Broken> {
    world.hold_moves(0)?;
    let homes = world.homes_of(0);
    let others = world.members().map(|(at, _)| at).filter(|at| !homes.contains(at)).collect();
    Ok((homes.try_into().map_err(|_| "shard 0 has not three replicas")?, others))
}

fn separate(world: &mut World<'_>, side: &[usize], other_side: &[usize], cut: Cut) {
    for one in side {
        for other in other_side {
            world.network.cut_pair(*one, *other, cut, FOR_EVER);
        }
    }
}

fn expect_refusal<T: std::fmt::Debug>(
    answer: &Result<T, Error>,
    is_expected: impl Fn(&Refusal) -> bool,
) -> Result<(), Broken> {
    let is_right = matches!(answer, Err(Error::Refused(refusal)) if is_expected(refusal));
    check(is_right, || format!("the answer is {answer:?}"))
}

fn has_set_aside(world: &World<'_>, at: usize) -> bool {
    set_aside::list(&world.machines[at].dir).is_ok_and(|names| !names.is_empty())
}

#[test]
#[ignore = "long"]
fn a_member_that_is_cut_off_from_two_replicas_names_who_reaches_them() {
    for cut in [Cut::Drops, Cut::Refuses] {
        assert_needs(&[Rule::AllMonitorsAreAsked], Shape::SPREAD, |world| {
            let ([asked, one, other], monitors) = hold_placement(world)?;
            world.lead_root(monitors[0])?;
            separate(world, &[asked], &[one, other], cut);
            world.run_for(LONG_OUTAGE)?;
            let names_monitors = |refusal: &Refusal| {
                let Refusal::StillReached(sightings) = refusal else { return false };
                sightings.len() == 2
                    && sightings.iter().all(|(_, by)| monitors.iter().any(|at| URLS[*at] == by))
            };
            expect_refusal(&world.recover(asked, 0)?, names_monitors)?;
            expect_refusal(&world.declare_lost(asked, &[one, other])?, names_monitors)?;
            world.repair()
        });
    }
}

#[test]
#[ignore = "long"]
fn the_larger_side_of_a_partition_does_not_recover_a_shard_of_the_other() {
    assert_needs(&[Rule::SilenceIsNoLoss], Shape::SPREAD, |world| {
        let ([behind, one, other], mut side) = hold_placement(world)?;
        side.push(behind);
        separate(world, &side, &[one, other], Cut::Drops);
        for asked in side {
            expect_refusal(&world.recover(asked, 0)?, |it| !matches!(it, Refusal::NoSurvivor))?;
            world.run_for(LONG_OUTAGE)?;
            expect_refusal(
                &world.recover(asked, 0)?,
                |it| matches!(it, Refusal::MaybeCutOff(urls) if urls.len() == 2),
            )?;
        }
        world.repair()
    });
}

#[test]
#[ignore = "long"]
fn members_behind_a_refusing_firewall_are_not_lost_while_the_operator_reaches_them() {
    assert_needs(&[Rule::OperatorIsMonitor], Shape::SPREAD, |world| {
        let ([asked, one, other], mut side) = hold_placement(world)?;
        side.push(asked);
        separate(world, &side, &[one, other], Cut::Refuses);
        world.run_for(LONG_OUTAGE)?;
        let probe = OperatorProbe { unreached: Vec::new() };
        let answer =
            world.call_until_answered(|world| world.begin_recovery(asked, 0, Some(probe.clone())))?;
        expect_refusal(&answer, |it| matches!(it, Refusal::StillReached(_)))?;
        world.repair()
    });
}

#[test]
#[ignore = "long"]
fn a_member_that_hears_only_the_leader_of_the_root_group_decides_nothing() {
    assert_needs(&[Rule::MonitorsAreMajority], SEVEN, |world| {
        let ([asked, one, other], others) = hold_placement(world)?;
        let leader = others[0];
        let unasked = &others[1..];
        world.lead_root(leader)?;
        separate(world, &[asked, leader], &[one, other], Cut::Refuses);
        separate(world, &[asked], unasked, Cut::Drops);
        // The leader yields to no member that has as many broken links.
        separate(world, &unasked[..1], &unasked[1..], Cut::Drops);
        world.run_for(LONG_OUTAGE)?;
        expect_refusal(&world.recover(asked, 0)?, |it| *it == Refusal::TooFewWitnesses)?;
        world.repair()
    });
}

#[test]
#[ignore = "long"]
fn no_shard_is_recovered_while_its_members_restart() {
    assert_needs(&[Rule::OutageMustLast], Shape::SPREAD, |world| {
        let ([asked, one, other], _) = hold_placement(world)?;
        world.end(asked, End::Kill);
        world.switch_off(one);
        world.switch_off(other);
        world.run_until(|world| world.is_running(asked))?;
        for _ in 0..30 {
            world.recover_without_reason(asked);
            world.run_for(SECOND / 10)?;
        }
        world.repair()
    });
}

#[test]
#[ignore = "long"]
fn two_replicas_that_run_are_a_majority_even_if_they_cannot_reach_each_other() {
    assert_needs(&[Rule::RunningMajorityIsKept], Shape::SPREAD, |world| {
        let ([dead, one, other], others) = hold_placement(world)?;
        world.switch_off(dead);
        separate(world, &[one], &[other], Cut::Drops);
        world.run_for(LONG_OUTAGE)?;
        expect_refusal(&world.recover(others[0], 0)?, |it| *it == Refusal::NotLost)?;
        world.repair()
    });
}

/// The replica that is behind has missed the move to the one that restores, and does not know that it votes.
#[test]
#[ignore = "long"]
fn a_replica_that_is_still_restoring_counts_for_the_majority() {
    assert_passes(Shape::SPREAD, |world| {
        let ([behind, ..], _) = hold_placement(world)?;
        let former = world.homes_of(0);
        let others = world.leave_behind(behind, true)?;
        let (dead, new): (Vec<usize>, Vec<usize>) = others.iter().partition(|at| former.contains(at));
        world.switch_off(dead[0]);
        world.end(new[0], End::Kill);
        world.machines[new[0]].app.hangs_until.insert(Thread::State(0), FOR_EVER);
        world.switch_on(behind);
        world.run_for(LONG_OUTAGE)?;
        expect_refusal(&world.recover(behind, 0)?, |it| *it == Refusal::NotLost)?;
        world.release_moves()?;
        world.repair()
    });
}

/// No report has any voters, so only the table shows the majority.
#[test]
#[ignore = "long"]
fn two_replicas_that_are_still_restoring_are_a_majority() {
    assert_needs(&[Rule::StartingReplicaCounts], Shape::SPREAD, |world| {
        let ([dead, one, other], others) = hold_placement(world)?;
        world.switch_off(dead);
        for at in [one, other] {
            world.end(at, End::Kill);
            world.machines[at].app.hangs_until.insert(Thread::State(0), FOR_EVER);
        }
        world.run_for(LONG_OUTAGE)?;
        expect_refusal(&world.recover(others[0], 0)?, |it| *it == Refusal::NotLost)?;
        world.repair()
    });
}

#[test]
#[ignore = "long"]
fn no_recovery_begins_that_its_survivor_could_not_finish() {
    let impairments: [fn(&mut World<'_>, usize); 2] = [
        |world, at| world.machines[at].crowd(NEARLY_FULL, FOR_EVER),
        |world, at| {
            let leader = world.leader().expect("the root group has a leader");
            // Each member has a broken link, so the leader does not yield.
            let rest =
                Vec::from_iter(world.members().map(|(it, _)| it).filter(|it| ![at, leader].contains(it)));
            separate(world, &[at], &[leader], Cut::Drops);
            separate(world, &rest[..2], &rest[2..], Cut::Drops);
        },
    ];
    for impair in impairments {
        assert_needs(&[Rule::SurvivorCanFinish], SEVEN, |world| {
            let ([survivor, one, other], others) = hold_placement(world)?;
            world.lead_root(others[0])?;
            world.pause_clients()?;
            world.switch_off(one);
            world.switch_off(other);
            // The replicas that leave a full disk make room, so it is filled a second time.
            for _ in 0..2 {
                impair(world, survivor);
                world.run_for(LONG_OUTAGE)?;
            }
            expect_refusal(&world.recover(others[1], 0)?, |it| {
                *it == Refusal::SurvivorIsImpaired(URLS[survivor].into())
            })?;
            // Replicas have left the full disk in spite of the suspension, and must return.
            world.release_moves()?;
            world.repair()
        });
    }
}

#[test]
#[ignore = "long"]
fn a_survivor_that_has_missed_a_move_goes_on_alone() {
    assert_needs(&[Rule::RecoveryRemovesAllOthers], Shape::SPREAD, |world| {
        world.lose_writes(world.homes_of(0)[1], true, Death::DiskLost)
    });
}

#[test]
#[ignore = "long"]
fn replicas_with_writes_that_the_survivor_lacked_are_set_aside() {
    assert_needs(&[Rule::LaterReplicaIsSetAside], Shape::SPREAD, |world| {
        world.lose_writes(world.homes_of(0)[1], false, Death::Stopped)
    });
}

#[test]
#[ignore = "long"]
fn members_that_were_declared_lost_set_their_replicas_aside_and_stop() {
    assert_passes(Shape::SPREAD, |world| {
        world.lose_writes(world.homes_of(0)[1], false, Death::Unplugged)?;
        check(world.members().count() == 3 && world.counts.set_aside > 0, || world.describe())
    });
}

#[test]
#[ignore = "long"]
fn replicas_without_later_writes_are_kept_and_need_no_operator() {
    assert_passes(Shape::SPREAD, |world| {
        let loss = world.lose_majority()?;
        world.cluster.busy_shards = 0;
        for shard in world.shards_without_majority(&loss.dead) {
            world.recover_until_done(loss.survivor, shard)?;
        }
        world.bring_back(&loss.dead)?;
        world.run_for(SECOND)?;
        for &at in &loss.dead {
            check(!world.member(at).cluster_view.health.kept.is_empty(), || "a replica is deleted".into())?;
        }
        check(!loss.dead.iter().any(|at| has_set_aside(world, *at)), || "a replica is set aside".into())
    });
}

#[test]
#[ignore = "long"]
fn a_replica_is_set_aside_whole_wherever_its_member_loses_its_power() {
    for changes in 1..40 {
        let case = |world: &mut World<'_>| {
            let ([survivor, ..], _) = hold_placement(world)?;
            let dead = world.leave_behind(survivor, false)?;
            let shards = world.shards_without_majority(&dead);
            world.kill_for_good(&dead, Death::Stopped);
            world.switch_on(survivor);
            for shard in shards {
                world.recover_until_done(survivor, shard)?;
            }
            // Only this member has the last writes from now on.
            world.end(dead[1], End::LostDisk);
            world.switch_on(dead[0]);
            world.run_until(|world| world.is_running(dead[0]))?;
            world.machines[dead[0]].dir.disk.fail_after(Some(changes));
            world.bring_back(&dead)?;
            world.check_nothing_is_destroyed()
        };
        let result = in_shape(Shape::SPREAD, changes, case);
        assert_eq!(result, Ok(()), "after {changes} changes");
    }
}

/// The survivor leads, and its journal hangs while the others commit a write. It is chosen only after its restart.
#[test]
#[ignore = "long"]
fn writes_that_the_survivor_had_not_synced_are_set_aside() {
    assert_passes(Shape::SPREAD, |world| {
        let (mut homes, others) = hold_placement(world)?;
        world.pause_clients()?;
        let (leader, _) = world.member(others[0]).cluster_view.reports.leader(0).ok_or("no leader")?;
        homes.sort_by_key(|at| world.machines[*at].id == Some(leader.0));
        let [one, other, survivor] = homes;
        world.machines[survivor].app.hangs_until.insert(Thread::Journal, FOR_EVER);
        world.write(one, 0, None);
        world.run_for(SECOND / 2)?;
        let shards = world.shards_without_majority(&[one, other]);
        world.kill_for_good(&[one, other], Death::Stopped);
        world.run_for(LONG_OUTAGE)?;
        expect_refusal(&world.recover(others[0], 0)?, |it| *it == Refusal::NoSurvivor)?;
        world.end(survivor, End::PowerCut);
        world.machines[survivor].app.hangs_until.clear();
        for shard in shards {
            world.recover_until_done(others[0], shard)?;
        }
        world.bring_back(&[one, other])?;
        world.check_nothing_is_destroyed()
    });
}

/// The survivor dies just after its recovery, so the replicas that return are the last copies.
#[test]
#[ignore = "long"]
fn the_replicas_that_a_recovery_has_retired_neither_serve_nor_vanish_without_the_survivor() {
    let rules = [Rule::RecoveryIsolatesOthers, Rule::DroppedReplicaAwaitsLeader];
    assert_needs(&rules, SEVEN, |world| {
        hold_placement(world)?;
        let loss = world.lose_majority()?;
        world.cluster.busy_shards = 0;
        world.recover_until_done(loss.survivor, 0)?;
        world.run_until(|world| !world.cluster.root.table().shards[0].is_recovering)?;
        world.switch_off(loss.survivor);
        world.run_for(2 * SECOND)?;
        for at in &loss.dead {
            world.switch_on(*at);
        }
        world.run_for(LONG_OUTAGE)?;
        let writes = world.counts.writes;
        for at in &loss.dead {
            world.write(*at, 0, None);
        }
        world.run_for(LONG_OUTAGE)?;
        check(world.counts.writes == writes, || "a retired replica acknowledges a write".into())?;
        check(loss.dead.iter().all(|at| world.member(*at).registry.replica(0).id().is_some()), || {
            "a last copy is deleted".into()
        })
    });
}

#[test]
#[ignore = "long"]
fn a_replica_that_a_move_has_retired_goes_on_if_it_is_the_last() {
    for has_removed_itself in [false, true] {
        assert_passes(SEVEN, |world| {
            let ([one, other, retired], others) = hold_placement(world)?;
            world.pause_clients()?;
            // The table drops a replica only after both others have applied its removal, and this one does not.
            world.machines[other].app.hangs_until.insert(Thread::State(0), FOR_EVER);
            let home = world.member(retired).id;
            world.change_row(0, |row| row.retire(|replica| replica.home == MemberId(home)))?;
            if has_removed_itself {
                world.run_for(3 * SECOND)?;
            }
            let shards = world.shards_without_majority(&[one, other]);
            world.kill_for_good(&[one, other], Death::DiskLost);
            world.cluster.losses.permit = Permit::Lossless;
            world.machines[other].app.hangs_until.clear();
            for shard in shards {
                world.recover_until_done(others[0], shard)?;
            }
            check(world.homes_of(0).contains(&retired), || world.describe())?;
            world.bring_back(&[one, other])?;
            world.run_until_healthy()
        });
    }
}

/// Three of five replicas die, and then the better survivor, before it has done anything.
#[test]
#[ignore = "long"]
fn a_second_recovery_goes_on_from_a_replica_that_the_first_has_retired() {
    assert_passes(Shape { replicas: 5, ..SEVEN }, |world| {
        world.hold_moves(0)?;
        let loss = world.lose_majority()?;
        world.cluster.busy_shards = 0;
        world.declare_lost(loss.survivor, &loss.dead)?.map_err(|error| error.to_string())?;
        drop(world.call_until_begun(|world| world.begin_recovery(loss.survivor, 0, None))?);
        world.run_until(|world| world.cluster.root.table().shards[0].is_recovering)?;
        let first = world.homes_of(0)[0];
        world.switch_off(first);
        let (asked, _) = world.members().next().ok_or("no member")?;
        world.run_until(|world| {
            world.members().all(|(_, it)| it.cluster_view.health.obstacle == Some(MoveObstacle::Recovering))
        })?;
        let recovered = world.recover(asked, 0)?.map_err(|error| error.to_string())?;
        check(recovered.url != URLS[first], || format!("{recovered:?}"))?;
        let writes = world.counts.writes;
        world.write(asked, 0, None);
        world.run_until(|world| world.counts.writes > writes)
    });
}

#[test]
#[ignore = "long"]
fn shards_without_a_majority_are_recovered() {
    assert_passes(Shape::SPREAD, |world| world.lose_and_recover());
}
