//! What an operator does with the data directory of a member that does not run.

use std::io::{self, Read};
use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;

use crate::cluster::gap::Origin;
use crate::cluster::listing::list;
use crate::cluster::recover::{NO_RECOVERY, inspect_in, recover_in};
use crate::config::LOG_BYTES;
use crate::disk::Dir as _;
use crate::shards::storage::files::{JOURNAL, ROOT, is_of_shard};
use crate::shards::storage::listing::{NAME_A_SHARD, read_replica_log};
use crate::shards::storage::names::{STATE, replica_of};
use crate::shards::storage::part::Part;
use crate::shards::storage::restore::{self, restore_in, restore_part_in};
use crate::shards::storage::{kept_state, set_aside};
use crate::snapshot::base::MemberBase;
use crate::system::directory::Directory;
use crate::system::host::{random_id, wall_clock};
use crate::wal::manifest;
use crate::wal::record::Record;
use crate::wal::scan::scan;
use crate::{Config, Failure, Inspected, LogEntry, Recovered, StateMachine, url};

/// Reads and verifies the data directory of a stopped member, without changing it. Pass the directory with the highest
/// `(last_term, last_index)` to [`recover`].
///
/// # Errors
/// If the directory is in use, empty or damaged, and [`Failure::Layout`] if it has shards.
pub fn inspect(dir: impl AsRef<Path>) -> Result<Inspected, Failure> {
    inspect_in(&without_part(Directory::lock_to_read(without_shards(dir.as_ref(), NO_RECOVERY)?)?)?)
}

/// Passes the entries in the log of a stopped member to `visit`, in order, until `visit` breaks. The call changes nothing, and
/// holds only a part of the log in memory. The member cannot start meanwhile.
///
/// With shards, give a subdirectory of the data directory: `shard-7-2` for the writes to shard 7, or `root` for the membership
/// changes. A replica that was [set aside](read_set_aside) or [rebuilt](crate::Shard::rebuild) can be listed while its member
/// runs.
///
/// # Errors
/// If the directory is in use or empty, or its log is damaged, and [`Failure::Layout`] for a whole directory with shards.
pub fn read_log(
    dir: impl AsRef<Path>,
    visit: impl FnMut(LogEntry<'_>) -> ControlFlow<()>,
) -> Result<(), Failure> {
    let path = fs_err::canonicalize(existing(dir.as_ref())?)?;
    let replica = path.file_name().and_then(|name| replica_of(name.to_str()?));
    if let Some(((shard, replica), data)) = replica.zip(path.parent().filter(|data| has_shards(data))) {
        return read_replica_log(&Directory::lock_to_read(data)?, shard, replica, visit);
    }
    let dir = without_part(Directory::lock_to_read(without_shards(dir.as_ref(), NAME_A_SHARD)?)?)?;
    let log = scan::<MemberBase>(&dir, LOG_BYTES)?.ok_or(Failure::NoData)?;
    if log.manifest.base.identity.shard.is_some() && !set_aside::is_kept(&dir)? {
        let cause = "the latest entries of a shard are in the journal: give this directory inside its whole data directory";
        return Err(Failure::Layout(cause.to_owned()));
    }
    list(&dir, log, Record::default(), visit)
}

/// Returns the state of a replica that was [set aside](crate::ShardHealth::set_aside), to salvage writes that a
/// [recovery](crate::Shard::recover) has lost. The member may run meanwhile.
///
/// `open` gets the directory of the state's own files, and opens the state as at a start. The state then gets all writes in the
/// replica's log, also those that were [never committed](crate::Entry::is_salvaged). A state with its own files stores the writes
/// there, and nothing else in `dir` changes.
///
/// ```no_run
/// # fn salvage<S: raftring_member::Sharded>(open_state: fn(u16, &std::path::Path) -> std::io::Result<S>) -> Result<(), raftring_member::Failure> {
/// let state = raftring_member::read_set_aside("data/set-aside-shard-7-2", |files| open_state(7, files))?;
/// # Ok(()) }
/// ```
///
/// # Errors
/// If the directory is damaged, another reader has it, or `open` fails, and [`Failure::Layout`] if it is no replica that was set
/// aside.
pub fn read_set_aside<S: StateMachine>(
    dir: impl AsRef<Path>,
    open: impl FnOnce(&Path) -> io::Result<S>,
) -> Result<S, Failure> {
    let path = existing(dir.as_ref()).map_err(|_| set_aside::not_set_aside())?;
    let open = || open(&path.join(STATE)).map_err(|error| Failure::Open(Arc::new(error)));
    kept_state::read(&Directory::lock_to_read(path)?, open)
}

/// Turns the data directory of a stopped member into a new cluster, whose only member is at `url`. This is for a cluster
/// that has lost its majority for good, or whose machines all have new addresses.
///
/// **Writes that this member had not received are lost.** Stop all members, choose a directory by [`inspect`], and recover
/// it. Start that member first. Then start the others with empty directories and with `url` in their lists. The URLs of
/// the former members are [allowed](crate::Member::allow) to join.
///
/// Indexes and terms [jump](crate::INDEX_GAP_MIN) beyond all that the former cluster has given out, if this machine's clock is
/// right. Former members that still run are not stopped, and only warn. New files have mode 0600. If root makes the call, they
/// belong to the owner of the directory.
///
/// # Errors
/// If the URL is invalid, or the directory is in use, empty or damaged. The directory has not been converted then.
/// [`Failure::Layout`] if the directory has shards: [restore](restore) such a cluster, or [recover](crate::Shard::recover) single
/// spread shards while it runs.
pub fn recover(dir: impl AsRef<Path>, url: &str) -> Result<Recovered, Failure> {
    let url = url::normalize_new(url).map_err(|advice| Failure::Config { setting: "url", advice })?;
    let dir = without_shards(dir.as_ref(), NO_RECOVERY)?;
    recover_in(&without_part(Directory::lock_to_prepare(dir)?)?, url, new_origin(), LOG_BYTES)
}

/// Prepares the data directory of one initial member of a new cluster from a [`Backup`](crate::Backup), and returns the backup's
/// index.
///
/// `config` has that member's settings, with the name of the cluster that was backed up. Then start all initial members as usual,
/// the others with empty directories: they receive the state from this one. The URLs and the number of members may be new. Stop
/// the old cluster first if it has any of the same URLs.
///
/// For [`Shards`](crate::Shards), `backup` is the backups of all shards, one after another in any order, and the highest index is
/// returned. The new cluster has as many shards.
///
/// Times and clients continue from the backup. Indexes and terms [jump](crate::INDEX_GAP_MIN) beyond all that an earlier cluster
/// has given out, if this machine's clock is right. The cluster gets a new id, so members of the old cluster are refused.
///
/// The files have mode 0600, and a directory that this call creates has 0700. If root makes the call, the files belong to the
/// owner of the directory.
///
/// # Errors
/// [`Failure::NotEmpty`] if the directory has a member, [`Failure::OtherCluster`] for the backup of another cluster, and
/// [`Failure::Backup`] unless `backup` is a whole backup. The call can be repeated. Until it has succeeded, a start in this
/// directory fails with [`Failure::Unrestored`].
pub fn restore(dir: impl AsRef<Path>, config: &Config, backup: impl Read) -> Result<u64, Failure> {
    let (dir, config) = prepare(dir.as_ref(), config)?;
    restore_in(&dir, &config, new_origin(), backup)
}

/// Prepares the data directory of one initial member of a new cluster from that member's part of a backup. This is for
/// [spread shards](crate::Layout::spread) that no single machine can hold. Call this at **every** initial member, each with the
/// same URLs in `config.members`, and then start them all. Returns the shards that this member has got.
///
/// These are the shards whose number modulo the count of the URLs is this member's place among the sorted URLs. `backup` must
/// have them, and may have any others, which are verified and skipped.
///
/// `config` has this member's settings, with the name of the cluster that was backed up. The URLs and the number of members may
/// be new. Stop the old cluster first if it has any of the same URLs. [`restore`] says how indexes, times and clients continue.
///
/// # Errors
/// [`Failure::NotEmpty`] if the directory has a member, [`Failure::OtherCluster`] for the backup of another cluster,
/// [`Failure::Backup`] unless this member's shards are whole, and [`Failure::Layout`] if the shards of the backup were not
/// spread. The call can be repeated.
pub fn restore_part(dir: impl AsRef<Path>, config: &Config, backup: impl Read) -> Result<Vec<u16>, Failure> {
    let (dir, config) = prepare(dir.as_ref(), config)?;
    restore_part_in(&dir, &config, new_origin(), backup)
}

fn prepare(path: &Path, config: &Config) -> Result<(Directory, Config), Failure> {
    let config =
        config.clone().checked_without_tls().and_then(|config| config.check_scheme().map(|()| config));
    if config.is_err() && path.is_dir() {
        // Mark the restore as unfinished: once the setting is corrected, a start without the backup would otherwise succeed.
        let _ = Directory::lock_to_prepare(path).and_then(|dir| restore::mark(&dir, LOG_BYTES));
    }
    let config = config?;
    Ok((Directory::lock_to_prepare(path)?, config))
}

/// Returns the number of shards in the data directory of a stopped member, for example after a [`restore`], or 0 for the
/// directory of a [`Member`](crate::Member). The call changes nothing.
///
/// # Errors
/// If the directory is missing or in use, or the log of its root group is missing or damaged.
pub fn count_shards(dir: impl AsRef<Path>) -> Result<u16, Failure> {
    let dir = Directory::lock_to_read(existing(dir.as_ref())?)?;
    if !manifest::has_shards(&dir)? {
        return Ok(0);
    }
    if let Some(part) = Part::read(&dir)? {
        return Ok(part.shards as u16);
    }
    let root = scan::<MemberBase>(&dir.child(ROOT), LOG_BYTES)?.ok_or(Failure::NoData)?;
    Ok(root.manifest.base.identity.shards as u16)
}

/// Refuses the directory of a member with shards, and the subdirectories of its journal and its shards. The check takes no lock,
/// so that no operator stops a member for a call that is then refused.
fn without_shards<'a>(dir: &'a Path, cause: &str) -> Result<&'a Path, Failure> {
    let path = fs_err::canonicalize(existing(dir)?)?;
    let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
    if has_shards(&path) || (name == JOURNAL || is_of_shard(name)) && path.parent().is_some_and(has_shards) {
        return Err(Failure::Layout(cause.to_owned()));
    }
    Ok(dir)
}

fn has_shards(dir: &Path) -> bool {
    [ROOT, JOURNAL].iter().all(|part| dir.join(part).join(manifest::NAME).exists())
}

/// Refuses a directory from [`restore_part`] that has no root group yet.
fn without_part(dir: Directory) -> Result<Directory, Failure> {
    if manifest::has_shards(&dir)? && Part::read(&dir)?.is_some() {
        let text = "the directory has a restored part of a backup, and no log yet: restore the other parts, and start all initial members";
        return Err(Failure::Layout(text.to_owned()));
    }
    Ok(dir)
}

fn existing(dir: &Path) -> Result<&Path, Failure> {
    if dir.is_dir() { Ok(dir) } else { Err(Failure::NoData) }
}

fn new_origin() -> Origin {
    Origin { cluster: random_id(), id: random_id(), time: wall_clock() }
}
