//! Many groups in one process, without I/O. Each shard is a node, an applier and a log like those of a member.
//!
//! ```text
//!   member.wal             only says that the directory has shards
//!   root/                  the root group: a member whose state is the `table`
//!   journal/               the recent records of all shards, which share its fsyncs
//!   shard-7-2/             replica 2 of shard 7: its own log and its snapshots
//!   shard-7-2/state/       the files of its state machine
//!   set-aside-shard-7-1/   a former replica that may have writes which its shard has lost
//!   replaced-shard-7-1/    a former replica that was rebuilt
//!   unfiled-shard-7-2      the journal's records for a replica whose own log is damaged
//!   restored               lists the shards that were restored here, until they run
//! ```
//!
//! The modules, by the thread that runs them. `system/shards/` provides those threads, and the `router` has their queues.
//!
//! | thread | modules | job |
//! |---|---|---|
//! | a caller | `calls`, `start` | counts a call, and passes it to its worker or to the root group |
//! | a worker | `worker`, `shard_state`, `running_replica` | gives each of its shards a turn |
//! | | `shard_driver`, `barrier`, `dispatch` | holds a node's outputs until its records are durable, and passes them on |
//! | | `call_routing`, `relay`, `relay_server` | takes a call to the leader's member, if the replica here cannot take it |
//! | the journal's | `disk_tasks`, `journal` | gives the records of all shards one fsync |
//! | the own logs' | `disk_tasks`, `logs`, `own_log`, `backlog` | keeps the records until a checkpoint covers them, and recycles the journal |
//! | a pool | `state_tasks`, `replica_keys` | runs the state machines, and deletes the rows of former replicas |
//! | the supervisor's | `supervisor`, `coordinator`, `planner`, `edits` | exchanges reports with the other members, and proposes the next table |
//! | | `health`, `links`, `zones`, `move_progress`, `cluster_clock`, `comparison` | finds out from those reports what is wrong |
//! | | `sources`, `verdicts`, `rebuild`, `recovery` | decides which replica is copied, and which one is given up |
//!
//! The header of `table` follows a replica move, that of `relay` a relayed write, and that of `logs` the recycling of the journal.

mod backlog;
pub(crate) mod barrier;
pub(crate) mod budget;
mod call_routing;
pub(crate) mod calls;
mod cluster_clock;
mod comparison;
mod context;
pub(crate) mod coordinator;
mod damaged_log;
pub(crate) mod disk_space;
pub(crate) mod disk_tasks;
pub(crate) mod dispatch;
pub(crate) mod edits;
pub(crate) mod evidence;
pub(crate) mod fencing;
pub(crate) mod files;
mod forced_append;
pub(crate) mod health;
mod impaired_members;
pub(crate) mod journal;
mod links;
pub(crate) mod listing;
pub(crate) mod logs;
pub(crate) mod member_reports;
mod move_progress;
pub(crate) mod names;
pub(crate) mod own_log;
mod parked_writes;
pub(crate) mod part;
mod planner;
mod readiness;
mod rebuild;
pub(crate) mod recovery;
pub(crate) mod registry;
pub(crate) mod relay;
pub(crate) mod relay_server;
#[cfg(test)]
mod released_0_4;
#[cfg(test)]
mod released_0_5;
pub(crate) mod removals;
pub(crate) mod replica_keys;
mod reporter;
pub(crate) mod restore;
pub(crate) mod router;
mod running_replica;
pub(crate) mod set_aside;
mod shard_driver;
mod shard_state;
mod silence;
mod sources;
pub(crate) mod start;
pub(crate) mod state_tasks;
pub(crate) mod supervisor;
pub(crate) mod table;
#[cfg(test)]
mod test_support;
pub(crate) mod traffic;
pub(crate) mod unreliable_links;
pub(crate) mod verdicts;
pub(crate) mod witness;
pub(crate) mod worker;
mod worker_context;
mod zones;
