//! Opens the log and the state that a member starts from, or creates them for a new member.

use std::io;
use std::ops::ControlFlow;
use std::sync::Arc;

use crate::apply::applier::Applier;
use crate::apply::progress::Position;
use crate::apply::work::Work;
use crate::disk::Dir;
use crate::group::raft_state::StartLog;
use crate::rules::{Rule, mutant};
use crate::snapshot::base::MemberBase;
use crate::snapshot::checkpoint::{Checkpoint, SnapshotHead, SnapshotMeta};
use crate::snapshot::snapshot_file;
use crate::wal::entries::Entries;
use crate::wal::manifest::{self, Base as _, Manifest};
use crate::wal::record::HardState;
use crate::wal::scan::{Scanned, scan};
use crate::wal::segments::Segments;
use crate::wal::writer::Writer;
use crate::wire::command::{Command, Kind};
use crate::wire::hello::Identity;
use crate::wire::membership::Membership;
use crate::wire::version::check_app_version;
use crate::{Config, Failure, Place, StateMachine};

/// The index and the term of the snapshot with which a cluster begins.
pub(crate) const FIRST: u64 = 1;

/// The name of the empty file that marks an unfinished restore. While the file exists, no member starts in the directory for the
/// first time, because that member could bootstrap an empty cluster.
pub(crate) const UNFINISHED: &str = "restoring";

/// The log and the state machine of a member, ready for its node.
pub(crate) struct Start<S: StateMachine, D: Dir> {
    pub(crate) writer: Writer<D, MemberBase>,
    pub(crate) log: StartLog,
    pub(crate) applier: Applier<S>,
}

/// True if a restore has begun in the directory with this log, and has not succeeded.
pub(crate) fn is_unfinished(dir: &impl Dir, log: Option<&Scanned<MemberBase>>) -> io::Result<bool> {
    Ok(log.is_none_or(|log| log.manifest.hard_state.start == 0) && dir.has(UNFINISHED)?)
}

/// Returns the log of a member that has been in a cluster.
///
/// A member that has not received its first snapshot counts as new: it cannot have become a voter.
pub(crate) fn find_log(dir: &impl Dir, log_bytes: u64) -> Result<Option<Scanned<MemberBase>>, Failure> {
    let log = scan::<MemberBase>(dir, log_bytes)?;
    if log.is_none() && !snapshot_file::indexes(dir)?.is_empty() {
        return Err(Failure::Damaged(format!("{} is missing", manifest::NAME)));
    }
    Ok(log.filter(|log| !log.manifest.base.checkpoint.snapshot.membership.members.is_empty()))
}

/// Like `find_log`, and checks that the log fits the settings. `applied` is the index of the last write in the state machine.
pub(crate) fn read_log(
    dir: &impl Dir,
    config: &Config,
    applied: u64,
) -> Result<Option<Scanned<MemberBase>>, Failure> {
    let log = find_log(dir, config.log_bytes)?;
    if let Some(log) = &log {
        let Identity { name, url, shards, replicas, .. } = &log.manifest.base.identity;
        if *name != config.name {
            return Err(Failure::OtherCluster {
                own: config.name.clone(),
                other: name.clone(),
                place: Place::DataDirectory,
            });
        }
        config.check_shards("the data directory", *shards, *replicas)?;
        // Another URL may be the result of a URL change, which `Location` checks later. But a member with a log of format 1 has
        // never had one, and is refused here, before opening the log converts it.
        if *url != config.url && log.is_format_1() {
            return Err(Failure::OtherUrl(url.clone()));
        }
    }
    if is_unfinished(dir, log.as_ref())? && Rule::UnfinishedRestoreIsRefused.holds() {
        return Err(Failure::Unrestored);
    }
    if applied > 0 && log.is_none() {
        return Err(Failure::StateAhead(applied));
    }
    Ok(log)
}

/// Explains why a state cannot be opened. A later release of the program may have changed its files, which then only look damaged.
pub(crate) fn explain_unopened(dir: &impl Dir, config: &Config, error: io::Error) -> Failure {
    let version = logged_app_version(dir, config.log_bytes).unwrap_or(0);
    check_app_version(version, config.app_version).err().unwrap_or_else(|| Failure::Open(Arc::new(error)))
}

/// The version of the application after the last entry that is known to be committed.
fn logged_app_version(dir: &impl Dir, log_bytes: u64) -> Result<u32, Failure> {
    let log = find_log(dir, log_bytes)?.ok_or(Failure::NoData)?;
    let SnapshotMeta { index, mut membership, .. } = log.manifest.base.checkpoint.snapshot.clone();
    let committed = index + 1..log.manifest.hard_state.commit + 1;
    log.into_reader(dir)(committed, &mut |entry| {
        membership.replay(entry).map(|_| ControlFlow::Continue(()))
    })?;
    Ok(membership.app_version)
}

impl<S: StateMachine, D: Dir> Start<S, D> {
    /// Continues from the log that `read_log` has returned. The entries that do not fit into memory are applied here.
    pub(crate) fn resume(
        dir: &D,
        config: &Config,
        log: Scanned<MemberBase>,
        state: S,
    ) -> Result<Self, Failure> {
        let (writer, manifest, entries) = log.open(dir, config.log_bytes)?;
        let applier = Applier::new(state, 0, config.app_version, config.logger.clone());
        let (log, applier) = replay(dir, &writer.segments, manifest, entries, applier)?;
        Ok(Self { writer, log, applier })
    }

    /// Bootstraps a cluster. Its log begins with a snapshot, so no member can replay it without knowing the members.
    pub(crate) fn bootstrap(
        dir: &D,
        config: &Config,
        cluster: u64,
        id: u64,
        state: S,
    ) -> Result<Self, Failure> {
        // An empty log is created before the snapshot file. A snapshot file without a log then always means that the
        // log was lost.
        let Self { log, applier, .. } = Self::join(dir, config, cluster, id, state)?;
        let identity = log.manifest.base.identity;
        let state = applier.state;
        let index = if Rule::LogBeginsWithSnapshot.holds() { FIRST } else { 0 };
        let mut membership = Membership::bootstrap(identity.id, &config.url, &config.members);
        membership.switch_app_version(config.app_version.into());
        let head = SnapshotHead { index, ..SnapshotHead::default() };
        let bytes = snapshot_file::write(dir, &head, |to| {
            membership.initial_state = Some(snapshot_file::checksum_of(to, |to| state.save(to))?);
            Ok(())
        })?;
        let snapshot = SnapshotMeta { index, term: index, membership };
        let checkpoint = Checkpoint { snapshot, head, file_bytes: Some(bytes) };
        Self::create(dir, config, MemberBase { identity, checkpoint }, state)
    }

    /// Prepares to join a cluster, whose leader will send a snapshot.
    pub(crate) fn join(dir: &D, config: &Config, cluster: u64, id: u64, state: S) -> Result<Self, Failure> {
        snapshot_file::keep_only(dir, 0)?;
        // The id is random, so a member that has lost its disk cannot vote in place of its former self.
        let mut identity = Identity::new(config, cluster, id);
        mutant!(IdsAreNew, { identity.id = crc32fast::hash(config.url.as_bytes()).into() });
        Self::create(dir, config, MemberBase { identity, ..MemberBase::default() }, state)
    }

    fn create(dir: &D, config: &Config, base: MemberBase, state: S) -> Result<Self, Failure> {
        let applied = Position::of(&base.checkpoint, 0);
        let membership = base.checkpoint.snapshot.membership.clone();
        let (writer, manifest) = create_log(dir, config.log_bytes, base)?;
        let entries = Entries::after(applied.index, applied.term);
        let applier = Applier::new(state, applied.index, config.app_version, config.logger.clone());
        Ok(Self { writer, log: StartLog { manifest, entries, applied, membership }, applier })
    }
}

/// Restores the checkpoint of a log that was opened, and applies the entries that are not in memory.
pub(crate) fn replay<S: StateMachine, D: Dir>(
    dir: &D,
    segments: &Segments<D, MemberBase>,
    mut manifest: Manifest<MemberBase>,
    entries: Entries,
    applier: Applier<S>,
) -> Result<(StartLog, Applier<S>), Failure> {
    let Manifest { base: MemberBase { checkpoint, .. }, hard_state, .. } = &mut manifest;
    let mut applied = Position::of(checkpoint, 0);
    let (state_entry, is_gap) = entry_of(applier.state.applied(), applied, segments, entries.last())?;
    // At the first start after a restore or a recovery, a state whose last write falls into the gap is left over from the former
    // cluster. At later starts, such a state can only come from a backup whose view was not frozen.
    if is_gap && hard_state.start == 0 {
        return Err(Failure::StateAhead(applier.state.applied()));
    }
    // The entries that the state machine has applied are committed. The node passes all committed entries to the applier before
    // it requests a checkpoint, so a state is never ahead of the index of its checkpoint.
    hard_state.commit = hard_state.commit.max(state_entry);
    let mut membership = checkpoint.snapshot.membership.clone();
    mutant!(OnlyNamedFileCounts, {
        if let Some(index) = snapshot_file::indexes(dir)?.pop() {
            *checkpoint =
                snapshot_file::checkpoint(dir, SnapshotMeta { index, ..checkpoint.snapshot.clone() })?;
        }
    });
    snapshot_file::keep_only(dir, checkpoint.snapshot.index)?;
    let mut applier = applier.restore(dir, checkpoint.clone())?;

    for chunk in segments.read_all(applied.index + 1, entries.first_in_memory()) {
        let mut work = Vec::new();
        for entry in chunk? {
            let command = membership.replay(&entry)?;
            applied.advance(&entry, command.as_ref());
            if let Some(command) = command {
                work.push(Work::Apply(applied, command, Vec::new()));
            }
        }
        work.push(Work::Advance(applied));
        applier = applier.run(work, dir, drop)?;
    }
    hard_state.commit = hard_state.commit.max(applied.index);
    Ok((StartLog { manifest, entries, applied, membership }, applier))
}

/// Replaces the directory's log by an empty log that begins after `base`.
pub(crate) fn create_log<D: Dir>(
    dir: &D,
    log_bytes: u64,
    base: MemberBase,
) -> Result<(Writer<D, MemberBase>, Manifest<MemberBase>), Failure> {
    let (commit, term) = base.last_entry();
    let manifest = Manifest::new(base, HardState { term, commit, ..HardState::default() });
    let writer = Writer::create(dir, manifest.clone(), [], log_bytes)?;
    writer.remove_old_files()?;
    Ok((writer, manifest))
}

/// Returns the Raft index of the entry that has the write index `write`, or the checkpoint's index if the checkpoint includes
/// that write. Also returns whether the entry is a [gap](super::gap). `last` is the index of the log's last entry.
fn entry_of<D: Dir>(
    write: u64,
    checkpoint: Position,
    log: &Segments<D, MemberBase>,
    last: u64,
) -> Result<(u64, bool), Failure> {
    if write <= checkpoint.write_index() {
        return Ok((checkpoint.index, false));
    }
    let mut position = checkpoint;
    for chunk in log.read_all(checkpoint.index + 1, last + 1) {
        for entry in chunk? {
            let command = Command::of_entry(&entry)?;
            position.advance(&entry, command.as_ref());
            if position.write_index() >= write {
                return Ok((position.index, command.is_some_and(|command| command.kind() == Kind::Gap)));
            }
        }
    }
    Err(Failure::StateAhead(write))
}
