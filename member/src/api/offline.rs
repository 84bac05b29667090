//! What an operator does with the data directory of a member that does not run.

use std::io::Read;
use std::ops::ControlFlow;
use std::path::Path;

use crate::cluster::gap::Origin;
use crate::cluster::listing::read_log_in;
use crate::cluster::recover::{inspect_in, recover_in};
use crate::config::LOG_BYTES;
use crate::shards::restore::{self, restore_in};
use crate::system::directory::Directory;
use crate::system::host::{random_id, wall_clock};
use crate::{Config, Failure, Inspected, LogEntry, Recovered, url};

/// Reads and verifies the data directory of a stopped member, without changing it. Pass the directory with the highest
/// `(last_term, last_index)` to [`recover`].
///
/// # Errors
/// If the directory is in use, empty or damaged.
pub fn inspect(dir: impl AsRef<Path>) -> Result<Inspected, Failure> {
    inspect_in(&Directory::lock_to_read(existing(dir.as_ref())?)?)
}

/// Passes the entries in the log of a stopped member to `visit`, in order, until that breaks. It changes nothing, and holds
/// only a part of the log in memory. The member cannot start meanwhile.
///
/// # Errors
/// If the directory is in use or empty, or its log is damaged.
pub fn read_log(
    dir: impl AsRef<Path>,
    visit: impl FnMut(LogEntry<'_>) -> ControlFlow<()>,
) -> Result<(), Failure> {
    read_log_in(&Directory::lock_to_read(existing(dir.as_ref())?)?, visit)
}

/// Turns the data directory of a stopped member into a new cluster, whose only member is at `url`. This is for a cluster
/// that has lost its majority for good, or whose machines all have new addresses.
///
/// **Writes that this member had not received are lost.** Stop all members, choose a directory by [`inspect`], and recover
/// it. Start that member first. Then start the others with empty directories and with `url` in their lists. The URLs of
/// the former members are [allowed](crate::Member::allow) to join.
///
/// Indexes and terms [jump](crate::INDEX_GAP_MIN) as at a restore. Former members that still run are not stopped, and only warn.
/// New files get their mode and their owner as in [`restore`].
///
/// # Errors
/// If the URL is invalid, or the directory is in use, empty or damaged. It has not been converted then.
pub fn recover(dir: impl AsRef<Path>, url: &str) -> Result<Recovered, Failure> {
    let url = url::normalize_new(url).map_err(|advice| Failure::Config { setting: "url", advice })?;
    recover_in(&Directory::lock_to_prepare(existing(dir.as_ref())?)?, url, new_origin(), LOG_BYTES)
}

/// Prepares the data directory of one initial member of a new cluster from a [`Backup`](crate::Backup), and returns the backup's index.
///
/// `config` is that member's, with the name of the cluster that was backed up. Then start all initial members as usual, the
/// others with empty directories: they receive the state from this one. The URLs and the number of members may be new. Stop
/// the old cluster first if it has any of the same URLs.
///
/// For [`Shards`](crate::Shards), `backup` is the backups of all shards, one after another in any order, and the highest index is
/// returned. The new cluster has as many shards.
///
/// Times and clients go on from the backup. Indexes and terms [jump](crate::INDEX_GAP_MIN) beyond all that an earlier cluster has given
/// out, if this machine's clock is right. The cluster gets a new id, so members of the old one are refused.
///
/// The files have mode 0600, and a directory that this call creates has 0700. If root calls it, the files belong to the
/// owner of the directory.
///
/// # Errors
/// [`Failure::NotEmpty`] if the directory has a member, [`Failure::OtherCluster`] for the backup of another cluster, and
/// [`Failure::Backup`] unless `backup` is a whole backup. The call can be repeated. Until it has succeeded, a start in this directory
/// fails with [`Failure::Unrestored`].
pub fn restore(dir: impl AsRef<Path>, config: &Config, backup: impl Read) -> Result<u64, Failure> {
    let (path, config) = (dir.as_ref(), config.clone().checked_without_tls());
    let config = config.and_then(|config| config.check_scheme().map(|()| config));
    if config.is_err() && path.is_dir() {
        // Once the setting is corrected, a start would succeed.
        let _ = Directory::lock_to_prepare(path).and_then(|dir| restore::mark(&dir, LOG_BYTES));
    }
    let config = config?;
    restore_in(&Directory::lock_to_prepare(path)?, &config, new_origin(), backup)
}

fn existing(dir: &Path) -> Result<&Path, Failure> {
    if dir.is_dir() { Ok(dir) } else { Err(Failure::NoData) }
}

fn new_origin() -> Origin {
    Origin { cluster: random_id(), id: random_id(), time: wall_clock() }
}
