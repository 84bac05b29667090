//! The thread of the journal, and the thread of the own logs.

use std::error::Error;
use std::io::{self, Read};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender};
use std::sync::{Arc, Mutex};
use std::time::Instant;

use raft::eraftpb::Message;
use raftring::SnapshotStatus;
use raftring::metrics::MemberMetrics;
use raftring::raft_rs::{SaveThread, from_raft_rs};

use super::appliers::Appliers;
use super::totals::Totals;
use crate::disk::{Dir as _, reserve};
use crate::error::lock;
use crate::group::ports::Input;
use crate::shards::router::Router;
use crate::shards::storage::disk_tasks::{LogPorts, LogTask, NextCommit, tick_logs};
use crate::shards::storage::journal::Journal;
use crate::shards::storage::logs::ShardLogs;
use crate::shards::storage::own_log::UnopenedReplica;
use crate::shards::worker::traffic::ShardEvent;
use crate::snapshot::snapshot_file;
use crate::system::backup_files::BackupFiles;
use crate::system::directory::Directory;
use crate::system::snapshots;
use crate::wire::ids::{MemberId, ReplicaId};
use crate::{Failure, Sharded};

pub(super) fn start_journal<S: Sharded>(
    mut journal: Journal<Directory>,
    router: Arc<Router<S>>,
    metrics: MemberMetrics,
    logs: Sender<LogTask>,
) -> io::Result<SaveThread<NextCommit>> {
    let write = move |commit: NextCommit| {
        let began = Instant::now();
        let submit = |task| {
            metrics.observe_sync(began.elapsed());
            // A thread that has failed has reported why.
            let _ = logs.send(task);
        };
        let written = commit.write(&mut journal, &router, submit);
        lock(router.registry().meter()).note_sync(began.elapsed());
        written.map_err(|error| {
            let copy = io::Error::new(error.kind(), error.to_string());
            router.check(Err(error.into()));
            copy
        })
    };
    SaveThread::start(write, || ())
}

pub(super) struct LogThread<S: Sharded> {
    /// The id of this member.
    pub(super) member: MemberId,
    pub(super) dir: Directory,
    pub(super) router: Arc<Router<S>>,
    pub(super) appliers: Arc<Appliers<S>>,
    pub(super) backups: BackupFiles,
    pub(super) totals: Arc<Mutex<Totals>>,
}

impl<S: Sharded> LogThread<S> {
    /// Returns when all senders of `tasks` are gone.
    pub(super) fn run(
        mut self,
        mut logs: ShardLogs<Directory>,
        tasks: &Receiver<LogTask>,
    ) -> Result<(), Failure> {
        let router = Arc::clone(&self.router);
        let mut next_tick = Instant::now();
        while !self.dir.is_cancelled() {
            match tasks.recv_timeout(next_tick.saturating_duration_since(Instant::now())) {
                Ok(task) => task.run(&mut logs, &router, &mut self)?,
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => break,
            }
            if Instant::now() >= next_tick {
                next_tick = Instant::now() + router.config().tick();
                tick_logs(&mut logs, &router)?;
                self.cancel_backups_without_room();
            }
        }
        Ok(())
    }

    fn cancel_backups_without_room(&mut self) {
        let config = self.router.config();
        let reserve = reserve(config.log_bytes, self.router.registry().volume_bytes());
        if self.backups.make_room(|| self.dir.free_bytes(), reserve) {
            slog::warn!(
                config.logger,
                "a backup is cancelled, because writes need its space: make room on the disk"
            );
        }
    }

    fn begin_transfer(&self, shard: u16, dir: &Directory, message: Message) -> Result<(), Box<dyn Error>> {
        let index = message.get_snapshot().get_metadata().index;
        let router = Arc::clone(&self.router);
        let report_loss = move || router.push(shard, ShardEvent::Input(Input::SnapshotIsLost(index)));
        let source = snapshots::source(dir.path().join(snapshot_file::name(index)), report_loss)?;
        let group = self.appliers.group(shard).ok_or("its replica has moved away")?;
        // The transport reports the outcome to the shard's mailbox.
        let transfer = group.send_snapshot(from_raft_rs(message)?, source);
        lock(&self.totals).add_transfer(transfer);
        Ok(())
    }
}

impl<S: Sharded> LogPorts<Directory> for LogThread<S> {
    fn member(&self) -> MemberId {
        self.member
    }

    fn send_snapshot(&mut self, shard: u16, dir: &Directory, message: Message) {
        let to = ReplicaId(message.to);
        if let Err(error) = self.begin_transfer(shard, dir, message) {
            slog::info!(self.router.config().logger, "shard {}: a snapshot cannot be sent: {}", shard, error);
            self.router.push(shard, ShardEvent::SnapshotSent(to, SnapshotStatus::Failure));
        }
    }

    fn open_snapshot(&mut self, dir: &Directory, index: u64) -> io::Result<Box<dyn Read + Send>> {
        let file = fs_err::File::open(dir.path().join(snapshot_file::name(index)))?;
        Ok(Box::new(self.backups.add(file)))
    }

    fn open_states(&mut self, replicas: Vec<UnopenedReplica<Directory>>) {
        self.appliers.open(replicas);
    }
}
