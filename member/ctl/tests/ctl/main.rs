//! Runs the command against real members.

mod access;
mod application;
mod faults;
mod fixtures;
mod offline;
mod readme;
mod recover_shards;
mod released;
mod released_0_4;
mod released_0_5;
mod repairs;
mod sharded;
mod shards;
mod spread;
mod usage;
