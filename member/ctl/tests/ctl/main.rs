//! Runs the command against real members.

mod access;
mod application;
mod dashboard;
mod diverged;
mod faults;
mod fixtures;
mod history;
mod insight;
mod nightly;
mod offline;
mod page;
mod read_only;
mod readme;
mod recover_shards;
mod released_0_4;
mod released_0_5;
mod released_0_6;
mod released_0_7;
mod repairs;
mod sharded;
mod shards;
mod spread;
mod stored;
mod usage;
