//! The state machine of one shard.
//!
//! The name of a row is a hash of the key, which orders a scan, and then the key. Its value is a [`Record`].

use std::io::{self, BufRead};
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use raftring_member::{Entry, FrozenView, Sharded, StateMachine};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::{Xxh3, xxh3_64};

use crate::messages::{NOT_AN_INTEGER, Page, Query, Reply, Write, decode, encode, integer};
use crate::rows::Rows;

pub(crate) struct Store {
    rows: Rows,
    applied: u64,
}

#[derive(Deserialize, Serialize)]
struct Record {
    value: Bytes,
    expiry: Option<SystemTime>,
}

impl Record {
    fn if_alive(row: &[u8], now: SystemTime) -> Option<Self> {
        Some(decode::<Self>(row)).filter(|record| record.expiry.is_none_or(|expiry| now < expiry))
    }
}

/// What a write does to the row of its key.
enum Change {
    Keep,
    Put(Record),
    Delete,
}

fn row_name(key: &[u8]) -> Vec<u8> {
    [&(xxh3_64(key) as u32).to_be_bytes(), key].concat()
}

fn hash_and_key(name: &[u8]) -> (u32, &[u8]) {
    let (hash, key) = name.split_first_chunk().expect("a name begins with a hash");
    (u32::from_be_bytes(*hash), key)
}

impl Store {
    pub(crate) fn open(rows: Rows) -> Self {
        Self { applied: rows.applied(), rows }
    }

    fn get(&self, key: &[u8], now: SystemTime) -> Option<Record> {
        Record::if_alive(&self.rows.get(&row_name(key))?, now)
    }

    /// `now` is the time in the log, which is the same at all replicas.
    fn decide(&self, write: Write, now: SystemTime) -> (Change, Reply) {
        let error = |text: &str| (Change::Keep, Reply::Error(text.to_owned()));
        match write {
            Write::Set { key, only_if_absent: true, .. } if self.get(&key, now).is_some() => {
                (Change::Keep, Reply::Value(None))
            }
            Write::Set { value, seconds, .. } => {
                let expiry = seconds.map(|seconds| now + Duration::from_secs(seconds.into()));
                (Change::Put(Record { value, expiry }), Reply::Status("OK".to_owned()))
            }
            Write::Delete { key } => (Change::Delete, Reply::Integer(self.get(&key, now).is_some().into())),
            Write::Increment { key, by } => {
                let old = self.get(&key, now).unwrap_or_else(|| Record { value: "0".into(), expiry: None });
                match integer(&old.value).map(|number| number.checked_add(by)) {
                    None => error(NOT_AN_INTEGER),
                    Some(None) => error("ERR increment or decrement would overflow"),
                    Some(Some(sum)) => {
                        (Change::Put(Record { value: sum.to_string().into(), ..old }), Reply::Integer(sum))
                    }
                }
            }
        }
    }

    fn count(&self, now: SystemTime) -> i64 {
        self.rows.scan(&[]).filter_map(|(_, row)| Record::if_alive(&row, now)).count() as i64
    }

    /// A page ends only between two hashes, because a cursor cannot tell keys with the same hash apart.
    fn page(&self, from: u32, count: usize, now: SystemTime) -> Page {
        let mut keys = Vec::new();
        let mut last_hash = from;
        for (seen, (name, row)) in self.rows.scan(&from.to_be_bytes()).enumerate() {
            let (hash, key) = hash_and_key(&name);
            if seen >= count && hash != last_hash {
                return Page { keys, next: Some(hash) };
            }
            keys.extend(Record::if_alive(&row, now).map(|_| Bytes::copy_from_slice(key)));
            last_hash = hash;
        }
        Page { keys, next: None }
    }

    /// A snapshot is the index of the last write, and then the name and the value of each row.
    fn view(&self) -> FrozenView {
        let applied = self.applied;
        let rows = self.rows.scan(&[]);
        Box::new(move |to| {
            to.write_all(&applied.to_be_bytes())?;
            for (name, value) in rows {
                write_field(to, &name)?;
                write_field(to, &value)?;
            }
            Ok(())
        })
    }
}

impl StateMachine for Store {
    type Answer = Vec<u8>;

    fn apply(&mut self, entry: Entry<'_>) -> Vec<u8> {
        let write: Write = decode(entry.data);
        let name = row_name(write.key());
        let (change, reply) = self.decide(write, entry.time);
        match change {
            Change::Keep => self.rows.commit(entry.index, None),
            Change::Put(record) => self.rows.commit(entry.index, Some((&name, Some(&encode(&record))))),
            Change::Delete => self.rows.commit(entry.index, Some((&name, None))),
        }
        self.applied = entry.index;
        encode(&reply)
    }

    fn applied(&self) -> u64 {
        self.applied
    }

    fn sync_applied(&mut self) -> io::Result<bool> {
        self.rows.sync();
        Ok(true)
    }

    fn frozen_view(&self) -> Option<FrozenView> {
        Some(self.view())
    }

    fn save(&self, to: &mut dyn io::Write) -> io::Result<()> {
        self.view()(to)
    }

    /// The index stays 0 until the end, so after a crash the member restores the snapshot again.
    fn restore(self, from: &mut dyn BufRead) -> io::Result<Self> {
        let applied = u64::from_be_bytes(read_array(from)?);
        self.rows.clear();
        while !from.fill_buf()?.is_empty() {
            let name = read_field(from)?;
            let value = read_field(from)?;
            self.rows.commit(0, Some((&name, Some(&value))));
        }
        self.rows.commit(applied, None);
        Ok(Self { applied, ..self })
    }

    fn digest(&self) -> Option<u64> {
        let mut hasher = Xxh3::new();
        self.save(&mut hasher).ok()?;
        Some(hasher.digest())
    }
}

impl Sharded for Store {
    fn query(&self, query: &[u8]) -> Vec<u8> {
        self.query_at(query, SystemTime::now())
    }

    fn query_at(&self, query: &[u8], now: SystemTime) -> Vec<u8> {
        match decode(query) {
            Query::Get { key } => encode(&self.get(&key, now).map(|record| record.value)),
            Query::Count => encode(&self.count(now)),
            Query::Scan { from, count } => encode(&self.page(from, count, now)),
        }
    }

    fn retain(&mut self, is_own: &dyn Fn(&[u8]) -> bool) -> io::Result<()> {
        for (name, _) in self.rows.scan(&[]).filter(|(name, _)| !is_own(hash_and_key(name).1)) {
            self.rows.commit(self.applied, Some((&name, None)));
        }
        Ok(())
    }
}

fn write_field(to: &mut dyn io::Write, field: &[u8]) -> io::Result<()> {
    to.write_all(&(field.len() as u32).to_be_bytes())?;
    to.write_all(field)
}

fn read_field(from: &mut dyn BufRead) -> io::Result<Vec<u8>> {
    let mut field = vec![0; u32::from_be_bytes(read_array(from)?) as usize];
    from.read_exact(&mut field)?;
    Ok(field)
}

fn read_array<const N: usize>(from: &mut dyn BufRead) -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    from.read_exact(&mut bytes)?;
    Ok(bytes)
}
