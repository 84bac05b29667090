//! The documented items of releases 03b039b to 0.7.0, but for the signatures that `handles.rs` has. This passes if it compiles.
#![allow(dead_code, reason = "nothing here runs")]

#[macro_use]
#[path = "../../../common/released.rs"]
mod released;

mod added_in_0_3;
mod added_in_0_4;
mod added_in_0_5;
mod added_in_0_6;
mod added_in_0_7;
mod data;
mod enums;
mod proto;
#[cfg(feature = "raft-rs-any-codec")]
mod raft_rs;
mod root;
mod streams;
