//! One case for each rule about late members. Each passes, and fails without its rule.

use super::load::Load;
use super::resting::join_over_narrow_link;
use super::scales::{Direction, Lateness, byte_nanos};
use super::{Build, Subject, in_regions, restart_in_turn};
use crate::Problem;
use crate::rules::Rule;
use crate::sim::Broken;
use crate::sim::counts::Counts;
use crate::sim::faults::End;
use crate::sim::history::check;
use crate::sim::network::Cut;
use crate::sim::sweeps::{assert_is_noticed, without};
use crate::sim::tcp::CERTAIN;
use crate::sim::world::{FOR_EVER, MS, SECOND, World};

/// These writes need about 700 kbit/s of a leader's uplink, and a fifth of that at a follower.
const WRITES_PER_SECOND: u64 = 20;
const WRITE_BYTES: usize = 2 << 10;
const NARROW: u64 = 500_000;

/// The seed gives three members.
const SEED: u64 = 1;

/// Runs a case in one data centre, with the machine that leads the first group.
fn run<C: Subject>(
    build: Build<C>,
    prepare: impl Fn(&mut World<'_, C>),
    case: impl Fn(&mut World<'_, C>, &mut Load, usize) -> Result<(), Broken>,
) -> Result<(), Broken> {
    let mut counts = Counts::default();
    let world = &mut build(SEED, &mut counts);
    world.network.tcp = Some(in_regions(&mut |_| 0, MS, MS));
    prepare(world);
    C::start(world)?;
    let mut load = Load::new(SEED, C::members(world), WRITES_PER_SECOND, 16);
    load.run(world, 15 * SECOND)?;
    let (_, leader) = C::leaders(world)[0].ok_or("no leader")?;
    case(world, &mut load, leader)
}

#[track_caller]
fn assert_needs<C: Subject>(
    rule: Rule,
    build: Build<C>,
    prepare: impl Fn(&mut World<'_, C>),
    case: impl Fn(&mut World<'_, C>, &mut Load, usize) -> Result<(), Broken>,
) {
    assert_eq!(run(build, &prepare, &case), Ok(()));
    assert_is_noticed(rule, || without(rule, || run(build, &prepare, &case)).is_err());
}

fn prefer_first<C: Subject>(world: &mut World<'_, C>) {
    world.machines[0].config.leader_priority = 1;
}

fn first_leader<C: Subject>(world: &World<'_, C>) -> (u64, Option<usize>) {
    C::leaders(world)[0].map_or((0, None), |(term, at)| (term, Some(at)))
}

pub(in crate::sim) fn a_preferred_member_behind_a_narrow_uplink_leads_ever_more_seldom<C: Subject>(
    build: Build<C>,
) {
    assert_needs(Rule::LateMemberStaysSuspect, build, prefer_first, |world, load, late| {
        load.callers.retain(|at| *at != late);
        load.write_bytes = WRITE_BYTES;
        load.hot_percent = 100;
        Lateness::Bandwidth(Direction::Out, NARROW).begin(world, late);
        load.run(world, 10 * SECOND)?;
        let (term, _) = first_leader(world);
        let mut terms = Vec::new();
        for _ in 0..3 {
            load.run(world, 50 * SECOND)?;
            terms.push(first_leader(world).0 - term);
        }
        check(terms == [0, 2, 2], || format!("the terms grow by {terms:?}"))
    });
}

/// The first leader yields while its queue still grows. So the second one can become later than that, and yield too.
pub(in crate::sim) fn a_hot_group_comes_to_rest<C: Subject>(build: Build<C>) {
    assert_needs(
        Rule::InheritedDelayIsExcused,
        build,
        |_| {},
        |world, load, _| {
            let (term, _) = first_leader(world);
            for line in &mut world.network.tcp.as_mut().ok_or("no lines")?.uplinks {
                line.byte_nanos = byte_nanos(NARROW);
            }
            load.write_bytes = WRITE_BYTES;
            load.hot_percent = 100;
            load.run(world, 120 * SECOND)?;
            let moves = first_leader(world).0 - term;
            check(moves <= 2, || format!("it moves {moves} times"))
        },
    );
}

pub(in crate::sim) fn a_restart_among_equally_slow_members_makes_none_late<C: Subject>(build: Build<C>) {
    assert_needs(
        Rule::NewMemberIsNoQuicker,
        build,
        |_| {},
        |world, load, leader| {
            for at in 0..3 {
                Lateness::Sync(80 * MS).begin(world, at);
            }
            load.run(world, 40 * SECOND)?;
            let before = first_leader(world);
            let restarted = (before.1.unwrap_or(leader) + 1) % 3;
            load.callers.retain(|at| *at != restarted);
            world.end(restarted, End::Kill);
            for _ in 0..40 {
                load.run(world, SECOND / 4)?;
                let problems = C::problems(world);
                let names_none = !problems.iter().any(|it| matches!(it, Problem::SlowMember(_)));
                check(names_none, || format!("{problems:?}"))?;
            }
            check(first_leader(world).1 != Some(restarted), || world.describe())
        },
    );
}

/// A fault of the first leader ends, and begins at its successor. A slow disk does so at once, which looks like load.
pub(in crate::sim) fn a_fault_that_moves_to_the_next_leader_makes_it_yield_too<C: Subject>(build: Build<C>) {
    let late_packets: fn(u64) -> Lateness = |time| Lateness::Delay(Direction::Out, time);
    for (rule, fault, lasts) in [
        (Rule::EndedFaultOfOtherIsForgotten, late_packets, 20 * SECOND),
        (Rule::SlowDiskIsNotInherited, Lateness::Sync, 5 * SECOND),
    ] {
        assert_needs(
            rule,
            build,
            |_| {},
            |world, load, first| {
                fault(80 * MS).begin(world, first);
                load.run(world, lasts)?;
                let second =
                    first_leader(world).1.filter(|at| *at != first).ok_or("the first leader stays")?;
                fault(0).begin(world, first);
                fault(80 * MS).begin(world, second);
                load.run(world, 10 * SECOND)?;
                check(first_leader(world).1.is_some_and(|at| at != first && at != second), || {
                    world.describe()
                })
            },
        );
    }
}

/// Late packets move to the next leader, which looks like load. Its disk becomes slow too, although that is the shorter wait.
pub(in crate::sim) fn a_slow_disk_behind_a_longer_wait_makes_a_new_leader_yield<C: Subject>(build: Build<C>) {
    assert_needs(
        Rule::SlowDiskIsNotInherited,
        build,
        |_| {},
        |world, load, first| {
            Lateness::Delay(Direction::Out, 300 * MS).begin(world, first);
            load.run(world, 6 * SECOND)?;
            let second = first_leader(world).1.filter(|at| *at != first).ok_or("the first leader stays")?;
            Lateness::Delay(Direction::Out, 0).begin(world, first);
            Lateness::Delay(Direction::Out, 300 * MS).begin(world, second);
            Lateness::Sync(80 * MS).begin(world, second);
            load.run(world, 20 * SECOND)?;
            check(first_leader(world).1.is_some_and(|at| at != second), || world.describe())
        },
    );
}

/// The first leader has a slow disk, and its successor is paused again and again just after its election.
pub(in crate::sim) fn a_new_leader_with_long_pauses_yields<C: Subject>(build: Build<C>) {
    assert_needs(
        Rule::LongPauseIsNotInherited,
        build,
        |_| {},
        |world, load, first| {
            Lateness::Sync(700 * MS).begin(world, first);
            load.run(world, 6 * SECOND)?;
            let second = first_leader(world).1.filter(|at| *at != first).ok_or("the first leader stays")?;
            Lateness::Sync(0).begin(world, first);
            load.add_pauses(second, (700 * MS, 800 * MS), world.now);
            // The check comes before the followers replace this leader by an election.
            load.run(world, 7 * SECOND)?;
            check(first_leader(world).1.is_some_and(|at| at != second), || world.describe())
        },
    );
}

/// Late packets move to the next leader just after its election, which looks like load. They stay as late, or become far less so.
pub(in crate::sim) fn a_fault_that_looks_like_load_is_excused_only_for_a_while<C: Subject>(build: Build<C>) {
    let yields_within = |lasting_delay, time| {
        move |world: &mut World<'_, C>, load: &mut Load, first| {
            Lateness::Delay(Direction::Out, 300 * MS).begin(world, first);
            load.run(world, 6 * SECOND)?;
            let second = first_leader(world).1.filter(|at| *at != first).ok_or("the first leader stays")?;
            Lateness::Delay(Direction::Out, 0).begin(world, first);
            Lateness::Delay(Direction::Out, 300 * MS).begin(world, second);
            load.run(world, 10 * SECOND)?;
            check(first_leader(world).1 == Some(second), || "the second leader is not excused".into())?;
            Lateness::Delay(Direction::Out, lasting_delay).begin(world, second);
            load.run(world, time)?;
            check(first_leader(world).1.is_some_and(|at| at != second), || world.describe())
        }
    };
    assert_needs(Rule::ExcuseEndsWithLoad, build, |_| {}, yields_within(50 * MS, 90 * SECOND));
    assert_eq!(run(build, |_| {}, yields_within(300 * MS, 600 * SECOND)), Ok(()));
}

/// Only the leader has clients, so the followers apply each write just after a heartbeat.
pub(in crate::sim) fn equally_slow_states_with_few_writes_move_nothing<C: Subject>(build: Build<C>) {
    assert_needs(
        Rule::ApplyIsTimed,
        build,
        |_| {},
        |world, load, leader| {
            let before = first_leader(world);
            *load = Load::new(SEED, vec![leader], 2, 16);
            load.hot_percent = 100;
            for time in [35 * MS, 60 * MS] {
                for at in 0..3 {
                    Lateness::Apply(time).begin(world, at);
                }
                load.run(world, 60 * SECOND)?;
                check(first_leader(world) == before && C::problems(world).is_empty(), || world.describe())?;
            }
            Ok(())
        },
    );
}

fn move_first_away<C: Subject>(world: &mut World<'_, C>, round_trip: u64) {
    let distances = &mut world.network.tcp.as_mut().expect("lines").distances;
    distances[0][1..].fill(round_trip / 2);
    for from_other in &mut distances[1..] {
        from_other[0] = round_trip / 2;
    }
}

pub(in crate::sim) fn a_distant_follower_does_not_lag<C: Subject>(build: Build<C>) {
    let prepare = |world: &mut World<'_, C>| move_first_away(world, 250 * MS);
    assert_needs(Rule::DistantVoterKeepsUp, build, prepare, |world, load, _| {
        load.run(world, 60 * SECOND)?;
        check(C::problems(world).is_empty(), || format!("{:?}", C::problems(world)))
    });
}

pub(in crate::sim) fn a_distant_member_leads_if_it_is_preferred<C: Subject>(build: Build<C>) {
    let prepare = |world: &mut World<'_, C>| {
        prefer_first(world);
        move_first_away(world, 150 * MS);
    };
    assert_needs(Rule::PriorityOutranksDistance, build, prepare, |world, load, _| {
        load.run(world, 30 * SECOND)?;
        check(first_leader(world).1 == Some(0) && C::problems(world).is_empty(), || world.describe())
    });
}

pub(in crate::sim) fn replace_leader_that_cannot_even_yield<C: Subject>(
    build: Build<C>,
) -> Result<(), Broken> {
    run(
        build,
        |_| {},
        |world, load, late| {
            Lateness::Bandwidth(Direction::Out, 5_000).begin(world, late);
            load.run(world, 8 * SECOND)?;
            check(first_leader(world).1.is_some_and(|at| at != late), || world.describe())
        },
    )
}

pub(in crate::sim) fn both_ends_of_a_broken_link_follow_and_name_it<C: Subject>(build: Build<C>) {
    assert_needs(
        Rule::LateLinkIsBroken,
        build,
        |_| {},
        |world, load, one| {
            let other = (one + 1) % 3;
            world.network.cut_pair(one, other, Cut::Drops, FOR_EVER);
            load.run(world, 4 * SECOND)?;
            world.stopwatch.is_running = true;
            load.run(world, 10 * SECOND)?;
            world.stopwatch.is_running = false;
            load.run(world, SECOND)?;
            let broken = Problem::BrokenLink(world.url(one.min(other)), world.url(one.max(other)));
            let problems = C::problems(world);
            check(world.stopwatch.figures().failed == 0 && problems.iter().eq([&broken]), || {
                format!("{problems:?}")
            })
        },
    );
}

/// scylladb/scylladb#16410.
pub(in crate::sim) fn both_ends_of_a_slow_link_follow_and_name_it<C: Subject>(build: Build<C>) {
    assert_needs(
        Rule::LateLinkIsBroken,
        build,
        |_| {},
        |world, load, one| {
            let other = usize::from(one == 0);
            for direction in [Direction::Out, Direction::In] {
                Lateness::Link { direction, delay: 75 * MS, loss: CERTAIN / 10 }.begin(world, one);
            }
            load.run(world, 15 * SECOND)?;
            let broken = Problem::BrokenLink(world.url(one.min(other)), world.url(one.max(other)));
            for _ in 0..90 {
                load.run(world, SECOND)?;
                let leaders = C::leaders(world);
                let do_ends_follow =
                    leaders.iter().all(|it| it.is_some_and(|(_, at)| at != one && at != other));
                let problems = C::problems(world);
                check(do_ends_follow && problems.iter().eq([&broken]), || {
                    format!("{leaders:?} {problems:?}")
                })?;
            }
            Ok(())
        },
    );
}

/// The appends wait in the queue of one link, which the next leader's would do too.
pub(in crate::sim) fn a_busy_link_is_not_broken<C: Subject>(build: Build<C>) {
    let outcome = run(
        build,
        |_| {},
        |world, load, leader| {
            let before = first_leader(world);
            let follower = usize::from(leader == 0);
            load.callers.retain(|at| *at != follower);
            load.write_bytes = 16 << 10;
            load.hot_percent = 100;
            Lateness::Bandwidth(Direction::In, 3_500_000).begin(world, follower);
            for _ in 0..60 {
                load.run(world, SECOND)?;
                check(C::problems(world).is_empty(), || format!("{:?}", C::problems(world)))?;
            }
            check(first_leader(world) == before, || world.describe())
        },
    );
    assert_eq!(outcome, Ok(()));
}

/// cockroachdb/cockroach#120519.
pub(in crate::sim) fn a_member_with_slow_queries_yields_and_is_named<C: Subject>(build: Build<C>) {
    assert_needs(
        Rule::QueryIsTimed,
        build,
        |_| {},
        |world, load, late| {
            load.reads_percent = 100;
            Lateness::Query(50 * MS).begin(world, late);
            load.run(world, 15 * SECOND)?;
            let is_named = C::problems(world).into_iter().eq([Problem::SlowMember(world.url(late))]);
            check(is_named && first_leader(world).1 != Some(late), || format!("{:?}", C::problems(world)))
        },
    );
}

/// cockroachdb/cockroach#101321.
pub(in crate::sim) fn a_slow_member_stays_named_through_a_rolling_restart<C: Subject>(build: Build<C>) {
    assert_needs(
        Rule::SuspectYieldsToNewMember,
        build,
        |_| {},
        |world, load, late| {
            load.callers.retain(|at| *at != late);
            Lateness::Sync(100 * MS).begin(world, late);
            load.run(world, 30 * SECOND)?;
            restart_in_turn(world, load, &load.callers.clone(), 3 * SECOND)?;
            let is_named = C::problems(world).into_iter().eq([Problem::SlowMember(world.url(late))]);
            let leads = C::leaders(world).iter().flatten().any(|(_, at)| *at == late);
            check(is_named && !leads, || format!("{:?} {}", C::problems(world), world.describe()))
        },
    );
}

pub(in crate::sim) fn the_snapshots_of_a_new_member_are_no_fault<C: Subject>(build: Build<C>) {
    assert_needs(
        Rule::OwnSnapshotIsNoFault,
        build,
        |_| {},
        |world, load, _| join_over_narrow_link(world, load, 200 * MS, 10 * SECOND),
    );
}

/// The state machines are busy for 70 % of the time, so the backlog from the time of the transfer shrinks slowly. How much of it is
/// left when the member counts as caught up is a matter of chance, so the case tries several lengths of the transfer.
pub(in crate::sim) fn the_backlog_of_a_new_member_is_no_fault<C: Subject>(build: Build<C>) {
    let slow_down = |world: &mut World<'_, C>| {
        for machine in &mut world.machines {
            machine.apply_time = 700 * MS / WRITES_PER_SECOND;
        }
    };
    let join = |seconds: u64| {
        run(build, slow_down, |world, load, _| join_over_narrow_link(world, load, 20 * MS, seconds * SECOND))
    };
    let transfer_seconds = [8, 10, 12, 14];
    for seconds in transfer_seconds {
        assert_eq!(join(seconds), Ok(()), "with a transfer of {seconds} s");
    }
    let rule = Rule::BacklogIsNoFault;
    let fails_without_rule = |seconds| without(rule, || join(seconds)).is_err();
    assert_is_noticed(rule, || transfer_seconds.into_iter().any(fails_without_rule));
}
