//! Runs the command against real members.

mod access;
mod application;
mod dashboard;
mod diverged;
mod exit_codes;
mod expect;
mod faults;
mod fixtures;
mod flags;
mod history;
mod insight;
mod json;
mod json_of_shards;
mod mocks;
mod nightly;
mod offline;
mod page;
mod read_only;
mod readme;
mod recover_shards;
mod repairs;
mod sharded;
mod shards;
mod spread;
mod stored;
mod usage;
