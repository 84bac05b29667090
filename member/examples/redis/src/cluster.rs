//! Turns a command into calls of shards. Every call works at every member, wherever the shard's replicas are.

use bytes::Bytes;
use futures_util::future::try_join_all;
use raftring_member::{Error, Refusal, Shard, Shards};
use serde::de::DeserializeOwned;

use crate::budget::{Charge, Window};
use crate::command::Command;
use crate::messages::{Page, Query, Reply, Write, decode, encode};
use crate::replies::Protocol;
use crate::store::Store;

/// How many keys of DEL are called at once.
const PARALLEL_KEYS: usize = 64;

/// The most bytes of values in the reply to MGET.
const VALUES_BYTES_MAX: usize = 64 << 20;

const NO_MEMORY: &str = "TRYAGAIN the replies that clients have not read take all their memory";

/// Clients choose their commands by the version of Redis, and wait until it has loaded its data.
const REDIS_VERSION: &str = "7.0.0";
const INFO: &str =
    "redis_mode:standalone\r\n\r\n# Persistence\r\nloading:0\r\n\r\n# Replication\r\nrole:master\r\n";

/// The values that the command reads are added to `charge`.
pub(crate) async fn execute(shards: &Shards<Store>, command: Command, charge: &Charge) -> Reply {
    call(shards, command, charge).await.unwrap_or_else(|error| {
        Reply::Error(match error {
            Error::Refused(refusal) if refusal.is_transient() => format!("TRYAGAIN {refusal}"),
            Error::Refused(refusal @ (Refusal::Leaving | Refusal::Ended | Refusal::FullDisk)) => {
                format!("TRYAGAIN {refusal}")
            }
            Error::Refused(refusal) => format!("ERR {refusal}"),
            Error::AppliedBefore => "UNKNOWN the write was applied once, and its reply is lost".to_owned(),
            Error::AnswerWithheld => format!("UNKNOWN {error}"),
            _ => "UNKNOWN the write was applied once or not at all: read the key to find out".to_owned(),
        })
    })
}

async fn call(shards: &Shards<Store>, command: Command, charge: &Charge) -> Result<Reply, Error> {
    match command {
        Command::Ping(None) => Ok(Reply::Status("PONG".to_owned())),
        Command::Ping(message) => Ok(Reply::Value(message)),
        Command::Echo(message) => Ok(Reply::Value(Some(message))),
        Command::Hello(protocol) => Ok(hello(protocol.unwrap_or(Protocol::Resp2))),
        Command::Info => Ok(text(&format!("# Server\r\nredis_version:{REDIS_VERSION}\r\n{INFO}"))),
        Command::Quit => Ok(Reply::ok()),
        Command::Get(key) => get(shards, key, charge).await,
        Command::Write(change) => write(shards, change).await,
        Command::GetMany(keys) => get_many(shards, &keys, charge).await,
        Command::DeleteMany(keys) => delete_many(shards, &keys).await,
        Command::Count => {
            let counts = try_join_all(shards.query_all(encode(&Query::Count))).await?;
            Ok(Reply::Integer(counts.iter().map(|count| decode::<i64>(count)).sum()))
        }
        Command::Scan { cursor, count } => scan(shards, cursor, count).await,
        Command::Invalid(error) => Ok(Reply::Error(error)),
    }
}

fn text(text: &str) -> Reply {
    Reply::Value(Some(Bytes::copy_from_slice(text.as_bytes())))
}

fn hello(protocol: Protocol) -> Reply {
    let fields = [
        ("server", text("raftring-redis")),
        ("version", text(REDIS_VERSION)),
        ("proto", Reply::Integer(protocol as i64)),
        ("id", Reply::Integer(0)),
        ("mode", text("standalone")),
        ("role", text("master")),
        ("modules", Reply::List(Vec::new())),
    ];
    Reply::Map(fields.map(|(name, value)| (name.to_owned(), value)).into())
}

/// `submit` repeats the write across elections and replica moves, and applies it only once.
async fn write(shards: &Shards<Store>, write: Write) -> Result<Reply, Error> {
    Ok(decode(&shards.of(write.key()).submit(encode(&write)).await?))
}

async fn query<T: DeserializeOwned>(shard: Shard<Store>, query: Query) -> Result<T, Error> {
    Ok(decode(&shard.query(encode(&query)).await?))
}

async fn get(shards: &Shards<Store>, key: Bytes, charge: &Charge) -> Result<Reply, Error> {
    let value = Reply::Value(query(shards.of(&key), Query::Get { key }).await?);
    Ok(if charge.try_add(value.value_bytes()) { value } else { Reply::Error(NO_MEMORY.to_owned()) })
}

async fn get_many(shards: &Shards<Store>, keys: &[Bytes], charge: &Charge) -> Result<Reply, Error> {
    let mut values = Vec::new();
    let mut bytes = 0;
    let mut window = Window::new();
    while values.len() < keys.len() {
        let next_keys = keys[values.len()..].iter().take(window.calls());
        let replies = try_join_all(next_keys.map(|key| get(shards, key.clone(), charge))).await?;
        window.follow(&replies);
        for value in replies {
            bytes += value.value_bytes();
            match value {
                Reply::Error(_) => return Ok(value),
                _ if bytes > VALUES_BYTES_MAX => {
                    return Ok(Reply::Error(format!(
                        "ERR the values have more than {VALUES_BYTES_MAX} bytes"
                    )));
                }
                _ => values.push(value),
            }
        }
    }
    Ok(Reply::List(values))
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
