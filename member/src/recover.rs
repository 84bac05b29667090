//! Turns the directory of a surviving member into a new cluster of one.

use std::fmt;
use std::path::Path;

use crate::command::Command;
use crate::membership::Membership;
use crate::store::log_file::LogFile;
use crate::store::snapshot_file;
use crate::system::{Directory, random_id};
use crate::{Failure, url};

/// What [`recover`] has done. `Display` prints the warning for an operator.
#[must_use = "it says what may be lost"]
#[derive(Clone, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub struct Recovered {
    /// The name of the cluster, which stays.
    pub name: String,
    /// The URL of its only member.
    pub url: String,
    /// The index of the last entry that the directory has. Later writes are lost, even if they were acknowledged.
    pub last_index: u64,
    /// How many of the entries were not known to be committed. They are now, even if their
    /// callers got [`Unknown`](crate::Error::Unknown).
    pub uncommitted: u64,
}

/// Turns the directory of a stopped member into a new cluster, whose only member is at `url`. This is for a cluster that has
/// lost its majority for good, or whose machines all have new addresses.
///
/// **Writes that this member had not received are lost.** Stop all members first, recover one directory, and delete the
/// others. Then start all members as always: those with an empty data directory join.
///
/// # Errors
/// If the URL is invalid, or the directory is in use, empty or damaged. It has not been converted then.
pub fn recover(dir: impl AsRef<Path>, url: &str) -> Result<Recovered, Failure> {
    let url = url::normalize(url).map_err(|advice| Failure::Config { setting: "url", advice })?;
    if !dir.as_ref().is_dir() {
        return Err(Failure::NoData);
    }
    let dir = Directory::lock(dir.as_ref())?;
    let log = LogFile::open(&dir)?.filter(|(_, contents)| contents.base.snapshot.index > 0);
    let (_, mut contents) = log.ok_or(Failure::NoData)?;
    let _ = snapshot_file::read(&dir, contents.base.snapshot.index)?;

    // Entries about members become empty ones, so that all writes keep their indexes.
    for entry in contents.entries.iter_mut().filter(|entry| !entry.data.is_empty()) {
        if entry.is_change || Command::read(entry.index, entry.data.clone())?.is_about_members() {
            entry.is_change = false;
            entry.data.clear();
        }
    }
    let last_index = contents.last_index();
    let uncommitted = last_index - contents.hard_state.commit;
    contents.hard_state.commit = last_index;
    contents.hard_state.vote = 0;
    // With a new cluster id, members of the former cluster are rejected.
    let identity = &mut contents.base.identity;
    identity.cluster = random_id();
    identity.id = random_id();
    identity.url = url.clone();
    contents.base.snapshot.membership = Membership::bootstrap(identity.id, &url, &[]);
    LogFile::create(&dir, &contents)?;
    Ok(Recovered { name: contents.base.identity.name, url, last_index, uncommitted })
}

impl fmt::Display for Recovered {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { name, url, last_index, uncommitted } = self;
        writeln!(f, "The directory is now the only member of cluster {name:?}, at {url}.")?;
        writeln!(f, "Warning: writes after entry {last_index} are lost, even if they were acknowledged.")?;
        writeln!(f, "Entries that were not known to be committed and now are: {uncommitted}.")?;
        write!(
            f,
            "Until others have joined, writes are on one disk. Delete their directories, then start all members."
        )
    }
}
