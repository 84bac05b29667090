//! Runs whole members in simulated time, on disks that lose their power. Everything follows from a seed.
//!
//! There is one [`World`](world::World). It has the machines, the `network`, the disks, the `faults` and the `operator`, and on each
//! machine it runs a member's own Raft group, from the bootstrap on. A [`Cluster`](cluster::Cluster) says what kind of member that is:
//!
//! | kind | its own group | what it adds |
//! |---|---|---|
//! | [`single`] | has the application's state | clients, upgrades, URL changes, damaged files |
//! | [`shards`] | is the root group | the workers, the journal, the own logs, the supervisor, and clients of the shards |
//!
//! The simulator stands in for threads, clocks, sockets and files. All decisions are made by the product's code.
//!
//! It is built only with the feature `simulator`. `RAFTRING_SIM_SEEDS=100` or `17..18` selects the seeds, and `RAFTRING_SIM_PRINT=1`
//! prints what happens. `RAFTRING_SIM_BRIEF=0` plays every seed of each long case, and all mishaps instead of a sample.

#![cfg(feature = "simulator")]

mod cluster;
mod counts;
mod devices;
mod faults;
mod history;
mod join;
mod late;
mod machine;
mod network;
mod operator;
mod pings;
mod process;
mod shards;
mod single;
mod stopwatch;
mod sweeps;
mod tap;
mod tcp;
mod threads;
mod world;

pub(crate) use self::shards::{Queues, ShardList};
use crate::test_support::SimDir;

/// Describes something that must not happen.
type Broken = String;
