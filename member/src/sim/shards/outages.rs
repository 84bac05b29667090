//! The history alone tells when each shard could take writes.
//!
//! Members die and return at random, also a majority of them, and one of them may be cut off instead. One member always runs,
//! because an outage needs a member that sees it. A reader of the events is compared with the writes that have succeeded.

use std::collections::BTreeMap;
use std::ops::Range;

use prost::Message as _;

use super::late::{SHARDS, everywhere, spread};
use super::{WithShards, World};
use crate::apply::work::Caller;
use crate::error::lock;
use crate::group::history::observer::{Observer, REVIEW_TICKS};
use crate::group::ports::Input;
use crate::shards::root_group::RootGroup as _;
use crate::sim::Broken;
use crate::sim::counts::{Counts, Exception};
use crate::sim::history::check;
use crate::sim::late::Subject;
use crate::sim::operator::begin;
use crate::sim::sweeps::assert_each_seed_passes;
use crate::sim::world::{EPOCH, FOR_EVER, MS, SECOND, draws};
use crate::wire::command::{Command, Kind};
use crate::wire::history::{Changes, Event, EventKind};

const STEP: u64 = REVIEW_TICKS as u64 * 100 * MS;

/// The history may be wrong for this time around a change: members need seconds to notice one, and their clocks differ.
const BLUR: u64 = 6 * SECOND;

const PHASES: usize = 3;

#[derive(Default)]
struct Watch {
    /// The observer of each machine, with the life of its process.
    observers: BTreeMap<usize, (u64, Observer)>,
    /// For each shard, the times at which a write has succeeded.
    successes: [Vec<u64>; SHARDS as usize],
}

impl Watch {
    /// Writes to each shard at each member, and does what the members' recorders do.
    fn run(&mut self, world: &mut World<'_>, time: u64) -> Result<(), Broken> {
        for _ in 0..time / STEP {
            let served = |world: &World<'_>, shard: usize| {
                Vec::from_iter(world.machines.iter().map(|it| it.app.served[shard][0]))
            };
            let before = Vec::from_iter((0..SHARDS.into()).map(|shard| served(world, shard)));
            for at in Vec::from_iter((0..world.machines.len()).filter(|at| world.is_running(*at))) {
                self.review(world, at);
                for shard in 0..SHARDS {
                    world.write(at, shard, None);
                }
            }
            world.advance_to(world.now + STEP)?;
            for (shard, successes) in self.successes.iter_mut().enumerate() {
                successes.extend((served(world, shard) != before[shard]).then_some(world.now));
            }
        }
        Ok(())
    }

    fn review(&mut self, world: &mut World<'_>, at: usize) {
        let machine = &world.machines[at];
        let process = machine.app.process.as_ref().expect("the member runs");
        if self.observers.get(&at).is_none_or(|(life, _)| *life != machine.life) {
            let id = machine.id.expect("the member runs");
            let observer = Observer::new(id, &machine.config.url, machine.config.election_timeout);
            self.observers.insert(at, (machine.life, observer));
        }
        let (_, observer) = self.observers.get_mut(&at).expect("it was inserted");
        let view = process.root.view();
        let silence_of = |member| lock(process.router.registry().meter()).silence_of(member);
        let changes = observer.review(&view, silence_of, &lock(&process.history), machine.clocks(world.now));
        if !changes.is_empty() && view.has_ready_majority() {
            let command = Command::new(Kind::Write, Changes { changes }.encode_to_vec());
            world.input(at, Input::Command(command, None, Caller::Write(begin().0)));
        }
    }
}

/// True if the text has this shard in its list, such as "(0-1, 5)".
fn lists(text: &str, shard: u16) -> bool {
    let Some(list) = text.split(['(', ')']).nth(1) else { return false };
    list.split(", ").any(|range| {
        let (first, last) = range.split_once('-').unwrap_or((range, range));
        first.parse().is_ok_and(|first| shard >= first) && last.parse().is_ok_and(|last| shard <= last)
    })
}

/// The times in which the events say that this shard had no leader.
fn outages_of(shard: u16, events: &[Event]) -> Vec<Range<u64>> {
    let mut outages = Vec::new();
    for (at, event) in
        events.iter().enumerate().filter(|(_, it)| it.text.contains("no leader of") && lists(&it.text, shard))
    {
        let end = match event.kind() {
            EventKind::Outage => {
                let seconds: f64 =
                    event.text.split(' ').nth(1).and_then(|it| it.parse().ok()).expect("a time");
                event.time + (seconds * 1e6) as u64
            }
            EventKind::ProblemBegan => {
                events[at + 1..].iter().find(|it| it.subject == event.subject).map_or(FOR_EVER, |it| it.time)
            }
            _ => continue,
        };
        outages.push(event.time - EPOCH..end - EPOCH);
    }
    outages
}

/// True between two records of one outage: see [`Exception::SeamOfOutages`].
fn is_seam(outages: &[Range<u64>], time: u64) -> bool {
    let is_continued = |end: u64| outages.iter().any(|next| time < next.start && next.start <= end + STEP);
    outages.iter().any(|outage| outage.end <= time && is_continued(outage.end))
}

fn run(seed: u64, counts: &mut Counts) -> Result<(), Broken> {
    let mut draw = draws(seed);
    let world = &mut if seed % 4 < 2 { everywhere(seed, counts) } else { spread(seed, counts) };
    for machine in &mut world.machines {
        machine.app.keeps_history = true;
    }
    WithShards::start(world)?;
    let mut watch = Watch::default();
    watch.run(world, 10 * SECOND)?;
    let began = world.now;
    for _ in 0..PHASES {
        let mut members = WithShards::members(world);
        members.remove(draw(members.len() as u64) as usize);
        members.retain(|_| draw(3) > 0);
        for &at in &members {
            if members.len() == 1 {
                world.machines[at].cut_off(FOR_EVER);
            } else {
                world.switch_off(at);
            }
        }
        watch.run(world, SECOND + draw(30 * SECOND))?;
        for at in members {
            world.machines[at].cut_off(0);
            world.switch_on(at);
            watch.run(world, draw(8 * SECOND))?;
        }
        // The end of a condition that has recurred is recorded later each time.
        watch.run(world, 25 * SECOND)?;
    }

    let events =
        lock(&world.machines[0].app.process.as_ref().ok_or("no member")?.history).after(0, usize::MAX);
    let mut has_seam = false;
    for (shard, successes) in (0..).zip(&watch.successes) {
        let outages = outages_of(shard, &events);
        for time in (began..world.now - BLUR).step_by(STEP as usize) {
            let near = successes.iter().filter(|it| it.abs_diff(time) <= BLUR).count() as u64;
            let is_recorded = outages.iter().any(|outage| outage.contains(&time));
            let is_right = if is_recorded { near < 2 * BLUR / STEP } else { near > 0 };
            let is_excused = !is_right && !is_recorded && is_seam(&outages, time);
            has_seam |= is_excused;
            check(is_right || is_excused, || {
                format!("shard {shard} has {near} writes near {time}, in {outages:?}: {events:#?}")
            })?;
        }
    }
    if has_seam {
        world.counts.except(Exception::SeamOfOutages);
    }
    Ok(())
}

#[test]
#[ignore = "long"]
fn the_history_tells_when_each_shard_could_take_writes() {
    assert_each_seed_passes(run);
}
