//! The raft threads. Each worker has some of the shards, and runs their nodes without ever blocking.
//!
//! | module | job |
//! |---|---|
//! | [`turns`] | gives a turn to each shard that has input |
//! | [`traffic`] | lists what arrives at a worker, and what leaves it |
//! | [`context`] | has what the shards of a worker share |
//! | [`shard_state`] | follows the life cycle of a shard's replica at this member |
//! | [`running_replica`] | screens the input of a replica's node, and gives the node its share of the resources |
//! | [`executor`], [`barrier`] | hold a node's outputs until its records are durable |
//! | [`dispatch`] | passes the released outputs on |
//! | [`state_tasks`] | opens the state machines, and keeps their work in order on a pool of threads |
//! | [`admission`] | lets only a few restores, snapshots and digests run at once |
//! | [`forced_append`] | makes the survivor of a recovery the only voter |

pub(crate) mod admission;
pub(crate) mod barrier;
pub(crate) mod context;
pub(crate) mod dispatch;
mod executor;
pub(crate) mod forced_append;
pub(crate) mod running_replica;
mod shard_state;
pub(crate) mod state_tasks;
pub(crate) mod traffic;
pub(crate) mod turns;
