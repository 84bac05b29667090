//! Connects a member process with the other two, by raftring or by tonic.

use std::collections::HashMap;
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use anyhow::Result;
use raftring::raft_rs::{Inbox, Outbox};
use raftring::raftpb::Message;
use raftring::{Config, Cores, CoresConfig, Listen, MemberId, Origin, Raft, Transport, Via};
use raftring_perf_tcp::codec::Codec;
use raftring_perf_tcp::{End, Incoming, Outbox as TcpOutbox, Share};
use serde::{Deserialize, Serialize};

use crate::member::Task;

pub(crate) type Inboxes = Arc<HashMap<u64, Arc<Inbox<()>>>>;

#[derive(Clone, Copy, Deserialize, Serialize)]
pub(crate) enum Kind {
    Raftring,
    Tonic,
}

/// What the replicas of a process send with.
pub(crate) enum Network {
    Raftring {
        outbox: Outbox,
        transport: Transport,
        _cores: Cores,
    },
    /// Messages for each process, and the connections to them.
    Tonic(HashMap<u64, (Vec<Message>, Arc<TcpOutbox>)>),
}

impl Network {
    pub(crate) fn connect(task: &Task, inboxes: &Inboxes) -> Result<Self> {
        match task.kind {
            Kind::Raftring => connect_raftring(task),
            Kind::Tonic => connect_tonic(task, inboxes),
        }
    }

    pub(crate) fn send(&mut self) {
        match self {
            Self::Raftring { outbox, transport, .. } => _ = outbox.send(transport),
            Self::Tonic(connections) => {
                for (messages, outbox) in
                    connections.values_mut().filter(|(messages, _)| !messages.is_empty())
                {
                    outbox.push(messages.iter());
                    messages.clear();
                }
            }
        }
    }
}

fn connect_raftring(task: &Task) -> Result<Network> {
    let cores = Cores::start(&CoresConfig::here(1))?;
    let mut config = Config::new(task.process, 0x1000);
    config.listen = Listen::Address(task.address(task.process));
    let transport = Transport::start(config, &cores, Arc::new(Inbox::<()>::new()))?;
    task.others()
        .try_for_each(|other| transport.add_peer(other, [format!("http://{}", task.address(other))]))?;
    while !task.others().all(|other| transport.carries_groups(other)) {
        thread::sleep(Duration::from_millis(1));
    }
    Ok(Network::Raftring { outbox: Outbox::default(), transport, _cores: cores })
}

/// Opens the one connection between this process and another one. The process with the higher id dials.
fn open(task: &Task, other: u64) -> Result<TcpStream> {
    // Each of the three pairs of processes uses one of the three addresses.
    let address = task.address(task.process + other - 2);
    if task.process < other {
        return Ok(TcpListener::bind(address)?.accept()?.0);
    }
    loop {
        match TcpStream::connect(address) {
            Ok(socket) => return Ok(socket),
            Err(_) => thread::sleep(Duration::from_millis(10)),
        }
    }
}

fn connect_tonic(task: &Task, inboxes: &Inboxes) -> Result<Network> {
    let (mut share, mut connections) = (Share::default(), HashMap::new());
    for other in task.others() {
        let socket = open(task, other)?;
        socket.set_nodelay(true)?;
        let (outbox, inboxes) = (Arc::<TcpOutbox>::default(), Arc::clone(inboxes));
        connections.insert(other, (Vec::new(), Arc::clone(&outbox)));
        let origin = Origin { peer: MemberId(other), via: Via::Message, proposals: false };
        let incoming = Incoming::new(Codec::Prost, move |messages: &mut [Message]| {
            for message in messages {
                let group = message.vote.take().unwrap_or(0);
                inboxes[&group].process(origin, &mut vec![std::mem::take(message)]);
            }
        });
        share.ends.push(End { socket, is_leaders: task.process > other, outbox, incoming });
    }
    thread::spawn(move || raftring_perf_tonic::serve(share));
    Ok(Network::Tonic(connections))
}
