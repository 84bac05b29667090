//! Asynchronous log writes, on a dedicated thread.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use raft_engine::{Engine, LogBatch};
use raftring::raft_rs::SaveThread;

use super::{GROUP, HARD_STATE};

/// Entries, and the hard state after the last of them.
#[derive(Default)]
pub(super) struct Batch {
    pub(super) entries: LogBatch,
    pub(super) hard_state: Vec<u8>,
}

/// Counts the fsynced writes, on any thread.
#[derive(Default)]
pub(crate) struct Syncs {
    count: AtomicU64,
    nanos: AtomicU64,
}

impl Syncs {
    pub(crate) fn count(&self) -> u64 {
        self.count.load(Ordering::Relaxed)
    }

    pub(crate) fn time(&self) -> Duration {
        Duration::from_nanos(self.nanos.load(Ordering::Relaxed))
    }

    pub(super) fn write(
        &self,
        engine: &Engine,
        Batch { mut entries, hard_state }: Batch,
        sync: bool,
    ) -> io::Result<()> {
        let began = Instant::now();
        entries.put(GROUP, HARD_STATE.to_vec(), hard_state).map_err(io::Error::other)?;
        engine.write(&mut entries, sync).map_err(io::Error::other)?;
        if sync {
            let nanos = began.elapsed().as_nanos() as u64;
            self.count.fetch_add(1, Ordering::Relaxed);
            self.nanos.fetch_add(nanos, Ordering::Relaxed);
        }
        Ok(())
    }
}

/// `wake` is called after each write.
pub(super) fn start(
    engine: &Arc<Engine>,
    syncs: &Arc<Syncs>,
    wake: impl Fn() + Send + 'static,
) -> io::Result<SaveThread<Batch>> {
    let engine = Arc::clone(engine);
    let syncs = Arc::clone(syncs);
    SaveThread::start(move |batch| syncs.write(&engine, batch, true), wake)
}
