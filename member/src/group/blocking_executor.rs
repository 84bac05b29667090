//! The executor of a `Member`, which has its own raft thread and its own log.
//!
//! At a write barrier the executor blocks until the log is durable. No output ever has to wait, so each one takes effect at once.
//! `system` and the simulator each provide a [`Network`] and a [`Store`].

use std::io;
use std::sync::mpsc::Sender;

use bytes::Bytes;
use raft::RawNode;
use raft::eraftpb::Message;
use raftring::metrics::MemberMetrics;

use super::ports::{Executor, OwnDisk};
use crate::apply::work::Work;
use crate::group::status::view::View;
use crate::group::storage::log::Log;
use crate::metrics::Metrics;
use crate::snapshot::base::MemberBase;
use crate::snapshot::checkpoint::{Checkpoint, SnapshotMeta};
use crate::wal::manifest::Manifest;
use crate::wal::record::Record;
use crate::wal::segments::Job;
use crate::{Failure, StateMachine};

/// The transport of a member. [`Executor`] describes the methods.
pub(crate) trait Network {
    fn send(&mut self, raft: &mut RawNode<Log>, messages: Vec<Message>);
    fn forward(&mut self, leader: u64, number: u64, batch: Bytes);
    fn publish(&mut self, view: View);
    fn is_connected(&self, id: u64) -> bool;
    fn raft_metrics(&self) -> Option<&MemberMetrics> {
        None
    }
    fn metrics(&self) -> Option<&Metrics> {
        None
    }
}

/// The log and the snapshot files of a member.
pub(crate) trait Store: OwnDisk {
    /// Returns when this record and all earlier records are durable.
    fn persist(&mut self, record: &Record) -> io::Result<()>;
    /// Persists a record in the background.
    fn begin_persist(&mut self, record: Record) -> io::Result<()>;
    /// Returns how many records of `begin_persist` are durable. With `all`, first waits until all of them are.
    fn persisted(&mut self, all: bool) -> io::Result<u64>;
    /// Waits for all earlier records and jobs, and then durably replaces the log by an empty log with this manifest.
    fn install(&mut self, manifest: Manifest<MemberBase>) -> Result<(), Failure>;
    fn submit(&mut self, job: Job<MemberBase>);
    fn open_snapshot(&mut self, index: u64) -> io::Result<Box<dyn io::Read + Send>>;
    fn read_checkpoint(&self, snapshot: SnapshotMeta) -> Result<Checkpoint, Failure>;
    fn free_bytes(&self) -> io::Result<u64>;
}

pub(crate) struct BlockingExecutor<S: StateMachine, N, L> {
    network: N,
    store: L,
    applier: Sender<Vec<Work<S>>>,
}

impl<S: StateMachine, N: Network, L: Store> BlockingExecutor<S, N, L> {
    pub(crate) const fn new(network: N, store: L, applier: Sender<Vec<Work<S>>>) -> Self {
        Self { network, store, applier }
    }
}

impl<S: StateMachine, N: Network, L: Store> Executor<S> for BlockingExecutor<S, N, L> {
    fn append_with_barrier(&mut self, record: &Record) -> io::Result<()> {
        self.store.persist(record)
    }

    fn append_async(&mut self, record: Record) -> io::Result<()> {
        self.store.begin_persist(record)
    }

    fn count_persisted(&mut self) -> io::Result<u64> {
        self.store.persisted(false)
    }

    fn barrier_after_appends(&mut self) -> io::Result<u64> {
        self.store.persisted(true)
    }

    fn install_with_barrier(&mut self, manifest: Manifest<MemberBase>) -> Result<(), Failure> {
        self.store.install(manifest)
    }

    fn send(&mut self, raft: &mut RawNode<Log>, messages: Vec<Message>) {
        self.network.send(raft, messages);
    }

    fn forward(&mut self, leader: u64, number: u64, batch: Bytes) {
        self.network.forward(leader, number, batch);
    }

    fn publish(&mut self, view: View) {
        self.network.publish(view);
    }

    fn queue_work(&mut self, work: Vec<Work<S>>) {
        // An applier that has exited reports the cause itself.
        let _ = self.applier.send(work);
    }

    fn submit(&mut self, job: Job<MemberBase>) {
        self.store.submit(job);
    }

    fn open_snapshot(&mut self, index: u64) -> io::Result<Box<dyn io::Read + Send>> {
        self.store.open_snapshot(index)
    }

    fn read_checkpoint(&self, snapshot: SnapshotMeta) -> Result<Checkpoint, Failure> {
        self.store.read_checkpoint(snapshot)
    }

    fn free_bytes(&self) -> io::Result<u64> {
        self.store.free_bytes()
    }

    fn is_connected(&self, id: u64) -> bool {
        self.network.is_connected(id)
    }

    fn own_disk(&mut self) -> Option<&mut dyn OwnDisk> {
        Some(&mut self.store)
    }

    fn direct_queue(&self) -> Option<Sender<Vec<Work<S>>>> {
        Some(self.applier.clone())
    }

    fn raft_metrics(&self) -> Option<&MemberMetrics> {
        self.network.raft_metrics()
    }

    fn metrics(&self) -> Option<&Metrics> {
        self.network.metrics()
    }
}
