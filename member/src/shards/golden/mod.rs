//! The bytes and the names that a member with shards stores. Existing directories have them, so a test here may gain cases, but no
//! expected value may change.
#![allow(clippy::needless_update, reason = "later releases may add fields")]

mod directory;
mod journal;
mod keys;
mod table;
