//! The layout of the database, and its queries. Rows are JSON.

use std::io::{BufRead, Write};

use redb::{
    AccessGuard, MultimapTable, MultimapTableDefinition, ReadTransaction, ReadableTable,
    ReadableTableMetadata, Table, TableDefinition, WriteTransaction,
};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::Result;

const META: TableDefinition<'_, (), &str> = TableDefinition::new("meta");
const KEYS: TableDefinition<'_, &str, &str> = TableDefinition::new("keys");
const LEASES: TableDefinition<'_, u64, &str> = TableDefinition::new("leases");
const LEASE_KEYS: MultimapTableDefinition<'_, u64, &str> = MultimapTableDefinition::new("lease_keys");

/// The last changes, by revision. They are replicated, because writes in a snapshot never pass `apply`: a watch
/// that reads this table misses none of them, and can continue at any member.
const HISTORY: TableDefinition<'_, u64, &str> = TableDefinition::new("history");
pub(crate) const HISTORY_MAX: u64 = 10_000;

/// A page ends with the row that reaches this size. Reads run on the state machine's thread, so they must be short.
const PAGE_BYTES_MAX: usize = 256 << 10;

#[derive(Default, Deserialize, Serialize)]
pub(crate) struct Meta {
    /// The index of the last write.
    pub(crate) applied: u64,
    /// Counts the changes of keys, and jumps after a restore or a recovery.
    pub(crate) revision: u64,
    /// The term of the last write, and the time of that term's first write.
    pub(crate) term: u64,
    pub(crate) elected_ms: u64,
    /// The size of this member's history. It is counted again at each start and after each snapshot.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub(crate) history_bytes: u64,
}

/// So the initial state has the same snapshot in all releases.
const fn is_zero(number: &u64) -> bool {
    *number == 0
}

/// A key after a change. A deletion has no value.
#[derive(Debug, Deserialize, Serialize)]
pub(crate) struct Record {
    pub(crate) key: String,
    pub(crate) value: Option<String>,
    pub(crate) revision: u64,
    pub(crate) lease: Option<u64>,
}

#[derive(Deserialize, Serialize)]
pub(crate) struct Lease {
    pub(crate) id: u64,
    pub(crate) ttl_ms: u64,
    pub(crate) renewed_ms: u64,
}

#[derive(Debug, Serialize)]
pub(crate) struct Page {
    pub(crate) records: Vec<Record>,
    /// A watch continues after this revision.
    pub(crate) revision: u64,
    pub(crate) more: bool,
}

/// A line of a snapshot.
#[derive(Deserialize, Serialize)]
#[serde(rename_all = "snake_case")]
enum Row {
    Meta(Meta),
    Key(Record),
    Lease(Lease),
    Change(Record),
}

fn decode<T: DeserializeOwned>(row: AccessGuard<'_, &str>) -> Result<T> {
    Ok(serde_json::from_str(row.value())?)
}

/// The tables of a write transaction.
pub(crate) struct Tables<'a> {
    pub(crate) meta: Meta,
    pub(crate) leases: Table<'a, u64, &'static str>,
    pub(crate) lease_keys: MultimapTable<'a, u64, &'static str>,
    keys: Table<'a, &'static str, &'static str>,
    history: Table<'a, u64, &'static str>,
}

impl Tables<'_> {
    /// Commits the changes together with `meta`, or none of them.
    pub(crate) fn update<T>(
        transaction: WriteTransaction,
        change: impl FnOnce(&mut Tables<'_>) -> Result<T>,
    ) -> Result<T> {
        let mut meta = transaction.open_table(META)?;
        let mut tables = Tables {
            meta: meta.get(())?.map(decode).transpose()?.unwrap_or_default(),
            leases: transaction.open_table(LEASES)?,
            lease_keys: transaction.open_multimap_table(LEASE_KEYS)?,
            keys: transaction.open_table(KEYS)?,
            history: transaction.open_table(HISTORY)?,
        };
        let result = change(&mut tables)?;
        meta.insert((), &*serde_json::to_string(&tables.meta)?)?;
        drop((meta, tables));
        transaction.commit()?;
        Ok(result)
    }

    /// Replaces everything by what [`View::save`] has written.
    pub(crate) fn restore(transaction: WriteTransaction, from: &mut dyn BufRead) -> Result<()> {
        transaction.delete_table(KEYS)?;
        transaction.delete_table(LEASES)?;
        transaction.delete_multimap_table(LEASE_KEYS)?;
        transaction.delete_table(HISTORY)?;
        Self::update(transaction, |tables| {
            for line in from.lines() {
                match serde_json::from_str(&line?)? {
                    Row::Meta(meta) => tables.meta = meta,
                    Row::Key(record) => tables.set_key(&record)?,
                    Row::Lease(lease) => tables.insert_lease(&lease)?,
                    Row::Change(record) => tables.add_to_history(&record)?,
                }
            }
            tables.count_history()
        })
    }

    pub(crate) fn key(&self, key: &str) -> Result<Option<Record>> {
        self.keys.get(key)?.map(decode).transpose()
    }

    pub(crate) fn set_key(&mut self, record: &Record) -> Result<()> {
        match record.value {
            Some(_) => self.keys.insert(&*record.key, &*serde_json::to_string(record)?)?,
            None => self.keys.remove(&*record.key)?,
        };
        if let Some(lease) = record.lease {
            self.lease_keys.insert(lease, &*record.key)?;
        }
        Ok(())
    }

    pub(crate) fn add_to_history(&mut self, record: &Record) -> Result<()> {
        let row = serde_json::to_string(record)?;
        self.history.insert(record.revision, &*row)?;
        self.meta.history_bytes += row.len() as u64;
        Ok(())
    }

    pub(crate) fn count_history(&mut self) -> Result<()> {
        let sizes = self.history.iter()?.map(|row| Ok(row?.1.value().len() as u64));
        self.meta.history_bytes = sizes.sum::<Result<_>>()?;
        Ok(())
    }

    /// Drops the oldest changes. No command reads the history, so members need not agree on `bytes_max`.
    pub(crate) fn trim_history(&mut self, bytes_max: u64) -> Result<()> {
        while self.history.len()? > HISTORY_MAX || self.meta.history_bytes > bytes_max {
            let (_, row) = self.history.pop_first()?.ok_or("the size of the history is wrong")?;
            self.meta.history_bytes -= row.value().len() as u64;
        }
        Ok(())
    }

    pub(crate) fn lease(&self, id: u64) -> Result<Option<Lease>> {
        self.leases.get(id)?.map(decode).transpose()
    }

    /// The matching leases with the lowest ids, up to `count`.
    pub(crate) fn first_leases(&self, count: usize, matches: impl Fn(&Lease) -> bool) -> Result<Vec<Lease>> {
        let leases = self.leases.iter()?.map(|row| decode(row?.1));
        leases.filter(|lease| lease.as_ref().map_or(true, &matches)).take(count).collect()
    }

    pub(crate) fn insert_lease(&mut self, lease: &Lease) -> Result<()> {
        self.leases.insert(lease.id, &*serde_json::to_string(lease)?)?;
        Ok(())
    }
}

/// The tables at one moment. Later writes do not change them.
pub(crate) struct View(pub(crate) ReadTransaction);

impl View {
    pub(crate) fn meta(&self) -> Result<Meta> {
        Ok(self.0.open_table(META)?.get(())?.map(decode).transpose()?.unwrap_or_default())
    }

    pub(crate) fn key(&self, key: &str) -> Result<Option<Record>> {
        self.0.open_table(KEYS)?.get(key)?.map(decode).transpose()
    }

    pub(crate) fn has_leases(&self) -> Result<bool> {
        Ok(!self.0.open_table(LEASES)?.is_empty()?)
    }

    /// The keys with this prefix that sort after `after`.
    pub(crate) fn list(&self, prefix: &str, after: &str) -> Result<Page> {
        let mut page = Page { records: Vec::new(), revision: self.meta()?.revision, more: false };
        let (first, mut bytes) = (format!("{after}\0"), 0);
        for row in self.0.open_table(KEYS)?.range(prefix.max(&first)..)? {
            let (key, row) = row?;
            page.more = key.value().starts_with(prefix);
            if !page.more || bytes >= PAGE_BYTES_MAX {
                return Ok(page);
            }
            bytes += row.value().len();
            page.records.push(decode(row)?);
        }
        Ok(Page { more: false, ..page })
    }

    /// The changes of keys with this prefix after a revision, or `None` if the history does not have that revision.
    pub(crate) fn changes(&self, prefix: &str, after: u64) -> Result<Option<Page>> {
        let (last, history) = (self.meta()?.revision, self.0.open_table(HISTORY)?);
        // The revisions within a jump are those that a former cluster has given out.
        if after > last || after < last && history.range(after..=after + 1)?.next().is_none() {
            return Ok(None);
        }
        let (mut records, mut bytes) = (Vec::new(), 0);
        for row in history.range(after + 1..)? {
            let row = row?.1;
            bytes += row.value().len();
            let record: Record = decode(row)?;
            let revision = record.revision;
            records.extend(record.key.starts_with(prefix).then_some(record));
            if bytes >= PAGE_BYTES_MAX {
                return Ok(Some(Page { records, revision, more: revision < last }));
            }
        }
        Ok(Some(Page { records, revision: last, more: false }))
    }

    pub(crate) fn save(&self, to: &mut dyn Write) -> Result<()> {
        let mut write = |row: Row| -> Result<()> { Ok(writeln!(to, "{}", serde_json::to_string(&row)?)?) };
        write(Row::Meta(self.meta()?))?;
        self.0.open_table(KEYS)?.iter()?.try_for_each(|row| write(Row::Key(decode(row?.1)?)))?;
        self.0.open_table(LEASES)?.iter()?.try_for_each(|row| write(Row::Lease(decode(row?.1)?)))?;
        self.0.open_table(HISTORY)?.iter()?.try_for_each(|row| write(Row::Change(decode(row?.1)?)))
    }
}
