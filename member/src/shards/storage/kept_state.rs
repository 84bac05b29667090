//! Reads the state of a [kept replica](super::set_aside), and saves it into the replica's directory.

use std::io;
use std::ops::ControlFlow;
use std::sync::Arc;

use super::set_aside::{is_kept, not_set_aside};
use crate::apply::applier::{Applier, Outcome};
use crate::apply::clients::Clients;
use crate::apply::progress::{Position, Saving};
use crate::apply::work::{CheckpointRequest, Report, WithFile, Work};
use crate::config::LOG_BYTES;
use crate::disk::Dir;
use crate::snapshot::base::MemberBase;
use crate::snapshot::checkpoint::SnapshotMeta;
use crate::snapshot::{kept_backup, snapshot_file};
use crate::wal::scan::scan;
use crate::wire::hello::Identity;
use crate::{Config, Failure, Place, Sharded, StateMachine};

/// `open` may return a state whose rows have been deleted.
pub(crate) fn read<S: StateMachine>(
    dir: &impl Dir,
    open: impl FnOnce() -> Result<S, Failure>,
) -> Result<S, Failure> {
    if !is_kept(dir)? {
        return Err(not_set_aside());
    }
    if dir.has(kept_backup::NAME)? {
        let mut saved = kept_backup::read(dir)?;
        return open()?.restore(&mut saved).map_err(|error| Failure::Restore(Arc::new(error)));
    }
    let (applier, ..) = replay(dir, |_| Ok(silent_applier(open()?, u16::MAX)))?;
    Ok(applier.state)
}

/// After a success the directory durably has the whole state. That leaves `reserve` bytes free, and `saving` can cancel it. `open`
/// gets the number of the shard.
pub(crate) fn save<S: Sharded>(
    dir: &impl Dir,
    open: impl FnOnce(u16) -> io::Result<S>,
    config: &Config,
    reserve: u64,
    saving: &Arc<Saving>,
) -> Result<(), Failure> {
    let (mut applier, identity, snapshot) = replay(dir, |identity| {
        // The program of another cluster would spoil a state that has its own files.
        if identity.name != config.name {
            let (own, other) = (config.name.clone(), identity.name.clone());
            return Err(Failure::OtherCluster { own, other, place: Place::DataDirectory });
        }
        let shard = identity.shard() as u16;
        let state = open(shard).map_err(|error| Failure::Open(Arc::new(error)))?;
        Ok(silent_applier(state, config.app_version).of_shard(shard, identity.shards as u16))
    })?;
    // A replica that has never got its first snapshot has no state.
    if snapshot.index == 0 {
        return Ok(());
    }
    // A later file is the leader's snapshot, which the replica has not installed.
    snapshot_file::remove_where(dir, |index| index > snapshot.index)?;
    Arc::get_mut(&mut applier.progress).expect("no node shares the progress").saving = Arc::clone(saving);
    let kept_replica = Some(identity);
    let request =
        CheckpointRequest { snapshot, file: WithFile::Always, may_copy: false, reserve, kept_replica };
    let report = match applier.checkpoint(request, dir)? {
        Outcome::Report(report) => report,
        Outcome::View(view) => view.save(dir)?,
        Outcome::Digest(_) => unreachable!("a checkpoint computes no digest"),
    };
    match report {
        Report::Checkpoint(_) => Ok(()),
        Report::SnapshotFailed(cause) => Err(io::Error::other(cause).into()),
        _ => unreachable!("a snapshot without a copy is either written or fails"),
    }
}

fn silent_applier<S: StateMachine>(state: S, app_version: u16) -> Applier<S> {
    Applier::new(state, 0, app_version, slog::Logger::root(slog::Discard, slog::o!()))
}

/// Restores the last snapshot, and applies all later entries, also those not known to be committed.
fn replay<S: StateMachine>(
    dir: &impl Dir,
    open: impl FnOnce(&Identity) -> Result<Applier<S>, Failure>,
) -> Result<(Applier<S>, Identity, SnapshotMeta), Failure> {
    let log = scan::<MemberBase>(dir, LOG_BYTES)?.ok_or(Failure::NoData)?;
    let MemberBase { identity, checkpoint } = log.manifest.base.clone();
    let mut position = Position::of(&checkpoint, 0);
    let mut membership = checkpoint.snapshot.membership.clone();
    let mut applier = open(&identity)?;
    applier.clients = Clients::of_shard(identity.shards as usize);

    // The applier is passed by value, so it waits in an option between two entries.
    let mut applier = Some(applier.restore(dir, checkpoint)?);
    let entries = position.index + 1..log.entries.last() + 1;
    let commit = log.manifest.hard_state.commit;
    log.into_reader(dir)(entries, &mut |entry| {
        applier.iter_mut().for_each(|applier| applier.is_salvaging = entry.index > commit);
        let command = membership.replay(entry)?;
        position.advance(entry, command.as_ref());
        let write = command.map(|command| Work::Apply(position, command, Vec::new()));
        let work = write.into_iter().chain([Work::Advance(position)]);
        applier = applier.take().map(|applier| applier.run(work, dir, drop)).transpose()?;
        Ok(ControlFlow::Continue(()))
    })?;
    let last_entry = SnapshotMeta { index: position.index, term: position.term, membership };
    Ok((applier.expect("only an error drops the applier"), identity, last_entry))
}
