//! The networks on raftring, with default settings.

use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::sync::mpsc::{self, Sender};

use anyhow::{Result, ensure};
use raftring::raftpb::{Entry, Message, MessageType};
use raftring::{
    Bytes, Config, Cores, CoresConfig, InputSender, Inputs, Listen, MemberId, Origin, Priority, Raft,
    SnapshotStatus, StreamKind, TokioInputs, Transport,
};
use tokio::runtime::Handle;

use super::framing::place_of;
use super::member::{ENTRY, Engine, Input, LEADER, Network, Peer, Post, decode, encode, has_ended};
use super::tasks::{BATCH_MAX, as_task};
use super::{EngineArgs, Messages, WAIT_MAX};
use crate::measure::causes::Causes;

const CLUSTER: u64 = 0x1000;

/// Passes Raft messages to the engine thread.
struct Inbox(Sender<Input>);

fn config(own: Peer<TcpListener>, causes: &Causes) -> Config {
    let mut config = Config::new(own.id, CLUSTER);
    config.observer = causes.observer();
    config.listen = Listen::Listener(own.at);
    config
}

fn link(transport: &Transport, peers: &[Peer<SocketAddr>], causes: &Causes) -> Result<()> {
    for peer in peers {
        transport.add_peer(peer.id, [format!("http://{}", peer.at)])?;
        causes.wait_until("the members connect", WAIT_MAX, || {
            StreamKind::ALL.into_iter().all(|kind| transport.is_linked(peer.id, kind))
        })?;
    }
    Ok(())
}

/// One I/O thread that is not pinned reads, and passes the messages through a channel.
pub(super) fn start_with_channel(
    args: &EngineArgs,
    own: Peer<TcpListener>,
    peers: &[Peer<SocketAddr>],
) -> Result<Network> {
    let mut settings = CoresConfig::unpinned(1);
    settings.driver = args.driver.driver();
    let cores = Cores::start(&settings)?;
    let causes = Causes::default();
    let config = config(own, &causes);
    let channel = mpsc::channel();
    let inbox = channel.0.clone();
    let messages = args.messages;
    let transport = match messages {
        Messages::Raft => Transport::start(config, &cores, Arc::new(Inbox(inbox)))?,
        Messages::Bytes => {
            Transport::start_engine(config, &cores, move |from: MemberId, _: Priority, batch: &[Bytes]| {
                batch.iter().take_while(|bytes| inbox.send(decode(from.0, bytes)).is_ok()).count()
            })?
        }
    };
    link(&transport, peers, &causes)?;
    let send = move |to, index| {
        match messages {
            Messages::Bytes => transport.send_bytes(to, Priority::Bulk, encode(to, index))?,
            Messages::Raft => {
                let sent = transport.send([raft_message(transport.id().0, to, index)]);
                ensure!(sent.dropped == 0, "the transport has dropped a message");
            }
        }
        Ok(())
    };
    Ok(Network::with_channel(channel, send, Some(cores.driver())))
}

pub(super) fn start_thread(own: Peer<TcpListener>, others: &[Peer<SocketAddr>]) -> Result<Network> {
    let causes = Causes::default();
    let (peers, mut inputs) = Inputs::start(config(own, &causes))?;
    link(peers.transport(), others, &causes)?;
    let post = post_to(inputs.sender());
    let run = move |mut engine: Engine| {
        let send = |to, index| Ok(peers.try_send(to, Priority::Bulk, encode(to, index))?);
        while let Some(input) = inputs.recv()
            && step(&mut engine, input, send)?
        {}
        Ok(())
    };
    Ok(Network { post, run: Box::new(run), driver: None })
}

pub(super) fn start_task(
    runtime: &Handle,
    own: Peer<TcpListener>,
    others: &[Peer<SocketAddr>],
) -> Result<Network> {
    let causes = Causes::default();
    let (peers, mut inputs) = runtime.block_on(TokioInputs::start(config(own, &causes)))?;
    link(peers.transport(), others, &causes)?;
    let mut unsent = Vec::from_iter(others.iter().map(|peer| (peer.id, Vec::new())));
    Ok(as_task(runtime, post_to(inputs.sender()), |mut engine| async move {
        let mut batch = Vec::new();
        while inputs.recv_many(&mut batch, BATCH_MAX).await > 0 {
            for input in batch.drain(..) {
                let send = |to, index| {
                    unsent[place_of(to)].1.push(encode(to, index).into());
                    Ok(())
                };
                if !step(&mut engine, input, send)? {
                    return Ok(());
                }
            }
            for (to, messages) in &mut unsent {
                peers.try_send_many(*to, Priority::Bulk, messages)?;
            }
        }
        Ok(())
    }))
}

fn post_to(sender: InputSender<Input>) -> Post {
    Arc::new(move |input| sender.try_send(input).map_err(|_| has_ended()))
}

/// Returns false to stop.
fn step(
    engine: &mut Engine,
    input: raftring::Input<Input>,
    send: impl FnMut(u64, u64) -> Result<()>,
) -> Result<bool> {
    match input {
        raftring::Input::Message { from, bytes, .. } => engine.step(decode(from.0, &bytes), send),
        raftring::Input::Local(input) => engine.step(input, send),
        // The engines notice a lost message themselves.
        _ => Ok(true),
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
