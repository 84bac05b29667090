//! What the baselines have in common: one connection for each peer, and a length in front of each message.
//!
//! Both directions share the connection, so responses carry TCP's acknowledgements. Nagle's algorithm and pacing are off.

use std::net::{SocketAddr, TcpListener, TcpStream};

use anyhow::{Result, ensure};

use super::member::{Input, LEADER, Peer, decode, encode};
use crate::measure::floor::link;

pub(super) const BUFFER_BYTES: usize = 64 << 10;

/// The leader dials.
pub(super) fn connect(own: &Peer<TcpListener>, peers: &[Peer<SocketAddr>]) -> Result<Vec<Peer<TcpStream>>> {
    let connect = |&Peer { id, at }: &Peer<SocketAddr>| {
        let socket = if own.id == LEADER { link::dial(at)? } else { own.at.accept()?.0 };
        socket.set_nodelay(true)?;
        Ok(Peer { id, at: socket })
    };
    peers.iter().map(connect).collect()
}

/// The place of a peer in the list of [`connect`].
pub(super) const fn place_of(id: u64) -> usize {
    id.saturating_sub(LEADER + 1) as usize
}

pub(super) fn put(message: &[u8], to: &mut Vec<u8>) {
    to.extend_from_slice(&(message.len() as u16).to_le_bytes());
    to.extend_from_slice(message);
}

/// Encodes an append or an ack as an engine would, and adds it to the bytes for its receiver.
pub(super) fn put_message(receiver: u64, index: u64, to: &mut Vec<u8>) {
    put(&encode(receiver, index), to);
}

/// The bytes that a peer has sent.
pub(super) struct Received {
    from: u64,
    buffer: Vec<u8>,
    /// The bytes of an incomplete message, at the front.
    kept: usize,
}

impl Received {
    pub(super) fn new(from: u64) -> Self {
        Self { from, buffer: vec![0; BUFFER_BYTES], kept: 0 }
    }

    pub(super) fn room(&mut self) -> &mut [u8] {
        &mut self.buffer[self.kept..]
    }

    /// A read has put `count` bytes into the room: passes each complete message on.
    pub(super) fn decode(&mut self, count: usize, mut take: impl FnMut(Input) -> Result<()>) -> Result<()> {
        ensure!(count > 0, "a connection has closed");
        let end = self.kept + count;
        let mut rest = &self.buffer[..end];
        while let Some((length, behind)) = rest.split_first_chunk()
            && let Some((message, behind)) = behind.split_at_checked(u16::from_le_bytes(*length).into())
        {
            take(decode(self.from, message))?;
            rest = behind;
        }
        self.kept = rest.len();
        self.buffer.copy_within(end - self.kept..end, 0);
        Ok(())
    }
}
