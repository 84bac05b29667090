//! The engine thread of a member, which is the same with every network.

use std::collections::VecDeque;
use std::sync::mpsc::{Receiver, Sender};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use raftring::Driver;

pub(super) const LEADER: u64 = 1;

/// The data of each append.
pub(super) static ENTRY: [u8; 64] = [7; 64];

/// A member, with its address or its listener.
#[derive(Clone, Copy)]
pub(super) struct Peer<A> {
    pub(super) id: u64,
    pub(super) at: A,
}

pub(super) enum Input {
    Request {
        client: usize,
    },
    /// An append at a follower, or its ack at the leader.
    Message {
        from: u64,
        index: u64,
    },
    Stop,
}

pub(super) trait Network: Send {
    /// Sends the append with this index to a follower, or its ack to the leader.
    fn send(&self, to: u64, index: u64) -> Result<()>;

    fn driver(&self) -> Option<Driver>;
}

/// The bytes of a message: its index, followed by the entry unless it is an ack.
pub(super) fn encode(to: u64, index: u64) -> Vec<u8> {
    let entry: &[u8] = if to == LEADER { &[] } else { &ENTRY };
    [&index.to_le_bytes(), entry].concat()
}

/// A message that is too short gets index 0, which its engine refuses.
pub(super) fn decode(from: u64, bytes: &[u8]) -> Input {
    Input::Message { from, index: bytes.first_chunk().map_or(0, |index| u64::from_le_bytes(*index)) }
}

pub(super) fn lead(
    network: &dyn Network,
    inputs: &Receiver<Input>,
    replies: &[Sender<()>],
    work: Duration,
) -> Result<()> {
    let mut last = 0;
    let mut acked = [0; 2];
    let mut waiting = VecDeque::new();
    for input in inputs {
        spin(work);
        match input {
            Input::Request { client } => {
                last += 1;
                waiting.push_back((last, client));
                network.send(LEADER + 1, last)?;
                network.send(LEADER + 2, last)?;
            }
            Input::Message { from, index } => {
                advance(acked.get_mut((from - LEADER - 1) as usize).context("an unknown member")?, index)?;
                if let Some(&(first, client)) = waiting.front()
                    && acked.iter().all(|acked| *acked >= first)
                {
                    waiting.pop_front();
                    replies[client].send(()).context("a client has given up")?;
                }
            }
            Input::Stop => break,
        }
    }
    Ok(())
}

pub(super) fn follow(network: &dyn Network, inputs: &Receiver<Input>, work: Duration) -> Result<()> {
    let mut last = 0;
    while let Ok(Input::Message { index, .. }) = inputs.recv() {
        spin(work);
        advance(&mut last, index)?;
        network.send(LEADER, index)?;
    }
    Ok(())
}

/// Checks that every network does the same work: each message arrives once, and in order.
fn advance(last: &mut u64, index: u64) -> Result<()> {
    ensure!(index == *last + 1, "message {index} came after message {last}");
    *last = index;
    Ok(())
}

fn spin(work: Duration) {
    let began = Instant::now();
    while began.elapsed() < work {}
}
