//! The start of a member with shards.
//!
//! 1. [`Opening::new`] replays the journal into the own logs.
//! 2. The executor starts the root group like any member, and waits until this member votes there.
//! 3. The executor starts the workers and the supervisor, and opens the state machines.
//! 4. [`StartWait`] decides when `Shards::open` returns.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use super::registry::{FailureKind, ReplicaRegistry};
use super::router::Router;
use crate::disk::Dir;
use crate::error::catching;
use crate::group::status::view::View;
use crate::os_error::{Shared, with_context};
use crate::shards::health::cluster_view::awaited;
use crate::shards::storage::files::{self, Files};
use crate::shards::storage::replica_keys::PublishedKeys;
use crate::wire::ids::MemberId;
use crate::{Config, Failure, Sharded};

/// A start goes on without the shards that have made no progress for this time, because one that hangs must not stop the others.
const SHARD_WAIT_MAX: Duration = Duration::from_secs(20);

/// That time is at least this many election timeouts.
const SHARD_WAIT_ELECTIONS_MIN: u32 = 10;

/// A data directory whose root group has not started yet.
pub(crate) struct Opening<D: Dir> {
    /// The id in the root group's log, if the directory has one.
    member: Option<MemberId>,
    files: Files<D>,
}

impl<D: Dir> Opening<D> {
    pub(crate) fn new(dir: &D, config: &Config) -> Result<Self, Failure> {
        let member = files::find_member(dir, config)?;
        let files = files::open(dir, config.log_bytes, member)?;
        for surprise in &files.surprises {
            slog::warn!(config.logger, "the directory of no present replica was found: {}", surprise);
        }
        Ok(Self { member, files })
    }

    pub(crate) fn keys(&self) -> PublishedKeys {
        self.files.logs.keys()
    }

    /// The root group has started.
    pub(crate) fn into_files(self) -> Files<D> {
        self.files
    }

    /// The root group has not started, because of `failure`. Returns the failure to report. `path` is for log lines.
    pub(crate) fn fail(self, failure: Failure, dir: &D, config: &Config, path: &Path) -> Failure {
        let is_unused = self.member.is_none() && self.files.holdings.part.is_none();
        drop(self.files);
        match (&failure, self.member) {
            // The cluster may have no shards, so a `Member` must be able to start in this directory.
            (Failure::Layout(_), _) if is_unused => return files::unmark(dir).err().unwrap_or(failure),
            (Failure::Removed, Some(member)) => keep_replicas_of_removed(dir, config, member, path),
            _ => {}
        }
        failure
    }
}

/// A member that was removed without a drain still has spread replicas, whose shards may have been recovered without them.
pub(crate) fn keep_replicas_of_removed(dir: &impl Dir, config: &Config, member: MemberId, path: &Path) {
    if !config.is_spread() {
        return;
    }
    match catching(|| files::set_all_aside(dir, config.log_bytes, member)) {
        Ok(names) if names.is_empty() => {}
        Ok(_) => slog::warn!(
            config.logger,
            "this member was removed with replicas, which are set aside in {}/set-aside-*: if their shards were recovered, they may \
             have the only copy of some writes; list those with `raftring-ctl log`, or get their states back",
            path.display()
        ),
        Err(failure) => slog::warn!(
            config.logger,
            "the replicas of this removed member cannot be set aside, and stay where they are: {}",
            failure
        ),
    }
}

/// What a start still waits for.
pub(crate) enum Awaited {
    /// Some replicas have not started, for this reason.
    Replicas(String),
    /// The first status of a new member must count the replica moves to it, so the root group's view needs a recent health.
    NodeHealth,
    Nothing,
}

#[derive(Default)]
pub(crate) struct StartWait {
    /// The result of [`awaited`] at the last poll. Each change counts as progress.
    last_awaited: Option<(usize, u64)>,
    /// The highest `received` of any poll. A transfer that fails again and again does not raise it.
    most_received: u64,
    deadline: Duration,
    replicas_started_at: Option<Duration>,
}

impl StartWait {
    /// `own` is the id of this member, and `received` the bytes of the snapshots that it is receiving, or has read to open its
    /// states.
    pub(crate) fn poll<S: Sharded>(
        &mut self,
        router: &Router<S>,
        root_view: impl FnOnce() -> View,
        own: MemberId,
        received: u64,
        now: Duration,
    ) -> Result<Awaited, Failure> {
        let config = router.config();
        // The view must not be older than the table.
        let table = router.table();
        let root = root_view();
        let (count, progress) = awaited(config, own, router.registry(), &table, &root.membership);
        check_no_shortage(router.registry())?;
        if count == 0 && self.replicas_started_at.is_none() {
            check_any_has_opened(router.registry())?;
        }
        if count == 0 || self.replicas_started_at.is_some() {
            let since = *self.replicas_started_at.get_or_insert(now);
            let is_outdated = config.is_spread() && root.health_time <= since && !root.has_stopped;
            return Ok(if is_outdated && now < since + SHARD_WAIT_MAX {
                Awaited::NodeHealth
            } else {
                Awaited::Nothing
            });
        }

        let has_changed = self.last_awaited.replace((count, progress)) != Some((count, progress));
        if has_changed || received > self.most_received {
            self.most_received = received;
            self.deadline = now + SHARD_WAIT_MAX.max(config.election_timeout * SHARD_WAIT_ELECTIONS_MIN);
        }
        let unplaced = router.health().unplaced;
        let progress = match self.most_received >> 20 {
            0 => String::new(),
            mebibytes => format!(" ({mebibytes} MiB of snapshots are received or read so far)"),
        };
        let reason = || format!("{count} of its replicas have not started, or do not vote yet{progress}");
        if now < self.deadline {
            return Ok(Awaited::Replicas(unplaced.unwrap_or_else(reason)));
        }
        if table.version == 0 && count == usize::from(router.registry().count()) {
            let cause = unplaced.as_deref().unwrap_or("check that a majority runs");
            return Err(Failure::NotJoined(format!("no leader has placed the shards: {cause}")));
        }
        slog::warn!(
            config.logger,
            "the member serves, but {}: see the leaders' logs, and `Status::shards`",
            unplaced.unwrap_or_else(reason)
        );
        Ok(Awaited::Nothing)
    }
}

/// Fails if a replica has lacked a resource, which the next one would lack too.
fn check_no_shortage(registry: &ReplicaRegistry) -> Result<(), Failure> {
    for shard in 0..registry.count() {
        if let Some(failure) = registry.replica(shard).failure()
            && let FailureKind::Shortage(shortage) = &failure.kind
        {
            return Err(shortage.clone());
        }
    }
    Ok(())
}

/// Fails if this member has replicas, and none of them could be opened. The cause is then probably common to all, such as a wrong
/// setting of the application.
fn check_any_has_opened(registry: &ReplicaRegistry) -> Result<(), Failure> {
    let mut first = None;
    for shard in 0..registry.count() {
        let info = registry.replica(shard);
        match info.failure().map(|failure| failure.kind.clone()) {
            Some(FailureKind::Damage(damage)) if info.view().is_none() => {
                first = first.or(Some((shard, damage)))
            }
            _ if info.id().is_some() => return Ok(()),
            _ => {}
        }
    }
    match first {
        Some((shard, Failure::Open(error))) => {
            let error = io::Error::new(error.kind(), Shared(error));
            Err(Failure::Open(Arc::new(with_context(error, format!("shard {shard}")))))
        }
        Some((_, damage)) => Err(damage),
        None => Ok(()),
    }
}
