//! The least of raftring's link protocol that a follower needs: see `docs/transport/link.md`.
//!
//! The library's decoder builds a message for each append and a slice for each entry. That is the work which these followers leave out.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::time::Duration;

use anyhow::{Context, Result};
use bytes::Buf;
use prost::Message as _;
use raftring::raftpb::{Message, MessageType};

use super::{AckOnly, Received, Wire, count_entries};
use crate::measure::floor::link;
use crate::measure::message::{is_intact, member_id};
use crate::measure::raftring_player::CLUSTER;

const HELLO: u8 = 0;
const APPEND: u8 = 1;
const RUN: u8 = 2;
const MESSAGE: u8 = 3;
const HEARTBEAT: u8 = 4;
const ECHO: u8 = 5;

const FRAME_HEAD_BYTES: usize = 8;
const GROUP_BYTES: usize = 8;

/// The body of a follower's hello: its `start`, its number of links, and no features.
const OWN_HELLO: [u64; 3] = [1, 1, 0];

/// Limits for the head of a request.
const REQUEST_MAX: Duration = Duration::from_secs(5);
const REQUEST_BYTES_MAX: u64 = 8 << 10;

/// The one address of all followers.
pub(crate) struct Listener(TcpListener);

impl Listener {
    pub(crate) fn new() -> Result<Self> {
        let listener = link::listen()?;
        listener.set_nonblocking(true)?;
        Ok(Self(listener))
    }

    pub(crate) fn url(&self) -> Result<String> {
        Ok(format!("http://{}", self.0.local_addr()?))
    }

    /// Confirms the requests for links that wait, and closes all other connections, such as probes.
    pub(crate) fn accept(&self, followers: &mut AckOnly) -> Result<()> {
        while let Ok((socket, _)) = self.0.accept() {
            // The leader dials again if its request has failed.
            if let Ok(follower) = confirm(&socket, followers.plan.followers) {
                followers.add(follower, socket, Link::default())?;
            }
        }
        Ok(())
    }
}

/// Responds to a request for a link, and returns the follower that it names.
fn confirm(mut socket: &TcpStream, followers: usize) -> Result<usize> {
    socket.set_nodelay(true)?;
    socket.set_read_timeout(Some(REQUEST_MAX))?;
    // The client sends its hello after the response, so nothing beyond the head is read.
    let lines = BufReader::new(socket.take(REQUEST_BYTES_MAX)).lines().map_while(Result::ok);
    let head = Vec::from_iter(lines.take_while(|line| !line.is_empty()).map(|line| line.to_lowercase()));
    let header = |name: &str| head.iter().find_map(|line| line.strip_prefix(name)).map(str::trim);
    header("connection:")
        .filter(|options| options.contains("raftring-link"))
        .context("it asks for no link")?;
    let to = u64::from_str_radix(header("x-raft-to:").context("it names no member")?, 16)?;
    let follower =
        (0..followers).find(|follower| member_id(follower + 1) == to).context("no such follower")?;
    let response = format!(
        "HTTP/1.1 200 OK\r\nX-Server-Version: 3.6.0\r\nX-Etcd-Cluster-ID: {CLUSTER:x}\r\nConnection: raftring-link\r\n\r\n"
    );
    socket.write_all(response.as_bytes())?;
    Ok(follower)
}

#[derive(Default)]
struct Link {
    /// The number of heartbeats so far, modulo 256.
    heartbeats: u8,
}

impl Wire for Link {
    fn read(&mut self, bytes: &[u8], received: &mut Received, out: &mut Vec<u8>) -> Result<usize> {
        let mut rest = bytes;
        while let Some((&[a, b, c, d, kind, ..], behind)) = rest.split_first_chunk::<FRAME_HEAD_BYTES>()
            && let Some((body, behind)) = behind.split_at_checked(u32::from_le_bytes([a, b, c, d]) as usize)
        {
            self.read_frame(kind, body, received, out)?;
            rest = behind;
        }
        Ok(bytes.len() - rest.len())
    }

    fn write_ack(&self, ack: &Message, out: &mut Vec<u8>) -> Result<()> {
        write_head(MESSAGE, 0, GROUP_BYTES + ack.encoded_len(), out);
        out.extend([0; GROUP_BYTES]);
        Ok(ack.encode(out)?)
    }
}

impl Link {
    fn read_frame(
        &mut self,
        kind: u8,
        mut body: &[u8],
        received: &mut Received,
        out: &mut Vec<u8>,
    ) -> Result<()> {
        match kind {
            HELLO => {
                write_head(HELLO, 0, size_of_val(&OWN_HELLO), out);
                out.extend(OWN_HELLO.map(u64::to_le_bytes).as_flattened());
            }
            APPEND => {
                let [_group, _term, _log_term, index, _commit] = take_integers(&mut body)?;
                received.append(index, count_entries::<16, 0>(body)?);
            }
            RUN => {
                let [_group, _term, index] = take_integers(&mut body)?;
                received.append(index, count_entries::<8, 0>(body)?);
            }
            MESSAGE => {
                let [_group] = take_integers(&mut body)?;
                let message = Message::decode(body)?;
                if message.is(MessageType::MsgApp) {
                    let intact = message.entries.iter().filter(|entry| is_intact(entry.data()));
                    received.append(message.index(), intact.count() as u64);
                }
            }
            HEARTBEAT => {
                self.heartbeats = self.heartbeats.wrapping_add(1);
                // The leader closes a link on which it reads no heartbeats.
                write_head(HEARTBEAT, 0, 0, out);
                write_head(ECHO, self.heartbeats, 0, out);
            }
            _ => {}
        }
        Ok(())
    }
}

fn take_integers<const N: usize>(body: &mut &[u8]) -> Result<[u64; N]> {
    let mut integers = [0; N];
    for integer in &mut integers {
        *integer = body.try_get_u64_le()?;
    }
    Ok(integers)
}

fn write_head(kind: u8, flags: u8, size: usize, out: &mut Vec<u8>) {
    out.extend((size as u32).to_le_bytes());
    out.extend([kind, flags, 0, 0]);
}
