//! Runs shards with real threads. `crate::shards` makes all decisions. The number of threads does not depend on the number of shards.
//!
//! | thread | work |
//! |---|---|
//! | `raft-shards`, one for four CPUs | one worker each, with the nodes of its shards |
//! | `raft-save` | the journal |
//! | `raft-logs` | the own logs, and opening snapshot files |
//! | `raft-state`, one for each CPU | the state machines; more while some hang |
//! | `raft-snapshot`, two to four | restores, and the snapshots and digests of frozen views; more while some hang |
//! | `raft-sweep` | frees space in a shared database |
//! | `raft-table` | the supervisor, and the start and the stop of all other threads |

mod appliers;
mod bulk_work;
mod database;
mod disk_threads;
mod logger;
mod main_thread;
mod pool;
mod raft_thread;
pub(crate) mod running;
mod runtime;
mod salvage;
mod states;
mod sweeper;
mod totals;
