//! Runs shards with real threads. Their number does not depend on that of the shards.
//!
//! | thread | work |
//! |---|---|
//! | `raft-shards`, one for four CPUs | the nodes |
//! | `raft-save` | the journal |
//! | `raft-logs` | the own logs, and opening snapshot files |
//! | `raft-state`, one for each CPU | the state machines; more while some hang |
//! | `raft-snapshot`, two | frozen views; likewise |
//! | `raft-table` | the coordinator, and the stop of all others |

mod appliers;
mod disk_threads;
mod logger;
mod pool;
mod raft_thread;
mod router;
pub(crate) mod running;
mod supervisor;
