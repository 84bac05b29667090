//! The baseline that people write by hand: blocking sockets, with a thread for each peer and direction.
//!
//! It is tuned. A writer flushes only when its channel is empty, and a reader has a buffer. Both directions share one connection,
//! so responses carry TCP's acknowledgements. Nagle's algorithm and pacing are off.

use std::collections::BTreeMap;
use std::io::{self, BufReader, BufWriter, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::mpsc::{self, Receiver, Sender};
use std::thread;

use anyhow::{Context, Result};
use raftring::Driver;

use super::member::{Input, LEADER, Network, Peer, decode, encode};
use crate::measure::floor::link;

const BUFFER_BYTES: usize = 64 << 10;

/// The channels of the writers, by peer.
struct Blocking(BTreeMap<u64, Sender<Vec<u8>>>);

/// The leader dials. The threads end with their connection, and the load notices the missing messages.
pub(super) fn connect(
    own: &Peer<TcpListener>,
    peers: &[Peer<SocketAddr>],
    inbox: &Sender<Input>,
) -> Result<Box<dyn Network>> {
    let mut writers = BTreeMap::new();
    for &Peer { id, at } in peers {
        let socket = if own.id == LEADER { link::dial(at)? } else { own.at.accept()?.0 };
        socket.set_nodelay(true)?;
        let (reading, inbox) = (socket.try_clone()?, inbox.clone());
        thread::spawn(move || read(id, reading, &inbox));
        let (writer, messages) = mpsc::channel();
        thread::spawn(move || write(socket, &messages));
        writers.insert(id, writer);
    }
    Ok(Box::new(Blocking(writers)))
}

impl Network for Blocking {
    fn send(&self, to: u64, index: u64) -> Result<()> {
        self.0[&to].send(encode(to, index)).context("a connection has closed")
    }

    fn driver(&self) -> Option<Driver> {
        None
    }
}

fn write(socket: TcpStream, messages: &Receiver<Vec<u8>>) -> io::Result<()> {
    let mut socket = BufWriter::with_capacity(BUFFER_BYTES, socket);
    for first in messages {
        for message in [first].into_iter().chain(messages.try_iter()) {
            socket.write_all(&(message.len() as u16).to_le_bytes())?;
            socket.write_all(&message)?;
        }
        socket.flush()?;
    }
    Ok(())
}

fn read(from: u64, socket: TcpStream, inbox: &Sender<Input>) -> Result<()> {
    let mut socket = BufReader::with_capacity(BUFFER_BYTES, socket);
    let mut message = Vec::new();
    loop {
        let mut length = [0; 2];
        socket.read_exact(&mut length)?;
        message.resize(u16::from_le_bytes(length).into(), 0);
        socket.read_exact(&mut message)?;
        inbox.send(decode(from, &message))?;
    }
}
