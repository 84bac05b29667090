//! Runs the command against real members.

mod access;
mod faults;
mod fixtures;
mod offline;
mod readme;
mod released;
mod shards;
mod usage;

#[path = "../../../../tests/common/skip.rs"]
mod skip;
