//! Incidents in which a member runs, but something about it is wrong. Each case passes, and fails without its rules.

use super::World;
use super::cases::SHARDS;
use super::impairments::{EIGHT_HOURS, Impairment};
use super::moves::{assert_needs, assert_passes};
use super::run::{REPLACE_AFTER, Shape};
use super::threads::Thread;
use crate::apply::work::Caller;
use crate::group::ports::Input;
use crate::rules::Rule;
use crate::sim::Broken;
use crate::sim::faults::End;
use crate::sim::history::check;
use crate::sim::network::Cut;
use crate::sim::operator::begin;
use crate::sim::world::{FOR_EVER, MS, SECOND};
use crate::wire::command::{Command, Kind};
use crate::wire::ids::MemberId;
use crate::wire::relay::RelayedCall;
use crate::{MoveObstacle, Problem};

const THREE: Shape = Shape { initial: 3, ..Shape::SPREAD };
const THREE_ZONES: Shape = Shape { initial: 6, zones: 3, ..Shape::SPREAD };

/// The term of each shard, and of the root group.
fn terms(world: &World<'_>) -> Vec<Option<u64>> {
    let term =
        |shard| world.members().filter_map(|(_, it)| Some(it.registry.replica(shard).view()?.term)).max();
    (0..SHARDS).map(term).chain([world.processes().map(|(_, it)| it.view().term).max()]).collect()
}

/// The impaired members lead nothing after `within`. From then on no leader changes, and no call fails at a healthy member.
fn yields_for_good(world: &mut World<'_>, impairment: Impairment, within: u64) -> Result<(), Broken> {
    let took = world.endure(impairment)?;
    check(took < within, || format!("it takes {took} us"))?;
    world.run_for(6 * SECOND)?;
    let failed = |world: &World<'_>| {
        world.cluster.failures.iter().filter(|failure| Some(failure.at) != impairment.excused()).count()
    };
    let before = (terms(world), failed(world));
    world.run_for(40 * SECOND)?;
    let after = (terms(world), failed(world));
    check(after == before, || format!("it does not rest: {before:?} becomes {after:?}: {}", world.describe()))
}

/// cockroachdb/cockroach#21232.
#[test]
#[ignore = "long"]
fn all_members_serve_while_the_root_group_s_leader_and_another_member_cannot_connect() {
    for shape in [Shape::SPREAD, Shape::EVERYWHERE] {
        assert_needs(&[Rule::ImpairedLeaderYields, Rule::ImpairedMemberStaysFollower], shape, |world| {
            world.lead_root(0)?;
            yields_for_good(world, Impairment::BrokenLink(0, 1), 5 * SECOND)?;
            check(world.leader().is_some_and(|at| at > 1), || "an impaired member plans the moves".into())?;
            check(world.cluster.root.table().absent.is_empty(), || "a member that runs is absent".into())
        });
    }
}

#[test]
#[ignore = "long"]
fn a_dead_member_is_replaced_beside_a_broken_link() {
    assert_needs(&[Rule::ImpairedLeaderYields], Shape::SPREAD, |world| {
        // A shard on all three of these members would have no majority, also if one end of the link were dead.
        let are_together =
            |three: [usize; 3]| (0..SHARDS).any(|it| three.iter().all(|at| world.homes_of(it).contains(at)));
        let mut triples = (0..125).map(|number| [number % 5, number / 5 % 5, number / 25]);
        let is_usable = |[a, b, c]: &[usize; 3]| a != b && b != c && a != c && !are_together([*a, *b, *c]);
        let [one, other, dead] = triples.find(is_usable).ok_or("all triples have a shard")?;
        world.lead_root(one)?;
        world.endure(Impairment::BrokenLink(one, other))?;
        let id = world.member(dead).id;
        world.switch_off(dead);
        world.run_until(|world| world.cluster.root.table().count_at(MemberId(id)) == 0)?;
        world.run_until_served()?;
        world.repair()
    });
}

/// Heartbeats still pass, so each shard's leader counts all its voters as healthy.
#[test]
#[ignore = "long"]
fn no_voter_can_be_lost_beside_a_link_that_fails_only_in_part() {
    assert_passes(THREE, |world| {
        world.endure(Impairment::Undialable(1))?;
        world.run_for(10 * SECOND)?;
        check(world.members().all(|(_, it)| !it.cluster_view.can_lose_voter), || world.describe())?;
        world.cure(&Problem::BrokenLink(world.url(0), world.url(1)))?;
        world.poll_until(|world| world.members().all(|(_, it)| it.cluster_view.can_lose_voter))
    });
}

/// No replica of the shard reaches the far member, so its leader has no better successor.
#[test]
#[ignore = "long"]
fn a_shard_whose_leader_is_behind_a_broken_link_is_not_leaderless() {
    assert_needs(&[Rule::CutOffMemberAsksOthers], Shape::SPREAD, |world| {
        let homes = world.homes_of(0);
        let far = (0..5).find(|at| !homes.contains(at)).ok_or("no other member")?;
        world.hold_moves(0)?;
        for home in homes {
            world.network.cut_pair(far, home, Cut::Drops, FOR_EVER);
        }
        world.run_for(12 * SECOND)?;
        let health = &world.member(far).cluster_view.health;
        check(health.leaderless.is_empty() && health.under_replicated.len() < SHARDS.into(), || {
            world.describe()
        })?;
        world.cluster.failures.clear();
        world.write(far, 0, None);
        world.run_for(6 * SECOND)?;
        let mut causes =
            world.cluster.failures.iter().filter(|failure| (failure.at, failure.shard) == (far, 0));
        check(causes.clone().count() > 0 && causes.all(|it| it.error.kind() == "no_link"), || {
            "a wrong cause".into()
        })
    });
}

/// tikv/tikv#10754.
#[test]
#[ignore = "long"]
fn a_member_with_slow_fsyncs_yields_its_leaderships_and_gets_them_back() {
    for shape in [Shape::SPREAD, Shape::EVERYWHERE] {
        assert_needs(&[Rule::ImpairedLeaderYields], shape, |world| {
            world.lead_root(1)?;
            // Otherwise the member would lose its replicas too.
            if world.is_spread() {
                world.hold_moves(0)?;
            }
            yields_for_good(world, Impairment::SlowDisk(1), 8 * SECOND)?;
            world.cure(&Problem::SlowMember(world.url(1)))?;
            if world.is_spread() {
                world.release_moves()?;
            }
            world.run_until(|world| world.led()[1] > 0)?;
            world.run_until_healthy()
        });
    }
}

#[test]
#[ignore = "long"]
fn a_member_that_is_paused_most_of_the_time_yields_its_leaderships() {
    let yields = |world: &mut World<'_>, pause| {
        for _ in 0..25 {
            world.machines[1].paused_until = world.now + pause;
            world.advance_to(world.now + 800 * MS)?;
        }
        let is_named = world.problems().into_iter().eq([Problem::SlowMember(world.url(1))]);
        check(is_named && world.led()[1] == 0, || format!("{:?} {}", world.problems(), world.describe()))
    };
    assert_needs(&[Rule::ImpairedLeaderYields], Shape::SPREAD, |world| yields(world, 450 * MS));
    // With longer pauses the member loses its leaderships even if it does not yield.
    assert_passes(Shape::SPREAD, |world| yields(world, 700 * MS));
}

#[test]
#[ignore = "long"]
fn each_impairment_costs_no_more_than_a_death() {
    let impairments = [
        Impairment::OneWayLink(1, 2),
        Impairment::HungStates(1),
        Impairment::FullDisk(1),
        Impairment::HungJournal(1),
        Impairment::WrongClock(1, EIGHT_HOURS),
        Impairment::FailedReplica(1, 0),
    ];
    for impairment in impairments {
        assert_passes(Shape::SPREAD, |world| world.survive(impairment, Some(3)));
    }
}

#[test]
#[ignore = "long"]
fn the_replicas_of_a_member_that_hangs_or_cannot_keep_up_are_replaced() {
    let cases = [
        (Impairment::HungJournal(1), Rule::FailingMemberIsReplaced),
        (Impairment::HungStates(1), Rule::HungStateIsNoticed),
        (Impairment::SlowDisk(1), Rule::ImpairedMemberIsAvoided),
    ];
    for (impairment, rule) in cases {
        assert_needs(&[rule], Shape::SPREAD, |world| {
            let id = world.member(1).id;
            world.endure(impairment)?;
            world.run_for(4 * REPLACE_AFTER)?;
            check(world.cluster.root.table().count_at(MemberId(id)) == 0, || world.describe())?;
            check(!world.problems().is_empty(), || "it is no longer named".into())?;
            world.repair()?;
            check(world.cluster.root.table().count_at(MemberId(id)) > 0, || "it gets no replica again".into())
        });
    }
}

#[test]
#[ignore = "long"]
fn a_state_machine_that_hangs_shortly_before_its_replica_is_dropped_is_named() {
    assert_needs(&[Rule::DroppedReplicaShowsHang], Shape::SPREAD, |world| {
        world.hold_moves(0)?;
        let at = world.homes_of(0)[1];
        let home = MemberId(world.member(at).id);
        world.machines[at].app.hangs_until.insert(Thread::State(0), FOR_EVER);
        world.write(world.homes_of(0)[0], 0, None);
        world.run_for(SECOND)?;
        world.change_row(0, |row| row.retire(|replica| replica.home == home))?;
        world.run_for(20 * SECOND)?;

        let problems = world.problems();
        let hung = Problem::HungStateMachine(world.url(at));
        check(problems.contains(&hung), || format!("the health names {problems:?}"))?;
        world.release_moves()?;
        world.repair()
    });
}

/// Hoverbear/old-raft-rs#27 and elastic/elasticsearch#20657.
#[test]
#[ignore = "long"]
fn replicas_move_beside_a_member_that_cannot_be_dialled_or_loses_large_packets() {
    let rules =
        [Rule::UndialableLinkIsBroken, Rule::LostBulkStreamBreaksLink, Rule::StuckLeaderForcesTransfer];
    for (impairment, rules) in
        [(Impairment::Undialable(1), &rules[..1]), (Impairment::BlackHole(1), &rules[1..])]
    {
        assert_needs(rules, Shape::SPREAD, |world| {
            world.lead_root(1)?;
            world.survive(impairment, Some(3))
        });
    }
}

#[test]
#[ignore = "long"]
fn no_replica_moves_to_an_impaired_member_while_another_one_can_take_it() {
    assert_needs(&[Rule::ImpairedMemberIsAvoided], Shape::SPREAD, |world| {
        world.endure(Impairment::Undialable(1))?;
        world.run_for(5 * SECOND)?;
        let began = world.now;
        world.remove_until_gone(0, 3)?;
        check(world.now < began + 20 * SECOND, || "a move has stalled".into())
    });
}

#[test]
#[ignore = "long"]
fn the_move_of_a_growing_shard_is_given_up_if_its_snapshots_keep_failing() {
    assert_needs(&[Rule::FutileSaveIsNoProgress], Shape::SPREAD, |world| {
        world.cluster.busy_shards = 1;
        world.run_for(5 * SECOND)?;
        let homes = world.homes_of(0);
        let target = (0..Shape::SPREAD.initial).find(|at| !homes.contains(at)).ok_or("no free member")?;
        // The move begins before the members have noticed that they cannot dial its target.
        world.machines[target].refuses_dials = true;
        let began = world.now;
        world.remove_until_gone(homes[0], homes[1])?;
        check(world.now < began + 60 * SECOND, || format!("the move goes on: {}", world.describe()))
    });
}

/// elastic/elasticsearch#12725.
#[test]
#[ignore = "long"]
fn a_member_with_long_pauses_is_named_between_them() {
    assert_passes(Shape::SPREAD, |world| {
        for _ in 0..3 {
            world.machines[1].paused_until = world.now + 3 * SECOND;
            world.advance_to(world.now + 18 * SECOND)?;
        }
        let is_named = world.problems().into_iter().eq([Problem::SlowMember(world.url(1))]);
        check(is_named && world.led()[1] == 0, || format!("{:?} {}", world.problems(), world.describe()))?;
        world.run_until(|world| world.led()[1] > 0)
    });
}

/// The replica takes no entries, as after a loss of its packets alone, so no part of its member is late.
#[test]
#[ignore = "long"]
fn a_member_that_keeps_a_shard_under_replicated_is_named_until_it_keeps_up() {
    assert_needs(&[Rule::LaggingMemberIsNamed], Shape::SPREAD, |world| {
        let lagging = world.homes_of(0)[2];
        world.network.shard_cuts.insert((lagging, 0), world.now + 40 * SECOND);
        world.run_for(25 * SECOND)?;
        check(world.problems().is_empty(), || format!("{:?} is named early", world.problems()))?;
        world.run_for(12 * SECOND)?;
        let is_named = world.problems().into_iter().eq([Problem::LaggingMember(world.url(lagging))]);
        check(is_named, || format!("{:?}", world.problems()))?;
        world.run_until_healthy()
    });
}

/// Adds a member, and returns when the first snapshot is on its way to it.
fn begin_slow_moves(world: &mut World<'_>, snapshot_time: u64) -> Result<(), Broken> {
    world.run_for(5 * SECOND)?;
    world.cluster.busy_shards = 0;
    world.network.shard_snapshot_time = snapshot_time;
    world.switch_on(5);
    world.run_until(|world| world.counts.shard_transfers > 0)
}

/// cockroachdb/cockroach#42625.
#[test]
#[ignore = "long"]
fn a_move_over_a_slow_link_ends() {
    assert_needs(&[Rule::ProgressExtendsMove], Shape::SPREAD, |world| {
        begin_slow_moves(world, 330 * SECOND)?;
        world.run_for(SECOND)?;
        world.network.shard_snapshot_time = MS;
        for _ in 0..34 {
            world.run_for(10 * SECOND)?;
            check(world.problems().is_empty(), || format!("{:?}", world.problems()))?;
        }
        world.run_until_healthy()?;
        let counts = &world.counts;
        check(counts.shard_transfers == counts.deleted_replicas, || {
            format!("a move begins again: {counts:?}")
        })
    });
}

#[test]
#[ignore = "long"]
fn a_brief_stall_of_the_target_s_disk_gives_up_no_move() {
    assert_needs(&[Rule::BriefStallKeepsMove], Shape::SPREAD, |world| {
        begin_slow_moves(world, 20 * SECOND)?;
        world.run_for(10 * SECOND)?;
        world.machines[5].app.hangs_until.insert(Thread::Journal, world.now + 3 * SECOND);
        world.network.shard_snapshot_time = MS;
        world.run_for(15 * SECOND)?;
        world.run_until_healthy()?;
        let table = world.cluster.root.table();
        let begun: usize =
            table.shards.iter().map(|row| row.next_id.0 as usize - row.initial.len() - 1).sum();
        let kept = table.count_at(MemberId(world.machines[5].id.ok_or("it has not joined")?));
        check(begun == kept, || format!("{begun} moves have begun for {kept} replicas"))
    });
}

#[test]
#[ignore = "long"]
fn a_move_without_progress_is_reported_and_its_target_is_avoided() {
    assert_needs(&[Rule::StalledTargetIsAvoided], Shape::SPREAD, |world| {
        world.machines[5].app.hangs_until.extend((0..SHARDS).map(|shard| (Thread::State(shard), FOR_EVER)));
        world.cluster.busy_shards = 0;
        world.switch_on(5);
        let is_named =
            |problem: &Problem| matches!(problem, Problem::StalledMove(_, url) if url == "http://f:1");
        world.poll_until(|world| world.problems().iter().any(is_named))?;
        world.run_for(SECOND)?;
        let obstacle = world.member(0).cluster_view.health.obstacle;
        check(obstacle == Some(MoveObstacle::Stalled), || format!("the obstacle is {obstacle:?}"))?;

        // The shards that move to the new member wait until those moves are given up. The others are repaired at once.
        let id = world.member(1).id;
        world.remove(0, id);
        world.run_for(20 * SECOND)?;
        let waiting = || world.cluster.root.table().shards.iter().filter(|row| row.is_at(MemberId(id)));
        check(waiting().all(|row| row.joining.is_some()), || world.describe())?;
        for _ in 0..3 {
            world.run_for(100 * SECOND)?;
        }
        check(world.machines[1].is_off, || world.describe())?;
        world.repair()
    });
}

#[test]
#[ignore = "long"]
fn a_member_whose_table_is_outdated_names_no_move_as_stalled() {
    assert_needs(&[Rule::OutdatedTableNamesNoStall], Shape::SPREAD, |world| {
        world.cluster.busy_shards = 0;
        world.hold_moves(0)?;
        let homes = world.homes_of(0);
        let to = (0..Shape::SPREAD.initial).find(|at| !homes.contains(at)).ok_or("no other member")?;
        let outdated = homes[1];
        world.lead_root(homes[0])?;
        world.move_replica(0, 2, to)?;
        world.run_until(|world| world.router(outdated).table().shards[0].is_moving())?;
        world.machines[outdated].applier_until = FOR_EVER;
        world.run_for(35 * SECOND)?;
        let is_named = world.problems().iter().any(|problem| matches!(problem, Problem::StalledMove(..)));
        check(!is_named, || format!("{:?}", world.problems()))
    });
}

/// Removes the member at machine 2, and returns when its first replica is retired.
fn begin_removal(world: &mut World<'_>) -> Result<(), Broken> {
    world.lead_root(0)?;
    let id = world.member(2).id;
    world.remove(0, id);
    world.run_until(|world| world.cluster.root.table().shards.iter().any(|row| !row.retired.is_empty()))
}

#[test]
#[ignore = "long"]
fn a_disk_that_is_lost_as_a_removal_begins_is_repaired() {
    assert_needs(&[], THREE, |world| {
        begin_removal(world)?;
        world.end(1, End::Kill);
        world.end(1, End::LostDisk);
        world.run_until(|world| world.machines[2].is_off)?;
        world.run_until_healthy()
    });
}

#[test]
#[ignore = "long"]
fn a_member_that_dies_as_a_removal_begins_is_named_and_can_be_removed_too() {
    assert_needs(&[Rule::BlockedRemovalAllowsRepair], THREE, |world| {
        begin_removal(world)?;
        world.switch_off(1);
        world.cluster.busy_shards = 0;
        world.run_for(35 * SECOND)?;
        let obstacle = world.member(0).cluster_view.health.obstacle;
        check(obstacle == Some(MoveObstacle::Silent), || format!("the obstacle is {obstacle:?}"))?;
        world.remove_until_gone(0, 1)?;
        world.run_until(|world| world.machines[2].is_off)?;
        world.run_until_healthy()
    });
}

#[test]
#[ignore = "long"]
fn a_replica_that_has_missed_a_move_elects_the_new_one_without_the_root_group() {
    assert_needs(&[Rule::SenderIsLearned], Shape::SPREAD, |world| {
        let former = world.homes_of(0);
        let behind = former[0];
        let others = world.leave_behind(behind, true)?;
        let new = others.into_iter().find(|at| !former.contains(at)).ok_or("no replica has moved")?;
        for at in (0..5).filter(|at| *at != new) {
            world.switch_off(at);
        }
        world.switch_on(behind);
        world.cluster.busy_shards = 1;
        let first = world.next_number();
        world.run_until(|world| [behind, new].iter().all(|at| world.machines[*at].app.served[0][0] > first))
    });
}

/// cockroachdb/cockroach#74909.
#[test]
#[ignore = "long"]
fn a_suspension_holds_for_its_time_although_one_clock_is_wrong() {
    const CALLER: usize = 0;
    const PLANNER: usize = 1;
    for (wrong, jump) in [(CALLER, -EIGHT_HOURS), (CALLER, EIGHT_HOURS), (PLANNER, EIGHT_HOURS)] {
        assert_needs(&[Rule::SuspensionUsesClusterClock], Shape::SPREAD, |world| {
            world.cluster.busy_shards = 0;
            world.lead_root(PLANNER)?;
            world.endure(Impairment::WrongClock(wrong, jump))?;
            world.suspend_moves(CALLER, 4 * REPLACE_AFTER);
            let id = world.member(4).id;
            world.switch_off(4);
            world.run_for(3 * REPLACE_AFTER)?;
            check(world.cluster.root.table().absent.is_empty(), || "the suspension has no effect".into())?;
            world.run_for(2 * REPLACE_AFTER)?;
            check(world.cluster.root.table().count_at(MemberId(id)) == 0, || {
                "the suspension does not end".into()
            })
        });
    }
}

fn run_until_zones_say(world: &mut World<'_>, can_lose_zone: bool) -> Result<(), Broken> {
    let agrees = |world: &World<'_>| {
        world.members().all(|(_, it)| it.cluster_view.health.can_lose_zone == Some(can_lose_zone))
    };
    world.run_until(agrees)
}

/// pingcap/tidb#41427.
#[test]
#[ignore = "long"]
fn a_missing_zone_is_named_and_its_cure_lets_any_zone_fail_again() {
    assert_passes(THREE_ZONES, |world| {
        run_until_zones_say(world, true)?;
        world.restart_in_zone(3, None);
        let missing = Problem::MissingZone(world.url(3));
        world.poll_until(|world| world.problems_with_zones().iter().eq([&missing]))?;
        run_until_zones_say(world, false)?;
        world.cure(&missing)?;
        world.run_until_healthy()?;
        run_until_zones_say(world, true)?;

        for at in [0, 3] {
            world.switch_off(at);
        }
        run_until_zones_say(world, false)?;
        world.run_until_served()?;
        let health = &world.member(1).cluster_view.health;
        check(health.zones.len() == 6 && health.obstacle == Some(MoveObstacle::ManySilent), || {
            format!("{health:?}")
        })
    });
}

#[test]
#[ignore = "long"]
fn a_write_does_not_overtake_the_first_write_of_a_new_client() {
    assert_needs(&[Rule::ParkedWriteKeepsItsPlace], Shape::SPREAD, |world| {
        world.machines[1].applier_until = world.now + SECOND;
        let (reply, new_client) = begin();
        world.input(0, Input::Command(Command::new(Kind::NewClient, ""), None, Caller::NewClient(reply)));
        let client = world.answer_of(new_client)?.map_err(|error| error.to_string())?;
        let mut write = |client| {
            let data = world.next_number().to_le_bytes().to_vec().into();
            world.call_at(1, |calls| {
                calls.sender().call(0, RelayedCall { data, client, number: 1, app_version: 0 }, false, None)
            })
        };
        let calls = [write(Some(client.0)), write(None)];
        let mut positions = Vec::new();
        for call in calls {
            let answer = world.await_answer(call.ok_or("the member does not run")?)?;
            positions.push(super::state::number_in(&answer.map_err(|error| error.to_string())?));
        }
        check(positions.is_sorted(), || format!("the writes are at {positions:?}"))
    });
}
