//! One Raft group, without I/O: the network and the log are traits, the state machine is a queue, and time is an argument.
//!
//! `node` and `rounds` do the wiring. Each other part owns its state, reads the [`Replica`](replica::Replica), and returns decisions.

pub(crate) mod allowance;
mod backups;
mod catch_up;
mod changes;
mod checkpoints;
mod clock;
mod disk_probes;
mod leadership;
pub(crate) mod log;
mod moves;
pub(crate) mod node;
pub(crate) mod orders;
mod peers;
pub(crate) mod placement;
pub(crate) mod ports;
pub(crate) mod read_rounds;
pub(crate) mod reads;
pub(crate) mod replica;
mod rounds;
mod screening;
pub(crate) mod shared_reads;
pub(crate) mod status;
mod stop;
pub(crate) mod time;
mod verdicts;
pub(crate) mod view;
mod vitals;
pub(crate) mod waits;
mod warnings;
pub(crate) mod writes;
