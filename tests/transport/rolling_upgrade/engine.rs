//! An engine that sends back the bytes that it receives. `tests/run.sh` also builds this file as a program against 0.6.0, so it
//! uses only that release's API.

use std::error::Error;
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;
use std::{env, io, thread};

use raftring::{Bytes, Config, Cores, CoresConfig, Listen, MemberId, Priority, StopOnDrop, Transport};

/// Only a failing test waits so long.
const TIMEOUT: Duration = Duration::from_secs(120);

type Inbox = Receiver<(MemberId, Priority, Bytes)>;

/// Starts member `id`, with settings with which a slow machine loses no connection.
pub(crate) fn start(id: u64) -> Result<(StopOnDrop, Inbox), Box<dyn Error>> {
    let mut config = Config::new(id, 0xe291);
    config.listen = Listen::Address(([127, 0, 0, 1], 0).into());
    config.read_timeout = TIMEOUT;
    config.write_timeout = TIMEOUT;
    config.dial_timeout = TIMEOUT;
    let (sender, inbox) = channel();
    let receive = move |from: MemberId, priority: Priority, batch: &[Bytes]| {
        batch.iter().take_while(|&bytes| sender.send((from, priority, bytes.clone())).is_ok()).count()
    };
    let transport = Transport::start_engine(config, &Cores::start(&CoresConfig::unpinned(1))?, receive)?;
    Ok((transport.stop_on_drop(), inbox))
}

/// Takes the arguments of `echo.rs`, prints its URL, and runs until its input is closed.
#[allow(dead_code, reason = "the test calls `start`")]
fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<_> = env::args().collect();
    let [_, id, peer, url, ..] = &arguments[..] else {
        return Err("give this member's id, and the id and URL of its peer".into());
    };
    let (transport, inbox) = start(id.parse()?)?;
    transport.add_peer(peer.parse::<u64>()?, [url.as_str()])?;
    println!("http://{}", transport.local_addrs()[0]);
    thread::spawn(move || {
        for (from, priority, bytes) in inbox {
            transport.until_linked(from, priority.into()).wait(TIMEOUT).expect("a link");
            transport.send_bytes(from, priority, bytes).expect("it is sent");
        }
    });
    io::read_to_string(io::stdin())?;
    Ok(())
}
