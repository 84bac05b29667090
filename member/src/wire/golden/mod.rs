//! The bytes that members exchange, and keep in their logs and snapshots. Members of other releases and stored data have these
//! bytes, so a test here may gain cases, but no expected value may change.
#![allow(clippy::needless_update, reason = "later releases may add fields")]

mod command;
mod health;
mod hello;
mod history;
mod membership;
mod ping;
mod relay;
mod report;
mod snapshot;

use std::fmt::Debug;

use prost::Message;

use super::hello::Identity;
use crate::Config;

const A: &str = "http://a:1";
const B: &str = "http://b:1";

fn config(protocol: u32, votes: bool) -> Config {
    Config { protocol, votes, ..Config::new("shop", A, [A, B]) }
}

fn identity() -> Identity {
    Identity { name: "shop".into(), url: A.into(), cluster: 0xc1, id: 0x1d, ..Identity::default() }
}

/// Checks that a message is written as these bytes and read from them, also if a later release has added a field.
#[track_caller]
pub(crate) fn assert_bytes<M: Message + Debug + Default + PartialEq>(message: &M, bytes: &[u8]) {
    const FIELD_1000: &[u8] = b"\xc0\x3e\x01";
    assert_eq!(message.encode_to_vec(), bytes, "{message:?}");
    assert_eq!(M::decode(bytes).as_ref(), Ok(message));
    assert_eq!(M::decode(&*[bytes, FIELD_1000].concat()).as_ref(), Ok(message));
}

/// Checks the bytes of each field in a message that has no other field, so that no two fields can swap their tags.
macro_rules! assert_fields {
    ($message:ident { $($field:ident: $value:expr => $bytes:expr,)* }) => {
        $($crate::wire::golden::assert_bytes(&$message { $field: $value, ..Default::default() }, $bytes);)*
    };
}
pub(crate) use assert_fields;
