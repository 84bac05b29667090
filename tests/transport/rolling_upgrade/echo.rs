//! A member that sends back whatever it receives. `tests/run.sh` also builds this file as a program against the
//! latest release, so it uses only that release's API.

use std::error::Error;
use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::{Sender, channel};
use std::time::Duration;
use std::{env, io, thread};

use bytes::Bytes;
use raftring::raftpb::{Message, MessageType};
use raftring::{
    Config, Cores, CoresConfig, FileSource, Listen, MemberId, Origin, Raft, Responder, SinkError,
    SnapshotFolder, SnapshotSink, SnapshotStatus, StopOnDrop, StreamKind, Transport,
};

pub(crate) const CLUSTER: u64 = 0xec40;

/// Both members have this group. The id of a replica is that of its member.
pub(crate) const GROUP: u64 = 7;

/// Only a failing test waits so long.
const TIMEOUT: Duration = Duration::from_secs(120);

enum Input {
    Message(Message),
    GroupMessage(Message),
    Request(Bytes, Responder),
}

/// Passes messages to a channel, and stores the databases of snapshots.
pub(crate) struct Receiver<T> {
    pub(crate) inputs: Sender<T>,
    pub(crate) wrap: fn(Message) -> T,
    pub(crate) snapshots: SnapshotFolder,
}

impl<T: Send + 'static> Raft for Receiver<T> {
    fn process(&self, _: Origin, messages: &mut Vec<Message>) {
        messages.drain(..).for_each(|message| drop(self.inputs.send((self.wrap)(message))));
    }

    fn is_id_removed(&self, _: MemberId) -> bool {
        false
    }

    fn report_unreachable(&self, _: MemberId) {}

    fn report_snapshot(&self, _: MemberId, _: SnapshotStatus) {}

    fn snapshot_sink(&self, snapshot: &Message) -> Result<Box<dyn SnapshotSink>, SinkError> {
        Ok(Box::new(self.snapshots.sink(snapshot.snapshot_index())?))
    }
}

/// Settings with which a slow machine loses no connection.
pub(crate) fn config(id: u64) -> Config {
    let mut config = Config::new(id, CLUSTER);
    config.listen = Listen::Address(([127, 0, 0, 1], 0).into());
    config.read_timeout = TIMEOUT;
    config.write_timeout = TIMEOUT;
    config.dial_timeout = TIMEOUT;
    config.snapshot_stall_timeout = TIMEOUT;
    config
}

pub(crate) fn reversed(message: Message) -> Message {
    Message { from: message.to, to: message.from, ..message }
}

/// Starts member `id`, which echoes to member `peer` at `url`. It answers a request with the peer's response to the same one.
pub(crate) fn start(id: u64, peer: u64, url: &str, directory: &Path) -> Result<StopOnDrop, Box<dyn Error>> {
    let snapshots = SnapshotFolder::open(directory)?;
    let (inputs, received) = channel();
    let receiver = |wrap| Arc::new(Receiver { inputs: inputs.clone(), wrap, snapshots: snapshots.clone() });
    let requests = inputs.clone();
    let mut config = config(id);
    config.requests = Some(Arc::new(move |_: MemberId, body: Bytes, responder: Responder| {
        let _ = requests.send(Input::Request(body, responder));
    }));
    let transport =
        Transport::start(config, &Cores::start(&CoresConfig::unpinned(1))?, receiver(Input::Message))?;
    let group = transport.open_group(GROUP, id, receiver(Input::GroupMessage))?;
    group.add_replica(peer, peer);
    transport.add_peer(peer, [url])?;
    let guard = transport.clone().stop_on_drop();
    thread::spawn(move || {
        for kind in StreamKind::ALL {
            transport.until_linked(peer, kind).wait(TIMEOUT).expect("a link");
        }
        for input in received {
            match input {
                Input::Message(message) if message.is(MessageType::MsgSnap) => {
                    let database =
                        FileSource::open(snapshots.file(message.snapshot_index())).expect("it was stored");
                    let sent = transport.send_snapshot(reversed(message), database);
                    assert_eq!(sent.wait(TIMEOUT), Some(Ok(())));
                }
                Input::Message(message) => assert_eq!(transport.send([reversed(message)]).accepted, 1),
                Input::GroupMessage(message) => {
                    assert_eq!(transport.send_groups([(&group, reversed(message))]).accepted, 1);
                }
                Input::Request(body, responder) => {
                    let response = transport.request(peer, StreamKind::Message, body, TIMEOUT);
                    responder.respond(response.expect("it is sent").wait().expect("a response"));
                }
            }
        }
    });
    Ok(guard)
}

/// Takes the arguments of [`start`], prints its URL, and runs until its input is closed.
#[allow(dead_code, reason = "the test calls `start`")]
fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<_> = env::args().collect();
    let [_, id, peer, url, directory] = &arguments[..] else {
        return Err("give this member's id, the id and URL of its peer, and a directory".into());
    };
    let transport = start(id.parse()?, peer.parse()?, url, directory.as_ref())?;
    println!("http://{}", transport.local_addrs()[0]);
    io::read_to_string(io::stdin())?;
    Ok(())
}
