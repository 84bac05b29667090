//! Every operation against every mishap, in a cluster of three members with shards, and in one of five with spread shards.

use super::cases::in_shape;
use super::process::Thread;
use super::world::{REPLACE_AFTER, SECOND, Shape, World};
use crate::shards::traffic::Arrival;
use crate::sim::Broken;
use crate::sim::faults::End;
use crate::sim::history::{Step, check};
use crate::sim::liveness::FOR_EVER;
use crate::sim::world::MS;
use crate::{Backup, Pending};

/// Machine 0 takes the call, and machine 2 is the target, unless the spare machine joins.
const CALLER: usize = 0;
const TARGET: usize = 2;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Operation {
    Join,
    ReplaceDisk,
    Remove,
    Stop,
    Backup,
    /// These are for spread shards.
    CancelRemoval,
    Suspend,
    Die,
}

fn operations(shape: Shape) -> impl Iterator<Item = Operation> {
    use Operation::{Backup, CancelRemoval, Die, Join, Remove, ReplaceDisk, Stop, Suspend};
    let spread = [CancelRemoval, Suspend, Die].into_iter().filter(move |_| shape.replicas > 0);
    [Join, ReplaceDisk, Remove, Stop, Backup].into_iter().chain(spread)
}

/// Most of them have their machine.
#[derive(Clone, Copy, Debug)]
enum Mishap {
    /// Has the time since the operation began.
    Killed(usize, u64),
    Dead(usize),
    DiskFull(usize),
    Hangs(usize, Thread),
    Fails(usize, Step),
    Beside(Operation),
}

fn mishaps(shape: Shape, operation: Operation) -> impl Iterator<Item = Mishap> {
    let at_machine = |at| {
        let kills = [0, 3 * MS, 60 * MS, 161 * MS, 320 * MS, 501 * MS, 900 * MS]
            .map(|delay| Mishap::Killed(at, delay));
        let hangs = [Thread::Journal, Thread::Logs, Thread::State(0)].map(|thread| Mishap::Hangs(at, thread));
        let failures =
            [Step::Apply, Step::Save, Step::Sync, Step::Restore].map(|step| Mishap::Fails(at, step));
        kills.into_iter().chain(hangs).chain(failures).chain([Mishap::Dead(at), Mishap::DiskFull(at)])
    };
    let target = if operation == Operation::Join { shape.initial } else { TARGET };
    [CALLER, 1, target].into_iter().flat_map(at_machine).chain(operations(shape).map(Mishap::Beside))
}

type Backups = Vec<(u16, usize, Pending<Backup>)>;

fn begin(
    world: &mut World<'_>,
    operation: Operation,
    target: u64,
    backups: &mut Backups,
) -> Result<(), Broken> {
    let spare = world.shape.initial;
    match operation {
        Operation::Join if world.machines[spare].is_off => world.switch_on(spare),
        Operation::Join => world.end(spare, End::LostDisk),
        Operation::ReplaceDisk => world.end(TARGET, End::LostDisk),
        Operation::Remove => world.remove(CALLER, target),
        Operation::Stop => world.broadcast(TARGET, || Arrival::Stop),
        Operation::Backup => {
            let shards = 0..world.shards;
            let back_up =
                |shard| (shard, world.histories[usize::from(shard)].seen, world.back_up(CALLER, shard));
            backups.extend(shards.map(back_up));
        }
        Operation::CancelRemoval => {
            world.remove(CALLER, target);
            world.run_for(400 * MS)?;
            world.cancel_removal(CALLER, target);
        }
        Operation::Suspend => world.suspend_moves(CALLER, REPLACE_AFTER),
        Operation::Die => {
            world.switch_off(TARGET);
            world.run_for(REPLACE_AFTER + SECOND)?;
        }
    }
    Ok(())
}

fn run(world: &mut World<'_>, operation: Operation, mishap: Mishap) -> Result<(), Broken> {
    world.run_for(SECOND)?;
    let (lives, target) = (Vec::from_iter(world.machines.iter().map(|it| it.life)), world.process(TARGET).id);
    let (mut backups, mut hit) = (Vec::new(), TARGET);
    match mishap {
        Mishap::Dead(at) => world.switch_off(at),
        Mishap::DiskFull(at) => {
            world.machines[at].dir.capacity.set(Some(world.machines[at].dir.used_bytes()))
        }
        Mishap::Hangs(at, thread) => _ = world.machines[at].hangs_until.insert(thread, FOR_EVER),
        Mishap::Fails(at, step) => world.machines[at].fails = Some((0, step)),
        _ => {}
    }
    if let Mishap::Killed(at, _) | Mishap::Dead(at) | Mishap::DiskFull(at) | Mishap::Fails(at, Step::Sync) =
        mishap
    {
        hit = at;
    }
    begin(world, operation, target, &mut backups)?;
    match mishap {
        Mishap::Killed(at, delay) => {
            world.run_for(delay)?;
            world.end(at, if delay.is_multiple_of(2 * MS) { End::PowerCut } else { End::Kill });
        }
        Mishap::Beside(other) => {
            world.run_for(150 * MS)?;
            begin(world, other, target, &mut backups)?;
        }
        _ => {}
    }
    world.run_for(8 * SECOND)?;
    let ended = (0..TARGET).find(|at| *at != hit && world.machines[*at].life != lives[*at]);
    check(ended.is_none(), || format!("machine {ended:?} has stopped"))?;
    world.repair()?;
    world.run_for(SECOND)?;
    backups.into_iter().try_for_each(|(shard, seen, backup)| world.read_backup(shard, seen, backup).map(drop))
}

fn survive_all(shape: Shape) {
    let cases = operations(shape)
        .flat_map(|operation| mishaps(shape, operation).map(move |mishap| (operation, mishap)));
    let broken = cases.zip(0..).filter_map(|((operation, mishap), seed)| {
        let broken = in_shape(shape, seed, |world| run(world, operation, mishap)).err()?;
        Some(format!("{operation:?}, {mishap:?}, seed {seed}: {broken}"))
    });
    let broken: Vec<_> = broken.take(5).collect();
    assert!(broken.is_empty(), "{}", broken.join("\n"));
}

#[test]
fn each_operation_survives_each_mishap() {
    survive_all(Shape::EVERYWHERE);
}

#[test]
fn each_operation_survives_each_mishap_with_spread_shards() {
    survive_all(Shape::SPREAD);
}
