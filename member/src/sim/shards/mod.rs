//! Members with shards, whose own group is the root group. They have 1 to 5 shards, and 1 or 3 workers.
//!
//! In half of the seeds every shard is on every one of three or four members. In the others the shards are spread over five to seven.
//! Each shard has the `History` of a whole cluster. `run` has the course of a random run, which often ends with one of the lasting
//! `impairments`. `cases`, `moves`, `recoveries`, `gray_failures`, `full_disks`, `overload`, `failed_replicas`, `app_versions`,
//! `priorities`, `rejoins`, `submits`, `differences`, `clocks` and `stale_reports` have what a seed seldom brings. `repairs` and
//! `verdicts` are further kinds of random run, in which a bad replica meets another fault, or an operator.
//!
//! The power is cut at any step of a flush, a recycling of the journal, a replay and a restore. With spread shards an
//! operator asks random members to recover random shards, which must be refused while no majority is lost. Some seeds
//! end with a real loss. Each acknowledged write must then be in its shard or in a replica that is set aside, unless
//! disks were lost.

mod app_versions;
mod cases;
mod clients;
mod clocks;
mod cures;
mod describe;
mod differences;
mod edits;
mod failed_replicas;
mod faults;
mod full_disks;
mod gray_failures;
mod health;
mod impairments;
mod late;
mod losses;
mod mishaps;
mod moves;
mod outages;
mod overload;
mod ports;
mod priorities;
mod process;
mod readiness;
mod rebuilds;
mod recoveries;
mod rejoins;
mod repairs;
mod restores;
mod root;
mod rows;
mod run;
mod spared_turns;
mod stale_reports;
mod state;
mod submits;
mod sweeps;
mod threads;
mod verdicts;

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use raftring::{Message, SnapshotStatus};

use self::clients::{Call, EarlyAnswer, FailedCall, Repeater};
use self::edits::Removal;
use self::faults::{EVERYWHERE_FAULTS, SPREAD_FAULTS, ShardFault};
use self::losses::Losses;
use self::ports::Transfer;
use self::process::Process;
pub(crate) use self::process::Queues;
use self::root::RootHistory;
use self::run::Shape;
pub(crate) use self::state::ShardList;
use self::threads::Thread;
use self::verdicts::Verdicts;
use super::cluster::Cluster;
use super::faults::{End, Ending, Fault, Strike};
use super::history::{History, List, Step};
use super::network::Responder;
use super::world::{Handled, SECOND};
use super::{Broken, SimDir};
use crate::apply::applier::StateView;
use crate::disk::Dir as _;
use crate::group::delay::SharedMeter;
use crate::shards::root_state::Root;
use crate::shards::storage::files::ROOT;
use crate::wire::ids::{MemberId, ReplicaId};
use crate::{Failure, ReplicaKey};

type World<'a> = super::world::World<'a, WithShards>;
type Machine = super::machine::Machine<WithShards>;

/// No wait for a cluster that is left alone takes longer.
const PATIENCE: u64 = 150 * SECOND;

struct WithShards {
    shard_count: u16,
    shape: Shape,
    workers: usize,
    /// Only the shards below this number get calls.
    busy_shards: u16,

    root: RootHistory,
    histories: Vec<History>,
    early_answers: Vec<EarlyAnswer>,
    failures: Vec<FailedCall>,
    /// The snapshots of shards that are on their way.
    transfers: Vec<Transfer>,
    repeater: Repeater,
    removals: Vec<Removal>,
    losses: Losses,
    verdicts: Verdicts,
    /// For each machine, how many of its writes have got the answer of a flawed state.
    flawed_answers: BTreeMap<usize, u64>,
    /// The clients also submit writes.
    submits: bool,
    /// The machine, the shard and the id of each replica whose files were damaged.
    damaged: Vec<(usize, u16, u64)>,
    /// A random fault has damaged or rebuilt a replica, so no other one may take a replica away.
    has_rebuild: bool,
}

#[derive(Default)]
struct App {
    /// Set from the start of a process until its end.
    process: Option<Process>,
    /// The state that the next start gets for each shard.
    states: Vec<List>,
    /// For each shard, the replica whose directory has that state.
    state_replicas: Vec<u64>,
    /// The files of each state machine that this machine has opened, by shard and replica.
    state_files: BTreeMap<(u16, u64), List>,
    /// For each shard, the last replica that this machine has deleted.
    deleted: Vec<u64>,
    calls: Vec<(u16, Call)>,
    /// For each shard, the numbers of the last write and the last read that have succeeded here.
    served: Vec<[u64; 2]>,
    fails: Option<(u16, Step)>,
    /// The program leaves a flaw in the state of this shard.
    differs: Option<u16>,
    /// The shard and the id of a replica that panics at each write, whatever the program is, as with a corrupt page.
    corrupt: Option<(u16, u64)>,
    /// The shard and the id of each replica that has rows in the shared database.
    rows: BTreeMap<ReplicaKey, (u16, u64)>,
    hangs_until: BTreeMap<Thread, u64>,
    /// The root group has the history for operators. Most runs leave that out, because their volumes are tiny.
    keeps_history: bool,
}

enum ShardsEvent {
    /// The timer of a thread expires.
    Wake(Thread),
    Run(Thread),
    SaveView(u16, Box<StateView>),
    SnapshotSent(u16, ReplicaId, SnapshotStatus),
}

impl Cluster for WithShards {
    type State = Root;
    type App = App;
    type Event = ShardsEvent;
    type Fault = ShardFault;

    fn deadline(&self, now: u64) -> u64 {
        now + PATIENCE
    }

    fn describe(world: &World<'_>) -> String {
        world.describe_shards()
    }

    fn group_dir(dir: &SimDir) -> SimDir {
        dir.child(ROOT)
    }

    fn open(world: &mut World<'_>, at: usize) -> Result<(), Failure> {
        world.open_shards(at)
    }

    fn meter(machine: &Machine) -> SharedMeter {
        Arc::clone(machine.app.process.as_ref().expect("the process runs").router.registry().meter())
    }

    fn new_state(machine: &Machine) -> Root {
        machine.app.process.as_ref().expect("the process runs").root_state(machine.app.keeps_history)
    }

    fn note_admitted(world: &mut World<'_>, at: usize) {
        world.start_threads(at);
    }

    fn finish_stop(world: &mut World<'_>, at: usize, is_done: bool) -> Result<bool, Broken> {
        world.finish_stop(at, is_done)
    }

    fn end(world: &mut World<'_>, at: usize, root: Option<super::process::Process<Root>>, ending: Ending) {
        drop(root);
        world.end_shards(at, ending);
    }

    fn call(world: &mut World<'_>, at: usize) -> Result<(), Broken> {
        world.enlarge_outgrown_volumes();
        world.make_calls(at);
        Ok(())
    }

    fn handle(world: &mut World<'_>, at: usize, event: ShardsEvent) -> Handled {
        world.handle_for_shards(at, event)
    }

    fn note_turn(world: &mut World<'_>, at: usize) {
        world.publish_root_view(at);
    }

    fn after_event(world: &mut World<'_>, at: usize) -> Result<(), Broken> {
        world.check_applied_tables(at)?;
        world.wake_receivers(at);
        Ok(())
    }

    fn judge(world: &mut World<'_>, at: usize, result: Result<(), Failure>) -> Result<(), Broken> {
        match result {
            Ok(()) => world.check_answers(at)?,
            Err(Failure::Removed) => world.finish_removal(at)?,
            Err(Failure::Disk(error)) if error.kind() == io::ErrorKind::StorageFull => {
                world.end(at, End::Kill)
            }
            Err(Failure::NotJoined(_)) => world.end(at, End::Kill),
            Err(failure) if failure.to_string().contains(List::FAILURE) => world.end(at, End::Kill),
            // The member has no other replica, so it does not start, and the operator replaces its disk.
            Err(Failure::Damaged(_)) if world.has_only_damaged_replica(at) => world.end(at, End::LostDisk),
            Err(failure) => return Err(failure.to_string()),
        }
        Ok(())
    }

    fn receive(
        world: &mut World<'_>,
        at: usize,
        shard: u16,
        member: u64,
        message: Message,
        file: Option<Vec<u8>>,
    ) {
        world.receive_for_shard(at, shard, member, message, file);
    }

    fn serve(
        world: &World<'_>,
        at: usize,
        member: u64,
        body: &Bytes,
        responder: Responder,
    ) -> Option<Responder> {
        world.router(at).serve(MemberId(member), body, responder, world.elapsed())
    }

    fn note_refused(world: &World<'_>, at: usize, member: u64) {
        world.router(at).note_refused(MemberId(member));
    }

    fn faults(&self) -> &'static [(u64, Fault<ShardFault>)] {
        if self.shape.is_spread() { SPREAD_FAULTS } else { EVERYWHERE_FAULTS }
    }

    fn admit_fault(world: &mut World<'_>, strike: Strike) -> bool {
        world.admit_fault(strike)
    }

    fn inject(world: &mut World<'_>, fault: ShardFault, strike: Strike) {
        world.inject_own(fault, strike);
    }
}
