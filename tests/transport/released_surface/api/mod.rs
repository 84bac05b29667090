//! The documented items of release 03b039b, but for the signatures that `handles.rs` has. This passes if it compiles.
#![allow(dead_code, reason = "nothing here runs")]

#[macro_use]
#[path = "../../../common/released.rs"]
mod released;

mod data;
mod enums;
mod proto;
#[cfg(feature = "raft-rs")]
mod raft_rs;
mod root;
mod streams;
