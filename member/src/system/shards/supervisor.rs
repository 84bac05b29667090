//! The thread that starts the others, runs the coordinator, and stops them all in order.

use std::mem;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread::JoinHandle;
use std::time::Duration;

use raftring::StreamKind;

use super::appliers::Appliers;
use super::disk_threads::{LogTask, LogThread, start_journal};
use super::raft_thread::RaftThread;
use super::router::Signal;
use crate::apply::work::Caller;
use crate::error::{catching, lock};
use crate::group::conf_change_requests::ConfChangeRequest;
use crate::group::ports::Input;
use crate::shards::coordinator::{Coordinator, Directive};
use crate::shards::files::Files;
use crate::shards::table::Root;
use crate::shards::traffic::WorkerInput;
use crate::shards::witness::Connectivity;
use crate::system::backup_files::BackupFiles;
use crate::system::directory::Directory;
use crate::system::host::spawn;
use crate::system::periodic::Periodic;
use crate::system::room;
use crate::system::running::Running;
use crate::wire::command::{Command, Kind};
use crate::{Error, Failure, ShardHealth, Sharded};

/// A stop takes `Config::timeout` and so many election timeouts at most, even if the journal hangs. Then its calls are dropped.
const STOP_ELECTIONS_MAX: u32 = 2;

pub(super) struct Supervisor<S: Sharded> {
    pub(super) dir: Directory,
    pub(super) root: Running<Root>,
    pub(super) appliers: Arc<Appliers<S>>,
    pub(super) signals: Receiver<Signal>,
}

impl<S: Sharded> Supervisor<S> {
    /// Returns when all threads have exited, and the states are dropped.
    pub(super) fn run(self, mut files: Files<Directory>) -> Result<(), Failure> {
        let router = &self.appliers.router;
        let (identity, holdings) = (self.root.identity().clone(), mem::take(&mut files.holdings));
        let mut coordinator = Coordinator::new(&router.config, identity, &router.registry, holdings);
        let mut threads = Vec::new();
        let result = catching(|| {
            let logs = self.start_threads(files, &mut threads)?;
            self.coordinate(&mut coordinator, &logs)
        });
        if matches!(result, Err(Failure::Removed)) {
            coordinator.note_removed();
        }
        drop(coordinator);
        router.is_aborted.store(true, SeqCst);
        router.lanes.iter().for_each(|lane| lane.inbox.close());
        // The others notice the closed port at once, even if a disk or a state machine hangs here.
        self.root.stop();
        let root = self.root.ended().wait();
        threads.into_iter().for_each(|thread| _ = thread.join());
        router.lanes.iter().for_each(|lane| lane.close());
        self.appliers.finish(router.config.tick());
        let late = self
            .signals
            .try_iter()
            .find_map(|signal| if let Signal::Failed(it) = signal { Some(it) } else { None });
        result.and(root)?;
        late.filter(|_| !self.dir.is_cancelled()).map_or(Ok(()), Err)
    }

    fn start_threads(
        &self,
        files: Files<Directory>,
        threads: &mut Vec<JoinHandle<()>>,
    ) -> Result<Sender<LogTask>, Failure> {
        let (Files { journal, logs, replicas, .. }, (tasks, queue)) = (files, channel());
        let (dir, appliers, router) =
            (self.dir.clone(), Arc::clone(&self.appliers), Arc::clone(&self.appliers.router));
        let thread = LogThread { dir, logs, appliers, backups: BackupFiles::default() };
        threads.push(spawn("raft-logs", move || router.check(catching(|| thread.run(&queue))))?);
        let journal = Arc::new(start_journal(journal, &self.appliers, tasks.clone())?);
        for number in 0..self.appliers.router.lanes.len() {
            let (appliers, journal) = (Arc::clone(&self.appliers), Arc::clone(&journal));
            let thread = RaftThread { number, appliers, journal, logs: tasks.clone() };
            threads.push(spawn("raft-shards", move || {
                let router = &thread.appliers.router;
                router.check(catching(|| thread.run()));
                router.lanes[number].close();
                router.signal(Signal::RaftThreadExited);
            })?);
        }
        self.appliers.open(replicas);
        Ok(tasks)
    }

    /// Returns when the member must stop at once, or when the raft threads have finished a stop.
    fn coordinate(&self, coordinator: &mut Coordinator, logs: &Sender<LogTask>) -> Result<(), Failure> {
        let router = &self.appliers.router;
        let (mut root_ended, mut running) = (self.root.ended(), router.lanes.len());
        let (mut next_tick, mut stop_deadline) = (Duration::ZERO, None);
        let mut measurements = Periodic::new("raft-room", room::INTERVAL);
        while running > 0
            && !self.dir.is_cancelled()
            && stop_deadline.is_none_or(|end| router.began.elapsed() < end)
        {
            let signal = self.signals.recv_timeout(next_tick.saturating_sub(router.began.elapsed()));
            let now = router.began.elapsed();
            match signal {
                Ok(Signal::Failed(_)) if self.dir.is_cancelled() => break,
                Ok(Signal::Failed(failure)) => return Err(failure),
                Ok(Signal::RaftThreadExited) => running -= 1,
                Ok(Signal::Edit(edit)) => {
                    coordinator.edit(edit, now);
                    self.direct(coordinator, logs)?;
                }
                Ok(Signal::Closed(shard)) => _ = logs.send(LogTask::Delete(shard)),
                Ok(Signal::Stop) if stop_deadline.is_none() => {
                    stop_deadline = Some(
                        now + router.config.timeout + router.config.election_timeout * STOP_ELECTIONS_MAX,
                    );
                    self.root.announce_stop();
                    router.broadcast(|| WorkerInput::Stop);
                }
                Ok(Signal::Table) => self.direct(coordinator, logs)?,
                _ => {}
            }
            if now >= next_tick {
                next_tick = now + router.config.tick();
                self.appliers.tick();
                if measurements.is_due() {
                    measurements.start(self.appliers.measure_states());
                }
                self.direct(coordinator, logs)?;
                root_ended = match root_ended.wait_timeout(Duration::ZERO) {
                    Ok(result) => return result,
                    Err(pending) => pending,
                };
            }
        }
        Ok(())
    }

    fn direct(&self, coordinator: &mut Coordinator, logs: &Sender<LogTask>) -> Result<(), Failure> {
        let router = &self.appliers.router;
        // In this order, because the view must not be older than the table, nor either older than the time.
        let (now, table, root) = (router.now(), router.table(), self.root.view());
        let (cluster_health, directives) =
            coordinator.tick(&table, &root, &router.registry, |member| self.connectivity(member), now)?;
        if router.config.is_spread() {
            router.broadcast(|| WorkerInput::Reports(Arc::clone(&cluster_health.reports)));
        }
        let former = mem::replace(&mut *lock(&router.cluster_health), cluster_health.clone());
        log_changes(&router.config.logger, self.dir.path(), &former.health, &cluster_health.health);
        for directive in directives {
            match directive {
                Directive::Propose(write) => {
                    let command = Command::new(Kind::Write, write);
                    let bytes = command.data.len();
                    drop(self.root.call(bytes, Error::Unknown, |reply| {
                        Input::Command(command, None, Caller::Write(reply))
                    }));
                }
                Directive::Remove(id, url) => drop(self.root.call(0, Error::Unknown, |reply| {
                    Input::ConfChange(ConfChangeRequest::RemoveId(id), url, reply)
                })),
                Directive::Create(bases) => _ = logs.send(LogTask::Create(bases)),
                Directive::ForgetPart => _ = logs.send(LogTask::ForgetPart),
                Directive::Report(report) => {
                    // The next report makes up for a lost one.
                    for id in root.membership.members.keys().filter(|id| **id != self.root.identity().id) {
                        drop(self.root.transport().request(
                            *id,
                            StreamKind::Message,
                            report.clone(),
                            router.config.election_timeout,
                        ));
                    }
                }
            }
        }
        Ok(())
    }

    fn connectivity(&self, member: u64) -> Connectivity {
        let transport = self.root.transport();
        if transport.is_refusing(member) {
            Connectivity::Refused
        } else if transport.active_since(member).is_some() {
            Connectivity::Up
        } else {
            Connectivity::Down
        }
    }
}

fn log_changes(logger: &slog::Logger, dir: &Path, former: &ShardHealth, health: &ShardHealth) {
    if health.set_aside != former.set_aside {
        for name in health.set_aside.iter().filter(|name| !former.set_aside.contains(name)) {
            slog::warn!(
                logger,
                "{} may have writes that a recovery of its shard has lost: list them with `raftring-ctl log`, or read its state \
                 with `read_set_aside`, and then delete it",
                dir.join(name).display()
            );
        }
    }
    for url in health.absent.iter().filter(|url| !former.absent.contains(url)) {
        slog::warn!(
            logger,
            "{} has been silent for too long, so its replicas are replaced: start it, or remove it",
            url
        );
    }
    match (former.moves_left, health.moves_left) {
        (0, left @ 1..) => slog::info!(logger, "about {} replicas must move", left),
        (1.., 0) => slog::info!(logger, "no further replica must move"),
        _ => {}
    }
}
