//! Many groups in one process, without I/O. Each shard is a node, an applier and a log like those of a member.
//!
//! ```text
//!   member.wal       only says that the directory has shards
//!   root/            the root group: a member whose state is the `table`
//!   journal/         the recent records of all shards, which share its fsyncs
//!   shard-7-2/       replica 2 of shard 7: its own log and its snapshots
//!   shard-7-2/state/ the files of its state machine
//! ```
//!
//! A `worker` is the part of a raft thread. Its records go to the `journal`, and from there to `logs`, which keeps them in memory until a
//! checkpoint covers them or the journal needs their space. The `coordinator` keeps the table in step with the root group's members.

mod backlog;
pub(crate) mod board;
pub(crate) mod budget;
pub(crate) mod coordinator;
pub(crate) mod files;
pub(crate) mod gate;
pub(crate) mod journal;
pub(crate) mod logs;
pub(crate) mod own_log;
mod planner;
mod removals;
pub(crate) mod restore;
pub(crate) mod table;
pub(crate) mod worker;
