//! The format of a backup.
//!
//! ```text
//!   header | length of the label (4) | label | CRC-32 of everything before (4) | a snapshot file, with its own checksum
//! ```
//!
//! The backup of a cluster with shards is the concatenation of the backups of all its shards, in any order.

use std::collections::BTreeSet;
use std::fmt;
use std::io::{self, Cursor, Read};
use std::time::SystemTime;

use prost::Message as _;

use super::checkpoint::{Checkpoint, SnapshotHead, SnapshotMeta};
use super::snapshot_file::{self, CopyError};
use crate::disk::{Checksum, Dir, HEADER_BYTES, header, read_header};
use crate::limits::{PROTOCOL, SHARDS_MAX};
use crate::wire::hello::Identity;
use crate::wire::version::{PROTOCOL_OF_APP_VERSIONS, PROTOCOL_OF_PACKS, SHARDS_OFFSET};
use crate::{Failure, Place};

const MAGIC: &[u8; 8] = b"RAFTRBAK";
const FORMAT: u32 = 1;

/// The most bytes that are read for a label. A real label has less than 256 bytes.
const LABEL_BYTES_MAX: u32 = 4 << 10;

#[derive(Clone, prost::Message)]
pub(crate) struct Label {
    /// The name of the cluster.
    #[prost(string, tag = "1")]
    pub(super) name: String,
    /// The Raft index of the last entry in the snapshot.
    #[prost(uint64, tag = "2")]
    pub(crate) index: u64,
    #[prost(uint64, tag = "3")]
    pub(crate) term: u64,
    /// The protocol version that the snapshot needs. The file of a shard has the version plus `SHARDS_OFFSET`.
    #[prost(uint32, tag = "4")]
    pub(crate) protocol: u32,
    #[prost(uint64, tag = "5")]
    pub(super) file_bytes: u64,
    /// The number of shards. Only the backup of a shard has this field and the next one.
    #[prost(uint32, tag = "6")]
    pub(crate) shards: u32,
    /// The number of this shard.
    #[prost(uint32, tag = "7")]
    pub(crate) shard: u32,
    /// The id of the cluster. Without shards, release 0.9.0 and earlier ones leave it out.
    #[prost(fixed64, tag = "8")]
    pub(crate) cluster: u64,
    /// The replication factor of a spread shard, and otherwise 0.
    #[prost(uint32, tag = "9")]
    pub(crate) replicas: u32,
    /// True if the snapshot is that of the shard's parent: see [`split_backup`](crate::split_backup).
    #[prost(bool, tag = "10")]
    pub(crate) has_foreign_keys: bool,
    /// The version of the application to which the cluster had switched, as far as the group knew.
    #[prost(uint32, tag = "11")]
    pub(crate) app_version: u32,
    /// Only the backup of a [kept replica](super::kept_backup) has this field, which is never empty there.
    #[prost(bytes = "vec", tag = "12")]
    pub(super) kept_padding: Vec<u8>,
}

impl Label {
    pub(super) fn of(identity: &Identity, checkpoint: &Checkpoint, file_bytes: u64) -> Self {
        let SnapshotMeta { index, term, ref membership } = checkpoint.snapshot;
        let app_version = membership.app_version.max(checkpoint.head.app_version);
        let has_foreign_keys = checkpoint.head.has_foreign_keys;
        let protocol = if app_version > 0 || has_foreign_keys {
            PROTOCOL_OF_APP_VERSIONS
        } else {
            membership.protocol().min(PROTOCOL_OF_PACKS)
        };
        let name = identity.name.clone();
        let cluster = identity.cluster;
        let mut label =
            Self { name, index, term, protocol, file_bytes, cluster, app_version, ..Self::default() };
        if let Identity { shard: Some(shard), shards, replicas, .. } = *identity {
            label = Self { shards, shard, replicas, has_foreign_keys, ..label };
        }
        label
    }

    pub(super) const fn is_of_kept_replica(&self) -> bool {
        !self.kept_padding.is_empty()
    }

    /// The bytes of a backup before its snapshot file.
    pub(super) fn to_bytes(&self) -> Vec<u8> {
        let offset = if self.shards > 0 { SHARDS_OFFSET } else { 0 };
        let label = Self { protocol: self.protocol + offset, ..self.clone() }.encode_to_vec();
        let mut bytes = [&header(MAGIC, FORMAT)[..], &(label.len() as u32).to_le_bytes(), &label].concat();
        bytes.extend(crc32fast::hash(&bytes).to_le_bytes());
        bytes
    }

    /// True if both shards can be in one backup.
    pub(super) const fn is_of_same_cluster(&self, other: &Self) -> bool {
        self.cluster == other.cluster && self.shards == other.shards
    }

    /// Fails unless the backup is of the cluster with this name.
    pub(crate) fn of_cluster(self, name: &str) -> Result<Self, Failure> {
        if self.name == name {
            return Ok(self);
        }
        Err(Failure::OtherCluster { own: name.to_owned(), other: self.name, place: Place::Backup })
    }
}

/// The bytes of a backup, from [`Member::backup`](crate::Member::backup), or for one shard from
/// [`Replica::backup`](crate::Replica::backup). Copy them anywhere, at any pace: the member does not wait for the reader, and may
/// even stop.
///
/// The bytes come from a snapshot file, whose disk space stays in use until the `Backup` is dropped. Reading blocks. A read fails
/// if that file is damaged, if the member needs the space because its disk fills up, or if the replica is found to
/// [differ](crate::Problem::DifferentReplica) meanwhile.
pub struct Backup {
    label: Cursor<Vec<u8>>,
    file: VerifyingReader<Box<dyn Read + Send>>,
    index: u64,
    size: u64,
}

impl Backup {
    pub(crate) fn new(identity: &Identity, checkpoint: &Checkpoint, file: Box<dyn Read + Send>) -> Self {
        let file_bytes = checkpoint.file_bytes.expect("a backup has a snapshot");
        let start = Label::of(identity, checkpoint, file_bytes).to_bytes();
        Self {
            index: checkpoint.snapshot.index + checkpoint.head.shift,
            size: start.len() as u64 + file_bytes,
            label: Cursor::new(start),
            file: VerifyingReader::new(file, file_bytes),
        }
    }

    /// Returns the [index](crate::Entry::index) up to which the backup has all writes. The backup has no later write.
    pub const fn index(&self) -> u64 {
        self.index
    }

    /// Returns the size of the backup in bytes.
    pub const fn size(&self) -> u64 {
        self.size
    }
}

impl Read for Backup {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.label.by_ref().chain(&mut self.file).read(buffer)
    }
}

impl fmt::Debug for Backup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Backup").field("index", &self.index).field("size", &self.size).finish_non_exhaustive()
    }
}

/// Reads a snapshot file of a known size. The read of the last bytes fails unless the file's checksum is right.
struct VerifyingReader<R> {
    from: R,
    /// The number of unread bytes. The checksum is verified when this number reaches 0.
    remaining: u64,
    checksum: Checksum,
}

impl<R> VerifyingReader<R> {
    fn new(from: R, size: u64) -> Self {
        Self { from, remaining: size, checksum: Checksum::default() }
    }
}

impl<R: Read> Read for VerifyingReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.from.by_ref().take(self.remaining).read(buffer)?;
        self.checksum.add(&buffer[..length]);
        self.remaining -= length as u64;
        match self.remaining {
            0 if !self.checksum.is_whole() => {
                Err(io::Error::new(io::ErrorKind::InvalidData, "its checksum is wrong"))
            }
            1.. if length == 0 && !buffer.is_empty() => Err(io::ErrorKind::UnexpectedEof.into()),
            _ => Ok(length),
        }
    }
}

/// Reads a whole [`Backup`], checks that it is complete and intact, and stores nothing. With shards, `backup` is the backups of
/// all shards, one after another. Call it before you delete the data that the backup replaces.
///
/// # Errors
/// [`Failure::OtherCluster`] unless the backup is of the cluster `name`, and [`Failure::Backup`] unless the backup is complete
/// and intact.
pub fn verify_backup(name: &str, mut backup: impl Read) -> Result<(), Failure> {
    let first = read_label(&mut backup)?.of_cluster(name)?;
    read_parts(first, backup, |_, file| skip(file))
}

/// What [`inspect_backup`] has found.
#[derive(Clone, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub struct InspectedBackup {
    /// The name of the cluster.
    pub name: String,
    /// The [`Backup::index`]. With shards, the highest index of all shards.
    pub index: u64,
    /// The [time](crate::Entry::time) of the backup's last write, if it has a write.
    pub last_write: Option<SystemTime>,
    /// The number of shards, or 0 for the backup of a [`Member`](crate::Member).
    pub shards: u16,
    /// The number of replicas of each shard if the shards are [spread](crate::Layout::spread), and otherwise 0.
    pub replicas: u8,
    /// The shard with which the backup begins, if that is the state of a [kept replica](crate::ShardHealth::kept).
    pub kept_shard: Option<u16>,
}

/// Reads the whole backup of any cluster, checks that it is complete and intact, and describes it. The call stores nothing.
///
/// # Errors
/// [`Failure::Backup`] unless the backup is complete and intact.
pub fn inspect_backup(mut backup: impl Read) -> Result<InspectedBackup, Failure> {
    inspect_shards(read_label(&mut backup)?, backup, |_| true)
}

/// Verifies and describes one part of a backup: the shards that [`restore_part`](crate::restore_part) gives to one member.
/// `members` is the number of members, and `place` is the position of that member's URL among the sorted URLs, from 0. Other
/// shards are verified if they are there, and do not count for the index and the time.
///
/// # Errors
/// [`Failure::Backup`] unless these shards are whole. [`Failure::Layout`] unless they were spread, and `place` is below
/// `members`.
pub fn inspect_backup_part(
    mut backup: impl Read,
    place: usize,
    members: usize,
) -> Result<InspectedBackup, Failure> {
    if place >= members {
        return Err(Failure::Layout(format!("{members} members have no place {place}: count from 0")));
    }
    let first = read_label(&mut backup)?;
    if first.replicas == 0 {
        let text = "the backup is of a cluster without spread shards, and has no parts: verify it whole";
        return Err(Failure::Layout(text.to_owned()));
    }
    inspect_shards(first, backup, |shard| shard as usize % members == place)
}

/// Verifies and describes a backup that needs to have only these shards. Other shards are verified if they are there, and do not
/// count for the index and the time.
///
/// # Errors
/// [`Failure::Backup`] unless these shards are whole.
pub fn inspect_backup_shards(mut backup: impl Read, shards: &[u16]) -> Result<InspectedBackup, Failure> {
    inspect_shards(read_label(&mut backup)?, backup, |shard| shards.iter().any(|it| u32::from(*it) == shard))
}

fn inspect_shards(
    first: Label,
    backup: impl Read,
    is_needed: impl Fn(u32) -> bool,
) -> Result<InspectedBackup, Failure> {
    let name = first.name.clone();
    let shards = first.shards as u16;
    let replicas = first.replicas as u8;
    let kept_shard = first.is_of_kept_replica().then_some(first.shard as u16);
    let mut index = 0;
    let mut last_write = None;
    read_some_parts(first, backup, is_needed, |_, file| {
        let head = read_head(file)?;
        index = head.write_index().max(index);
        last_write = head.last_write_time().max(last_write);
        Ok(())
    })?;
    Ok(InspectedBackup { name, index, last_write, shards, replicas, kept_shard })
}

/// Reads a snapshot file to its end, and returns its head.
fn read_head(file: &mut dyn Read) -> Result<SnapshotHead, Failure> {
    let start = read_start(&mut *file)?;
    skip(file)?;
    snapshot_file::head_in(&start)
}

/// Reads the first bytes of a snapshot file, which include its head.
pub(super) fn read_start(file: impl Read) -> Result<Vec<u8>, Failure> {
    let mut start = Vec::new();
    file.take(snapshot_file::START_BYTES_MAX).read_to_end(&mut start).map_err(|error| unreadable(&error))?;
    Ok(start)
}

/// Passes the label and the snapshot file of each shard to `visit`, which must read the file to its end. A backup without shards
/// has one such part. `first` is the label that was read already.
pub(crate) fn read_parts(
    first: Label,
    backup: impl Read,
    visit: impl FnMut(&Label, &mut dyn Read) -> Result<(), Failure>,
) -> Result<(), Failure> {
    read_some_parts(first, backup, |_| true, visit)
}

/// Like [`read_parts`], but visits only the shards that are needed. The other shards are only verified, and may be missing.
pub(crate) fn read_some_parts(
    first: Label,
    mut backup: impl Read,
    is_needed: impl Fn(u32) -> bool,
    mut visit: impl FnMut(&Label, &mut dyn Read) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let shards = first.shards;
    let mut label = first.clone();
    let mut missing = BTreeSet::from_iter(0..shards.max(1));
    loop {
        if !label.is_of_same_cluster(&first) {
            return Err(Failure::Backup(format!(
                "its shard {} is of another cluster than its first",
                label.shard
            )));
        }
        if !missing.remove(&label.shard) {
            return Err(Failure::Backup(format!("it has shard {} twice", label.shard)));
        }
        let file = &mut VerifyingReader::new(&mut backup, label.file_bytes);
        if is_needed(label.shard) {
            visit(&label, file)?;
        } else {
            skip(file)?;
        }
        // One more byte shows whether another part follows.
        let mut next = Vec::new();
        backup.by_ref().take(1).read_to_end(&mut next).map_err(|error| unreadable(&error))?;
        let mut lacking = missing.iter().filter(|shard| next.is_empty() && is_needed(**shard));
        match lacking.next() {
            Some(shard) => {
                let count = lacking.count() + 1;
                let needed = (0..shards).filter(|shard| is_needed(*shard)).count();
                let mut cause = format!("it lacks {count} of {needed} shards, such as shard {shard}");
                if let Some((place, members)) = part_without(&missing, shards).filter(|_| label.replicas > 0)
                {
                    cause += &format!(", and has the shards of part {}/{members}", place + 1);
                }
                return Err(Failure::Backup(cause));
            }
            None if next.is_empty() => return Ok(()),
            None if missing.is_empty() => return Err(Failure::Backup("other bytes follow it".to_owned())),
            None => label = read_label(&mut next.chain(&mut backup))?,
        }
    }
}

/// If the shards that were found are exactly one member's part, returns that member's place and the number of members. A single
/// shard fits many parts, and so gives `None`.
fn part_without(missing: &BTreeSet<u32>, shards: u32) -> Option<(u32, u32)> {
    let found = Vec::from_iter((0..shards).filter(|shard| !missing.contains(shard)));
    let [place, second, ..] = found[..] else { return None };
    let members = second - place;
    (0..shards).filter(|shard| shard % members == place).eq(found).then_some((place, members))
}

fn skip(file: &mut dyn Read) -> Result<(), Failure> {
    io::copy(file, &mut io::sink()).map(drop).map_err(|error| unreadable(&error))
}

/// Stores the snapshot files of a backup's parts. After a split the children of a shard follow each other, and share one file.
pub(crate) struct PartStore<D> {
    /// The Raft index and the directory of the last part, if that has its parent's snapshot.
    last_child: Option<(u64, D)>,
}

impl<D: Dir> PartStore<D> {
    pub(crate) const fn new() -> Self {
        Self { last_child: None }
    }

    pub(crate) fn store(&mut self, dir: &D, label: &Label, file: impl Read) -> Result<(), Failure> {
        let stored = match self.last_child.take() {
            Some((index, sibling)) if index == label.index => {
                snapshot_file::copy_or_link(dir, index, file, &sibling)
            }
            _ => snapshot_file::copy(dir, label.index, file),
        };
        self.last_child = label.has_foreign_keys.then(|| (label.index, dir.clone()));
        stored.map_err(|error| match error {
            CopyError::Read(error) => unreadable(&error),
            CopyError::Write(error) => error.into(),
        })
    }
}

pub(crate) fn read_label(backup: &mut impl Read) -> Result<Label, Failure> {
    let mut bytes = vec![0; HEADER_BYTES + 4];
    backup.read_exact(&mut bytes).map_err(|error| unreadable(&error))?;
    match read_header("the backup", MAGIC, FORMAT, &bytes) {
        Err(Failure::Damaged(_)) => return Err(Failure::Backup("it does not begin like one".to_owned())),
        result => result?,
    };
    let length = bytes.last_chunk().map_or(0, |length| u32::from_le_bytes(*length)).min(LABEL_BYTES_MAX);
    let place = bytes.len()..bytes.len() + length as usize;
    bytes.resize(place.end + 4, 0);
    backup.read_exact(&mut bytes[place.start..]).map_err(|error| unreadable(&error))?;
    let is_whole = bytes.ends_with(&crc32fast::hash(&bytes[..place.end]).to_le_bytes());
    let label = if is_whole { Label::decode(&bytes[place]).ok() } else { None };
    let label = label.ok_or_else(|| Failure::Backup("its checksum is wrong".to_owned()))?;
    match label.protocol.checked_sub(if label.shards > 0 { SHARDS_OFFSET } else { 0 }) {
        Some(protocol @ ..=PROTOCOL) if label.shards <= SHARDS_MAX.into() => Ok(Label { protocol, ..label }),
        _ => Err(Failure::Format("the backup".to_owned())),
    }
}

pub(super) fn unreadable(error: &io::Error) -> Failure {
    let is_cut = error.kind() == io::ErrorKind::UnexpectedEof;
    Failure::Backup(if is_cut { "it is truncated".to_owned() } else { error.to_string() })
}
