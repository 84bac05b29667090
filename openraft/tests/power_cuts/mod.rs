//! A follower of either version of openraft loses its power at any write, and still has what it has acknowledged.
//!
//! One run records all writes. Each cut replays a part of them, and starts a raft on the result.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use super::redb::{BackendError, StorageBackend};

/// The unit that a disk writes completely or not at all.
const SECTOR_BYTES: usize = 512;

#[derive(Clone, Debug)]
enum Operation {
    Write(usize, Vec<u8>),
    SetLen(usize),
    Flush,
}

#[derive(Debug, Default)]
struct Contents {
    bytes: Vec<u8>,
    journal: Vec<Operation>,
    flush_time: Duration,
    fails_next_flush: bool,
}

/// A file in memory that records what is done to it. Clones share it.
#[derive(Clone, Debug, Default)]
pub(crate) struct SimulatedFile(Arc<Mutex<Contents>>);

/// Which of the operations after the last fsync reach the disk.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Survivors {
    None,
    All,
    /// All but changes of the length, which a file system writes separately.
    Data,
    /// Half of the sectors, by this seed.
    Random(u64),
}

fn resize(bytes: &mut Vec<u8>, len: usize) {
    // `Vec::resize` is slow in a debug build.
    bytes.extend_from_slice(&vec![0; len.saturating_sub(bytes.len())]);
    bytes.truncate(len);
}

impl SimulatedFile {
    /// A file with these bytes, all durable.
    pub(crate) fn durable(bytes: &[u8]) -> Self {
        let file = Self::default();
        file.set_len(bytes.len() as u64).expect("it is in memory");
        file.write(0, bytes).and_then(|()| file.sync_data()).expect("it is in memory");
        file
    }

    fn lock(&self) -> MutexGuard<'_, Contents> {
        self.0.lock().expect("no panic")
    }

    #[allow(dead_code, reason = "not all test programs have slow disks")]
    pub(crate) fn slow_down(&self, flush_time: Duration) {
        self.lock().flush_time = flush_time;
    }

    /// As on Linux, the data of the failed flush stays readable, and no later flush writes it.
    pub(crate) fn fail_next_flush(&self) {
        self.lock().fails_next_flush = true;
    }

    pub(crate) fn operations(&self) -> usize {
        self.lock().journal.len()
    }

    /// The file after a power cut that follows this many operations.
    pub(crate) fn after_cut(&self, operations: usize, survivors: Survivors) -> Self {
        let journal = &self.lock().journal[..operations];
        let flushed = journal.iter().rposition(|done| matches!(done, Operation::Flush)).unwrap_or(0);
        let mut random = 0_u64;
        let mut survives = |at: usize, is_data: bool| match survivors {
            _ if at < flushed => true,
            Survivors::None => false,
            Survivors::All => true,
            Survivors::Data => is_data,
            Survivors::Random(seed) => {
                random = (random ^ seed).wrapping_mul(6_364_136_223_846_793_005).wrapping_add(at as u64);
                random >> 63 == 1
            }
        };
        let mut bytes = Vec::new();
        for (at, operation) in journal.iter().enumerate() {
            match operation {
                Operation::SetLen(len) if survives(at, false) => resize(&mut bytes, *len),
                Operation::Write(offset, data) => {
                    for (start, sector) in (*offset..).step_by(SECTOR_BYTES).zip(data.chunks(SECTOR_BYTES)) {
                        if let Some(place) = bytes.get_mut(start..start + sector.len())
                            && survives(at, true)
                        {
                            place.copy_from_slice(sector);
                        }
                    }
                }
                _ => {}
            }
        }
        Self(Arc::new(Mutex::new(Contents { bytes, ..Contents::default() })))
    }
}

impl StorageBackend for SimulatedFile {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.lock().bytes.len() as u64)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        let contents = self.lock();
        let read = contents.bytes.get(offset as usize..offset as usize + out.len());
        out.copy_from_slice(read.ok_or_else(|| io::Error::from(io::ErrorKind::UnexpectedEof))?);
        Ok(())
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        let mut contents = self.lock();
        resize(&mut contents.bytes, len as usize);
        contents.journal.push(Operation::SetLen(len as usize));
        Ok(())
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        let flush_time = self.lock().flush_time;
        std::thread::sleep(flush_time);
        let Contents { journal, fails_next_flush, .. } = &mut *self.lock();
        if std::mem::take(fails_next_flush) {
            while journal.pop_if(|done| matches!(done, Operation::Write(..))).is_some() {}
            return Err(io::Error::other("the flush has failed").into());
        }
        journal.push(Operation::Flush);
        Ok(())
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        let mut contents = self.lock();
        contents.bytes[offset as usize..][..data.len()].copy_from_slice(data);
        contents.journal.push(Operation::Write(offset as usize, data.to_vec()));
        Ok(())
    }
}

/// An entry: it sets a key, which is its index, to a value.
#[derive(Clone, Debug)]
pub(crate) struct Entry {
    pub(crate) term: u64,
    pub(crate) index: u64,
    pub(crate) value: String,
}

/// A raft with a `Disk` and a `Machine`. Each request must succeed, and returns when raft has acknowledged it.
pub(crate) trait Follower: Sized {
    type Network;

    async fn start(network: &Self::Network, file: SimulatedFile) -> Self;
    /// The term of its vote.
    async fn term(&self) -> u64;
    async fn append(&self, term: u64, prev: Option<&Entry>, entries: &[Entry], commit: Option<&Entry>);
    /// Installs a snapshot of these entries.
    async fn install(&self, term: u64, entries: &[Entry]);
    /// Builds a snapshot, and waits until the log is purged up to this entry.
    async fn compact(&self, index: u64);
    /// The map, once this entry is applied.
    async fn map(&self, index: u64) -> BTreeMap<String, String>;
    async fn stop(self);
}

/// What a follower must still have after a power cut at or after this operation.
struct Promise {
    operations: usize,
    term: u64,
    /// So many entries of the final log.
    entries: usize,
}

pub(crate) fn entry(term: u64, index: u64) -> Entry {
    // The last entry makes the file grow.
    let len = if index == 15 { 600_000 } else { 700 };
    Entry { term, index, value: term.to_string().repeat(len) }
}

/// Records appends, a conflict, a local snapshot, a snapshot from the leader, and an entry that grows the
/// file.
async fn record<F: Follower>(network: &F::Network, file: &SimulatedFile, log: &[Entry]) -> Vec<Promise> {
    let follower = F::start(network, file.clone()).await;
    let mut promises = Vec::new();
    let mut promise = |term, entries| promises.push(Promise { operations: file.operations(), term, entries });
    promise(0, 0);
    follower.append(1, None, &log[..3], None).await;
    promise(1, 3);
    follower.append(1, Some(&log[2]), &[log[3].clone(), entry(1, 4), entry(1, 5)], Some(&log[1])).await;
    promise(1, 4);
    follower.append(2, Some(&log[3]), &log[4..7], Some(&log[4])).await;
    promise(2, 7);
    follower.map(4).await;
    follower.compact(4).await;
    follower.install(3, &log[..13]).await;
    promise(3, 13);
    follower.append(3, Some(&log[12]), &log[13..15], Some(&log[13])).await;
    promise(3, 15);
    let len = file.len().ok();
    follower.append(3, Some(&log[14]), &log[15..], None).await;
    promise(3, 16);
    assert!(file.len().ok() > len, "the file has grown");
    follower.stop().await;
    promises
}

/// Where the power is cut.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Cuts {
    /// Before each fsync and after each acknowledgement.
    AtFlushes,
    /// Also after each write.
    #[allow(dead_code, reason = "one version is tested so")]
    AtAllWrites,
}

pub(crate) async fn check<F: Follower>(network: &F::Network, cuts: Cuts) {
    let terms = [1, 1, 1, 1, 2, 2, 2, 2, 2, 2, 3, 3, 3, 3, 3, 3];
    let log: Vec<_> = terms.into_iter().zip(0..).map(|(term, index)| entry(term, index)).collect();
    let file = SimulatedFile::default();
    let promises = record::<F>(network, &file, &log).await;
    let mut count = 0;
    for operations in promises[0].operations..=file.operations() {
        let promise = promises.iter().rfind(|promise| promise.operations <= operations).expect("the first");
        let way = match file.lock().journal.get(operations) {
            _ if promise.operations == operations => Some(Survivors::None),
            Some(Operation::Flush) => Some(Survivors::Data),
            _ => None,
        };
        let torn = (cuts == Cuts::AtAllWrites).then_some(match operations % 4 {
            0 => Survivors::All,
            _ => Survivors::Random(operations as u64),
        });
        for way in way.into_iter().chain(torn) {
            println!("a cut behind operation {operations}, which leaves {way:?}");
            let follower = F::start(network, file.after_cut(operations, way)).await;
            assert!(follower.term().await >= promise.term, "the vote is lost");
            if let Some(last) = log[..promise.entries].last() {
                follower.append(4, Some(last), &[], Some(last)).await;
                let map = follower.map(last.index).await;
                for Entry { index, value, .. } in &log[..promise.entries] {
                    assert!(map.get(&index.to_string()) == Some(value), "entry {index} is lost");
                }
            }
            follower.stop().await;
            count += 1;
        }
    }
    println!("{count} cuts in {} operations", file.operations() - promises[0].operations);
}
