//! Finds the data directory with the latest writes, and turns it into a new cluster of one.

use std::collections::BTreeSet;
use std::fmt;

use super::gap::{self, Origin};
use super::open;
use crate::apply::progress::Position;
use crate::config::LOG_BYTES;
use crate::disk::Dir;
use crate::snapshot::base::MemberBase;
use crate::snapshot::snapshot_file;
use crate::wal::entries::Entries;
use crate::wal::manifest::Manifest;
use crate::wal::record::HardState;
use crate::wal::scan::{Scanned, scan};
use crate::wal::writer::Writer;
use crate::wire::hello::Identity;
use crate::wire::membership::{MemberInfo, Membership};
use crate::wire::version::PROTOCOL_OF_PACKS;
use crate::{Failure, MEMBERS_MAX};

pub(crate) const NO_RECOVERY: &str = "a member with shards cannot be compared or recovered, because each shard may have its \
    latest writes at another member: start a majority of the members with their data and recover single spread shards while they run, or restore a backup";

/// What [`inspect`](crate::inspect) has found in a data directory.
#[derive(Clone, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub struct Inspected {
    /// The name of the cluster.
    pub name: String,
    /// The id of the cluster, which [`recover`](crate::recover) changes. The logs of different clusters cannot be compared.
    pub cluster: u64,
    /// The URL of the member.
    pub url: String,
    /// The term of the last entry. Of two logs, the one with the higher `(last_term, last_index)` is more up to date.
    pub last_term: u64,
    /// The index of the last entry. The index alone says nothing: a deposed leader may have the longest log.
    pub last_index: u64,
    /// True if the state is marked as [different](crate::Problem::DifferentReplica). A recovery from this directory drops the mark, and
    /// gives that state to all members.
    pub is_different: bool,
}

/// What [`recover`](crate::recover) has done. `Display` prints the warning and the next steps for an operator.
#[must_use = "it says what may be lost"]
#[derive(Clone, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub struct Recovered {
    /// The name of the cluster, which stays.
    pub name: String,
    /// The URL of the cluster's only member.
    pub url: String,
    /// The term of the last entry in the directory.
    pub last_term: u64,
    /// The index of that entry. Writes that the directory does not have are lost, even if they were acknowledged.
    pub last_index: u64,
    /// How many of the entries were not known to be committed. They are committed now, even if their
    /// callers got [`Unknown`](crate::Error::Unknown).
    pub uncommitted: u64,
}

pub(crate) fn inspect_in(dir: &impl Dir) -> Result<Inspected, Failure> {
    let log = read(dir, LOG_BYTES)?;
    let (last_term, last_index) = last_entry(&log.entries);
    let is_different = log.manifest.hard_state.marks.is_some_and(|marks| marks.difference.is_some());
    let Identity { name, cluster, url, .. } = log.manifest.base.identity;
    Ok(Inspected { name, cluster, url, last_term, last_index, is_different })
}

/// Rewrites the log for a new cluster whose only member is at `url`. All entries count as committed, and a [gap] follows them.
pub(crate) fn recover_in(
    dir: &impl Dir,
    url: String,
    origin: Origin,
    log_bytes: u64,
) -> Result<Recovered, Failure> {
    let log = read(dir, log_bytes)?;
    let (old, manifest, entries) = log.open(dir, log_bytes)?;
    let (last_term, last_index) = last_entry(&entries);
    let Manifest { base: MemberBase { identity, mut checkpoint }, hard_state, .. } = manifest;
    let chunks = || old.segments.read_all(checkpoint.snapshot.index + 1, last_index + 1);
    let mut former = checkpoint.snapshot.membership.clone();
    let mut last = Position::of(&checkpoint, 0);
    let mut last_time = checkpoint.head.time;
    for chunk in chunks() {
        for entry in chunk? {
            let command = former.replay(&entry)?;
            last.advance(&entry, command.as_ref());
            last_time = last_time.max(command.map_or(0, |command| command.time));
        }
    }
    let gap = gap::entry(last, hard_state.term, last_time, origin.time)?;
    // Membership changes become empty entries, so that all writes keep their indexes.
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
    let identity =
        Identity { url: url.clone(), cluster: origin.cluster, id: origin.id, moves: 0, ..identity };
    let mut membership = Membership::bootstrap(identity.id, &url, &[]);
    membership.needs = former.needs.max(PROTOCOL_OF_PACKS);
    membership.app_version = former.app_version;
    membership.is_app_version_held = former.is_app_version_held;
    let former_urls = urls(former);
    membership.allowed = former_urls.into_iter().filter(|other| *other != url).take(MEMBERS_MAX).collect();
    membership.is_recovered = !membership.allowed.is_empty();
    checkpoint.snapshot.membership = membership;
    let name = identity.name.clone();
    let uncommitted = last_index - hard_state.commit;
    let hard_state = HardState { term: gap.term, commit: gap.index, ..HardState::default() };
    let manifest = Manifest::new(MemberBase { identity, checkpoint }, hard_state);
    Writer::create(dir, manifest, chunks.chain([Ok(vec![gap])]), log_bytes)?;
    Ok(Recovered { name, url, last_term, last_index, uncommitted })
}

/// Returns the log of a member without shards, after verifying the log and its snapshot file.
fn read(dir: &impl Dir, log_bytes: u64) -> Result<Scanned<MemberBase>, Failure> {
    let log =
        scan::<MemberBase>(dir, log_bytes)?.filter(|log| log.manifest.base.checkpoint.snapshot.index > 0);
    if open::is_unfinished(dir, log.as_ref())? {
        return Err(Failure::Unrestored);
    }
    let log = log.ok_or(Failure::NoData)?;
    if log.manifest.base.identity.shards > 0 {
        return Err(Failure::Layout(NO_RECOVERY.to_owned()));
    }
    let checkpoint = &log.manifest.base.checkpoint;
    if checkpoint.file_bytes.is_some() {
        snapshot_file::verify(dir, checkpoint.snapshot.index)?;
    }
    Ok(log)
}

/// Returns the term and the index of the last entry.
fn last_entry(entries: &Entries) -> (u64, u64) {
    (entries.term(entries.last()).expect("a log knows its last term"), entries.last())
}

/// Returns the URLs of the members, and the URLs that an earlier recovery still waits for.
fn urls(membership: Membership) -> BTreeSet<String> {
    let mut urls = BTreeSet::from_iter(membership.members.values().flat_map(MemberInfo::urls).cloned());
    if membership.members.len() == 1 || membership.is_recovered {
        urls.extend(membership.allowed);
    }
    urls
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
3. Move the data directories of the others away, because they may have later writes. Then start them with empty ones.
   With `require_allow`, call `allow` for each URL that was no member before.
4. Keep the former members from starting with their old data, and clients from reaching them. They would be a second cluster."
        )
    }
}
