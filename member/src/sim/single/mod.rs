//! Members without shards, whose own group has the application's state.
//!
//! Three members bootstrap a cluster and a fourth joins, as a voter or as a read replica. Clients write, repeat and fence writes, read and
//! take backups at all of them. Members change their URLs, and are removed, upgraded and rolled back. Their files are damaged, and their
//! state machines hang and fail. Some runs end with a new cluster from a backup or a data directory.
//!
//! `run` has the course of a random run, `liveness` says who must serve, and `promises` what an operator can rely on.

mod backups;
mod bootstraps;
mod clients;
mod differences;
mod faults;
mod files;
mod follower_reads;
mod late;
mod liveness;
mod mishaps;
mod operations;
mod priorities;
mod probes;
mod promises;
mod reads;
mod run;
mod scenarios;
mod steps;
mod sweeps;
mod url_changes;

use std::io;

use self::clients::{Call, Repeater};
use self::faults::{FAULTS, SingleFault};
use self::liveness::Lasting;
use self::url_changes::Move;
use super::cluster::Cluster;
use super::faults::{End, Ending, Fault, Strike};
use super::history::{List, Step, check};
use super::world::{CLOCK_ERROR, EPOCH, Handled, SECOND};
use super::{Broken, SimDir};
use crate::{Failure, Refusal};

type World<'a> = super::world::World<'a, Single>;
type Machine = super::machine::Machine<Single>;
type Process = super::process::Process<List>;

const MACHINES: usize = 4;

/// The [`World::faults_end`] of every run, even of a calm one.
const FAULTS_END: u64 = 12 * SECOND;
const END: u64 = FAULTS_END + 150 * SECOND;

#[derive(Default)]
struct Single {
    lasting: Option<Lasting>,
    repeater: Repeater,
    /// The snapshots of backups would make up for missing snapshots, so only some runs have backups.
    takes_backups: bool,
    /// The last backup, and the number of its writes.
    backup: Option<(Vec<u8>, usize)>,
    last_acknowledged: u64,
    /// The machine whose member the operator removes, and since when.
    removed: Option<(usize, u64)>,
    /// The member that the operator removes by mistake, unless that was refused.
    mistaken: Option<u64>,
    may_all_leave: bool,
    /// Two machines may have the directory of one member.
    may_have_copy: bool,
    may_move_back: bool,
    /// The cluster may have a single voter.
    may_be_alone: bool,
    /// The time of the last restore or recovery. The earlier cluster may have waited for a minute for its preferred leader.
    began_at: u64,
}

#[derive(Default)]
struct App {
    /// The state that the next start gets.
    state: List,
    fails: Option<Step>,
    calls: Vec<Call>,
    /// The numbers of the last write and the last read that have succeeded.
    served: [u64; 2],
    refusals: Vec<Refusal>,
    moving: Option<Move>,
    /// The time since which the cluster cannot count on this member.
    unwell_since: Option<u64>,
}

/// A client reads what another one has just written.
struct ReadAtOnce;

impl Cluster for Single {
    type State = List;
    type App = App;
    type Event = ReadAtOnce;
    type Fault = SingleFault;

    /// The runs of `late` go on for longer, in short steps.
    fn deadline(&self, now: u64) -> u64 {
        (self.began_at + END).max(now + 2 * SECOND)
    }

    fn group_dir(dir: &SimDir) -> SimDir {
        dir.clone()
    }

    fn open(world: &mut World<'_>, at: usize) -> Result<(), Failure> {
        let app = &mut world.machines[at].app;
        app.state.fails = app.fails;
        Ok(())
    }

    fn new_state(machine: &Machine) -> List {
        machine.app.state.reopen()
    }

    fn finish_stop(world: &mut World<'_>, at: usize, is_done: bool) -> Result<bool, Broken> {
        let has_calls = world.machines[at].app.calls.iter().any(Call::has_deadline);
        check(!(is_done && has_calls), || "a member stops without answering its calls".into())?;
        world.counts.stops += u64::from(is_done);
        world.end(at, End::Kill);
        Ok(true)
    }

    fn end(world: &mut World<'_>, at: usize, process: Option<Process>, ending: Ending) {
        let machine = &mut world.machines[at];
        let last = process.and_then(|process| process.applier).map(|applier| applier.state);
        // What a state machine does after the power has failed reaches no disk.
        let keeps_unsynced = ending.keeps_unsynced && !machine.dir.disk.has_failed();
        machine.app.state.survive(last.filter(|_| keeps_unsynced));
        machine.app.calls.clear();
        if ending.end == End::LostDisk {
            machine.app.state = List::new(machine.app.state.kinds);
        }
    }

    fn call(world: &mut World<'_>, at: usize) -> Result<(), Broken> {
        world.check_can_lose_voter(at)?;
        world.continue_move(at);
        world.make_calls(at);
        Ok(())
    }

    fn handle(world: &mut World<'_>, at: usize, _: ReadAtOnce) -> Handled {
        world.read(at);
        Ok(Ok(()))
    }

    fn before_apply(app: &App, state: &mut List) {
        state.fails = app.fails;
    }

    fn after_apply(world: &mut World<'_>, at: usize) -> Result<(), Broken> {
        let machine = &mut world.machines[at];
        let Some(applier) = machine.process.as_ref().and_then(|process| process.applier.as_ref()) else {
            // The callers may have got answers, which the history cannot check without the state.
            machine.app.calls.clear();
            return Ok(());
        };
        world.history.state(&applier.state)?;
        let latest = EPOCH + world.now + 2 * CLOCK_ERROR;
        check(world.bad_clock.is_none() || world.history.last_time() <= latest, || {
            "a write is from the future".into()
        })
    }

    fn after_event(world: &mut World<'_>, at: usize) -> Result<(), Broken> {
        world.note_health(at);
        Ok(())
    }

    fn judge(world: &mut World<'_>, at: usize, result: Result<(), Failure>) -> Result<(), Broken> {
        world.check_answers(at)?;
        world.check_reserve(at)?;
        let Err(failure) = result else { return Ok(()) };
        let machine = &world.machines[at];
        let id = machine.process.as_ref().map(|process| process.identity.id);
        // Only a failed write to the log may stop a member, or one to the snapshot that a bootstrap needs.
        let was_write_needed = machine.dir.has_failed_log.get() || id.is_none();
        let cluster = &world.cluster;
        let may_be_removed = cluster.removed.is_some_and(|(removed, _)| removed == at)
            || id == cluster.mistaken
            || cluster.may_all_leave;
        match failure {
            Failure::Disk(error) if error.kind() == io::ErrorKind::StorageFull && was_write_needed => {
                world.end(at, End::Kill);
            }
            Failure::NotJoined(_) => world.end(at, End::Kill),
            Failure::Elsewhere(_) if cluster.may_have_copy => world.end(at, End::Kill),
            // No member that knows of the URL change has responded. In time the operator goes back to the former URL.
            Failure::OtherUrl(url) => {
                if cluster.may_move_back && world.random(3) == 0 {
                    world.restart_at(at, &url);
                } else {
                    world.end(at, End::Kill);
                }
            }
            Failure::Unrestored => {
                world.counts.unrestored += 1;
                world.end(at, End::Kill);
            }
            failure if failure.to_string().contains(List::FAILURE) => world.end(at, End::Kill),
            Failure::Removed if may_be_removed => {
                world.counts.removals += 1;
                world.end(at, End::LostDisk);
            }
            failure => return Err(failure.to_string()),
        }
        Ok(())
    }

    fn faults(&self) -> &'static [(u64, Fault<SingleFault>)] {
        FAULTS
    }

    fn admit_fault(world: &mut World<'_>, strike: Strike) -> bool {
        !world.is_broken(strike.at)
    }

    fn inject(world: &mut World<'_>, fault: SingleFault, strike: Strike) {
        world.inject_own(fault, strike);
    }
}
