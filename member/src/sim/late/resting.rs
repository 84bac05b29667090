//! A cluster without a fault names no problem, and moves no leadership once it has settled.

use std::collections::{BTreeMap, BTreeSet};

use super::load::Load;
use super::scales::{between, byte_nanos};
use super::{Build, Subject, in_regions};
use crate::Problem;
use crate::sim::Broken;
use crate::sim::counts::{Counts, Exception};
use crate::sim::history::check;
use crate::sim::tcp::Line;
use crate::sim::world::{MS, SECOND, World, draws};

/// A member that was late once leads again after 70 s.
const SETTLING: u64 = 100 * SECOND;
const RESTING: u64 = 80 * SECOND;
const JOINING: u64 = 60 * SECOND;

/// Even with an [`Exception`], a leadership leaves each member at most twice, because that member's suspicions grow longer.
const EXCEPTED_MOVES_MAX: usize = 2;

impl Exception {
    const fn allows(self, problem: &Problem) -> bool {
        match self {
            Self::OverloadedUplinks => !matches!(problem, Problem::WrongClock(_)),
            _ => matches!(problem, Problem::SlowMember(_)),
        }
    }
}

pub(in crate::sim) fn rest<C: Subject>(
    build: Build<C>,
    seed: u64,
    counts: &mut Counts,
) -> Result<(), Broken> {
    let mut draw = draws(seed);
    let world = &mut build(seed, counts);
    let mut tcp = if draw(3) == 0 {
        in_regions(&mut draw, MS / 5, 2 * MS)
    } else {
        in_regions(&mut draw, 5 * MS, 150 * MS)
    };
    let writes_per_second = between(&mut draw, 2, 40);
    let bytes = between(&mut draw, 16, 1 << 10);
    // In a third of the seeds the uplinks are too narrow for one leader of all writes, or nearly so.
    let is_overloaded = draw(3) == 0;
    if is_overloaded {
        let bits = 8 * writes_per_second * bytes * between(&mut draw, 1, 10) + 150_000;
        for line in &mut tcp.uplinks {
            line.byte_nanos = byte_nanos(bits);
        }
    }
    world.network.tcp = Some(tcp);
    world.sync_time = between(&mut draw, MS / 5, 30 * MS);
    let apply_time = between(&mut draw, 10, SECOND / 2 / writes_per_second);
    for machine in &mut world.machines {
        machine.apply_time = apply_time;
    }
    world.pick_priorities();
    C::start(world)?;

    let mut load = Load::new(seed, C::members(world), writes_per_second, bytes as usize);
    load.hot_percent = draw(100);
    load.reads_percent = draw(100);
    world.print(format_args!("{writes_per_second} writes/s of {bytes} bytes, overloaded: {is_overloaded}"));
    world.print(format_args!(
        "fsync: {} us, apply: {apply_time} us, hot: {} %",
        world.sync_time, load.hot_percent
    ));
    let exception = if is_overloaded {
        Some(Exception::OverloadedUplinks)
    } else if world.machines[0].config.is_spread() && 2 * apply_time > 20 * MS {
        Some(Exception::UnevenSlowApplies)
    } else {
        None
    };
    check_rest(world, &mut load, exception)?;
    if exception.is_none() && draw(2) == 0 {
        let buffer = between(&mut draw, 20 * MS, 500 * MS);
        join_over_narrow_link(world, &mut load, buffer, between(&mut draw, SECOND, 15 * SECOND))?;
    }
    Ok(())
}

/// The snapshots for a new member fill the buffer of its link, and no member or link is named for that.
pub(super) fn join_over_narrow_link<C: Subject>(
    world: &mut World<'_, C>,
    load: &mut Load,
    buffer: u64,
    snapshot_time: u64,
) -> Result<(), Broken> {
    let at = C::members(world).len();
    if at == world.machines.len() {
        return Ok(());
    }
    let tcp = world.network.tcp.as_mut().ok_or("no lines")?;
    tcp.downlinks[at] = Line { buffer, snapshot_time, ..Line::default() };
    world.switch_on(at);
    for _ in 0..JOINING / SECOND {
        load.run(world, SECOND)?;
        check(C::problems(world).is_empty(), || format!("a join brings {:?}", C::problems(world)))?;
    }
    check(C::serves(world, at), || format!("the new member does not serve: {}", world.describe()))
}

fn check_rest<C: Subject>(
    world: &mut World<'_, C>,
    load: &mut Load,
    exception: Option<Exception>,
) -> Result<(), Broken> {
    let mut watch = |world: &mut World<'_, C>| {
        load.run(world, SECOND)?;
        world.print(format_args!("{:?} {:?}", C::leaders(world), C::problems(world)));
        Ok::<_, Broken>(C::leaders(world))
    };
    for _ in 0..SETTLING / SECOND {
        watch(world)?;
    }
    let mut leaders = C::leaders(world);
    check(exception.is_some() || leaders.iter().all(Option::is_some), || world.describe())?;
    let settled = leaders.clone();
    let mut hosts = Vec::from_iter(leaders.iter().map(|leader| leader.map(|(_, at)| at)));
    let mut named = BTreeSet::new();
    let mut moves = BTreeMap::new();
    for _ in 0..RESTING / SECOND {
        leaders = watch(world)?;
        for (group, leader) in leaders.iter().enumerate() {
            // A leader that loses its majority and is elected again has not moved.
            let Some((_, at)) = *leader else { continue };
            if let Some(former) = hosts[group].replace(at).filter(|former| *former != at) {
                *moves.entry((group, former)).or_insert(0) += 1;
            }
        }
        named.extend(C::problems(world));
    }
    let moves = moves.into_values().max().unwrap_or(0);
    // A spread shard may have no replica at a member of the highest priority.
    let highest = C::members(world).into_iter().map(|at| world.priority(at)).max();
    let are_preferred = world.machines[0].config.is_spread()
        || leaders.iter().all(|leader| leader.map(|(_, at)| world.priority(at)) == highest);
    if leaders == settled && named.is_empty() && are_preferred {
        return Ok(());
    }
    let outcome = format!("{moves} moves from a member, the leaders {leaders:?}, and the problems {named:?}");
    let exception = exception.ok_or_else(|| outcome.clone())?;
    world.counts.except(exception);
    println!("seed {} is {exception:?}: {outcome}", world.seed);
    check(moves <= EXCEPTED_MOVES_MAX && named.iter().all(|problem| exception.allows(problem)), || outcome)
}
