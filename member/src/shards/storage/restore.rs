//! Makes the initial members of a new cluster from a backup, with or without shards.
//!
//! Each restored shard begins with one replica, at the member that has restored it. The other members join the root group, and
//! get replicas like any new member.

use std::collections::BTreeMap;
use std::io::Read;

use super::files::{JOURNAL, ROOT, is_of_shard, root_config};
use super::journal::{Journal, Replicas};
use super::names::directory_name;
use super::part::{self, LastEntry, Part, RESTORED_REPLICA};
use crate::apply::progress::Position;
use crate::cluster::gap::{self, Origin};
use crate::cluster::open::{Start, UNFINISHED};
use crate::cluster::restore::{self, create_after_gap};
use crate::disk::{Dir, File as _};
use crate::shards::control::planner;
use crate::shards::root_state::Root;
use crate::shards::table::Table;
use crate::snapshot::backup::{self, Label, PartStore};
use crate::snapshot::checkpoint::SnapshotMeta;
use crate::snapshot::snapshot_file;
use crate::wal::manifest::{self, has_shards, mark_shards};
use crate::wire::hello::Identity;
use crate::wire::ids::ReplicaId;
use crate::wire::membership::Membership;
use crate::{Config, Failure};

/// Marks the directory as being restored. Fails if the directory has a member.
pub(crate) fn mark(dir: &impl Dir, log_bytes: u64) -> Result<(), Failure> {
    unmark_shards(dir)?;
    restore::mark(dir, log_bytes)
}

/// Restores a whole backup at one member. Returns the highest write index in the backup.
pub(crate) fn restore_in(
    dir: &impl Dir,
    config: &Config,
    origin: Origin,
    mut backup: impl Read,
) -> Result<u64, Failure> {
    unmark_shards(dir)?;
    let label = restore::begin(dir, config, &mut backup)?;
    if label.shards == 0 {
        return restore::restore_member(dir, config, origin, label, backup);
    }
    let config = with_layout(config, &label);
    fill(dir, || restore_shards(dir, &config, origin, label, backup))
}

/// Restores this member's part of a backup, and returns its shards. The shards are dealt out in the order of `config.members`.
pub(crate) fn restore_part_in(
    dir: &impl Dir,
    config: &Config,
    origin: Origin,
    mut backup: impl Read,
) -> Result<Vec<u16>, Failure> {
    unmark_shards(dir)?;
    let label = restore::begin(dir, config, &mut backup)?;
    if label.replicas == 0 {
        let text = "the backup is of a cluster without spread shards, whose members have all data: restore it whole, at one member";
        return Err(Failure::Layout(text.to_owned()));
    }
    // A wrong clock fails the restore now, instead of the first start later.
    gap::entry(Position::default(), 0, 0, origin.time)?;
    let config = with_layout(config, &label);
    let place =
        config.members.iter().position(|url| *url == config.url).expect("a valid config lists its own URL");
    let is_own = |shard| shard as usize % config.members.len() == place;
    let Label { shards, replicas, cluster, .. } = label;
    let mut part = Part {
        name: config.name.clone(),
        cluster,
        shards,
        replicas,
        time: origin.time,
        snapshots: BTreeMap::new(),
    };
    let mut app_version = 0;
    let mut files = PartStore::new();
    fill(dir, || {
        backup::read_some_parts(label, backup, is_own, |label, file| {
            app_version = label.app_version.max(app_version);
            let replica = dir.create_child(&directory_name(label.shard as u16, RESTORED_REPLICA))?;
            files.store(&replica, label, file)?;
            part.snapshots.insert(label.shard, LastEntry::of(label));
            Ok(())
        })?;
        // The first member bootstraps the root group, and the others join it.
        if place == 0 {
            Journal::create(&dir.create_child(JOURNAL)?, config.log_bytes, Replicas::default())?;
            create_root(
                dir,
                &config,
                origin,
                app_version,
                Table { restored_from: cluster, ..Table::default() },
            )?;
        }
        part.write(dir)
    })?;
    Ok(part.snapshots.into_keys().map(|shard| shard as u16).collect())
}

fn with_layout(config: &Config, label: &Label) -> Config {
    Config { shards: label.shards as u16, replicas: label.replicas as u8, ..config.clone() }
}

/// Lets `write` fill a directory whose restore has begun, and then marks the restore as finished.
fn fill<T>(dir: &impl Dir, write: impl FnOnce() -> Result<T, Failure>) -> Result<T, Failure> {
    remove_contents(dir)?;
    // The files of a failed attempt may have filled the disk.
    let result = write().inspect_err(|_| drop(remove_contents(dir)))?;
    mark_shards(dir)?;
    restore::finish(dir)?;
    Ok(result)
}

/// Removes the mark that says that a directory has shards. Fails unless the member has never been in a cluster,
/// or a restore is unfinished.
fn unmark_shards(dir: &impl Dir) -> Result<(), Failure> {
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

/// Removes all that a restore of shards writes.
fn remove_contents(dir: &impl Dir) -> Result<(), Failure> {
    if dir.has(part::NAME)? {
        dir.remove(part::NAME)?;
    }
    for name in dir.names()? {
        if name == ROOT || name == JOURNAL || is_of_shard(&name) {
            dir.remove_child(&name)?;
        }
    }
    Ok(())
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
    let table = planner::plan_alone(config.shards, &alone);
    let mut marks = BTreeMap::new();
    let mut highest = 0;
    let mut app_version = 0;
    let mut files = PartStore::new();
    backup::read_parts(first, backup, |label, file| {
        app_version = label.app_version.max(app_version);
        let shard = label.shard as u16;
        let last = LastEntry::of(label);
        let base = table.first_base(shard, &root).expect("the only member has all shards");
        let dir = dir.create_child(&directory_name(shard, ReplicaId(base.identity.id)))?;
        files.store(&dir, label, file)?;
        let checkpoint =
            snapshot_file::checkpoint(&dir, SnapshotMeta { index: last.index, ..SnapshotMeta::default() })?;
        highest = Position::of(&checkpoint, 0).write_index().max(highest);
        marks.insert(label.shard, part::create_log(&dir, config.log_bytes, last, base, origin.time)?);
        Ok(())
    })?;
    let replicas = Replicas { member: root.id, marks, ..Replicas::default() };
    Journal::create(&dir.create_child(JOURNAL)?, config.log_bytes, replicas)?;
    create_root(dir, config, origin, app_version, table)?;
    Ok(highest)
}

/// Bootstraps the root group with this table. Its indexes jump like those of the shards, because they serve as
/// the ids of clients.
fn create_root(
    dir: &impl Dir,
    config: &Config,
    origin: Origin,
    app_version: u32,
    table: Table,
) -> Result<(), Failure> {
    let dir = dir.create_child(ROOT)?;
    let config = Config { app_version: app_version.try_into().unwrap_or(u16::MAX), ..root_config(config) };
    let start = Start::bootstrap(&dir, &config, origin.cluster, origin.id, Root::new(table, drop))?;
    create_after_gap(&dir, config.log_bytes, start.log.manifest.base, origin.time).map(drop)
}
