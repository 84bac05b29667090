//! Opens the database of release 0.5.0, which is one keyspace of fjall. A new server needs nothing of this file.
//!
//! ```text
//!   key in fjall                     value
//!   replica key                      the index of the replica's last write
//!   replica key, name of a row       the row
//! ```

use std::fs::{self, File};
use std::io::{self, ErrorKind, Write as _};
use std::iter;
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use fjall::{Keyspace, KeyspaceCreateOptions};
use raftring_member::ReplicaKey;

use crate::rows::{Rows, stored_bytes};
use crate::{free_bytes, lock};

/// The file in which fjall names its format. Once it has this content, the trees count, and release 0.5.0 refuses to start.
const VERSION_FILE: &str = "version";
const NEW_VERSION_FILE: &str = "version.part";
const VERSION: &[u8] = b"raftring-redis trees 1\n";

/// The beginning of that file in a database of fjall.
const FJALL_VERSION: &[u8] = b"FJL";

const MIB: u64 = 1 << 20;

/// The space that the small files of a tree take, at most.
const TREE_BYTES: u64 = 64 << 10;

/// The directory of the trees, while a conversion fills it. An error of a tree exits the process from any thread.
static PARTIAL_TREES: Mutex<Option<PathBuf>> = Mutex::new(None);

/// Creates the directory `trees` in `dir`, and moves any rows of fjall there. After a crash it goes on with the unfinished trees.
pub(crate) fn prepare(
    dir: &Path,
    trees: &Path,
    open: impl Fn(ReplicaKey) -> io::Result<Rows>,
) -> io::Result<()> {
    match fs::read(dir.join(VERSION_FILE)) {
        Ok(version) if version == VERSION => {}
        Ok(version) if version.starts_with(FJALL_VERSION) => {
            eprintln!("raftring-redis: converting the database of 0.5.0, which needs room for a copy");
            let copied = copy_rows(dir, trees, open).and_then(|()| prepare_version(dir));
            copied.inspect_err(|_| remove_partial_trees())?;
            *lock(&PARTIAL_TREES) = None;
            switch_version(dir)?;
        }
        Ok(_) => return Err(io::Error::other("a later release has written it")),
        // Without its version, a database of fjall must not be taken for garbage.
        Err(error) if error.kind() == ErrorKind::NotFound && !dir.join("keyspaces").exists() => {
            fs::create_dir_all(trees)?;
            prepare_version(dir)?;
            switch_version(dir)?;
        }
        Err(error) => return Err(io::Error::new(error.kind(), format!("{VERSION_FILE}: {error}"))),
    }
    remove_files_of_fjall(dir)
}

/// Removes the trees of a conversion that has failed, so that release 0.5.0 has the room to start again.
pub(crate) fn remove_partial_trees() {
    if let Some(trees) = lock(&PARTIAL_TREES).take() {
        let _ = fs::remove_dir_all(trees);
    }
}

/// The rows of one replica in fjall, and the tree that takes them.
struct Replica {
    prefix: [u8; 8],
    applied: u64,
    tree: Rows,
}

fn copy_rows(dir: &Path, trees: &Path, open: impl Fn(ReplicaKey) -> io::Result<Rows>) -> io::Result<()> {
    let database = fjall::Database::builder(dir).open().map_err(io::Error::other)?;
    let keyspace = database.keyspace("rows", KeyspaceCreateOptions::default).map_err(io::Error::other)?;
    // From here on fjall's lock keeps any other process away from the trees.
    *lock(&PARTIAL_TREES) = Some(trees.to_owned());
    fs::create_dir_all(trees)?;
    let replicas = unconverted_replicas(&keyspace, open)?;
    check_room(dir, &keyspace, &replicas)?;
    for Replica { prefix, applied, mut tree } in replicas {
        tree.replace(applied, rows_of(&keyspace, prefix))?;
        tree.sync();
    }
    Ok(())
}

/// Returns the replicas whose trees an earlier start has not finished, and empties those trees.
fn unconverted_replicas(
    keyspace: &Keyspace,
    open: impl Fn(ReplicaKey) -> io::Result<Rows>,
) -> io::Result<Vec<Replica>> {
    let mut replicas = Vec::new();
    let mut from = Some(0_u64);
    while let Some(first) = from.and_then(|from| keyspace.range(from.to_be_bytes()..).next()) {
        let prefix = first_bytes(&first.key().map_err(io::Error::other)?)?;
        let index = keyspace.get(prefix).map_err(io::Error::other)?;
        let applied = u64::from_be_bytes(index.map_or(Ok([0; 8]), |index| first_bytes(&index))?);
        let mut tree = open(ReplicaKey(prefix))?;
        if applied == 0 || tree.applied() != applied {
            tree.replace(0, iter::empty())?;
            replicas.push(Replica { prefix, applied, tree });
        }
        from = u64::from_be_bytes(prefix).checked_add(1);
    }
    Ok(replicas)
}

fn rows_of(keyspace: &Keyspace, prefix: [u8; 8]) -> impl Iterator<Item = io::Result<(Vec<u8>, Vec<u8>)>> {
    let rows = keyspace.prefix(prefix).map(move |row| {
        let (key, row) = row.into_inner().map_err(io::Error::other)?;
        Ok((key[prefix.len()..].to_vec(), row.to_vec()))
    });
    let is_index = |row: &io::Result<(Vec<u8>, _)>| row.as_ref().is_ok_and(|(name, _)| name.is_empty());
    rows.skip_while(is_index)
}

fn check_room(dir: &Path, keyspace: &Keyspace, replicas: &[Replica]) -> io::Result<()> {
    let mut needed = 0;
    let mut largest = 0;
    for replica in replicas {
        let sizes =
            rows_of(keyspace, replica.prefix).map(|row| row.map(|(name, row)| stored_bytes(&name, &row)));
        let bytes: u64 = sizes.sum::<io::Result<_>>()?;
        needed += bytes + TREE_BYTES;
        largest = bytes.max(largest);
    }
    // A new tree may be compacted at once.
    needed += largest;
    let free = free_bytes(dir)?;
    if free >= needed {
        return Ok(());
    }
    let text = format!(
        "converting the database of 0.5.0 needs {} MiB, and the disk has {} MiB free: make room, or go on with 0.5.0",
        needed.div_ceil(MIB),
        free / MIB
    );
    Err(io::Error::new(ErrorKind::StorageFull, text))
}

fn first_bytes(bytes: &[u8]) -> io::Result<[u8; 8]> {
    bytes.first_chunk().copied().ok_or_else(|| io::Error::other("a key or an index is too short"))
}

fn prepare_version(dir: &Path) -> io::Result<()> {
    let mut file = File::create(dir.join(NEW_VERSION_FILE))?;
    file.write_all(VERSION)?;
    file.sync_all()?;
    // This makes the directory of the trees durable, before the version refers to it.
    File::open(dir)?.sync_all()
}

fn switch_version(dir: &Path) -> io::Result<()> {
    fs::rename(dir.join(NEW_VERSION_FILE), dir.join(VERSION_FILE))?;
    File::open(dir)?.sync_all()
}

fn remove_files_of_fjall(dir: &Path) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        if path.ends_with("keyspaces") {
            fs::remove_dir_all(path)?;
        } else if path.ends_with("lock") || path.extension().is_some_and(|extension| extension == "jnl") {
            fs::remove_file(path)?;
        }
    }
    Ok(())
}
