//! Recoveries of spread shards. The judge finds the response to each call in the log, also if no client has waited for it.

use std::path::Path;
use std::thread;

use raftring_member::{Failure, Pending, RecoveredShard, Shards};

use crate::calls::response;
use crate::settings::Settings;
use crate::state::State;

/// Recovers one shard, and returns the response for a client.
pub(crate) fn recover(shards: &Shards<State>, number: u16) -> String {
    let shard = shards.all().nth(number.into()).expect("the number of a shard");
    await_and_log(number, shard.recover())
}

/// Calls `recover` for every shard at once, and waits for the responses in the background.
pub(crate) fn recover_all(shards: &Shards<State>) {
    for shard in shards.all() {
        let (number, call) = (shard.number(), shard.recover());
        thread::spawn(move || await_and_log(number, call));
    }
}

fn await_and_log(number: u16, call: Pending<RecoveredShard>) -> String {
    let response = response(call.wait().map(|recovered| recovered.url));
    println!("RECOVER {number} {response}");
    response
}

/// Prints the state of a replica that was set aside.
pub(crate) fn print_set_aside(replica: &Path) -> Result<(), Failure> {
    let settings = Settings::offline();
    let state = raftring_member::read_set_aside(replica, |own| Ok(State::open(replica, own, settings)))?;
    println!("{}", state.dump());
    Ok(())
}
