//! What travels between a connection and a shard, which may be at another member.
//!
//! Writes are stored in the log, so add variants only at the end. A release that adds one must also raise `Config::app_version`,
//! and accept the command only once `Shards::app_version` has followed.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// The version of the application that has added [`Write::Expire`].
pub(crate) const VERSION_OF_EXPIRE: u16 = 1;

#[derive(Deserialize, Serialize)]
pub(crate) enum Write {
    Set {
        key: Bytes,
        value: Bytes,
        only_if_absent: bool,
        seconds: Option<u32>,
    },
    Delete {
        key: Bytes,
    },
    Increment {
        key: Bytes,
        by: i64,
    },
    /// Deletes some of the shard's expired keys, and answers with their number. It needs [`VERSION_OF_EXPIRE`].
    Expire,
}

impl Write {
    /// The key of a client's write.
    pub(crate) fn key(&self) -> &[u8] {
        match self {
            Self::Set { key, .. } | Self::Delete { key } | Self::Increment { key, .. } => key,
            Self::Expire => &[],
        }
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
    Map(Vec<(String, Self)>),
}

impl Reply {
    pub(crate) fn ok() -> Self {
        Self::Status("OK".to_owned())
    }

    pub(crate) const fn value_bytes(&self) -> usize {
        if let Self::Value(Some(value)) = self { value.len() } else { 0 }
    }
}

pub(crate) const NOT_AN_INTEGER: &str = "ERR value is not an integer or out of range";

/// Parses a number as Redis does: without spaces, a plus sign or leading zeros.
pub(crate) fn integer(text: &[u8]) -> Option<i64> {
    let number: i64 = str::from_utf8(text).ok()?.parse().ok()?;
    (number.to_string().as_bytes() == text).then_some(number)
}

pub(crate) fn encode(message: &impl Serialize) -> Vec<u8> {
    postcard::to_vec(message).expect("every message can be encoded")
}

pub(crate) fn decode<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> T {
    postcard::from_bytes(bytes).expect("only this program encodes messages")
}
