//! raftring-member with shards and its default settings. The state of a shard is the number of bytes written to it.

mod database;

use std::cell::RefCell;
use std::collections::VecDeque;
use std::io::{self, BufRead, Write};
use std::path::Path;
use std::sync::atomic::Ordering;
use std::time::Instant;

use futures_executor::block_on;
use futures_util::future::{join_all, try_join_all};
use raftring_member::{Config, Entry, Layout, Shard, Sharded, Shards, StateMachine};

use self::database::Database;
use crate::meter::{Load, Meter, SNAPSHOTS};
use crate::{DATA, Outcome, serve, unknown};

/// The most writes that a probe sends to one shard.
const ATTEMPTS_MAX: usize = 100;

/// The state answers each write and query with its sum.
#[derive(Clone, Copy)]
struct Sum(u64);

impl StateMachine for Sum {
    type Answer = Vec<u8>;

    fn apply(&mut self, write: Entry<'_>) -> Vec<u8> {
        self.0 += write.data.len() as u64;
        self.query(&[])
    }

    fn save(&self, to: &mut dyn Write) -> io::Result<()> {
        SNAPSHOTS.fetch_add(1, Ordering::Relaxed);
        to.write_all(&self.0.to_le_bytes())
    }

    fn restore(self, from: &mut dyn BufRead) -> io::Result<Self> {
        let mut bytes = [0; 8];
        from.read_exact(&mut bytes)?;
        Ok(Self(u64::from_le_bytes(bytes)))
    }

    fn copy(&self) -> Option<Self> {
        Some(*self)
    }
}

impl Sharded for Sum {
    fn query(&self, _: &[u8]) -> Vec<u8> {
        self.0.to_le_bytes().into()
    }
}

pub(crate) fn run(kind: &str, count: u16, config: Config) -> Outcome {
    match kind {
        "member" => run_with(count, config, |_| Ok(Sum(0))),
        "database" => run_with(count, config, Database::open),
        _ => Err(format!("{kind} has no shards: give member or database").into()),
    }
}

fn run_with<S: Sharded>(count: u16, config: Config, open: fn(&Path) -> io::Result<S>) -> Outcome {
    let shards = Shards::open(DATA, config, Layout::everywhere(count), move |_, dir: &Path| open(dir))?;
    serve(|request| {
        match request {
            ["status"] => {
                let status = shards.status();
                let health = status.shards.ok_or("the status has no shards")?;
                let is_ready = health.leaderless.is_empty()
                    && health.under_replicated.is_empty()
                    && (status.can_lose_voter || status.voters.len() < 3);
                println!("led={} ready={is_ready} applied={}", health.led, applied(&shards)?);
            }
            // The members spread their leaders themselves.
            ["balance"] => println!("moving=0"),
            ["probe", ..] => {
                block_on(try_join_all(shards.all().map(probe)))?;
                println!("written");
            }
            ["write", load @ ..] => {
                let led: Vec<_> = shards.all().filter(leads).collect();
                let Load { in_flight, data, meter } = Load::start(load)?;
                let meter = RefCell::new(meter);
                block_on(try_join_all(led.iter().map(|shard| keep_open(shard, in_flight, &data, &meter))))?;
            }
            _ => return unknown(request),
        }
        Ok(())
    })
}

pub(crate) fn leads<S: Sharded>(shard: &Shard<S>) -> bool {
    let status = shard.status();
    status.leader == Some(status.url)
}

fn sum_in(answer: &[u8]) -> Outcome<u64> {
    Ok(u64::from_le_bytes(answer.try_into()?))
}

/// The bytes of all writes that this process has applied.
fn applied<S: Sharded>(shards: &Shards<S>) -> Outcome<u64> {
    let replicas = shards.all().filter_map(|shard| shard.local());
    let answers = block_on(join_all(replicas.map(|replica| replica.read_stale(|state| state.query(&[])))));
    answers.into_iter().map(|answer| sum_in(&answer?)).sum()
}

/// Returns when the shard has taken a write. One that was forwarded to a dead leader fails, and is repeated.
async fn probe<S: Sharded>(shard: Shard<S>) -> Outcome {
    for _ in 1..ATTEMPTS_MAX {
        if shard.write([7]).await.is_ok() {
            return Ok(());
        }
    }
    Ok(shard.write([7]).await.map(drop)?)
}

/// Keeps `window` writes open until the meter stops.
async fn keep_open<S: Sharded>(
    shard: &Shard<S>,
    window: usize,
    data: &[u8],
    meter: &RefCell<Meter>,
) -> Outcome {
    let mut open: VecDeque<_> = (0..window).map(|_| (Instant::now(), shard.write(data))).collect();
    let mut last = None;
    while let Some((began, pending)) = open.pop_front() {
        let sum = sum_in(&pending.await?)?;
        if last.replace(sum).is_some_and(|last| sum != last + data.len() as u64) {
            return Err("a write was lost, repeated or reordered".into());
        }
        let now = meter.borrow_mut().record(began, 1);
        open.extend(now.map(|now| (now, shard.write(data))));
    }
    Ok(())
}
