//! A late member costs no more than a dead one, and a healthy cluster comes to rest.
//!
//! [`twins`] runs a seed twice under the same load: in one run a member vanishes, and in the other it is [late](scales).
//! [`rest`] runs a cluster without any fault, over random distances and under a random load.
//!
//! The late member is a leader whose network, disk, CPU, state machine or one link is slow. In some runs the other members are then
//! restarted in turn. After 15 s the slow run may have no more failed calls than its twin, and twice its p99 plus 40 ms.
//! At rest, a join over a narrow link may cause no report either.

pub(super) mod cases;
mod load;
mod resting;
mod scales;

use std::collections::BTreeSet;

use self::load::Load;
pub(super) use self::resting::rest;
use self::scales::{Lateness, between};
use super::Broken;
use super::cluster::Cluster;
use super::counts::{Counts, Exception};
use super::history::check;
use super::stopwatch::Figures;
use super::tcp::Tcp;
use super::world::{FOR_EVER, MS, SECOND, World, draws};
use crate::Problem;
use crate::limits::Limits;

/// The simulated disk copies a whole segment at each fsync, so the segments are small.
pub(super) const LOG_BYTES: u64 = 64 << 10;
pub(super) const LIMITS: Limits = Limits {
    block_bytes: 1 << 10,
    growth_bytes: 1 << 10,
    segment_bytes_min: 8 << 10,
    chunk_bytes: 8 << 10,
    ..Limits::PRODUCTION
};

const WRITES_PER_SECOND: u64 = 20;
const READS_PERCENT: u64 = 50;

/// The writes of this time after the onset do not count.
const GRACE: u64 = 15 * SECOND;
const RESTART_TIME_MAX: u64 = 30 * SECOND;
const MEASURED: u64 = 25 * SECOND;

/// The late run's p99 may exceed twice the twin's by this.
const P99_MARGIN: u64 = 40 * MS;

/// A leader yields when its delay exceeds twice that of another voter by this.
const YIELD_MARGIN: u64 = 20 * MS;

/// A kind of member, as these runs use it.
pub(super) trait Subject: Cluster {
    /// The machines that have members.
    fn members(world: &World<'_, Self>) -> Vec<usize>;

    /// Returns when all members have joined and all groups have their leaders.
    fn start(world: &mut World<'_, Self>) -> Result<(), Broken>;

    fn write(world: &mut World<'_, Self>, at: usize, key: u64, bytes: usize);

    fn read(world: &mut World<'_, Self>, at: usize, key: u64);

    /// Stops a member gracefully. It starts again by itself.
    fn stop(world: &mut World<'_, Self>, at: usize);

    /// True if the member at this machine takes calls.
    fn serves(world: &World<'_, Self>, at: usize) -> bool;

    /// The term and the leader's machine of each group that gets writes.
    fn leaders(world: &World<'_, Self>) -> Vec<Option<(u64, usize)>>;

    fn problems(world: &World<'_, Self>) -> BTreeSet<Problem>;
}

/// Builds a world in which no fault strikes, and no client calls by itself.
pub(super) type Build<C> = for<'a> fn(u64, &'a mut Counts) -> World<'a, C>;

/// Deals the machines to three regions, whose round trips are between these times.
fn in_regions(draw: &mut impl FnMut(u64) -> u64, round_trip_min: u64, round_trip_max: u64) -> Box<Tcp> {
    let opposite_sides = [(); 3].map(|()| between(draw, round_trip_min, round_trip_max) / 2);
    let mut tcp = Box::<Tcp>::default();
    for (from, distances) in tcp.distances.iter_mut().enumerate() {
        for (to, distance) in distances.iter_mut().enumerate() {
            *distance = if from % 3 == to % 3 { MS / 10 } else { opposite_sides[3 - from % 3 - to % 3] };
        }
    }
    tcp
}

/// Restarts these members in turn, each `gap` after the last one is back. They get no calls meanwhile.
fn restart_in_turn<C: Subject>(
    world: &mut World<'_, C>,
    load: &mut Load,
    members: &[usize],
    gap: u64,
) -> Result<(), Broken> {
    for &at in members {
        load.callers.retain(|caller| *caller != at);
        let life = world.machines[at].life;
        let deadline = world.now + RESTART_TIME_MAX;
        C::stop(world, at);
        while world.machines[at].life == life || !C::serves(world, at) {
            check(world.now < deadline, || format!("machine {at} does not restart: {}", world.describe()))?;
            load.run(world, SECOND / 10)?;
        }
        load.callers.push(at);
        load.run(world, gap)?;
    }
    Ok(())
}

/// What one run has shown.
struct Run {
    figures: Figures,
    /// The time of an fsync, which is the least delay of a healthy member. Its distance adds to that.
    sync_time: u64,
}

/// The member that leads the first group vanishes, or is late in these ways. In the second case the others may also be restarted.
fn run_with<C: Subject>(
    build: Build<C>,
    seed: u64,
    ways: Option<&[Lateness]>,
    counts: &mut Counts,
) -> Result<Run, Broken> {
    let mut draw = draws(seed);
    let world = &mut build(seed, counts);
    world.network.tcp = Some(in_regions(&mut draw, MS / 5, 10 * MS));
    world.sync_time = between(&mut draw, MS / 5, 10 * MS);
    C::start(world)?;
    let bytes = between(&mut draw, 16, 2 << 10) as usize;
    let mut load = Load::new(seed, C::members(world), WRITES_PER_SECOND, bytes);
    load.reads_percent = READS_PERCENT;
    load.run(world, 3 * SECOND)?;

    let (_, victim) = C::leaders(world)[0].ok_or("a group has no leader")?;
    let others = Vec::from_iter(load.callers.iter().copied().filter(|at| *at != victim));
    // Both ends of a bad link are healthy, so their calls count too.
    let is_link = |way: &Lateness| matches!(way, Lateness::Link { .. });
    if !matches!(ways, Some([way]) if is_link(way)) {
        load.callers.clone_from(&others);
    }
    world.print(format_args!("machine {victim} is late: {ways:?}"));
    for way in ways.unwrap_or_default() {
        way.begin(world, victim);
        if let Some(pauses) = way.pauses() {
            load.add_pauses(victim, pauses, world.now + draw(pauses.1.min(SECOND)));
        }
    }
    if ways.is_none() {
        world.machines[victim].cut_off(FOR_EVER);
        world.machines[victim].paused_until = FOR_EVER;
    }
    if ways.is_some_and(|ways| ways.iter().all(|way| way.outlasts_restarts())) && draw(4) == 0 {
        load.run(world, GRACE)?;
        restart_in_turn(world, &mut load, &others, between(&mut draw, SECOND / 2, 15 * SECOND))?;
    }
    for second in 0..(GRACE + MEASURED) / SECOND {
        world.stopwatch.is_running = second * SECOND >= GRACE;
        load.run(world, SECOND)?;
        world.print(format_args!("{:?} {:?}", C::leaders(world), C::problems(world)));
    }
    world.stopwatch.is_running = false;
    let end = world.now + 6 * SECOND;
    while world.stopwatch.has_open_calls() && world.now < end {
        load.run(world, SECOND / 10)?;
    }
    Ok(Run { figures: world.stopwatch.figures(), sync_time: world.sync_time })
}

pub(super) fn twins<C: Subject>(build: Build<C>, seed: u64, counts: &mut Counts) -> Result<(), Broken> {
    let mut draw = draws(seed ^ 1 << 40);
    let ways = Vec::from_iter((0..=draw(2)).map(|_| Lateness::draw(&mut draw)));
    let Run { figures: late, sync_time } = run_with(build, seed, Some(&ways), counts)?;
    // No twin could make this run look bad.
    if late.failed == 0 && late.p99 <= P99_MARGIN {
        return Ok(());
    }
    let dead = run_with(build, seed, None, counts)?.figures;
    let describe = || format!("{ways:?} gives {late:?}, and a death {dead:?}, with fsyncs of {sync_time} us");
    check(late.failed <= dead.failed, describe)?;
    if late.p99 > 2 * dead.p99 + P99_MARGIN {
        let exception = exception(&ways, late, dead, sync_time).ok_or_else(describe)?;
        counts.except(exception);
        println!("seed {seed} is {exception:?}: {}", describe());
    }
    Ok(())
}

/// In these regions of the scales no measure can keep the bound on the p99. No write may fail there either.
fn exception(ways: &[Lateness], late: Figures, dead: Figures, sync_time: u64) -> Option<Exception> {
    if ways.iter().any(|way| way.stalls_rarely()) {
        Some(Exception::RareStalls)
    } else {
        let tolerated_delay = 2 * sync_time + YIELD_MARGIN;
        (late.p99 <= 2 * dead.p99 + 4 * tolerated_delay).then_some(Exception::Slight)
    }
}
