//! The writes that one member makes, and their outcomes.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};
use std::{mem, thread};

use raftring_member::{Error, Pending, Shard, Shards};
use serde::{Deserialize, Serialize};

use crate::Result;
use crate::state::{Applied, Ring, encode_write};

/// The writes of one writer to one shard.
#[derive(Clone, Default, Deserialize, Serialize)]
pub(crate) struct Tally {
    pub(crate) sent: u64,
    refused: BTreeSet<u64>,
    unknown: BTreeSet<u64>,
}

/// The writes that were answered in some period.
#[derive(Default, Deserialize, Serialize)]
pub(crate) struct Lap {
    pub(crate) micros: Vec<u32>,
    /// How often each error has occurred.
    pub(crate) errors: BTreeMap<String, usize>,
}

/// Writes to these shards in turn, as fast as they answer, until the count or the time is reached.
#[derive(Deserialize, Serialize)]
pub(crate) struct Flood {
    pub(crate) shards: Vec<usize>,
    pub(crate) bytes: usize,
    pub(crate) in_flight: usize,
    pub(crate) count: usize,
    pub(crate) time: Duration,
}

pub(crate) struct Writer {
    id: u64,
    shards: Vec<Shard<Ring>>,
    tallies: Mutex<Vec<Tally>>,
    lap: Mutex<Lap>,
    pub(crate) is_finishing: AtomicBool,
}

struct Sent {
    shard: usize,
    number: u64,
    due: Instant,
}

impl Tally {
    pub(crate) fn check(&self, applied: &Applied) -> Result<(), String> {
        let missing = BTreeSet::from_iter(applied.skipped.iter().copied().chain(applied.next..self.sent));
        if let Some(number) = missing.difference(&self.refused).find(|it| !self.unknown.contains(it)) {
            return Err(format!("write {number} was acknowledged, and is lost"));
        }
        if let Some(number) = self.refused.difference(&missing).next() {
            return Err(format!("write {number} was refused, and is applied"));
        }
        applied.doubled.first().map_or(Ok(()), |number| Err(format!("write {number} was applied twice")))
    }
}

impl Lap {
    pub(crate) fn add(&mut self, other: Self) {
        self.micros.extend(other.micros);
        other.errors.into_iter().for_each(|(error, count)| *self.errors.entry(error).or_default() += count);
    }

    pub(crate) fn failed(&self) -> usize {
        self.errors.values().sum()
    }

    pub(crate) fn percentile(&self, percent: usize) -> Duration {
        Duration::from_micros(crate::percentile(self.micros.iter().copied(), percent).into())
    }
}

impl Writer {
    pub(crate) fn new(id: u64, member: &Shards<Ring>) -> Self {
        let tallies = Mutex::new(vec![Tally::default(); member.all().len()]);
        Self {
            id,
            shards: member.all().collect(),
            tallies,
            lap: Mutex::default(),
            is_finishing: false.into(),
        }
    }

    /// Returns how long it took.
    pub(crate) fn flood(&self, flood: &Flood) -> Duration {
        let began = Instant::now();
        let mut open = VecDeque::new();
        for shard in
            flood.shards.iter().cycle().take(flood.count).take_while(|_| began.elapsed() < flood.time)
        {
            open.push_back(self.send(*shard, flood.bytes, Instant::now()));
            if open.len() == flood.in_flight
                && let Some((sent, answer)) = open.pop_front()
            {
                self.record(sent, answer.wait());
            }
        }
        open.into_iter().for_each(|(sent, answer)| self.record(sent, answer.wait()));
        began.elapsed()
    }

    /// Writes to all shards in turn at a fixed rate, until `is_finishing` is set. Each write has its own task, so that a slow shard
    /// delays neither the writes to others nor their measurement.
    pub(crate) fn pace(self: Arc<Self>, per_second: u32, bytes: usize) -> Result<()> {
        let runtime = tokio::runtime::Builder::new_current_thread().build()?;
        let (in_flight, all_answered) = futures_channel::oneshot::channel::<()>();
        thread::scope(|scope| {
            scope.spawn(|| runtime.block_on(all_answered));
            let in_flight = Arc::new(in_flight);
            let mut due = Instant::now();
            for shard in (0..self.shards.len()).cycle().take_while(|_| !self.is_finishing.load(Relaxed)) {
                due += Duration::from_secs(1) / per_second;
                thread::sleep(due.saturating_duration_since(Instant::now()));
                let (sent, answer) = self.send(shard, bytes, due);
                let writer = Arc::clone(&self);
                let in_flight = Arc::clone(&in_flight);
                runtime.spawn(async move {
                    writer.record(sent, answer.await);
                    drop(in_flight);
                });
            }
        });
        Ok(())
    }

    pub(crate) fn take_lap(&self) -> Lap {
        mem::take(&mut lock(&self.lap))
    }

    pub(crate) fn tallies(&self) -> Vec<Tally> {
        lock(&self.tallies).clone()
    }

    fn send(&self, shard: usize, bytes: usize, due: Instant) -> (Sent, Pending<Vec<u8>>) {
        let number = {
            let sent = &mut lock(&self.tallies)[shard].sent;
            mem::replace(sent, *sent + 1)
        };
        (Sent { shard, number, due }, self.shards[shard].write(encode_write(self.id, number, bytes)))
    }

    fn record(&self, Sent { shard, number, due }: Sent, answer: Result<Vec<u8>, Error>) {
        let Err(error) = answer else { return lock(&self.lap).micros.push(due.elapsed().as_micros() as u32) };
        *lock(&self.lap).errors.entry(error.to_string()).or_default() += 1;
        let tally = &mut lock(&self.tallies)[shard];
        match error {
            Error::Refused(_) => tally.refused.insert(number),
            _ => tally.unknown.insert(number),
        };
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("no thread panics")
}
