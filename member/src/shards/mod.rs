//! Many groups in one process, without I/O. Each shard is a node, an applier and a log like those of a member.
//!
//! ```text
//!   member.wal             only says that the directory has shards
//!   root/                  the root group: a member whose state is the `table`
//!   journal/               the recent records of all shards, which share its fsyncs
//!   shard-7-2/             replica 2 of shard 7: its own log and its snapshots
//!   shard-7-2/state/       the files of its state machine
//!   set-aside-shard-7-1/   a former replica that may have writes which its shard has lost
//!   restored               lists the shards that were restored here, until they run
//! ```
//!
//! A `worker` is the part of a raft thread, with a `slot` for each shard. Its records go to the `journal`, and from there to
//! `logs`, which keeps them in memory until a checkpoint covers them or the journal needs their space. A slot without a replica
//! passes its calls to its `relay`. The `coordinator` exchanges reports with the other members, and keeps the table in step with
//! them through the `planner`.

mod backlog;
pub(crate) mod barrier;
pub(crate) mod budget;
mod call_routing;
pub(crate) mod calls;
mod context;
pub(crate) mod coordinator;
pub(crate) mod disk_tasks;
pub(crate) mod dispatch;
pub(crate) mod edits;
pub(crate) mod evidence;
pub(crate) mod fencing;
pub(crate) mod files;
mod forced_append;
pub(crate) mod health;
pub(crate) mod journal;
pub(crate) mod logs;
pub(crate) mod member_reports;
pub(crate) mod names;
pub(crate) mod own_log;
pub(crate) mod part;
mod planner;
pub(crate) mod recovery;
pub(crate) mod registry;
pub(crate) mod relay;
pub(crate) mod relay_server;
#[cfg(test)]
mod released_0_4;
pub(crate) mod removals;
mod reporter;
pub(crate) mod restore;
pub(crate) mod router;
mod running_replica;
pub(crate) mod set_aside;
mod shard_driver;
mod shard_state;
mod silence;
pub(crate) mod start;
pub(crate) mod state_tasks;
pub(crate) mod supervisor;
pub(crate) mod table;
#[cfg(test)]
mod test_support;
pub(crate) mod traffic;
pub(crate) mod witness;
pub(crate) mod worker;
mod worker_context;
