//! The engine of a member, which is the same with every network.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, ensure};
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

/// Passes input to the engine, from any thread.
pub(super) type Post = Arc<dyn Fn(Input) -> Result<()> + Send + Sync>;

/// Tells a client that its request has ended.
pub(super) type Reply = Box<dyn Fn(usize) -> Result<()> + Send>;

/// The connections of a member, and the loop of its engine.
pub(super) struct Network {
    pub(super) post: Post,
    /// Blocks until the engine has stopped.
    pub(super) run: Box<dyn FnOnce(Engine) -> Result<()> + Send>,
    pub(super) driver: Option<Driver>,
}

impl Network {
    /// For an engine that takes all input from a channel. `send` gets the receiver and the index of an append or an ack.
    pub(super) fn with_channel(
        (inbox, inputs): (Sender<Input>, Receiver<Input>),
        mut send: impl FnMut(u64, u64) -> Result<()> + Send + 'static,
        driver: Option<Driver>,
    ) -> Self {
        let run = move |mut engine: Engine| {
            while engine.step(inputs.recv()?, &mut send)? {}
            Ok(())
        };
        let post = move |input| inbox.send(input).map_err(|_| has_ended());
        Self { post: Arc::new(post), run: Box::new(run), driver }
    }
}

pub(super) fn has_ended() -> anyhow::Error {
    anyhow!("the engine has ended")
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

pub(super) struct Engine {
    work: Duration,
    /// The last append that was sent or received.
    last: u64,
    /// `None` at a follower.
    leader: Option<Leader>,
}

struct Leader {
    acked: Vec<u64>,
    /// The requests in flight, each with its client and the number of acks that it lacks.
    waiting: VecDeque<(usize, usize)>,
    reply: Reply,
}

impl Engine {
    pub(super) fn leader(followers: usize, reply: Reply, work: Duration) -> Self {
        let leader = Leader { acked: vec![0; followers], waiting: VecDeque::new(), reply };
        Self { work, last: 0, leader: Some(leader) }
    }

    pub(super) const fn follower(work: Duration) -> Self {
        Self { work, last: 0, leader: None }
    }

    /// Handles one input, and sends appends or acks by their receiver and index. Returns false to stop.
    pub(super) fn step(
        &mut self,
        input: Input,
        mut send: impl FnMut(u64, u64) -> Result<()>,
    ) -> Result<bool> {
        spin(self.work);
        match (input, &mut self.leader) {
            (Input::Request { client }, Some(leader)) => {
                self.last += 1;
                leader.waiting.push_back((client, leader.acked.len()));
                for follower in (LEADER + 1..).take(leader.acked.len()) {
                    send(follower, self.last)?;
                }
            }
            (Input::Message { from, index }, Some(leader)) => leader.handle_ack(from, index, self.last)?,
            (Input::Message { index, .. }, None) => {
                advance(&mut self.last, index)?;
                send(LEADER, index)?;
            }
            (Input::Stop, _) | (Input::Request { .. }, None) => return Ok(false),
        }
        Ok(true)
    }
}

impl Leader {
    fn handle_ack(&mut self, from: u64, index: u64, last: u64) -> Result<()> {
        advance(self.acked.get_mut((from - LEADER - 1) as usize).context("an unknown member")?, index)?;
        let first = last + 1 - self.waiting.len() as u64;
        let (client, lacks) =
            self.waiting.get_mut((index - first) as usize).context("an ack without an append")?;
        *lacks -= 1;
        if *lacks == 0 {
            (self.reply)(*client)?;
            self.waiting.pop_front();
        }
        Ok(())
    }
}

/// Checks that every network does the same work: each message arrives once, and in order.
fn advance(last: &mut u64, index: u64) -> Result<()> {
    ensure!(index == *last + 1, "message {index} came after message {last}");
    *last = index;
    Ok(())
}

fn spin(work: Duration) {
    if !work.is_zero() {
        let began = Instant::now();
        while began.elapsed() < work {}
    }
}
