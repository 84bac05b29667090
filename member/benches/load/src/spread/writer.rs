//! The writes that one member makes, and their outcomes.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::mem;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use futures_executor::block_on;
use futures_util::StreamExt;
use raftring_member::{Error, Pending, Shard, Shards};
use serde::{Deserialize, Serialize};

use super::ring::{Applied, Ring, encode_write};

/// The writes of one writer to one shard.
#[derive(Clone, Default, Deserialize, Serialize)]
pub(super) struct Tally {
    pub(super) sent: u64,
    refused: BTreeSet<u64>,
    unknown: BTreeSet<u64>,
}

/// The writes that completed in some period.
#[derive(Default)]
pub(super) struct Lap {
    pub(super) micros: Vec<u32>,
    /// How often each error has occurred.
    pub(super) errors: BTreeMap<String, usize>,
}

pub(super) struct Writer {
    id: u64,
    shards: Vec<Shard<Ring>>,
    tallies: Mutex<Vec<Tally>>,
    lap: Mutex<Lap>,
    pacer: Mutex<Option<JoinHandle<()>>>,
    is_finishing: AtomicBool,
}

struct Sent {
    shard: usize,
    number: u64,
    due: Instant,
}

impl Tally {
    pub(super) fn check(&self, applied: &Applied) -> Result<(), String> {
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

impl Writer {
    pub(super) fn new(id: u64, member: &Shards<Ring>) -> Self {
        Self {
            id,
            shards: member.all().collect(),
            tallies: Mutex::new(vec![Tally::default(); member.all().len()]),
            lap: Mutex::default(),
            pacer: Mutex::default(),
            is_finishing: AtomicBool::new(false),
        }
    }

    /// Writes to these shards as fast as they respond, for at most `duration`. Returns how long it took.
    pub(super) fn flood(
        &self,
        shards: impl Iterator<Item = usize>,
        in_flight: usize,
        size: usize,
        duration: Duration,
    ) -> Duration {
        let began = Instant::now();
        let mut open = VecDeque::new();
        for shard in shards.take_while(|_| began.elapsed() < duration) {
            open.push_back(self.send(shard, size, Instant::now()));
            if open.len() == in_flight
                && let Some((sent, answer)) = open.pop_front()
            {
                self.record(sent, answer.wait());
            }
        }
        for (sent, answer) in open {
            self.record(sent, answer.wait());
        }
        began.elapsed()
    }

    /// Starts a thread that writes to all shards in turn at a fixed rate, until [`Self::finish`].
    pub(super) fn start_pacing(self: &Arc<Self>, per_second: u32, size: usize) {
        let writer = Arc::clone(self);
        *lock(&self.pacer) = Some(thread::spawn(move || writer.pace(per_second, size)));
    }

    /// Stops the paced writes, waits for their outcomes, and returns the tally of each shard.
    pub(super) fn finish(&self) -> Vec<Tally> {
        self.is_finishing.store(true, Ordering::Relaxed);
        if let Some(pacer) = lock(&self.pacer).take() {
            pacer.join().expect("no thread panics");
        }
        lock(&self.tallies).clone()
    }

    pub(super) fn take_lap(&self) -> Lap {
        mem::take(&mut lock(&self.lap))
    }

    /// A second thread awaits all writes at once, so that a slow shard delays neither the writes to others nor their measurement.
    fn pace(&self, per_second: u32, size: usize) {
        let (open, to_await) = futures_channel::mpsc::unbounded();
        let record = |(sent, answer): (Sent, Pending<_>)| async move { self.record(sent, answer.await) };
        thread::scope(|scope| {
            scope.spawn(|| block_on(to_await.for_each_concurrent(None, record)));
            let mut due = Instant::now();
            for shard in (0..self.shards.len()).cycle() {
                if self.is_finishing.load(Ordering::Relaxed) {
                    break;
                }
                due += Duration::from_secs(1) / per_second;
                thread::sleep(due.saturating_duration_since(Instant::now()));
                open.unbounded_send(self.send(shard, size, due)).expect("no thread panics");
            }
            drop(open);
        });
    }

    fn send(&self, shard: usize, size: usize, due: Instant) -> (Sent, Pending<Vec<u8>>) {
        let number = {
            let sent = &mut lock(&self.tallies)[shard].sent;
            mem::replace(sent, *sent + 1)
        };
        (Sent { shard, number, due }, self.shards[shard].write(encode_write(self.id, number, size)))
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
