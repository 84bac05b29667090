//! Every operation against every mishap, in a cluster of three members with shards, and in one of five with spread shards.

use super::World;
use super::cases::in_shape;
use super::run::{REPLACE_AFTER, Shape};
use super::threads::Thread;
use crate::sim::Broken;
use crate::sim::faults::End;
use crate::sim::history::{Step, check};
use crate::sim::sweeps::with_seeds;
use crate::sim::world::{FOR_EVER, MS, SECOND};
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
    Rebuild,
    /// The operator releases the version of the application, after all members have got a new program.
    SwitchVersion,
    /// These are for spread shards.
    CancelRemoval,
    Suspend,
    Die,
}

fn operations(shape: Shape) -> impl Iterator<Item = Operation> {
    use Operation::{
        Backup, CancelRemoval, Die, Join, Rebuild, Remove, ReplaceDisk, Stop, Suspend, SwitchVersion,
    };
    let spread = [CancelRemoval, Suspend, Die].into_iter().filter(move |_| shape.replicas > 0);
    [Join, ReplaceDisk, Remove, Stop, Backup, Rebuild, SwitchVersion].into_iter().chain(spread)
}

/// Most of them have their machine.
#[derive(Clone, Copy, Debug)]
enum Mishap {
    /// The kill comes this long after the operation has begun.
    Killed(usize, u64),
    Dead(usize),
    DiskFull(usize),
    Hangs(usize, Thread),
    Fails(usize, Step),
    Beside(Operation),
}

fn mishaps_at(at: usize) -> impl Iterator<Item = Mishap> {
    let kills =
        [0, 3 * MS, 60 * MS, 161 * MS, 320 * MS, 501 * MS, 900 * MS].map(|delay| Mishap::Killed(at, delay));
    let hangs = [Thread::Journal, Thread::Logs, Thread::State(0)].map(|thread| Mishap::Hangs(at, thread));
    let failures = [Step::Apply, Step::Save, Step::Sync, Step::Restore].map(|step| Mishap::Fails(at, step));
    kills.into_iter().chain(hangs).chain(failures).chain([Mishap::Dead(at), Mishap::DiskFull(at)])
}

fn mishaps(shape: Shape, operation: Operation) -> impl Iterator<Item = Mishap> {
    let target = if operation == Operation::Join { shape.initial } else { TARGET };
    [CALLER, 1, target].into_iter().flat_map(mishaps_at).chain(operations(shape).map(Mishap::Beside))
}

impl Mishap {
    /// Lets it happen before the operation begins, or after.
    fn strike(
        self,
        world: &mut World<'_>,
        begin: impl FnOnce(&mut World<'_>) -> Result<(), Broken>,
    ) -> Result<(), Broken> {
        match self {
            Self::Dead(at) => world.switch_off(at),
            Self::DiskFull(at) => world.machines[at].crowd(0, FOR_EVER),
            Self::Hangs(at, thread) => _ = world.machines[at].app.hangs_until.insert(thread, FOR_EVER),
            Self::Fails(at, step) => world.machines[at].app.fails = Some((0, step)),
            Self::Killed(..) | Self::Beside(_) => {}
        }
        begin(world)?;
        if let Self::Killed(at, delay) = self {
            world.run_for(delay)?;
            world.end(at, if delay.is_multiple_of(2 * MS) { End::PowerCut } else { End::Kill });
        }
        Ok(())
    }
}

type Backups = Vec<(u16, usize, Pending<Backup>)>;

fn begin(
    world: &mut World<'_>,
    operation: Operation,
    target: u64,
    backups: &mut Backups,
) -> Result<(), Broken> {
    let spare = world.cluster.shape.initial;
    match operation {
        Operation::Join if world.machines[spare].is_off => world.switch_on(spare),
        Operation::Join => world.end(spare, End::LostDisk),
        Operation::ReplaceDisk => world.end(TARGET, End::LostDisk),
        Operation::Remove => world.remove(CALLER, target),
        Operation::Stop => world.stop(TARGET),
        Operation::Backup => {
            let shards = 0..world.cluster.shard_count;
            let back_up = |shard| {
                (shard, world.cluster.histories[usize::from(shard)].seen, world.back_up(CALLER, shard))
            };
            backups.extend(shards.map(back_up));
        }
        Operation::Rebuild => {
            let shard = (0..world.cluster.shard_count)
                .find(|shard| world.replica_directory(TARGET, *shard).is_some());
            drop(world.rebuild(CALLER, shard.unwrap_or(0), TARGET));
        }
        Operation::SwitchVersion => drop(world.hold_version(CALLER, false)),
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
    world.cluster.submits = true;
    if operation == Operation::SwitchVersion {
        world.roll_out_held(1)?;
    }
    world.run_for(SECOND)?;
    let lives = world.lives();
    let target = world.member(TARGET).id;
    let hit = match mishap {
        Mishap::Killed(at, _) | Mishap::Dead(at) | Mishap::DiskFull(at) | Mishap::Fails(at, Step::Sync) => at,
        _ => TARGET,
    };
    let mut backups = Vec::new();
    mishap.strike(world, |world| begin(world, operation, target, &mut backups))?;
    if let Mishap::Beside(other) = mishap {
        world.run_for(150 * MS)?;
        begin(world, other, target, &mut backups)?;
    }
    world.run_for(8 * SECOND)?;
    let ended = (0..TARGET).find(|at| *at != hit && world.machines[*at].life != lives[*at]);
    check(ended.is_none(), || format!("machine {ended:?} has stopped"))?;
    world.repair()?;
    world.run_for(SECOND)?;
    for (shard, seen, backup) in backups {
        world.read_backup(shard, seen, backup)?;
    }
    Ok(())
}

fn survive_all(shape: Shape) {
    let cases = operations(shape)
        .flat_map(|operation| mishaps(shape, operation).map(move |mishap| (operation, mishap)));
    let broken = with_seeds(cases).filter_map(|((operation, mishap), seed)| {
        let broken = in_shape(shape, seed, |world| run(world, operation, mishap)).err()?;
        Some(format!("{operation:?}, {mishap:?}, seed {seed}: {broken}"))
    });
    let broken: Vec<_> = broken.take(5).collect();
    assert!(broken.is_empty(), "{}", broken.join("\n"));
}

#[test]
#[ignore = "long"]
fn each_operation_survives_each_mishap() {
    survive_all(Shape::EVERYWHERE);
}

#[test]
#[ignore = "long"]
fn each_operation_survives_each_mishap_with_spread_shards() {
    survive_all(Shape::SPREAD);
}

/// Two members call it at once. The mishap hits the one with the surviving replica, or the other.
#[test]
#[ignore = "long"]
fn each_operation_survives_each_mishap_in_the_recovery_of_a_shard() {
    for (position, seed) in with_seeds(0..2 * mishaps_at(0).count()) {
        let case = |world: &mut World<'_>| {
            let loss = world.lose_majority()?;
            // The loss is evident by then, so the mishap meets the recovery itself.
            world.run_for(6 * SECOND)?;
            let other = world.members().map(|(at, _)| at).find(|at| *at != loss.survivor);
            let callers = [loss.survivor, other.ok_or("no other member")?];
            let mishap = callers.into_iter().flat_map(mishaps_at).nth(position).ok_or("no mishap")?;
            mishap.strike(world, |world| {
                for at in callers {
                    drop(world.begin_recovery(at, 0, None));
                }
                Ok(())
            })?;
            world.run_for(8 * SECOND)?;
            world.end_faults(&loss.dead);
            world.recover_from(&loss).map_err(|broken| format!("{mishap:?}: {broken}"))
        };
        let shape = Shape { machines: 7, initial: 7, ..Shape::SPREAD };
        in_shape(shape, seed, case).unwrap_or_else(|broken| panic!("seed {seed}: {broken}"));
    }
}
