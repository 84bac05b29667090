//! The network on raftring, as the guide sets it up: one I/O thread that is not pinned, and default settings.

use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::sync::mpsc::Sender;

use anyhow::{Result, ensure};
use raftring::raftpb::{Entry, Message, MessageType};
use raftring::{
    Bytes, Config, Cores, CoresConfig, Driver, Listen, MemberId, Origin, Priority, Raft, SnapshotStatus,
    StreamKind, Transport,
};

use super::member::{ENTRY, Input, LEADER, Network, Peer, decode, encode};
use super::{EngineArgs, Messages, WAIT_MAX};
use crate::measure::causes::Causes;

const CLUSTER: u64 = 0x1000;

struct OnRaftring {
    transport: Transport,
    messages: Messages,
    driver: Driver,
}

/// Passes Raft messages to the engine thread.
struct Inbox(Sender<Input>);

pub(super) fn connect(
    args: &EngineArgs,
    own: Peer<TcpListener>,
    peers: &[Peer<SocketAddr>],
    inbox: &Sender<Input>,
) -> Result<Box<dyn Network>> {
    let mut settings = CoresConfig::unpinned(1);
    settings.driver = args.driver.driver();
    let cores = Cores::start(&settings)?;
    let causes = Causes::default();
    let mut config = Config::new(own.id, CLUSTER);
    config.observer = causes.observer();
    config.listen = Listen::Listener(own.at);
    let inbox = inbox.clone();
    let transport = match args.messages {
        Messages::Raft => Transport::start(config, &cores, Arc::new(Inbox(inbox)))?,
        Messages::Bytes => {
            Transport::start_engine(config, &cores, move |from: MemberId, _: Priority, batch: &[Bytes]| {
                batch.iter().take_while(|bytes| inbox.send(decode(from.0, bytes)).is_ok()).count()
            })?
        }
    };
    for peer in peers {
        transport.add_peer(peer.id, [format!("http://{}", peer.at)])?;
        causes.wait_until("the members connect", WAIT_MAX, || {
            StreamKind::ALL.into_iter().all(|kind| transport.has_link(peer.id, kind))
        })?;
    }
    Ok(Box::new(OnRaftring { transport, messages: args.messages, driver: cores.driver() }))
}

impl Network for OnRaftring {
    fn send(&self, to: u64, index: u64) -> Result<()> {
        match self.messages {
            Messages::Bytes => self.transport.send_bytes(to, Priority::Bulk, encode(to, index))?,
            Messages::Raft => {
                let sent = self.transport.send([raft_message(self.transport.id().0, to, index)]);
                ensure!(sent.dropped == 0, "the transport has dropped a message");
            }
        }
        Ok(())
    }

    fn driver(&self) -> Option<Driver> {
        Some(self.driver)
    }
}

fn raft_message(from: u64, to: u64, index: u64) -> Message {
    let head = Message { from: Some(from), to: Some(to), term: Some(1), ..Message::default() };
    if to == LEADER {
        return Message { r#type: Some(MessageType::MsgAppResp as i32), index: Some(index), ..head };
    }
    let data = Some(Bytes::from_static(&ENTRY));
    Message {
        r#type: Some(MessageType::MsgApp as i32),
        log_term: Some(1),
        index: Some(index - 1),
        entries: vec![Entry { term: Some(1), index: Some(index), data, ..Entry::default() }],
        ..head
    }
}

impl Raft for Inbox {
    fn process(&self, _: Origin, messages: &mut Vec<Message>) {
        for message in messages.drain(..) {
            let index = message.index() + message.entries.len() as u64;
            // The engine ends before the transport does.
            let _ = self.0.send(Input::Message { from: message.from(), index });
        }
    }

    fn is_id_removed(&self, _: MemberId) -> bool {
        false
    }

    fn report_unreachable(&self, _: MemberId) {}

    fn report_snapshot(&self, _: MemberId, _: SnapshotStatus) {}
}
