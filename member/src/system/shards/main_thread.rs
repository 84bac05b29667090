//! The thread that starts the other threads, runs the supervisor, and stops them all in order.

use std::mem;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread::JoinHandle;
use std::time::Duration;

use bytes::Bytes;
use raftring::{RoundTripper, StreamKind, Transport};

use super::appliers::Appliers;
use super::disk_threads::{LogThread, start_journal};
use super::raft_thread::RaftThread;
use super::runtime::Runtime;
use crate::error::catching;
use crate::group::calls::submitter::Submitter;
use crate::group::time::Now;
use crate::shards::control::supervisor::{Supervisor, SupervisorPorts};
use crate::shards::health::failed_dials::Probes;
use crate::shards::health::monitor::Connectivity;
use crate::shards::root_state::Root;
use crate::shards::router::Signal;
use crate::shards::storage::disk_tasks::LogTask;
use crate::shards::storage::files::Files;
use crate::system::backup_files::BackupFiles;
use crate::system::directory::Directory;
use crate::system::host::spawn;
use crate::system::periodic::Periodic;
use crate::system::room;
use crate::system::running::Running;
use crate::wire::ids::MemberId;
use crate::{Failure, Sharded};

pub(super) struct MainThread<S: Sharded> {
    pub(super) dir: Directory,
    pub(super) runtime: Arc<Runtime<S>>,
    pub(super) root: Running<Root>,
    pub(super) submitter: Arc<Submitter>,
    pub(super) appliers: Arc<Appliers<S>>,
    pub(super) signals: Receiver<Signal>,
}

impl<S: Sharded> MainThread<S> {
    /// Returns when all threads have exited, and the state machines are dropped.
    pub(super) fn run(self, mut files: Files<Directory>) -> Result<(), Failure> {
        let router = &self.runtime.router;
        let mut supervisor = Supervisor::new(
            Arc::clone(router),
            Arc::new(self.root.without_thread()),
            Arc::clone(&self.submitter),
            self.root.identity().clone(),
            mem::take(&mut files.holdings),
            self.dir.path().to_owned(),
        );
        let mut threads = Vec::new();
        let result = catching(|| {
            let logs = self.start_threads(files, &mut threads)?;
            let mut ports = Ports { runtime: &self.runtime, transport: self.root.transport(), logs };
            self.supervise(&mut supervisor, &mut ports)
        });
        supervisor.finish(result.as_ref().err());
        self.runtime.abort();
        // The root group stops before the joins, so the others notice the closed port even if a disk or a state machine hangs here.
        self.root.stop();
        let root_result = self.root.ended().wait();
        for thread in threads {
            let _ = thread.join();
        }
        for worker in 0..router.worker_count() {
            self.runtime.close(worker);
        }
        self.appliers.finish(router.config().tick());
        let late_failure = self.signals.try_iter().find_map(|signal| match signal {
            Signal::Failed(failure) if !self.dir.is_cancelled() => Some(failure),
            _ => None,
        });
        result.and(root_result)?;
        late_failure.map_or(Ok(()), Err)
    }

    /// Returns the queue of the thread of the own logs.
    fn start_threads(
        &self,
        Files { journal, logs, replicas, .. }: Files<Directory>,
        threads: &mut Vec<JoinHandle<()>>,
    ) -> Result<Sender<LogTask>, Failure> {
        let transport = self.root.transport();
        self.appliers.start_threads()?;
        let (tasks, queue) = channel();
        let router = Arc::clone(&self.runtime.router);
        let thread = LogThread {
            member: MemberId(transport.id().0),
            dir: self.dir.clone(),
            router: Arc::clone(&router),
            appliers: Arc::clone(&self.appliers),
            backups: BackupFiles::default(),
            totals: Arc::clone(&self.runtime.totals),
        };
        threads.push(spawn("raft-logs", move || router.check(catching(|| thread.run(logs, &queue))))?);

        let router = &self.runtime.router;
        let metrics = transport.metrics().member.clone();
        let journal = Arc::new(start_journal(journal, Arc::clone(router), metrics, tasks.clone())?);
        for worker in 0..router.worker_count() {
            let mut thread = RaftThread {
                worker,
                runtime: Arc::clone(&self.runtime),
                transport: transport.clone(),
                appliers: Arc::clone(&self.appliers),
                journal: Arc::clone(&journal),
                logs: tasks.clone(),
                groups: vec![None; router.registry().count().into()],
            };
            threads.push(spawn("raft-shards", move || {
                let result = catching(|| thread.run());
                thread.runtime.router.check(result);
                thread.runtime.close(worker);
                thread.runtime.router.signal(Signal::WorkerExited);
            })?);
        }
        self.appliers.open(replicas);
        Ok(tasks)
    }

    /// Returns when the member must stop at once, or when the workers have finished a stop.
    fn supervise(&self, supervisor: &mut Supervisor<S>, ports: &mut Ports<'_, S>) -> Result<(), Failure> {
        let mut root_ended = self.root.ended();
        let mut measurements = Periodic::new("raft-room", room::INTERVAL);
        while !supervisor.is_done(self.runtime.elapsed()) && !self.dir.is_cancelled() {
            match self.signals.recv_timeout(supervisor.next_tick().saturating_sub(self.runtime.elapsed())) {
                // The cancellation of the directory has caused that failure.
                Ok(Signal::Failed(_)) if self.dir.is_cancelled() => break,
                Ok(signal) => supervisor.handle(signal, ports)?,
                Err(_) => {}
            }
            if self.runtime.elapsed() >= supervisor.next_tick() {
                self.appliers.tick();
                if measurements.is_due() {
                    measurements.start(self.appliers.measure_states());
                    self.appliers.sweep(&self.dir);
                }
                supervisor.tick(ports)?;
                root_ended = match root_ended.wait_timeout(Duration::ZERO) {
                    Ok(result) => return result,
                    Err(pending) => pending,
                };
            }
        }
        Ok(())
    }
}

struct Ports<'a, S: Sharded> {
    runtime: &'a Runtime<S>,
    transport: &'a Transport,
    logs: Sender<LogTask>,
}

impl<S: Sharded> SupervisorPorts for Ports<'_, S> {
    fn now(&self) -> Now {
        self.runtime.now()
    }

    fn connectivity(&self, member: MemberId) -> Connectivity {
        if self.transport.is_refusing(member.to_peer()) {
            Connectivity::Refused
        } else if self.transport.active_since(member.to_peer()).is_some() {
            Connectivity::Up
        } else {
            Connectivity::Down
        }
    }

    fn probes(&self, member: MemberId) -> Probes {
        let probes = self.transport.probe(member.to_peer(), RoundTripper::Snapshot).unwrap_or_default();
        Probes { lost: probes.lost, is_last_lost: probes.healthy == Some(false) }
    }

    fn send_report(&mut self, member: MemberId, report: Bytes) {
        let timeout = self.runtime.router.config().election_timeout;
        drop(self.transport.request(member.to_peer(), StreamKind::Message, report, timeout));
    }

    fn submit(&mut self, task: LogTask) {
        // A thread that has failed has reported why.
        let _ = self.logs.send(task);
    }
}
