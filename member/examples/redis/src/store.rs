//! The state machine of one shard.
//!
//! The name of a row is a hash of the key, which orders a scan, and then the key. Its value is a [`Record`].

use std::hash::Hasher;
use std::io::{self, BufRead};
use std::iter;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use raftring_member::{Entry, FrozenView, Sharded, StateMachine};
use xxhash_rust::xxh3::{Xxh3, xxh3_64};

use crate::messages::{NOT_AN_INTEGER, Page, Query, Reply, Write, decode, encode, integer};
use crate::rows::{Record, Rows, expiry_of};

/// The most keys that one `Write::Expire` deletes. A release that changes it must raise `Config::app_version`.
const EXPIRED_KEYS_MAX: usize = 1_000;

pub(crate) struct Store {
    rows: Rows,
}

fn is_alive(expiry: Option<SystemTime>, now: SystemTime) -> bool {
    expiry.is_none_or(|expiry| now < expiry)
}

fn row_name(key: &[u8]) -> Vec<u8> {
    [&(xxh3_64(key) as u32).to_be_bytes(), key].concat()
}

fn hash_and_key(name: &[u8]) -> (u32, &[u8]) {
    let (hash, key) = name.split_first_chunk().expect("a name begins with a hash");
    (u32::from_be_bytes(*hash), key)
}

impl Store {
    pub(crate) const fn new(rows: Rows) -> Self {
        Self { rows }
    }

    pub(crate) fn may_have_expired_keys(&self, now: SystemTime) -> bool {
        self.rows.may_have_expired(now)
    }

    fn get(&self, key: &[u8], now: SystemTime) -> Option<Record> {
        self.rows.get(&row_name(key)).filter(|record| is_alive(record.expiry, now))
    }

    /// Each change is stored with `index`. `now` is the time in the log, which is the same at all replicas.
    fn write(&mut self, write: Write, index: u64, now: SystemTime) -> Reply {
        match write {
            Write::Set { key, only_if_absent: true, .. } if self.get(&key, now).is_some() => {
                self.rows.keep(index);
                Reply::Value(None)
            }
            Write::Set { key, value, seconds, .. } => {
                let expiry = seconds.map(|seconds| now + Duration::from_secs(seconds.into()));
                self.rows.put(index, &row_name(&key), &Record { value, expiry });
                Reply::ok()
            }
            Write::Delete { key } => {
                let old = self.rows.delete(index, &row_name(&key));
                Reply::Integer(old.is_some_and(|row| is_alive(expiry_of(&row), now)).into())
            }
            Write::Increment { key, by } => self.increment(&key, by, index, now),
            Write::Expire => Reply::Integer(self.rows.delete_expired(index, now, EXPIRED_KEYS_MAX) as i64),
        }
    }

    fn increment(&mut self, key: &[u8], by: i64, index: u64, now: SystemTime) -> Reply {
        let old = self.get(key, now).unwrap_or_else(|| Record { value: "0".into(), expiry: None });
        let error = match integer(&old.value).map(|number| number.checked_add(by)) {
            None => NOT_AN_INTEGER,
            Some(None) => "ERR increment or decrement would overflow",
            Some(Some(sum)) => {
                self.rows.put(index, &row_name(key), &Record { value: sum.to_string().into(), ..old });
                return Reply::Integer(sum);
            }
        };
        self.rows.keep(index);
        Reply::Error(error.to_owned())
    }

    fn count(&self, now: SystemTime) -> i64 {
        self.rows.scan(&[]).filter(|(_, row)| is_alive(expiry_of(row), now)).count() as i64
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
            keys.extend(is_alive(expiry_of(&row), now).then(|| Bytes::copy_from_slice(key)));
            last_hash = hash;
        }
        Page { keys, next: None }
    }

    /// A snapshot is the index of the last write, and then the name and the value of each row.
    fn view(&self) -> FrozenView {
        let applied = self.rows.applied();
        let rows = self.rows.frozen_scan();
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
        encode(&self.write(decode(entry.data), entry.index, entry.time))
    }

    fn applied(&self) -> u64 {
        self.rows.applied()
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

    fn restore(self, from: &mut dyn BufRead) -> io::Result<Self> {
        self.restore_own(from, &|_| true)
    }

    fn digest_hasher(&self) -> Option<Box<dyn Hasher + Send>> {
        Some(Box::new(Xxh3::new()))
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

    fn frees_space(write: &[u8]) -> bool {
        matches!(decode(write), Write::Delete { .. } | Write::Expire)
    }

    fn restore_own(mut self, from: &mut dyn BufRead, is_own: &dyn Fn(&[u8]) -> bool) -> io::Result<Self> {
        let applied = u64::from_be_bytes(read_array(from)?);
        let rows = iter::from_fn(|| read_row(from).transpose());
        let is_foreign = |(name, _): &(Vec<u8>, _)| !is_own(hash_and_key(name).1);
        self.rows.replace(applied, rows.filter(|row| !row.as_ref().is_ok_and(is_foreign)))?;
        Ok(self)
    }

    fn retain(&mut self, is_own: &dyn Fn(&[u8]) -> bool) -> io::Result<()> {
        for (name, _) in self.rows.frozen_scan().filter(|(name, _)| !is_own(hash_and_key(name).1)) {
            self.rows.delete(self.rows.applied(), &name);
        }
        Ok(())
    }
}

fn write_field(to: &mut dyn io::Write, field: &[u8]) -> io::Result<()> {
    to.write_all(&(field.len() as u32).to_be_bytes())?;
    to.write_all(field)
}

fn read_row(from: &mut dyn BufRead) -> io::Result<Option<(Vec<u8>, Vec<u8>)>> {
    if from.fill_buf()?.is_empty() {
        return Ok(None);
    }
    Ok(Some((read_field(from)?, read_field(from)?)))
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
