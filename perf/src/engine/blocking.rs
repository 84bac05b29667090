//! The baseline that people write by hand: blocking sockets, with a thread for each peer and direction.
//!
//! It is tuned. A writer flushes only when its channel is empty, and a reader has a buffer.

use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::sync::mpsc::{self, Receiver, Sender};
use std::thread;

use anyhow::{Context, Result};

use super::framing::{Received, place_of, put};
use super::member::{Input, Network, Peer, encode};

/// The threads end with their connection, and the load notices the missing messages.
pub(super) fn start(sockets: Vec<Peer<TcpStream>>) -> Result<Network> {
    let (inbox, inputs) = mpsc::channel();
    let mut writers = Vec::new();
    for Peer { id, at: socket } in sockets {
        let reading = socket.try_clone()?;
        let inbox = inbox.clone();
        thread::spawn(move || read(id, reading, &inbox));
        let (writer, messages) = mpsc::channel();
        thread::spawn(move || write(socket, &messages));
        writers.push(writer);
    }
    let send =
        move |to, index| writers[place_of(to)].send(encode(to, index)).context("a connection has closed");
    Ok(Network::with_channel((inbox, inputs), send, None))
}

fn write(mut socket: TcpStream, messages: &Receiver<Vec<u8>>) -> io::Result<()> {
    let mut bytes = Vec::new();
    for first in messages {
        for message in [first].into_iter().chain(messages.try_iter()) {
            put(&message, &mut bytes);
        }
        socket.write_all(&bytes)?;
        bytes.clear();
    }
    Ok(())
}

fn read(from: u64, mut socket: TcpStream, inbox: &Sender<Input>) -> Result<()> {
    let mut received = Received::new(from);
    loop {
        let count = socket.read(received.room())?;
        received.decode(count, |input| Ok(inbox.send(input)?))?;
    }
}
