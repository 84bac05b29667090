//! Runs the command against real members.

mod access;
mod faults;
mod fixtures;
mod offline;
mod readme;
mod recover_shards;
mod released;
mod sharded;
mod shards;
mod spread;
mod usage;

#[path = "../../../../tests/common/skip.rs"]
mod skip;
