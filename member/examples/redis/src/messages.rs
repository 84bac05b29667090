//! What travels between a connection and a shard, which may be at another member.
//!
//! Writes are stored in the log, so add variants only at the end. A release that adds one must also raise `Config::app_version`,
//! and accept the command only once `Shards::app_version` has followed.

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

#[derive(Deserialize, Serialize)]
pub(crate) enum Write {
    Set { key: Bytes, value: Bytes, only_if_absent: bool, seconds: Option<u32> },
    Delete { key: Bytes },
    Increment { key: Bytes, by: i64 },
}

impl Write {
    pub(crate) const fn key(&self) -> &Bytes {
        let (Self::Set { key, .. } | Self::Delete { key } | Self::Increment { key, .. }) = self;
        key
    }
}

#[derive(Deserialize, Serialize)]
pub(crate) enum Query {
    /// The answer is an `Option<Bytes>`.
    Get { key: Bytes },
    /// The answer is an `i64`.
    Count,
    /// The answer is a [`Page`] with about `count` keys, whose hashes begin at `from`.
    Scan { from: u32, count: usize },
}

#[derive(Deserialize, Serialize)]
pub(crate) struct Page {
    pub(crate) keys: Vec<Bytes>,
    /// The hash with which the shard's next page begins.
    pub(crate) next: Option<u32>,
}

/// A reply to a client. The answer to a [`Write`] is one too.
#[derive(Deserialize, Serialize)]
pub(crate) enum Reply {
    Status(String),
    Error(String),
    Integer(i64),
    Value(Option<Bytes>),
    List(Vec<Self>),
}

pub(crate) const NOT_AN_INTEGER: &str = "ERR value is not an integer or out of range";

/// Parses a number as Redis does: without spaces, a plus sign or leading zeros.
pub(crate) fn integer(text: &[u8]) -> Option<i64> {
    let number: i64 = str::from_utf8(text).ok()?.parse().ok()?;
    (number.to_string().as_bytes() == text).then_some(number)
}

pub(crate) fn encode(message: &impl Serialize) -> Vec<u8> {
    postcard::to_stdvec(message).expect("every message can be encoded")
}

pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> T {
    postcard::from_bytes(bytes).expect("only this program encodes messages")
}
