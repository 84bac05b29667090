//! Makes the first member of a new cluster from a backup.

use std::io::Read;

use super::gap::{self, Origin};
use super::open::{self, UNFINISHED};
use crate::apply::progress::Position;
use crate::disk::{Dir, File as _};
use crate::snapshot::backup::{self, Label, PartStore};
use crate::snapshot::base::MemberBase;
use crate::snapshot::checkpoint::SnapshotMeta;
use crate::snapshot::snapshot_file;
use crate::wal::manifest::Manifest;
use crate::wal::record::HardState;
use crate::wal::writer::Writer;
use crate::wire::hello::Identity;
use crate::wire::membership::Membership;
use crate::wire::version::PROTOCOL_OF_PACKS;
use crate::{Config, Failure};

/// Durably marks the directory as having an unfinished restore. Fails if the directory has the data of a member.
pub(crate) fn mark(dir: &impl Dir, log_bytes: u64) -> Result<(), Failure> {
    let log = open::find_log(dir, log_bytes)?;
    if !open::is_unfinished(dir, log.as_ref())? {
        if log.is_some() {
            return Err(Failure::NotEmpty);
        }
        dir.create(UNFINISHED)?.sync()?;
    }
    Ok(dir.sync()?)
}

/// Marks the directory, and reads the first label of the backup.
pub(crate) fn begin(dir: &impl Dir, config: &Config, backup: &mut impl Read) -> Result<Label, Failure> {
    mark(dir, config.log_bytes)?;
    if !config.votes {
        let advice = "a read replica cannot begin a cluster: restore the backup at a voter".to_owned();
        return Err(Failure::Config { setting: "votes", advice });
    }
    backup::read_label(backup)?.of_cluster(&config.name)
}

/// Restores a backup without shards, whose `label` `begin` has read. Returns the index of the backup's last write.
pub(crate) fn restore_member(
    dir: &impl Dir,
    config: &Config,
    origin: Origin,
    label: Label,
    backup: impl Read,
) -> Result<u64, Failure> {
    let identity = Identity::new(config, origin.cluster, origin.id);
    let mut membership = Membership::bootstrap(identity.id, &config.url, &config.members);
    membership.needs = label.protocol.max(PROTOCOL_OF_PACKS);
    membership.switch_app_version(label.app_version);
    let snapshot = SnapshotMeta { index: label.index, term: label.term, membership };
    // As at a bootstrap, an empty log is created before the snapshot file, so that a missing log always means a lost log.
    snapshot_file::keep_only(dir, 0)?;
    open::create_log(
        dir,
        config.log_bytes,
        MemberBase { identity: identity.clone(), ..MemberBase::default() },
    )?;
    let stored = backup::read_parts(label, backup, |label, file| PartStore::new().store(dir, label, file));
    let checkpoint = match stored.and_then(|()| snapshot_file::checkpoint(dir, snapshot)) {
        Ok(checkpoint) => checkpoint,
        Err(failure) => {
            // The partial snapshot file may have filled the disk.
            let _ = snapshot_file::keep_only(dir, 0);
            return Err(failure);
        }
    };
    let index = Position::of(&checkpoint, 0).write_index();
    create_after_gap(dir, config.log_bytes, MemberBase { identity, checkpoint }, origin.time)?;
    finish(dir)?;
    Ok(index)
}

/// Creates a log whose only entry is the [gap] after this base.
pub(crate) fn create_after_gap<D: Dir>(
    dir: &D,
    log_bytes: u64,
    base: MemberBase,
    now: u64,
) -> Result<Writer<D, MemberBase>, Failure> {
    let last = Position::of(&base.checkpoint, 0);
    let gap = gap::entry(last, last.term, base.checkpoint.head.time, now)?;
    let hard_state = HardState { term: gap.term, commit: gap.index, ..HardState::default() };
    let writer = Writer::create(dir, Manifest::new(base, hard_state), [Ok(vec![gap])], log_bytes)?;
    writer.remove_old_files()?;
    Ok(writer)
}

/// Durably removes the mark of an unfinished restore.
pub(crate) fn finish(dir: &impl Dir) -> Result<(), Failure> {
    dir.remove(UNFINISHED)?;
    Ok(dir.sync()?)
}
