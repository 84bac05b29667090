//! Makes the first member of a new cluster from a backup, with or without shards.
//!
//! With shards it has the only replica of each. The other members join the root group, and get their replicas like any new member.

use std::collections::BTreeMap;
use std::io::Read;

use super::files::{JOURNAL, ROOT, is_of_shard, root_config};
use super::journal::{Journal, LogMark, Replicas};
use super::logs::directory_name;
use super::own_log::own_log_bytes;
use super::planner;
use super::table::{Root, Table};
use crate::apply::progress::Position;
use crate::cluster::gap::Origin;
use crate::cluster::open::{Start, UNFINISHED};
use crate::cluster::restore::{self, create_after_gap};
use crate::disk::{Dir, File as _};
use crate::snapshot::backup::{self, Label};
use crate::snapshot::base::MemberBase;
use crate::snapshot::checkpoint::SnapshotMeta;
use crate::snapshot::snapshot_file;
use crate::wal::manifest::{self, has_shards, mark_shards};
use crate::wire::hello::Identity;
use crate::wire::membership::Membership;
use crate::{Config, Failure};

/// Notes that a restore begins, unless the directory has a member.
pub(crate) fn mark(dir: &impl Dir, log_bytes: u64) -> Result<(), Failure> {
    forget_shards(dir)?;
    restore::mark(dir, log_bytes)
}

/// Returns the highest index in the backup.
pub(crate) fn restore_in(
    dir: &impl Dir,
    config: &Config,
    origin: Origin,
    mut backup: impl Read,
) -> Result<u64, Failure> {
    forget_shards(dir)?;
    let label = restore::begin(dir, config, &mut backup)?;
    if label.shards == 0 {
        return restore::restore_member(dir, config, origin, label, backup);
    }
    remove_parts(dir)?;
    let config = Config { shards: label.shards as u16, ..config.clone() };
    // They may have filled the disk.
    let index =
        restore_shards(dir, &config, origin, label, backup).inspect_err(|_| drop(remove_parts(dir)))?;
    mark_shards(dir)?;
    restore::finish(dir).map(|()| index)
}

/// Takes back the mark of a directory whose member has never had a cluster, or whose restore has not succeeded.
fn forget_shards(dir: &impl Dir) -> Result<(), Failure> {
    if dir.has(ROOT)? && dir.child(ROOT).has(manifest::NAME).unwrap_or(false) && !dir.has(UNFINISHED)? {
        return Err(Failure::NotEmpty);
    }
    if has_shards(dir)? {
        if dir.names()?.iter().any(|name| is_of_shard(name)) && !dir.has(UNFINISHED)? {
            return Err(Failure::NotEmpty);
        }
        dir.create(UNFINISHED)?.sync()?;
        dir.sync()?;
        dir.remove(manifest::NAME)?;
    }
    Ok(())
}

fn remove_parts(dir: &impl Dir) -> Result<(), Failure> {
    let mut parts =
        dir.names()?.into_iter().filter(|name| [ROOT, JOURNAL].contains(&&**name) || is_of_shard(name));
    Ok(parts.try_for_each(|name| dir.remove_child(&name))?)
}

fn restore_shards(
    dir: &impl Dir,
    config: &Config,
    origin: Origin,
    first: Label,
    backup: impl Read,
) -> Result<u64, Failure> {
    let root = Identity::new(config, origin.cluster, origin.id);
    let alone = Membership::bootstrap(root.id, &config.url, &[]);
    let table = planner::plan(&Table::default(), config.shards, &alone, None).expect("it has a member");
    let (mut marks, mut highest) = (BTreeMap::new(), 0);
    backup::read_parts(first, backup, |label, file| {
        let shard = label.shard as u16;
        let MemberBase { identity, checkpoint } = table.first_base(shard, &root).expect("it has all shards");
        let (replica, membership) = (identity.id, checkpoint.snapshot.membership);
        let dir = dir.create_child(&directory_name(shard, replica))?;
        backup::store(&dir, label, file)?;
        let checkpoint = snapshot_file::checkpoint(
            &dir,
            SnapshotMeta { index: label.index, term: label.term, membership },
        )?;
        highest = Position::of(&checkpoint, 0).write_index().max(highest);
        let base = MemberBase { identity, checkpoint };
        let end = create_after_gap(&dir, own_log_bytes(config.log_bytes), base, origin.time)?.end();
        marks.insert(
            label.shard,
            LogMark { replica, segment: end.segment, offset: end.offset, checkpoint: label.index },
        );
        Ok(())
    })?;
    Journal::create(&dir.create_child(JOURNAL)?, config.log_bytes, Replicas { member: root.id, marks })?;

    // The ids of clients are indexes of the root group, so these jump too.
    let (dir, config) = (dir.create_child(ROOT)?, root_config(config));
    let start = Start::bootstrap(&dir, &config, root.cluster, root.id, Root::new(table, drop))?;
    create_after_gap(&dir, config.log_bytes, start.log.manifest.base, origin.time)?;
    Ok(highest)
}
