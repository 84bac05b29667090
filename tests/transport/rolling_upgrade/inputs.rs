//! An engine on `Inputs` that compresses, and sends back the bytes that it receives. `tests/run.sh` also builds this file as a
//! program against the latest release, so it uses only that release's API.

use std::error::Error;
use std::time::Duration;
use std::{env, io, thread};

use raftring::{Compression, Config, Input, Inputs, Listen, Peers, StartError};

/// Only a failing test waits so long.
const TIMEOUT: Duration = Duration::from_secs(120);

/// Starts member `id`, with settings with which a slow machine loses no connection.
pub(crate) fn start(id: u64) -> Result<(Peers, Inputs), StartError> {
    let mut config = Config::new(id, 0xe291);
    config.listen = Listen::Address(([127, 0, 0, 1], 0).into());
    config.read_timeout = TIMEOUT;
    config.write_timeout = TIMEOUT;
    config.dial_timeout = TIMEOUT;
    config.compression = Compression::All;
    Inputs::start(config)
}

/// Takes the arguments of `echo.rs`, prints its URL, and runs until its input is closed. It responds to a request with its metrics.
#[allow(dead_code, reason = "the test calls `start`")]
fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<_> = env::args().collect();
    let [_, id, peer, url, ..] = &arguments[..] else {
        return Err("give this member's id, and the id and URL of its peer".into());
    };
    let (peers, mut inputs) = start(id.parse()?)?;
    peers.transport().add_peer(peer.parse::<u64>()?, [url.as_str()])?;
    println!("http://{}", peers.transport().local_addrs()[0]);
    thread::spawn(move || {
        while let Some(input) = inputs.recv() {
            match input {
                Input::Message { from, priority, bytes } => {
                    peers.transport().until_linked(from, priority.into()).wait(TIMEOUT).expect("a link");
                    peers.try_send(from, priority, bytes).expect("it is sent");
                }
                Input::Request { responder, .. } => responder.respond(peers.transport().metrics_text()),
                _ => {}
            }
        }
    });
    io::read_to_string(io::stdin())?;
    Ok(())
}
