//! Backups, and new clusters from them.
//!
//! ```text
//!   header | length of the label (4) | label | CRC-32 of everything before (4) | a snapshot file, with its own checksum
//! ```

use std::fmt;
use std::io::{self, Cursor, Read};
use std::path::Path;

use prost::Message as _;

use crate::applier::Position;
use crate::config::LOG_BYTES;
use crate::gap::{self, PROTOCOL_OF_GAPS};
use crate::membership::Membership;
use crate::protocol::PROTOCOL;
use crate::store::manifest::Manifest;
use crate::store::record::{Checkpoint, HardState, Identity, Snapshot};
use crate::store::scan::Scanned;
use crate::store::snapshot_file::{self, Checksum, CopyError};
use crate::store::writer::Writer;
use crate::store::{Dir, File as _, HEADER_BYTES, header, read_header};
use crate::system::{Directory, Origin};
use crate::{Config, Failure, start};

/// An empty file. While it exists, no member starts in the directory for the first time: it could bootstrap an empty cluster.
const UNFINISHED: &str = "restoring";

const MAGIC: &[u8; 8] = b"RAFTRBAK";
const FORMAT: u32 = 1;

/// A label has less than 128 bytes.
const LABEL_BYTES_MAX: u32 = 4 << 10;

#[derive(prost::Message)]
struct Label {
    /// The name of the cluster.
    #[prost(string, tag = "1")]
    name: String,
    /// The last entry in the snapshot.
    #[prost(uint64, tag = "2")]
    index: u64,
    #[prost(uint64, tag = "3")]
    term: u64,
    #[prost(uint32, tag = "4")]
    protocol: u32,
    #[prost(uint64, tag = "5")]
    file_bytes: u64,
}

impl Label {
    fn of_cluster(self, name: &str) -> Result<Self, Failure> {
        if self.name == name {
            return Ok(self);
        }
        Err(Failure::OtherCluster { own: name.to_owned(), other: self.name, place: "the backup".to_owned() })
    }
}

/// The bytes of a backup, from [`Member::backup`](crate::Member::backup). Copy them anywhere, at any pace: the member does not
/// wait for the reader, and may even stop.
///
/// They are read from a snapshot file, whose disk space is in use until this is dropped. Reading blocks. It fails if that file is damaged,
/// or if the member's disk fills up meanwhile, so that the member needs the space.
pub struct Backup {
    label: Cursor<Vec<u8>>,
    file: Checked<Box<dyn Read + Send>>,
    index: u64,
    size: u64,
}

impl Backup {
    pub(crate) fn new(name: &str, checkpoint: &Checkpoint, file: Box<dyn Read + Send>) -> Self {
        let Snapshot { index, term, ref membership } = checkpoint.snapshot;
        let file_bytes = checkpoint.file_bytes.expect("a backup has a snapshot");
        let label = Label { name: name.to_owned(), index, term, protocol: membership.protocol(), file_bytes };
        let label = label.encode_to_vec();
        let mut start = [&header(MAGIC, FORMAT)[..], &(label.len() as u32).to_le_bytes(), &label].concat();
        start.extend(crc32fast::hash(&start).to_le_bytes());
        Self {
            index: index + checkpoint.head.shift,
            size: start.len() as u64 + file_bytes,
            label: Cursor::new(start),
            file: Checked::new(file, file_bytes),
        }
    }

    /// The backup has all writes up to this [index](crate::Entry::index), and no later one.
    pub const fn index(&self) -> u64 {
        self.index
    }

    /// The number of its bytes.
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

/// Reads a snapshot file of a known size, and withholds its last bytes unless it is whole.
struct Checked<R> {
    from: R,
    remaining: u64,
    checksum: Checksum,
}

impl<R> Checked<R> {
    fn new(from: R, size: u64) -> Self {
        Self { from, remaining: size, checksum: Checksum::default() }
    }
}

impl<R: Read> Read for Checked<R> {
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

/// Reads a whole [`Backup`] as [`restore`] does, and stores nothing. Call it before you delete the data that the backup replaces.
///
/// # Errors
/// [`Failure::OtherCluster`] unless it is a backup of the cluster `name`, and [`Failure::Backup`] unless it is whole.
pub fn verify_backup(name: &str, mut backup: impl Read) -> Result<(), Failure> {
    let label = read_label(&mut backup)?.of_cluster(name)?;
    io::copy(&mut Checked::new(&mut backup, label.file_bytes), &mut io::sink())
        .map_err(|error| unreadable(&error))?;
    check_end(backup)
}

/// Prepares the data directory of one initial member of a new cluster from a [`Backup`], and returns the backup's index.
///
/// `config` is that member's, with the name of the cluster that was backed up. Then start all initial members as usual, the
/// others with empty directories: they receive the state from this one. The URLs and the number of members may be new. Stop
/// the old cluster first if it has any of the same URLs.
///
/// Times and clients go on from the backup. Indexes and terms [jump](crate::INDEX_GAP_MIN) beyond all that an earlier cluster has given
/// out, if this machine's clock is right. The cluster gets a new id, so members of the old one are refused.
///
/// # Errors
/// [`Failure::NotEmpty`] if the directory has a member, [`Failure::OtherCluster`] for the backup of another cluster, and
/// [`Failure::Backup`] unless `backup` is a whole backup. The call can be repeated. Until it has succeeded, a start in this directory
/// fails with [`Failure::Unrestored`].
pub fn restore(dir: impl AsRef<Path>, config: &Config, backup: impl Read) -> Result<u64, Failure> {
    let (path, config) = (dir.as_ref(), config.clone().checked_without_tls());
    if config.is_err() && path.is_dir() {
        // Once the setting is corrected, a start would succeed.
        let _ = Directory::lock(path).and_then(|dir| mark(&dir, LOG_BYTES));
    }
    let config = config?;
    restore_in(&Directory::lock(path)?, &config, Origin::now(), backup)
}

/// True if a restore has begun in the directory with this log, and has not succeeded.
pub(crate) fn is_unfinished(dir: &impl Dir, log: Option<&Scanned>) -> io::Result<bool> {
    Ok(log.is_none_or(|log| log.contents.manifest.hard_state.start == 0) && dir.has(UNFINISHED)?)
}

/// Notes that a restore begins, unless the directory has a member.
fn mark(dir: &impl Dir, log_bytes: u64) -> Result<(), Failure> {
    let log = start::find_log(dir, log_bytes)?;
    if !is_unfinished(dir, log.as_ref())? {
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
    let identity = Identity {
        name: config.name.clone(),
        url: config.url.clone(),
        cluster: origin.cluster,
        id: origin.id,
    };
    let checkpoint = store_snapshot(dir, config, &identity, backup).inspect_err(|_| {
        // It may have filled the disk.
        let _ = snapshot_file::keep_only(dir, 0);
    })?;
    let last = Position::of(&checkpoint, 0);
    let gap = gap::entry(last, last.term, checkpoint.head.time, origin.time)?;
    let hard_state = HardState { term: gap.term, commit: gap.index, ..HardState::default() };
    let manifest = Manifest::new(identity, checkpoint, hard_state);
    Writer::create(dir, manifest, [Ok(vec![gap])], config.log_bytes)?.remove_old_files()?;
    dir.remove(UNFINISHED)?;
    dir.sync()?;
    Ok(last.write_index())
}

fn store_snapshot(
    dir: &impl Dir,
    config: &Config,
    identity: &Identity,
    mut backup: impl Read,
) -> Result<Checkpoint, Failure> {
    let Label { index, term, protocol, file_bytes, .. } =
        read_label(&mut backup)?.of_cluster(&config.name)?;
    // As at a bootstrap, no snapshot is ever without a log.
    snapshot_file::keep_only(dir, 0)?;
    start::create_log(dir, config, identity.clone(), Checkpoint::default())?;
    snapshot_file::copy(dir, index, Checked::new(&mut backup, file_bytes)).map_err(|error| match error {
        CopyError::Read(error) => unreadable(&error),
        CopyError::Write(error) => error.into(),
    })?;
    check_end(backup)?;
    let mut membership = Membership::bootstrap(identity.id, &config.url, &config.members);
    membership.needs = protocol.max(PROTOCOL_OF_GAPS);
    snapshot_file::checkpoint(dir, Snapshot { index, term, membership })
}

fn check_end(backup: impl Read) -> Result<(), Failure> {
    match io::copy(&mut backup.take(1), &mut io::sink()).map_err(|error| unreadable(&error))? {
        0 => Ok(()),
        _ => Err(Failure::Backup("other bytes follow it".to_owned())),
    }
}

fn read_label(backup: &mut impl Read) -> Result<Label, Failure> {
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
    let mut checksum = Checksum::default();
    checksum.add(&bytes);
    match Label::decode(&bytes[place]).ok().filter(|_| checksum.is_whole()) {
        None => Err(Failure::Backup("its checksum is wrong".to_owned())),
        Some(label) if label.protocol > PROTOCOL => Err(Failure::Format("the backup".to_owned())),
        Some(label) => Ok(label),
    }
}

fn unreadable(error: &io::Error) -> Failure {
    let is_cut = error.kind() == io::ErrorKind::UnexpectedEof;
    Failure::Backup(if is_cut { "it is truncated".to_owned() } else { error.to_string() })
}
