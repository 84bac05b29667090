//! Rewrites a file of raftring 0.10.0 or earlier, whose entries and snapshot are in postcard.
//!
//! postcard would be misread after a later change of the application's types. So the file is rewritten as soon as these
//! types are known, which is when the machine is opened or the log is first used.

use std::sync::atomic::Ordering;

use redb::{ReadableTable, TableDefinition, TableHandle, WriteTransaction};
use serde::{Serialize, de::DeserializeOwned};

use super::{DiskError, ENTRIES, SNAPSHOT, Store, encode_readable, failed, put};
use crate::encoding::Format;

/// The entries in postcard, by their index.
pub(super) const POSTCARD_LOG: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("log");

/// An empty table with that name and other types. Earlier releases fail to open it, and so do not take the log for empty.
const BARRIER: TableDefinition<'_, (), ()> = TableDefinition::new("log");

/// Whether the entries are still in postcard.
pub(super) fn is_due(change: &WriteTransaction) -> Result<bool, redb::Error> {
    let tables = Vec::from_iter(change.list_tables()?);
    let has = |name| tables.iter().any(|table| table.name() == name);
    Ok(has(POSTCARD_LOG.name()) && !has(ENTRIES.name()))
}

/// Creates the tables of a log in CBOR, unless they exist.
pub(super) fn create_log(change: &WriteTransaction) -> Result<(), redb::Error> {
    change.open_table(ENTRIES)?;
    change.open_table(BARRIER)?;
    Ok(())
}

impl Store {
    /// Rewrites the entries if that is due, and replaces the snapshot if one is given. Both happen in one transaction, so
    /// after an error or a crash the earlier release still opens the file.
    pub(super) fn migrate<E: Serialize + DeserializeOwned>(
        &self,
        snapshot: Option<&[u8]>,
    ) -> Result<(), DiskError> {
        if snapshot.is_none() && self.is_migrated.load(Ordering::Acquire) {
            return Ok(());
        }
        let change = self.database.begin_write().map_err(failed)?;
        // A clone of the store may have been faster.
        if is_due(&change).map_err(failed)? {
            copy_entries::<E>(&change)?;
            change.delete_table(POSTCARD_LOG).map_err(failed)?;
            create_log(&change).map_err(failed)?;
        }
        if let Some(snapshot) = snapshot {
            put(&change, SNAPSHOT, snapshot).map_err(failed)?;
        }
        change.commit().map_err(failed)?;
        self.is_migrated.store(true, Ordering::Release);
        Ok(())
    }
}

fn copy_entries<E: Serialize + DeserializeOwned>(change: &WriteTransaction) -> Result<(), DiskError> {
    let from = change.open_table(POSTCARD_LOG).map_err(failed)?;
    let mut to = change.open_table(ENTRIES).map_err(failed)?;
    for row in from.iter().map_err(failed)? {
        let (index, postcard) = row.map_err(failed)?;
        let mut cbor = Vec::new();
        encode_readable(&mut cbor, Format::Postcard.decode::<E>(postcard.value())?)?;
        to.insert(index.value(), &*cbor).map_err(failed)?;
    }
    Ok(())
}
