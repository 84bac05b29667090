//! Runs the [coordinator](super::coordinator), carries out its directives, and decides when the member has finished a stop.

use std::mem;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use super::coordinator::{Coordinator, Directive};
use crate::apply::work::Caller;
use crate::group::calls::submitter::Submitter;
use crate::group::membership::conf_change_requests::ConfChangeRequest;
use crate::group::ports::Input;
use crate::group::status::view::View;
use crate::group::time::Now;
use crate::shards::health::failed_dials::Probes;
use crate::shards::health::monitor::Connectivity;
use crate::shards::root_group::RootGroup;
use crate::shards::router::{Router, Signal};
use crate::shards::storage::disk_tasks::LogTask;
use crate::shards::storage::files::Holdings;
use crate::shards::worker::traffic::{ShardEvent, WorkerInput};
use crate::wire::command::{Command, Kind};
use crate::wire::hello::Identity;
use crate::wire::ids::MemberId;
use crate::{Failure, ShardHealth, Sharded};

/// A stop takes at most `Config::timeout` plus this many election timeouts, even if the journal hangs. Open calls are then dropped.
const STOP_ELECTIONS_MAX: u32 = 2;

/// What the supervisor needs of its executor. No method waits.
pub(crate) trait SupervisorPorts {
    fn now(&self) -> Now;
    fn connectivity(&self, member: MemberId) -> Connectivity;
    fn probes(&self, member: MemberId) -> Probes;
    /// The response is ignored, because the next report makes up for a lost one.
    fn send_report(&mut self, member: MemberId, report: Bytes);
    /// Queues a task for the thread of the own logs.
    fn submit(&mut self, task: LogTask);
}

pub(crate) struct Supervisor<S: Sharded> {
    router: Arc<Router<S>>,
    root: Arc<dyn RootGroup>,
    submitter: Arc<Submitter>,
    coordinator: Coordinator,
    /// The id of this member in the root group.
    own: MemberId,
    /// The data directory, for log lines.
    path: PathBuf,
    running_workers: usize,
    next_tick: Duration,
    /// The version of the table that the coordinator has last seen.
    table_version: u64,
    stop_deadline: Option<Duration>,
}

impl<S: Sharded> Supervisor<S> {
    pub(crate) fn new(
        router: Arc<Router<S>>,
        root: Arc<dyn RootGroup>,
        submitter: Arc<Submitter>,
        identity: Identity,
        mut holdings: Holdings,
        path: PathBuf,
    ) -> Self {
        let own = MemberId(identity.id);
        let damaged = mem::take(&mut holdings.damaged);
        let coordinator = Coordinator::new(router.config(), identity, router.registry(), holdings);
        for (shard, failure) in damaged {
            router.push(shard, ShardEvent::Failed(failure));
        }
        Self {
            own,
            coordinator,
            running_workers: router.worker_count(),
            router,
            root,
            submitter,
            path,
            next_tick: Duration::ZERO,
            table_version: 0,
            stop_deadline: None,
        }
    }

    /// When `tick` must be called.
    pub(crate) const fn next_tick(&self) -> Duration {
        self.next_tick
    }

    /// True once all workers have exited, or a stop has taken too long. The executor then stops the root group.
    pub(crate) fn is_done(&self, now: Duration) -> bool {
        self.running_workers == 0 || self.stop_deadline.is_some_and(|deadline| now >= deadline)
    }

    /// After an error the member must stop at once.
    pub(crate) fn handle(&mut self, signal: Signal, ports: &mut impl SupervisorPorts) -> Result<(), Failure> {
        match signal {
            Signal::Failed(failure) => return Err(failure),
            // A start replays many tables, each with its signal.
            Signal::Table if self.router.table().version == self.table_version => {}
            Signal::Table => self.coordinate(ports)?,
            Signal::Edit(edit) => {
                self.coordinator.edit(edit, ports.now().elapsed);
                self.coordinate(ports)?;
            }
            Signal::Closed(shard) => ports.submit(LogTask::Delete(shard)),
            Signal::Stop => self.begin_stop(ports.now().elapsed),
            Signal::WorkerExited => {
                assert!(self.running_workers > 0, "a worker has exited twice");
                self.running_workers -= 1;
            }
        }
        Ok(())
    }

    pub(crate) fn tick(&mut self, ports: &mut impl SupervisorPorts) -> Result<(), Failure> {
        let now = ports.now().elapsed;
        self.next_tick = now + self.router.config().tick();
        self.submitter.tick(now);
        self.coordinate(ports)
    }

    /// Ends the open edits. If `failure` is this member's removal, the calls that asked for that have succeeded.
    pub(crate) fn finish(mut self, failure: Option<&Failure>) {
        self.submitter.close();
        if matches!(failure, Some(Failure::Removed)) {
            self.coordinator.note_removed();
        }
    }

    fn begin_stop(&mut self, now: Duration) {
        if self.stop_deadline.is_some() {
            return;
        }
        let config = self.router.config();
        self.stop_deadline = Some(now + config.timeout + config.election_timeout * STOP_ELECTIONS_MAX);
        self.root.announce_stop();
        self.router.broadcast(|| WorkerInput::Stop);
    }

    fn coordinate(&mut self, ports: &mut impl SupervisorPorts) -> Result<(), Failure> {
        // The order matters: the root group's view must not be older than the table, nor either of them older than the time.
        let now = ports.now();
        let table = self.router.table();
        let root = self.root.view();
        self.coordinator.observe_dials(|member| ports.probes(member));
        let connectivity = |member| ports.connectivity(member);
        let (health, directives) =
            self.coordinator.tick(&table, &root, self.router.registry(), connectivity, now)?;
        self.table_version = table.version;
        let fitness = self.coordinator.fitness(&table, &root);
        self.root.push(Input::LeaderFitness(fitness));
        self.router.broadcast(|| WorkerInput::Reports(Arc::clone(&health.reports), fitness));
        let former = self.router.replace_health(health.clone());
        self.log_changes(&former.health, &health.health);
        for directive in directives {
            self.carry_out(directive, &root, ports);
        }
        Ok(())
    }

    /// The answers of the root group are ignored, because the coordinator repeats a directive until it sees the effect.
    fn carry_out(&self, directive: Directive, root: &View, ports: &mut impl SupervisorPorts) {
        match directive {
            Directive::Propose(write) => {
                if let Some(reply) = self.root.begin_call(write.len()) {
                    self.root.push(Input::Command(
                        Command::new(Kind::Write, write),
                        None,
                        Caller::Write(reply),
                    ));
                }
            }
            Directive::Remove(id, url) => {
                if let Some(reply) = self.root.begin_call(0) {
                    self.root.push(Input::ConfChange(ConfChangeRequest::RemoveId(id.0), url, reply));
                }
            }
            Directive::Create(bases) => ports.submit(LogTask::Create(bases)),
            Directive::ForgetPart => ports.submit(LogTask::ForgetPart),
            Directive::Report(report) => {
                for member in root.membership.member_ids().filter(|member| *member != self.own) {
                    ports.send_report(member, report.clone());
                }
            }
        }
    }

    fn log_changes(&self, former: &ShardHealth, health: &ShardHealth) {
        let logger = &self.router.config().logger;
        if health.set_aside != former.set_aside {
            for name in health.set_aside.iter().filter(|name| !former.set_aside.contains(name)) {
                slog::warn!(
                    logger,
                    "{} may have writes that a recovery of its shard has lost: list them with `raftring-ctl log`, or get its \
                     state back, and then delete it",
                    self.path.join(name).display()
                );
            }
        }
        for url in health.absent.iter().filter(|url| !former.absent.contains(url)) {
            slog::warn!(
                logger,
                "{} has been silent for too long, or is failing, so its replicas are replaced: start or repair it, or remove it",
                url
            );
        }
        match (former.moves_left, health.moves_left) {
            (0, left @ 1..) => slog::info!(logger, "about {} replicas must move", left),
            (1.., 0) => slog::info!(logger, "no further replica must move"),
            _ => {}
        }
    }
}
