//! Opens the database of release 0.5.0, which is one keyspace of fjall. A new server needs nothing of this file.
//!
//! ```text
//!   key in fjall                     value
//!   replica key                      the index of the replica's last write
//!   replica key, name of a row       the row
//! ```

use std::fs::{self, File};
use std::io::{self, ErrorKind, Write as _};
use std::path::Path;

use fjall::{Keyspace, KeyspaceCreateOptions};
use raftring_member::ReplicaKey;

use crate::rows::Rows;

/// The file in which fjall names its format. Once it has this content, the trees count, and release 0.5.0 refuses to start.
const VERSION_FILE: &str = "version";
const VERSION: &[u8] = b"raftring-redis trees 1\n";

/// The beginning of that file in a database of fjall.
const FJALL_VERSION: &[u8] = b"FJL";

/// Creates the directory `trees` in `dir`, and moves any rows of fjall there. After a crash it begins again.
pub(crate) fn prepare(
    dir: &Path,
    trees: &Path,
    open: impl Fn(ReplicaKey) -> io::Result<Rows>,
) -> io::Result<()> {
    match fs::read(dir.join(VERSION_FILE)) {
        Ok(version) if version == VERSION => {}
        Ok(version) if version.starts_with(FJALL_VERSION) => {
            eprintln!("raftring-redis: converting the database of 0.5.0, which needs room for a copy");
            if trees.exists() {
                fs::remove_dir_all(trees)?;
            }
            fs::create_dir(trees)?;
            copy_rows(dir, open)?;
            write_version(dir)?;
        }
        Ok(_) => return Err(io::Error::other("a later release has written it")),
        // Without its version, a database of fjall must not be taken for garbage.
        Err(error) if error.kind() == ErrorKind::NotFound && !dir.join("keyspaces").exists() => {
            fs::create_dir_all(trees)?;
            write_version(dir)?;
        }
        Err(error) => return Err(io::Error::new(error.kind(), format!("{VERSION_FILE}: {error}"))),
    }
    remove_files_of_fjall(dir)
}

fn copy_rows(dir: &Path, open: impl Fn(ReplicaKey) -> io::Result<Rows>) -> io::Result<()> {
    let database = fjall::Database::builder(dir).open().map_err(io::Error::other)?;
    let keyspace = database.keyspace("rows", KeyspaceCreateOptions::default).map_err(io::Error::other)?;
    let mut from = Some(0_u64);
    while let Some(first) = from.and_then(|from| keyspace.range(from.to_be_bytes()..).next()) {
        let prefix = first_bytes(&first.key().map_err(io::Error::other)?)?;
        copy_replica(&keyspace, prefix, open(ReplicaKey(prefix))?)?;
        from = u64::from_be_bytes(prefix).checked_add(1);
    }
    Ok(())
}

fn copy_replica(keyspace: &Keyspace, prefix: [u8; 8], mut rows: Rows) -> io::Result<()> {
    let index = keyspace.get(prefix).map_err(io::Error::other)?;
    let applied = index.map_or(Ok([0; 8]), |index| first_bytes(&index))?;
    let old_rows = keyspace.prefix(prefix).map(|row| {
        let (key, row) = row.into_inner().map_err(io::Error::other)?;
        Ok((key[prefix.len()..].to_vec(), row.to_vec()))
    });
    let is_index = |row: &io::Result<(Vec<u8>, _)>| row.as_ref().is_ok_and(|(name, _)| name.is_empty());
    rows.replace(u64::from_be_bytes(applied), old_rows.skip_while(is_index))?;
    rows.sync();
    Ok(())
}

fn first_bytes(bytes: &[u8]) -> io::Result<[u8; 8]> {
    bytes.first_chunk().copied().ok_or_else(|| io::Error::other("a key or an index is too short"))
}

fn write_version(dir: &Path) -> io::Result<()> {
    let part = dir.join("version.part");
    let mut file = File::create(&part)?;
    file.write_all(VERSION)?;
    file.sync_all()?;
    // The first sync makes the directory of the trees durable, before the version refers to it.
    File::open(dir)?.sync_all()?;
    fs::rename(part, dir.join(VERSION_FILE))?;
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
