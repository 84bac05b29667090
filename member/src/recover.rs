//! Finds the data directory with the latest writes, and turns it into a new cluster of one.

use std::collections::BTreeSet;
use std::fmt;
use std::path::Path;

use crate::applier::Position;
use crate::backup::is_unfinished;
use crate::config::LOG_BYTES;
use crate::gap::{self, PROTOCOL_OF_GAPS};
use crate::membership::Membership;
use crate::store::manifest::Manifest;
use crate::store::record::{HardState, Identity};
use crate::store::scan::{Contents, Scanned, scan};
use crate::store::writer::Writer;
use crate::store::{Dir, snapshot_file};
use crate::system::{Directory, Origin};
use crate::{Failure, MEMBERS_MAX, url};

/// What [`inspect`] has found in a data directory.
#[derive(Clone, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub struct Inspected {
    /// The name of the cluster.
    pub name: String,
    /// The id of the cluster, which [`recover`] changes. The logs of different clusters cannot be compared.
    pub cluster: u64,
    /// The URL of the member.
    pub url: String,
    /// The term of the last entry. Of two logs, the one with the higher `(last_term, last_index)` is more up to date.
    pub last_term: u64,
    /// The index of the last entry. It says nothing by itself: a deposed leader may have the longest log.
    pub last_index: u64,
}

/// What [`recover`] has done. `Display` prints the warning and the next steps for an operator.
#[must_use = "it says what may be lost"]
#[derive(Clone, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub struct Recovered {
    /// The name of the cluster, which stays.
    pub name: String,
    /// The URL of its only member.
    pub url: String,
    /// The term of the last entry in the directory.
    pub last_term: u64,
    /// The index of that entry. Writes that the directory does not have are lost, even if they were acknowledged.
    pub last_index: u64,
    /// How many of the entries were not known to be committed. They are now, even if their
    /// callers got [`Unknown`](crate::Error::Unknown).
    pub uncommitted: u64,
}

/// Reads and verifies the data directory of a stopped member, without changing it. Pass the directory with the highest
/// `(last_term, last_index)` to [`recover`].
///
/// # Errors
/// If the directory is in use, empty or damaged.
pub fn inspect(dir: impl AsRef<Path>) -> Result<Inspected, Failure> {
    let contents = read(&Directory::lock_to_read(existing(dir.as_ref())?)?, LOG_BYTES)?.contents;
    let (last_term, last_index) = last_entry(&contents);
    let identity = contents.manifest.identity;
    Ok(Inspected { name: identity.name, cluster: identity.cluster, url: identity.url, last_term, last_index })
}

/// Turns the data directory of a stopped member into a new cluster, whose only member is at `url`. This is for a cluster
/// that has lost its majority for good, or whose machines all have new addresses.
///
/// **Writes that this member had not received are lost.** Stop all members, choose a directory by [`inspect`], and recover
/// it. Start that member first. Then start the others with empty directories and with `url` in their lists. The URLs of
/// the former members are [allowed](crate::Member::allow) to join.
///
/// Indexes and terms [jump](crate::INDEX_GAP_MIN) as at a restore. Former members that still run are not stopped, and only warn.
///
/// # Errors
/// If the URL is invalid, or the directory is in use, empty or damaged. It has not been converted then.
pub fn recover(dir: impl AsRef<Path>, url: &str) -> Result<Recovered, Failure> {
    let url = url::normalize_new(url).map_err(|advice| Failure::Config { setting: "url", advice })?;
    recover_in(&Directory::lock(existing(dir.as_ref())?)?, url, Origin::now(), LOG_BYTES)
}

pub(crate) fn recover_in(
    dir: &impl Dir,
    url: String,
    origin: Origin,
    log_bytes: u64,
) -> Result<Recovered, Failure> {
    let (old, contents) = read(dir, log_bytes)?.open(dir, log_bytes)?;
    let (last_term, last_index) = last_entry(&contents);
    let Manifest { identity, mut checkpoint, hard_state, .. } = contents.manifest;
    let chunks = || old.segments.read_all(checkpoint.snapshot.index + 1, last_index + 1);
    let mut former = checkpoint.snapshot.membership.clone();
    let (mut last, mut last_time) = (Position::of(&checkpoint, 0), checkpoint.head.time);
    for chunk in chunks() {
        for entry in chunk? {
            let command = former.replay(&entry)?;
            last.advance(&entry, command.as_ref());
            last_time = last_time.max(command.map_or(0, |command| command.time));
        }
    }
    let gap = gap::entry(last, hard_state.term, last_time, origin.time)?;
    // Entries about members become empty ones, so that all writes keep their indexes.
    let chunks = chunks().map(|chunk| {
        let mut entries = chunk?;
        for entry in &mut entries {
            if Membership::default().replay(entry)?.is_none() {
                entry.is_change = false;
                entry.data.clear();
            }
        }
        Ok(entries)
    });

    // With a new cluster id, members of the former cluster are rejected.
    let identity = Identity { url: url.clone(), cluster: origin.cluster, id: origin.id, ..identity };
    let mut membership = Membership::bootstrap(identity.id, &url, &[]);
    membership.needs = former.needs.max(PROTOCOL_OF_GAPS);
    membership.allowed = urls(former).into_iter().filter(|former| *former != url).take(MEMBERS_MAX).collect();
    membership.is_recovered = !membership.allowed.is_empty();
    checkpoint.snapshot.membership = membership;
    let (name, uncommitted) = (identity.name.clone(), last_index - hard_state.commit);
    let hard_state = HardState { term: gap.term, commit: gap.index, ..HardState::default() };
    Writer::create(
        dir,
        Manifest::new(identity, checkpoint, hard_state),
        chunks.chain([Ok(vec![gap])]),
        log_bytes,
    )?;
    Ok(Recovered { name, url, last_term, last_index, uncommitted })
}

fn existing(dir: &Path) -> Result<&Path, Failure> {
    if dir.is_dir() { Ok(dir) } else { Err(Failure::NoData) }
}

/// Returns the log, if it and its snapshot are whole.
fn read(dir: &impl Dir, log_bytes: u64) -> Result<Scanned, Failure> {
    let log = scan(dir, log_bytes)?.filter(|log| log.contents.manifest.checkpoint.snapshot.index > 0);
    if is_unfinished(dir, log.as_ref())? {
        return Err(Failure::Unrestored);
    }
    let log = log.ok_or(Failure::NoData)?;
    let checkpoint = &log.contents.manifest.checkpoint;
    if checkpoint.file_bytes.is_some() {
        snapshot_file::verify(dir, checkpoint.snapshot.index)?;
    }
    Ok(log)
}

/// Its term and its index.
fn last_entry(Contents { entries, .. }: &Contents) -> (u64, u64) {
    (entries.term(entries.last()).expect("a log knows its last term"), entries.last())
}

/// The URLs of the members, and those that an earlier recovery still waits for.
fn urls(membership: Membership) -> BTreeSet<String> {
    let awaited =
        membership.allowed.into_iter().filter(|_| membership.members.len() == 1 || membership.is_recovered);
    awaited.chain(membership.members.values().map(|member| member.url.clone())).collect()
}

impl fmt::Display for Recovered {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { name, url, last_term, last_index, uncommitted } = self;
        write!(
            f,
            "The directory is now the only member of cluster {name:?}, at {url}.
Its log ends with entry {last_index} of term {last_term}. Entries that were not known to be committed and now are: {uncommitted}.
Warning: writes that it does not have are lost, even if they were acknowledged. Until others have joined, writes are on one disk.
Next:
1. Start this member as a voter, with the URLs of the others in its list, and check its data.
2. Add {url} to the list of every other member. Otherwise they can bootstrap a second, empty cluster.
3. Start the others with empty data directories. With `require_allow`, call `allow` for each URL that was no member before.
4. Keep the former members from starting with their old data, and clients from reaching them. They would be a second cluster."
        )
    }
}
