//! Many groups in one process, without I/O. Each shard is a node, an applier and a log like those of a member.
//!
//! ```text
//!   member.wal             only says that the directory has shards
//!   root/                  the root group: a member whose state is the `table`
//!   journal/               the recent records of all shards, which share its fsyncs
//!   shard-7-2/             replica 2 of shard 7: its own log and its snapshots
//!   shard-7-2/state/       the files of its state machine
//!   set-aside-shard-7-1/   a former replica that may have writes which its shard has lost
//!   replaced-shard-7-1/    a former replica that was rebuilt, or was there at a verdict or a recovery
//!   unfiled-shard-7-2      the journal's records for a replica whose own log is damaged
//!   restored               lists the shards that were restored here, until they run
//! ```
//!
//! Each directory lists its own modules. `system/shards/` provides the threads.
//!
//! | module | job |
//! |---|---|
//! | [`calls`] | takes a write or a query to a node, at this member or at another one |
//! | [`worker`] | runs the nodes |
//! | [`storage`] | keeps their logs and files |
//! | [`health`] | exchanges reports with the other members, and finds out what is wrong |
//! | [`control`] | changes the table |
//! | [`table`] | says which member has which replica |
//! | [`router`] | has the queues of all threads |
//! | [`registry`] | has what the threads share |
//! | [`root_group`] | is the way to this member's node in the root group |
//! | [`root_state`] | is the root group's state machine |
//! | [`start`] | starts a member |
//!
//! The header of `table` follows a replica move, that of `relay` a relayed write, and that of `logs` the recycling of the journal.

pub(crate) mod calls;
pub(crate) mod control;
#[cfg(test)]
mod golden;
pub(crate) mod health;
pub(crate) mod registry;
pub(crate) mod root_group;
pub(crate) mod root_state;
pub(crate) mod router;
pub(crate) mod start;
pub(crate) mod storage;
pub(crate) mod table;
#[cfg(test)]
mod test_support;
pub(crate) mod worker;
