//! Turns a command into calls of shards. Every call works at every member, wherever the shard's replicas are.

use bytes::Bytes;
use futures_util::future::try_join_all;
use raftring_member::{Error, Refusal, Shard, Shards};
use serde::de::DeserializeOwned;

use crate::command::Command;
use crate::messages::{Page, Query, Reply, Write, decode, encode};
use crate::store::Store;

/// How many keys of MGET or DEL are called at once.
const PARALLEL_KEYS: usize = 64;

/// The most bytes of values in the reply to MGET.
const VALUES_BYTES_MAX: usize = 64 << 20;

pub(crate) async fn execute(shards: &Shards<Store>, command: Command) -> Reply {
    call(shards, command).await.unwrap_or_else(|error| {
        Reply::Error(match error {
            Error::Refused(refusal) if refusal.is_transient() => format!("TRYAGAIN {refusal}"),
            Error::Refused(refusal @ (Refusal::Leaving | Refusal::Ended | Refusal::FullDisk)) => {
                format!("TRYAGAIN {refusal}")
            }
            Error::Refused(refusal) => format!("ERR {refusal}"),
            Error::AppliedBefore => "UNKNOWN the write was applied once, and its reply is lost".to_owned(),
            _ => "UNKNOWN the write was applied once or not at all: read the key to find out".to_owned(),
        })
    })
}

async fn call(shards: &Shards<Store>, command: Command) -> Result<Reply, Error> {
    match command {
        Command::Ping(None) => Ok(Reply::Status("PONG".to_owned())),
        Command::Ping(message) => Ok(Reply::Value(message)),
        Command::Get(key) => get(shards, key).await.map(Reply::Value),
        Command::Write(change) => write(shards, change).await,
        Command::GetMany(keys) => get_many(shards, &keys).await,
        Command::DeleteMany(keys) => delete_many(shards, &keys).await,
        Command::Count => {
            let counts = try_join_all(shards.query_all(encode(&Query::Count))).await?;
            Ok(Reply::Integer(counts.iter().map(|count| decode::<i64>(count)).sum()))
        }
        Command::Scan { cursor, count } => scan(shards, cursor, count).await,
        Command::Invalid(error) => Ok(Reply::Error(error)),
    }
}

/// `submit` repeats the write across elections and replica moves, and applies it only once.
async fn write(shards: &Shards<Store>, write: Write) -> Result<Reply, Error> {
    Ok(decode(&shards.of(write.key()).submit(encode(&write)).await?))
}

async fn query<T: DeserializeOwned>(shard: Shard<Store>, query: Query) -> Result<T, Error> {
    Ok(decode(&shard.query(encode(&query)).await?))
}

async fn get(shards: &Shards<Store>, key: Bytes) -> Result<Option<Bytes>, Error> {
    query(shards.of(&key), Query::Get { key }).await
}

async fn get_many(shards: &Shards<Store>, keys: &[Bytes]) -> Result<Reply, Error> {
    let mut values = Vec::new();
    for keys in keys.chunks(PARALLEL_KEYS) {
        values.extend(try_join_all(keys.iter().map(|key| get(shards, key.clone()))).await?);
        if values.iter().flatten().map(Bytes::len).sum::<usize>() > VALUES_BYTES_MAX {
            return Ok(Reply::Error(format!("ERR the values have more than {VALUES_BYTES_MAX} bytes")));
        }
    }
    Ok(Reply::List(values.into_iter().map(Reply::Value).collect()))
}

async fn delete_many(shards: &Shards<Store>, keys: &[Bytes]) -> Result<Reply, Error> {
    let mut count = 0;
    for keys in keys.chunks(PARALLEL_KEYS) {
        let deletions = keys.iter().map(|key| write(shards, Write::Delete { key: key.clone() }));
        // Even after a refusal, other keys may have been deleted.
        let replies = try_join_all(deletions).await.map_err(|_| Error::Unknown)?;
        count += replies.iter().filter(|reply| matches!(reply, Reply::Integer(1))).count();
    }
    Ok(Reply::Integer(count as i64))
}

/// A cursor has the number of a shard above the 32 bits of a hash. So a scan can go on at any member.
async fn scan(shards: &Shards<Store>, cursor: u64, count: usize) -> Result<Reply, Error> {
    let number = cursor >> u32::BITS;
    let Some(shard) = shards.all().nth(number as usize) else {
        return Ok(Reply::Error("ERR invalid cursor".to_owned()));
    };
    let page: Page = query(shard, Query::Scan { from: cursor as u32, count }).await?;
    let next = match page.next {
        Some(hash) => number << u32::BITS | u64::from(hash),
        None => ((number + 1) % shards.all().len() as u64) << u32::BITS,
    };
    let keys = page.keys.into_iter().map(|key| Reply::Value(Some(key))).collect();
    Ok(Reply::List(vec![Reply::Value(Some(next.to_string().into())), Reply::List(keys)]))
}
