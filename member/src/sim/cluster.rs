//! What a kind of member adds to the world.

use std::fmt::Debug;

use bytes::Bytes;
use raftring::Message;

use super::faults::{Ending, Fault, Strike};
use super::machine::Machine;
use super::network::Responder;
use super::process::Process;
use super::world::{Handled, World};
use super::{Broken, SimDir};
use crate::group::delay::{DelayMeter, SharedMeter};
use crate::{Failure, StateMachine};

/// The implementing type keeps what the checks know about the whole cluster. Each `at` is the number of a machine.
pub(super) trait Cluster: Sized + 'static {
    /// The state machine of a member's own group.
    type State: StateMachine;
    /// What each machine has besides that group: the application's files, its clients, and any further threads.
    type App;
    /// An event of one process.
    type Event;
    /// A fault, or an action of the operator, that only this kind has.
    type Fault: Copy + Debug;

    /// The time by which a wait that begins now must be over.
    fn deadline(&self, now: u64) -> u64;

    /// Describes more than the own groups, for the message of a failed run.
    fn describe(_world: &World<'_, Self>) -> String {
        String::new()
    }

    // The life of a process.

    /// The directory of the member's own group, given its data directory.
    fn group_dir(dir: &SimDir) -> SimDir;
    /// Does what a process does before it starts its own group.
    fn open(world: &mut World<'_, Self>, at: usize) -> Result<(), Failure>;
    /// The meter for the process that starts.
    fn meter(machine: &Machine<Self>) -> SharedMeter {
        DelayMeter::shared(machine.config.tick())
    }

    fn new_state(machine: &Machine<Self>) -> Self::State;
    /// The member has joined its own group.
    fn note_admitted(_world: &mut World<'_, Self>, _at: usize) {}
    /// The own group has stopped gracefully, and `is_done` if it has no input left. Returns true if the process has ended.
    fn finish_stop(world: &mut World<'_, Self>, at: usize, is_done: bool) -> Result<bool, Broken>;
    /// Keeps what survives the end of a process, and drops the rest.
    fn end(world: &mut World<'_, Self>, at: usize, process: Option<Process<Self::State>>, ending: Ending);

    // Events.

    /// The clients of a machine make their next calls.
    fn call(world: &mut World<'_, Self>, at: usize) -> Result<(), Broken>;
    fn handle(world: &mut World<'_, Self>, at: usize, event: Self::Event) -> Handled;
    /// The own group's node has started, or has had a turn.
    fn note_turn(_world: &mut World<'_, Self>, _at: usize) {}
    fn before_apply(_app: &Self::App, _state: &mut Self::State) {}
    /// The process has no applier any more if the state machine has failed.
    fn after_apply(_world: &mut World<'_, Self>, _at: usize) -> Result<(), Broken> {
        Ok(())
    }
    /// The first step after each event, even if the power has failed during it.
    fn after_event(world: &mut World<'_, Self>, at: usize) -> Result<(), Broken>;
    /// Checks the answers to the clients. Ends the process after a failure that the faults explain, and otherwise the run.
    fn judge(world: &mut World<'_, Self>, at: usize, result: Result<(), Failure>) -> Result<(), Broken>;

    // The transport.

    fn receive(
        _world: &mut World<'_, Self>,
        _at: usize,
        shard: u16,
        _member: u64,
        _message: Message,
        _file: Option<Vec<u8>>,
    ) {
        unreachable!("a member without shards gets a message for shard {shard}");
    }
    /// Returns the responder if the request from `member` is for the own group.
    fn serve(
        _world: &World<'_, Self>,
        _at: usize,
        _member: u64,
        _body: &Bytes,
        responder: Responder,
    ) -> Option<Responder> {
        Some(responder)
    }
    /// The host of `member` has refused a dial.
    fn note_refused(_world: &World<'_, Self>, _at: usize, _member: u64) {}

    // Faults.

    /// The faults of a random run, each with its weight.
    fn faults(&self) -> &'static [(u64, Fault<Self::Fault>)];
    /// Called before each random fault. Returns false if that fault must not happen.
    fn admit_fault(world: &mut World<'_, Self>, strike: Strike) -> bool;
    fn inject(world: &mut World<'_, Self>, fault: Self::Fault, strike: Strike);
}
