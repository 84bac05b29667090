//! Makes the first member of a new cluster from a backup.

use std::io::Read;

use super::gap::{self, Origin};
use super::open::{self, UNFINISHED};
use crate::apply::progress::Position;
use crate::disk::{Dir, File as _};
use crate::snapshot::base::MemberBase;
use crate::snapshot::checkpoint::{Checkpoint, SnapshotMeta};
use crate::snapshot::{backup, snapshot_file};
use crate::wal::manifest::Manifest;
use crate::wal::record::HardState;
use crate::wal::writer::Writer;
use crate::wire::hello::Identity;
use crate::wire::membership::Membership;
use crate::wire::version::PROTOCOL_OF_PACKS;
use crate::{Config, Failure};

/// Notes that a restore begins, unless the directory has a member.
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

pub(crate) fn restore_in(
    dir: &impl Dir,
    config: &Config,
    origin: Origin,
    backup: impl Read,
) -> Result<u64, Failure> {
    mark(dir, config.log_bytes)?;
    if !config.votes {
        let advice = "a read replica cannot begin a cluster: restore the backup at a voter".to_owned();
        return Err(Failure::Config { setting: "votes", advice });
    }
    let Origin { cluster, id, time } = origin;
    let identity = Identity { name: config.name.clone(), url: config.url.clone(), cluster, id, moves: 0 };
    let checkpoint = store_snapshot(dir, config, &identity, backup).inspect_err(|_| {
        // It may have filled the disk.
        let _ = snapshot_file::keep_only(dir, 0);
    })?;
    let last = Position::of(&checkpoint, 0);
    let gap = gap::entry(last, last.term, checkpoint.head.time, time)?;
    let hard_state = HardState { term: gap.term, commit: gap.index, ..HardState::default() };
    let manifest = Manifest::new(MemberBase { identity, checkpoint }, hard_state);
    Writer::create(dir, manifest, [Ok(vec![gap])], config.log_bytes)?.remove_old_files()?;
    dir.remove(UNFINISHED)?;
    dir.sync()?;
    Ok(last.write_index())
}

fn store_snapshot(
    dir: &impl Dir,
    config: &Config,
    identity: &Identity,
    backup: impl Read,
) -> Result<Checkpoint, Failure> {
    let (index, term, protocol) = backup::store(dir, &config.name, backup, || {
        // As at a bootstrap, no snapshot is ever without a log.
        snapshot_file::keep_only(dir, 0)?;
        open::create_log(dir, config, MemberBase { identity: identity.clone(), ..MemberBase::default() })
            .map(drop)
    })?;
    let mut membership = Membership::bootstrap(identity.id, &config.url, &config.members);
    membership.needs = protocol.max(PROTOCOL_OF_PACKS);
    snapshot_file::checkpoint(dir, SnapshotMeta { index, term, membership })
}
